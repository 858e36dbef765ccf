"""Writes the source's merge methods to a repository, and whether merged branches are deleted.
Like other settings, these follow the source until an admin changes them (``baseline.py``)."""

from typing import NamedTuple

from node.cli.client.errors import CommandError, Exit
from node.cli.client.merge_settings import of_repository
from node.cli.importing.baseline import Baseline
from node.cli.importing.protection.source_rules import ALL_METHODS, Merging
from node.cli.importing.settings import Copied, set_settings
from node.protocol.model.names import RepositoryName
from node.records.access.merge_methods import other_than

_FORBIDDEN = "forbidden_methods"


class Differences(NamedTuple):
    missing: list[str]
    """Names the source's restriction, if this cluster does not enforce it."""
    warnings: list[str]


def copy_merging(
    url: str, repository: RepositoryName, source: Merging, baseline: Baseline, *, overwrites: bool
) -> Differences:
    """Raises ``CommandError`` and ``NodeSilent``."""
    record = baseline.record
    methods = source.methods
    if not source.is_complete:  # what could not be read may still forbid a method
        methods = methods.difference(record.get("forbidden_methods", ())) or methods
    forbidden = list(other_than(methods))
    was_lifted = baseline.wrote(_FORBIDDEN, forbidden) and record.get(_FORBIDDEN) != forbidden

    settings = Copied(baseline, overwrites=overwrites)
    if source.is_complete or source.methods != ALL_METHODS:
        settings.add(_FORBIDDEN, forbidden, initial=[])
    settings.add("delete_merged_branches", source.deletes_branches, initial=False)
    refusal = _write(url, repository, settings, baseline)
    warnings = [*source.warnings, *settings.warnings]
    if refusal and source.deletes_branches:
        warnings.append(f"merged branches are not deleted here: {refusal}")

    if source.methods == ALL_METHODS or was_lifted:
        return Differences([], warnings)
    allowed = of_repository(url, str(repository)).methods
    surplus = [each for each in allowed if each not in methods]
    if not surplus:
        return Differences([], warnings)
    reason = refusal or "an admin or the owner has chosen other methods here"
    return Differences([f"the repository: it forbids {' and '.join(surplus)}: {reason}"], warnings)


def _write(url: str, repository: RepositoryName, settings: Copied, baseline: Baseline) -> str:
    """Returns why the cluster refuses the settings, or an empty string."""
    patch = {
        name: value
        for name, value in settings.patch().items()
        if (value or None) != baseline.record.get(name)
    }
    if patch and not baseline.has_settings:
        return "this cluster has no access control"
    try:
        set_settings(url, str(repository), patch)
    except CommandError as error:
        if error.code in (Exit.UNAVAILABLE, Exit.UNKNOWN):
            raise
        return str(error)
    return ""
