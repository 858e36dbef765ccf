"""Checks and repairs of the journal: which rows on disk are not what was written, and how to restore them."""

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from node.ports.errors import JournalDamaged
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.messages import HistoryEntry, InlinePack
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Digest, Position, RepoId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register


class NamedFiles(NamedTuple):
    """Large files of all repositories."""

    listed: set[LargeFile]
    accepted: set[LargeFile]
    """The files of changes in doubt."""


class JournalIntegrity(Protocol):
    """The scrub's and repairs' access to the journal's rows. Reads go to the disk, not to memory. Writes are durable when the
    call returns, and never touch an acceptor record."""

    @property
    def untouched(self) -> bool:
        """Whether this process found the file as a clean stop had left it."""
        ...

    async def keys(self, after: str, limit: int) -> Sequence[RepoId]:
        """Every repository in the journal, in order, also deleted ones and those with only a promise."""
        ...

    async def marked(self, limit: int) -> Sequence[RepoId]:
        """Returns the repositories that have a garbage collection mark (K3), most recently changed first."""
        ...

    async def file_prefixes(self) -> set[str]:
        """The first two digits of the names of all listed large files."""
        ...

    async def named_files(self, prefix: str) -> NamedFiles:
        """Returns the large files whose names have this prefix, read at a single moment."""
        ...

    async def aside(self, cause: Cause | None = None) -> Sequence[RepoId]:
        """Repositories whose replicas are set aside, for this cause or for any."""
        ...

    async def committed(self, repository: RepoId) -> Position:
        """The committed position, even if other rows are damaged. Raises ``JournalDamaged`` if the acceptor record is."""
        ...

    async def verify(self, repository: RepoId, since: int) -> tuple[Sequence[JournalDamaged], int | None]:
        """Returns the damaged rows, and the version to continue after. Start with ``since`` 0; ``None`` marks the end."""
        ...

    async def verify_database(self, rest_s: float) -> str:
        """Runs SQLite's check of the whole file, with pauses of ``rest_s``. Returns the first problem, or an empty string."""
        ...

    async def compressible(self, after: str, limit: int) -> Sequence[RepoId]:
        """Returns the sorted repositories after ``after`` with enough uncompressed history, of any age, for a block (K7)."""
        ...

    async def compress(self, repository: RepoId, before_ms: int) -> int | None:
        """Compresses one block of changes from before that time (K7). Returns the bytes saved, or ``None`` if it made none."""
        ...

    async def erase_deleted(self) -> bool:
        """Erases the small packs of synced changes from all journal files (K3). Returns false if it must be retried later."""
        ...

    async def reindex(self) -> None:
        """Rebuild all indexes from their tables, and drop rows with unknown keys."""
        ...

    async def rebuild(self) -> None:
        """Rewrites the whole file, with no other access meanwhile. It is allowed only while the rejoin mark is set, because
        rows may be missing afterwards. Raises ``StorageError`` if that fails or leaves damage. The journal has then failed, and
        the next start moves the file aside."""
        ...

    async def repair_history(self, entry: HistoryEntry) -> None:
        """Store a committed change at its version. The caller has verified its proof."""
        ...

    async def repair_value(self, value: Register) -> bool:
        """Set refs, name, HEAD and voters to what history says. False if history grew meanwhile."""
        ...

    async def repair_index(self, repository: RepoId) -> None:
        """Rebuild the index of transactions and needed packs, from history and the acceptor record."""
        ...

    async def waited_for(self, repository: RepoId) -> Sequence[PackRef]:
        """Packs that the accepted change needs, or a committed one that is not yet synced."""
        ...

    async def repair_pack(self, pack: InlinePack) -> None: ...

    async def drop_pack(self, sha256: Digest) -> None: ...

    async def clear_set_aside(self, repository: RepoId, aside: SetAside | None) -> SetAside | None:
        """Undo ``Journal.set_aside`` for this reason. If there is another reason meanwhile, it stays and is returned."""
        ...
