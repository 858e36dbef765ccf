"""Removes or moves aside files and folders that are not recorded in the journal."""

from collections.abc import AsyncGenerator, Collection, Mapping, Sequence
from typing import Protocol

from node.protocol.model.ids import RepoId
from node.protocol.model.register import Register


class Cleanup(Protocol):
    """Removes leftovers, and moves folders aside. It is available as ``ObjectStore.cleanup``."""

    async def remove_leftovers(self, packs_in_use: set[str] | None) -> Mapping[str, int]:
        """Runs at startup, under the data directory's lock. Removes orphaned quarantines, unused staged packs, and the trash of
        deleted repositories, and returns their counts. Keeps all staged packs if ``packs_in_use`` is ``None``."""
        ...

    async def tidy(self, name: str, *, at_start: bool) -> Mapping[str, int]:
        """Removes stale ``*.lock`` and ``tmp_*`` files from a repository. After startup, removes only files that are older than
        this process. Returns how many files of each kind were removed."""
        ...

    def folders(self) -> AsyncGenerator[str, None]:
        """The names of all repositories on disk, in arbitrary order."""
        ...

    async def namesakes(self, key: RepoId) -> Sequence[str]:
        """Returns the names on disk that equal ``key``, ignoring case."""
        ...

    async def trash(self, name: str) -> None:
        """Moves a deleted repository to the trash folder, which ``remove_leftovers`` empties."""
        ...

    async def rescue(self, register: Register, label: str) -> str:
        """Takes a repository out of service. Preserves all its objects, and saves its refs under ``refs/rescued/{label}/``.
        Returns the new path, or an empty string if there is no repository."""
        ...

    async def keep_aside(self, name: str) -> str:
        """Moves aside a folder that is not listed in the journal. Returns the folder's new path."""
        ...

    async def keep_copy(self, name: str, listed: Collection[str], label: str) -> str:
        """Backs up the folder, once per label, if any of its packs is not ``listed``. Returns the new backup's path, or ""."""
        ...
