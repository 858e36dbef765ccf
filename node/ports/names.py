"""What the API asks about names and the trash."""

from collections.abc import Sequence
from typing import Protocol

from node.access.lists import Listing
from node.access.rules import Credential
from node.protocol.ids import RepoId
from node.protocol.names import RepositoryName
from node.protocol.outcome import Outcome

TRASH_DAYS_MAX = 3650


class Names(Protocol):
    """``AccessRefused``, ``RepositoryAbsent``, ``NameTaken``, ``UpgradeRefused`` and ``Busy`` mean that nothing was changed."""

    async def rename(
        self, name: RepositoryName, new: RepositoryName, *, by: Credential, keep_access: bool = False
    ) -> Outcome | None:
        """Takes ``ADMIN`` on both owners. ``None``: it has that name already."""
        ...

    async def trash(self, by: Credential, after: str, limit: int) -> Sequence[tuple[RepoId, Listing]]:
        """What the caller may undelete, by id."""
        ...

    async def undelete(self, repository: RepoId, new: RepositoryName | None, *, by: Credential) -> Outcome:
        """Under its last name, unless ``new`` is given."""
        ...

    async def purge(self, repository: RepoId, *, by: Credential) -> Outcome:
        """Erases a repository in the trash."""
        ...

    async def set_trash_days(self, days: int, *, by: Credential) -> None:
        """For later deletions. Raises ``ReadUnavailable`` if the write fails."""
        ...
