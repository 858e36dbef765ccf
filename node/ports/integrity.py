"""Checks and repairs of the journal: which rows on disk are not what was written, and how to restore them."""

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from node.ports.errors import JournalDamaged
from node.protocol.change import PackRef
from node.protocol.ids import Digest, Position, RepoId
from node.protocol.lfs import LargeFile
from node.protocol.messages import HistoryEntry, InlinePack
from node.protocol.register import Register
from node.protocol.set_aside import Cause, SetAside


class NamedFiles(NamedTuple):
    """Large files of all repositories."""

    listed: set[LargeFile]
    accepted: set[LargeFile]
    """Of changes in doubt."""


class JournalIntegrity(Protocol):
    """How the scrub and repairs access the journal's rows. Reads look at the disk, not at what is in memory. Writes are durable
    when the call returns, and never touch an acceptor record."""

    @property
    def untouched(self) -> bool:
        """Whether this process found the file as a clean stop had left it."""
        ...

    async def keys(self, after: str, limit: int) -> Sequence[RepoId]:
        """Every repository in the journal, in order, also deleted ones and those with only a promise."""
        ...

    async def marked(self, limit: int) -> Sequence[RepoId]:
        """K3: repositories that have a mark, the last changed first."""
        ...

    async def file_prefixes(self) -> set[str]:
        """The first two digits of the names of all listed large files."""
        ...

    async def named_files(self, prefix: str) -> NamedFiles:
        """Those whose names begin so, at one moment."""
        ...

    async def aside(self, cause: Cause | None = None) -> Sequence[RepoId]:
        """Repositories whose replicas are set aside, for this cause or for any."""
        ...

    async def committed(self, repository: RepoId) -> Position:
        """The committed position, even if other rows are damaged. Raises ``JournalDamaged`` if the acceptor record is."""
        ...

    async def verify(self, repository: RepoId, since: int) -> tuple[Sequence[JournalDamaged], int | None]:
        """(its damaged rows, the version to continue after). Begin with ``since`` 0; ``None`` is the end."""
        ...

    async def verify_database(self, rest_s: float) -> str:
        """SQLite's check of the whole file, with pauses of ``rest_s``. Returns empty, or the first problem."""
        ...

    async def compressible(self, after: str, limit: int) -> Sequence[RepoId]:
        """K7: repositories after ``after`` with enough plain history for ``compress``, whatever its age; sorted."""
        ...

    async def compress(self, repository: RepoId, before_ms: int) -> int | None:
        """K7: compress one block of changes from before that time. Returns the bytes saved, or ``None`` if it made no block."""
        ...

    async def erase_deleted(self) -> bool:
        """K3: afterwards no file has the small packs of changes that are marked as synced. False: try again later."""
        ...

    async def reindex(self) -> None:
        """Rebuild all indexes from their tables, and drop rows with unknown keys."""
        ...

    async def rebuild(self) -> None:
        """Rewrite the whole file, with no other access meanwhile. Only while the mark of a rejoining node stands, because rows
        may be missing afterwards. Raises ``StorageError`` if that fails or leaves damage. The journal has then failed, and the
        next start puts the file aside."""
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

    async def take_back(self, repository: RepoId, aside: SetAside | None) -> SetAside | None:
        """Undo ``Journal.set_aside`` for this reason. If there is another reason meanwhile, it stays and is returned."""
        ...
