"""Removes or sets aside the files and folders that the journal does not name."""

from collections.abc import AsyncGenerator, Collection, Mapping, Sequence
from typing import Protocol

from node.protocol.model.ids import RepoId
from node.protocol.model.register import Register


class Cleanup(Protocol):
    """Removes leftovers, and moves folders aside. It is available as ``ObjectStore.cleanup``."""

    async def remove_leftovers(self, packs_in_use: set[str] | None) -> Mapping[str, int]:
        """At start, under the data directory's lock: remove orphaned quarantines, staged packs that are not in use (``None``:
        unknown, all are kept), and trash of deleted repositories. Returns the number of each."""
        ...

    async def tidy(self, name: str, *, at_start: bool) -> Mapping[str, int]:
        """Remove stale ``*.lock`` and ``tmp_*`` from a repository; after the start, only those that are older than this
        process. Returns the number of each."""
        ...

    def folders(self) -> AsyncGenerator[str, None]:
        """The names of all repositories on disk, in no order."""
        ...

    async def namesakes(self, key: RepoId) -> Sequence[str]:
        """Returns the names on disk that equal ``key``, ignoring case."""
        ...

    async def trash(self, name: str) -> None:
        """Moves a deleted repository to the trash folder, which ``remove_leftovers`` empties."""
        ...

    async def rescue(self, register: Register, label: str) -> str:
        """Takes a repository out of service, with all its objects, and its refs under ``refs/rescued/{label}/``. Returns its
        new path, or an empty string if there is no repository."""
        ...

    async def keep_aside(self, name: str) -> str:
        """Moves aside a folder that the journal does not know. Returns its new path."""
        ...

    async def keep_copy(self, name: str, listed: Collection[str], label: str) -> str:
        """Saves a copy of the folder, once per label, if it has a pack that is not ``listed``. Returns the copy's path."""
        ...
