"""Reads the merge settings of a repository at the source.

No host keeps them apart from the repository's other fields. So every field that is set is named,
unless the import copies it or ``harmless_settings.py`` lists it.
"""

from dataclasses import replace

from node.cli.importing.hosts.api import SourceApi
from node.cli.importing.protection.fields import Fields, Json, parsed
from node.cli.importing.protection.source_rules import ALL_METHODS, Methods, SourceRules


class MergeSettings(Fields, frozen=True):
    """Each host's module has a subclass."""

    has_pull_requests: bool | None = None

    @property
    def takes_pull_requests(self) -> bool:
        return self.has_pull_requests is not False

    @property
    def methods(self) -> Methods:
        return ALL_METHODS

    @property
    def deletes_branches(self) -> bool | None:
        return None

    @property
    def lacks(self) -> list[str]:
        """The requirements of known fields that no rule here can express."""
        return []


def settings_at(api: SourceApi, repository: str) -> Json:
    """``repository`` is its URL in the API. GitHub's lists omit the merge settings, so each
    repository is read once more. Raises ``CommandError``."""
    answer = api.get_moved(repository)
    if answer.status == 404:
        return {}
    return answer.require(Json, "a repository")


def with_settings(found: SourceRules, given: Json, shape: type[MergeSettings]) -> SourceRules:
    """Raises ``CommandError``."""
    settings, unknown = parsed(given, shape)
    lacks = [*found.lacks, *settings.lacks, *unknown]
    if settings.takes_pull_requests:
        deletes = settings.deletes_branches
        return replace(found, lacks=lacks, methods=settings.methods, deletes_branches=deletes)
    if any(each.rule.approvals is not None for each in found.rules):
        lacks.append("it takes no pull requests, and here they can change its protected branches")
    return replace(found, lacks=lacks)


def methods_among(*, merge: bool | None, squash: bool | None, rebase: bool | None) -> Methods:
    """``None`` stands for a field that the source does not show."""
    switches = {"merge": merge, "squash": squash, "rebase": rebase}
    return frozenset(each for each in ALL_METHODS if switches[each] is not False)
