"""How the pull requests of a repository are merged.

A repository and its owner each have these settings. A repository can forbid more methods than its
owner does, but cannot undo the owner's choice.
"""

from typing import NamedTuple

from node.protocol.model.ids import RepoId
from node.records.access.merge_methods import METHODS, Method, other_than
from node.records.access.records import Group, Record, RecordRefused, RepositoryRecord, User
from node.records.access.state import AccessState


class MergeSettings(NamedTuple):
    methods: tuple[Method, ...] = METHODS
    """The allowed methods. There is at least one, and the first is the default."""
    deletes_branches: bool = False

    def refusal(self, method: Method) -> str:
        """Returns why the method cannot be used, or an empty string."""
        if method in self.methods:
            return ""
        allowed = " or ".join(self.methods)
        return f"The merge method {method} is not allowed in this repository: use {allowed}"

    def patch(self) -> dict[str, object]:
        """Returns the patch that gives a record these settings."""
        return {
            "forbidden_methods": other_than(self.methods),
            "delete_merged_branches": self.deletes_branches,
        }


def merge_settings(access: AccessState, repository: RepoId) -> MergeSettings:
    """Returns the settings that apply to the repository with this ID."""
    own = settings_in(access.repository(repository))
    return combined(own, inherited_settings(access, repository))


def combined(own: MergeSettings, owners: MergeSettings) -> MergeSettings:
    """If a repository has no method in common with its owner, as after a transfer, the owner's
    methods apply."""
    common = tuple(each for each in own.methods if each in owners.methods)
    return MergeSettings(common or owners.methods, own.deletes_branches or owners.deletes_branches)


def inherited_settings(access: AccessState, repository: RepoId) -> MergeSettings:
    owner = access.lists.subject(repository).partition("/")[0]
    return settings_in(access.record(access.present_owner(owner)))


def settings_in(record: Record | None) -> MergeSettings:
    if isinstance(record, User | Group | RepositoryRecord):
        return MergeSettings(other_than(record.forbidden_methods), record.delete_merged_branches)
    return MergeSettings()


def check_compatible(own: MergeSettings, owners: MergeSettings) -> None:
    """Raises ``RecordRefused`` if a repository would allow only what its owner forbids."""
    if own.methods and set(own.methods).isdisjoint(owners.methods):
        raise RecordRefused(
            f"the repository's owner allows only {' and '.join(owners.methods)}: "
            "keep such a method, or ask an admin of the owner"
        )
