"""The operations that the API needs for names and the trash."""

from collections.abc import Sequence
from typing import Protocol

from node.access.rules import Credential
from node.catalog.repositories import Listing
from node.protocol.consensus.outcome import Outcome
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RepositoryName

TRASH_DAYS_MAX = 3650


class Names(Protocol):
    """``AccessRefused``, ``RepositoryAbsent``, ``NameTaken``, ``UpgradeRefused`` and ``Busy`` mean that nothing was changed."""

    async def rename(
        self, name: RepositoryName, new: RepositoryName, *, by: Credential, keep_access: bool = False
    ) -> Outcome | None:
        """Renames a repository, which requires ``ADMIN`` on both owners. Returns ``None`` if it already has that name."""
        ...

    async def trash(self, by: Credential, after: str, limit: int) -> Sequence[tuple[RepoId, Listing]]:
        """Returns the repositories that the caller may undelete, by id."""
        ...

    async def undelete(self, repository: RepoId, new: RepositoryName | None, *, by: Credential) -> Outcome:
        """Restores a repository from the trash under its last name, unless ``new`` is given."""
        ...

    async def purge(self, repository: RepoId, *, by: Credential) -> Outcome:
        """Erases a repository in the trash."""
        ...

    async def set_trash_days(self, days: int, *, by: Credential) -> None:
        """Sets how long later deletions stay in the trash. Raises ``ReadUnavailable`` if the write fails."""
        ...
