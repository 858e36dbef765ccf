"""Checks and repairs the journal: finds corrupted rows on disk, and restores them."""

import math
from collections.abc import Mapping, Sequence
from typing import NamedTuple, Protocol

from node.common.ports.errors import JournalDamaged
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.messages import HistoryEntry, InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest, Position, RepoId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register


class NamedFiles(NamedTuple):
    """Large files of all repositories."""

    listed: set[LargeFile]
    accepted: set[LargeFile]
    """The large files referenced by in-doubt changes."""


class HistoryPlace(NamedTuple):
    """The last version that the rotation through old history has checked."""

    repository: str = ""
    version: int = 0


class JournalIntegrity(Protocol):
    """The journal operations that the scrub and the repair code use. Reads come from the disk, not
    from memory. Writes are durable when the call returns, and never modify an acceptor record."""

    @property
    def untouched(self) -> bool:
        """Whether the journal's file was shut down cleanly and stayed unchanged until this process
        opened it."""
        ...

    async def keys(self, after: str, limit: int) -> Sequence[RepoId]:
        """Returns a sorted page of the journal's repositories, including deleted ones and those
        with only a promise."""
        ...

    async def marked(self, limit: int) -> Sequence[RepoId]:
        """Returns the repositories that have a garbage collection mark (K3), most recently changed
        first."""
        ...

    async def file_prefixes(self) -> set[str]:
        """Returns the distinct two-digit name prefixes of all listed large files."""
        ...

    async def named_files(self, prefix: str) -> NamedFiles:
        """Returns a consistent snapshot of the large files whose names have this prefix."""
        ...

    async def aside(self, cause: Cause | None = None) -> Sequence[RepoId]:
        """Lists the repositories whose replicas are set aside.
        ``cause`` optionally filters the list."""
        ...

    async def committed(self, repository: RepoId) -> Position:
        """Returns the committed position.
        Raises ``JournalDamaged`` for a damaged acceptor record, but ignores other rows."""
        ...

    async def verify(
        self, repository: RepoId, since: int
    ) -> tuple[Sequence[JournalDamaged], int | None]:
        """Returns the damaged rows and the next value for ``since``.
        Start with 0, and stop when the next value is ``None``."""
        ...

    async def verify_live(self, repository: RepoId) -> Sequence[JournalDamaged]:
        """Returns the damaged rows, without reading the repository's old history."""
        ...

    async def intact_among(
        self, repositories: Sequence[RepoId], members: VoterSet
    ) -> Sequence[tuple[Register, int]]:
        """Verifies all rows of many small repositories with one query. Returns the register and the
        synced version of each that is small, intact, in service and without large files."""
        ...

    async def folder_names(self, repositories: Sequence[RepoId]) -> set[str]:
        """Returns the unverified ``Register.name`` of those repositories that exist."""
        ...

    async def old_history(self) -> Mapping[RepoId, int]:
        """Returns the repositories that have old history, in key order, with the number of versions
        that ``verify_live`` leaves out."""
        ...

    async def verify_old(self, repository: RepoId, since: int) -> tuple[bool, int]:
        """Checks one page of history, and records damage in ``Journal.damages``.
        Returns whether the page is intact, and the next value for ``since``."""
        ...

    async def rotation_place(self) -> HistoryPlace:
        """Returns the stored place, or the beginning if there is none."""
        ...

    async def keep_rotation_place(self, place: HistoryPlace) -> None: ...

    async def are_forks_checked(self) -> bool:
        """Whether ``note_forks_checked`` was ever called for this journal."""
        ...

    async def note_forks_checked(self) -> None: ...

    async def verify_database(self, rest_s: float, whole_bytes_max: float = math.inf) -> str:
        """Runs SQLite's check of the file, with pauses of ``rest_s``. Returns the first problem, or
        an empty string. In a file above ``whole_bytes_max``, it checks only the live data, unless
        there is a sign of damaged pages."""
        ...

    async def compressible(self, after: str, limit: int) -> Sequence[RepoId]:
        """Lists repositories after the given key that have at least one uncompressed history block,
        however recent (K7)."""
        ...

    async def compress(self, repository: RepoId, before_ms: int) -> int | None:
        """Compresses one block of changes older than ``before_ms`` (K7).
        Returns bytes saved, or ``None`` if nothing is due."""
        ...

    async def erase_deleted(self) -> bool:
        """Erases the small packs of synced changes from all journal files (K3).
        Returns false if it must be retried later."""
        ...

    async def reindex(self) -> None:
        """Rebuild all indexes from their tables, and drop rows with unknown keys."""
        ...

    async def rebuild(self) -> None:
        """Rewrites the whole file while nothing else accesses it. Rows may be lost, so the journal
        must be marked as rejoining. Raises ``StorageError`` if the rewrite fails or leaves damage.
        The journal then counts as failed, and its file is moved aside at the next startup."""
        ...

    async def repair_history(self, entry: HistoryEntry) -> None:
        """Store a committed change at its version. The caller has verified its proof."""
        ...

    async def repair_value(self, value: Register) -> bool:
        """Sets refs, name, HEAD and voters to the values derived from history.
        Returns false if history grew meanwhile."""
        ...

    async def repair_index(self, repository: RepoId) -> None:
        """Uses history and the acceptor record to rebuild the index that lists transactions and
        needed packs."""
        ...

    async def waited_for(self, repository: RepoId) -> Sequence[PackRef]:
        """Returns the packs needed by the accepted change, or by a committed change that is not
        synced yet."""
        ...

    async def repair_pack(self, pack: InlinePack) -> None: ...

    async def drop_pack(self, sha256: Digest) -> None: ...

    async def clear_set_aside(self, repository: RepoId, aside: SetAside | None) -> SetAside | None:
        """Undoes ``Journal.set_aside`` if the stored reason equals ``aside``.
        Otherwise only returns the stored reason."""
        ...
