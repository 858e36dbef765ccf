"""Removes or sets aside the files and folders that the journal does not name."""

from collections.abc import AsyncGenerator, Collection, Mapping, Sequence
from typing import Protocol

from node.protocol.ids import RepoId
from node.protocol.register import Register


class Cleanup(Protocol):
    """``ObjectStore.cleanup``."""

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
        """The names on disk that are ``key`` with any capitals."""
        ...

    async def trash(self, name: str) -> None:
        """Take a deleted repository away; ``sweep`` removes it."""
        ...

    async def rescue(self, register: Register, label: str) -> str:
        """Take a repository out of service, with all its objects, and its refs under ``refs/rescued/{label}/``. Returns its new
        place, or empty if there is no repository."""
        ...

    async def keep_aside(self, name: str) -> str:
        """Put a folder that the journal does not know out of service. Returns its new place."""
        ...

    async def keep_copy(self, name: str, listed: Collection[str], label: str) -> str:
        """If the folder has a pack that is not ``listed``: keep a copy out of service, once for a label. Returns its place."""
        ...
