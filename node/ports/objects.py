"""Objects: quarantines of pushes, the stage of packs, and the bare repositories that git reads."""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from types import TracebackType
from typing import IO, Literal, NamedTuple, Protocol

from node.ports.large_files import FileStore
from node.ports.packing import Joinery, Strays
from node.protocol.change import Change, Needs, PackRef, RefUpdate
from node.protocol.ids import Digest, Oid, RefName, RepoId, TxnId
from node.protocol.messages import InlinePack
from node.protocol.names import RepositoryName
from node.protocol.refs import RefTable
from node.protocol.register import Register

EMPTY_PACK = bytes.fromhex("5041434b0000000200000000029d08823bd8a8eab510ad6ac75c823cfd3ed31e")
"""What git sends with a push of objects that are here already; it stands for the pack of a push that only deletes, too."""


async def _placed() -> None:
    """Nothing waits."""


class Ground(NamedTuple):
    """What a push stands on."""

    recent: Sequence[Digest] = ()
    """The sha256 of the packs of its last changes, the newest first. None is from before a deletion or a mark."""
    place: Callable[[], Awaitable[None]] = _placed
    """F2: awaited before the repository's objects are read from its files."""


NEW_GROUND = Ground()


class Quarantine(Protocol):
    """Objects of one push, received, indexed and checked by git, and not visible yet. What is left of it at the end of
    ``async with`` is removed in the background."""

    packs: tuple[PackRef, ...]
    inline: tuple[InlinePack, ...]
    """The packs that are small enough for messages and the journal."""

    async def examine(self, updates: Sequence[RefUpdate]) -> tuple[tuple[RefUpdate, ...], Mapping[RefName, str]]:
        """(the updates with ``peeled`` filled in, per ref why git would refuse it: missing object, no commit …)."""
        ...

    async def descends(self, old: Oid, new: Oid) -> bool | None:
        """Whether commit ``new`` has ``old`` in its history. ``None``: one of them is not here. Not after ``promote``.

        Raises:
            Busy: too many pushes are under way.
        """
        ...

    async def judge(
        self, program: Path, updates: Sequence[RefUpdate], environment: Mapping[str, str], say: Callable[[str], None]
    ) -> str:
        """Have a program of the operator's judge the push, as git's hook ``pre-receive`` does. Returns why it refuses, or an
        empty string. ``say`` gets what it prints. The repository must be here. Not after ``promote``.

        Raises:
            Busy: too many pushes are under way.
            PreReceiveBroke: the program cannot be run, or took too long.
        """
        ...

    async def complete(self, tips: Collection[Oid], refs: RefTable) -> None:
        """K3: replaces the packs by one with everything that ``tips`` reach and ``refs`` do not; by none if that is nothing.
        What the client left out is copied from the repository. Also after ``promote``.

        Raises:
            PackRefused: an object is missing.
        """
        ...

    async def pointers(self) -> Mapping[Oid, Digest]:
        """L4: the blobs in its packs that point to large files, with the names of these. Not after ``promote``."""
        ...

    async def known(self, oids: Collection[Oid], packs: Sequence[PackRef]) -> Collection[Oid]:
        """Those of ``oids`` that are in these packs of the repository."""
        ...

    async def promote(self) -> None:
        """Move the packs that are not inline to the stage, durably; the quarantine is empty then."""
        ...

    async def discard(self) -> None:
        """Remove what is left of it, and wait for that. May be called again, and after ``promote``."""
        ...

    async def __aenter__(self) -> "Quarantine": ...

    async def __aexit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None: ...


@dataclass(frozen=True, slots=True)
class Finding:
    """A part of a repository on disk that is not what the journal says."""

    part: str
    """refs, HEAD, config, pack, index, objects, or repository (it cannot be checked)."""
    detail: str
    pack: PackRef | None = None
    """The pack that must be downloaded again, if any."""

    def __str__(self) -> str:
        return f"{self.part}: {self.detail}"


PART_INDEX = "multi-pack-index"
INDEX_OVER_PACKS = f"objects/pack/{PART_INDEX}"


@dataclass(frozen=True, slots=True)
class Suspicion:
    """Files of a repository that another program touched, or that were never checked."""

    first: bool
    """This process sees the repository for the first time: nothing is known of any file."""
    files: Mapping[str, int] = field(default_factory=dict)
    """By path in the repository: a signature of the file's state."""
    looked: int = field(default=0, compare=False)
    """Number of files that were compared."""

    def __bool__(self) -> bool:
        return self.first or bool(self.files)

    @property
    def packs(self) -> frozenset[str]:
        """Names of packs with suspicious files."""
        packs = (file for file in self.files if file.endswith((".pack", ".idx")))
        return frozenset(file.rpartition("/")[2].rpartition(".")[0] for file in packs)


Spend = Callable[[int], Awaitable[None]]
"""Called with the number of bytes just read. Returns when as many may be read again."""


class ObjectStore(Protocol):
    """Bare Git repositories, quarantines, and the stage: packs of changes not yet applied, by checksum."""

    @property
    def joinery(self) -> Joinery | None:
        """``None``: this store has no git."""
        ...

    @property
    def strays(self) -> Strays | None:
        """``None``: this store cannot remove packs, so its node joins none."""
        ...

    @property
    def files(self) -> FileStore: ...

    async def receive(
        self,
        repository: RepositoryName,
        txn: TxnId,
        head: bytes,
        rest: AsyncIterator[bytes] | None = None,
        shallow: Sequence[Oid] = (),
        *,
        urgent: bool = False,
        ground: Ground = NEW_GROUND,
    ) -> Quarantine:
        """Have git index and check the pack of a push. ``head`` is all of a small pack; ``rest`` is what follows it of a large
        one, and streams in with bounded memory. An exception of ``rest`` is passed on. ``urgent``: what is left of the disk may
        be used up.

        Raises:
            PackRefused: in git's own words; nothing is left behind.
            DiskRefused, Busy: nothing is left behind.
        """
        ...

    def path(self, name: str) -> Path:
        """Where ``owner/name`` is on disk."""
        ...

    async def missing(self, change: Change | Needs) -> tuple[PackRef, ...]:
        """Packs of ``change`` that are neither staged nor in the repository. The others are kept for ``change`` from now on,
        until it is applied or discarded (O4)."""
        ...

    async def stage_inline(self, packs: Iterable[tuple[PackRef, InlinePack]]) -> None:
        """Check small packs and hold them in memory until the journal has them (bounded). Raises ``PackRefused``."""
        ...

    def inline(self, packs: Iterable[PackRef]) -> tuple[InlinePack, ...]:
        """Those of ``packs`` that are held in memory, for the journal and for messages."""
        ...

    def at_hand(self, change: Change, along: Sequence[InlinePack] = ()) -> tuple[InlinePack, ...] | None:
        """``stage_inline`` for ``along``, then ``missing``, in one step that does not wait: all packs of ``change``, if they
        are in memory now. ``None``: the caller takes the longer way. Raises what ``stage_inline`` raises."""
        ...

    async def read_small(self, name: str, packs: Sequence[PackRef]) -> tuple[InlinePack, ...]:
        """Those of these small packs that are in memory or in repository ``name``, in one read, for a peer that is behind."""
        ...

    async def read_blobs(self, name: str, oids: Collection[Oid]) -> Mapping[Oid, bytes]:
        """The content of small files in repository ``name``, without those that are missing or damaged."""
        ...

    async def stage_downloaded(self, pack: PackRef, read: Callable[[bool, int], AsyncIterator[bytes]]) -> None:
        """Download pack and index with ``read(index, offset)``, resuming earlier downloads. Verify both checksums, and the
        trailers of pack and index. fsync file and directory. Raises ``PackRefused`` or what ``read`` raises."""
        ...

    async def stage_linked(self, name: str, pack: PackRef) -> bool:
        """For a fork: stage the pack by links to its files in repository ``name``, if they have the right checksums."""
        ...

    async def discard(self, change: Change | Needs) -> None:
        """Drop what is staged for a change that cannot be committed."""
        ...

    async def apply(self, changes: Sequence[Change], after: Register, packs: Sequence[InlinePack]) -> None:
        """V6, for consecutive changes together: write the objects of all, then refs and HEAD as they are ``after`` the last
        one. Idempotent. ``packs`` are the small ones from the journal. A deletion must come alone."""
        ...

    async def lay(self, register: Register, needs: Needs, packs: Sequence[InlinePack]) -> None:
        """Write the objects of ``needs`` as ``apply`` does, and no ref."""
        ...

    async def clear(self, register: Register) -> None:
        """The folder may be that of a deleted repository of this name, with any capitals: remove all packs but the listed."""
        ...

    async def place_small(self, name: str, packs: Sequence[tuple[PackRef, InlinePack]]) -> None:
        """F2: write small packs of decided changes into the repository, ahead of ``apply``. Raises ``RepositoryAbsent``."""
        ...

    async def mend_small(self, name: str, packs: Sequence[tuple[PackRef, InlinePack]]) -> None:
        """F4: write again those of ``packs`` that are in the repository, but not whole. Absent ones stay absent (F1)."""
        ...

    async def materialise(self, register: Register) -> None:
        """Make refs and HEAD on disk equal to ``register``, whatever they are now. All changes up to it are discarded."""
        ...

    async def sync(self, name: str) -> str:
        """fsync all that was applied to the repository, or its deletion. Returns git's message if it could not read all
        packs for the index over them. After an error, apply and materialise the changes again before the next call; both write
        new files."""
        ...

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

    async def keep_aside(self, name: str) -> str:
        """Put a folder that the journal does not know out of service. Returns its new place."""
        ...

    async def keep_copy(self, name: str, listed: Collection[str], label: str) -> str:
        """If the folder has a pack that is not ``listed``: keep a copy out of service, once for a label. Returns its place."""
        ...

    async def close(self) -> None:
        """End downloads, processes and threads. Work that a thread has begun is finished."""
        ...

    async def open_pack(self, name: str, pack: PackRef, index: bool, offset: int) -> AsyncIterator[bytes] | None:
        """Bytes of a pack (or index) from stage or repository ``name``; ``None`` if it is in neither."""
        ...

    def upload_pack(self, name: str, *, protocol: str, request: bytes) -> AsyncGenerator[bytes, None]:
        """The answer of ``git upload-pack --stateless-rpc`` to one request, streamed with back-pressure; the process is
        ended when the iterator is closed. ``protocol`` is the client's ``Git-Protocol`` header (checked), or empty.

        Raises, while it is read:
            RepositoryAbsent: it is not on this disk.
            FetchBroke: git failed. If no piece was returned yet, the error has git's answer until then.
        """
        ...

    def spool(self) -> "Spool":
        """A place for bytes that several readers need; created with the first byte."""
        ...

    def export(self, name: str, wanted: "Export | RemoteArchive") -> AsyncGenerator[bytes, None]:
        """Streamed like ``upload_pack``, and raises the same."""
        ...

    async def size_bytes(self, name: str) -> int:
        """Disk usage of a repository."""
        ...

    async def suspicion(self, name: str) -> Suspicion:
        """Which files of the repository are not as this program left them. Looks at every file's stat, and at no content."""
        ...

    async def trust(self, name: str, suspicion: Suspicion) -> None:
        """The files in ``suspicion`` were checked, and are correct or repaired."""
        ...

    async def verify_refs(self, register: Register) -> Sequence[Finding]:
        """Read refs, HEAD and configuration from the disk, bypassing all caches, and compare them with ``register``."""
        ...

    async def verify_pack(self, name: str, pack: PackRef, spend: Spend) -> Finding | None:
        """Read pack and index from the disk and compare them with their checksums."""
        ...

    async def verify_presence(self, name: str, packs: Sequence[PackRef]) -> Sequence[Finding]:
        """Which of these packs are missing or have the wrong length. Their content is not read."""
        ...

    async def whole_packs(self, name: str, packs: Sequence[PackRef]) -> frozenset[PackRef]:
        """Those of these small packs whose files have the right checksums. ``verify_pack`` says more of the others."""
        ...

    async def verify_index(self, name: str) -> Finding | None:
        """Whether the index over all packs, if there is one, is as git wrote it."""
        ...

    async def verify_objects(self, name: str) -> Finding | None:
        """git's own check, at low priority: every ref leads to existing objects, and the index over all packs is intact.

        Raises:
            StorageError: git could not check; nothing is known.
        """
        ...

    async def rescue(self, register: Register, label: str) -> str:
        """Take a repository out of service, with all its objects, and its refs under ``refs/rescued/{label}/``. Returns its new
        place, or empty if there is no repository."""
        ...

    async def repair_refs(self, register: Register) -> None:
        """``materialise``, and restore the configuration."""
        ...

    async def repair_index(self, name: str) -> None:
        """Rebuild the index over all packs."""
        ...

    async def restore_small(self, name: str, packs: Sequence[tuple[PackRef, InlinePack]]) -> None:
        """Replace these packs on disk with the given copies, whose checksums are correct. ``sync`` makes them durable."""
        ...

    async def stage_anew(self, pack: PackRef, read: Callable[[bool, int], AsyncIterator[bytes]]) -> None:
        """``stage_downloaded`` for a damaged or missing pack, ignoring what is staged of it."""
        ...

    async def restore_pack(self, name: str, pack: PackRef) -> None:
        """Replace this pack on disk with the staged one. ``sync`` makes that durable."""
        ...

    def free_bytes(self) -> int:
        """Free space on the disk that holds the data directory, as it was a moment ago; never waits for the disk."""
        ...


@dataclass(frozen=True, slots=True)
class Export:
    """A download: a file's bytes, a commit as a patch, or its tree as an archive whose paths begin with ``prefix``."""

    form: Literal["blob", "patch", "tar.gz", "zip"]
    oid: str
    prefix: str = ""


@dataclass(frozen=True, slots=True)
class RemoteArchive:
    """What ``git archive --remote`` asks for. The caller has checked its options."""

    request: bytes
    version: int
    """Of the repository: the request names refs."""


@dataclass(frozen=True, slots=True)
class Stored:
    """Bytes of a file that are still in the page cache. They are sent from there without being read."""

    file: IO[bytes]
    """Closed if their reader gave way: then the answer breaks off."""
    at: int
    size: int

    def __len__(self) -> int:
        return self.size


class Spool(Protocol):
    """Bytes on disk that are not needed after this process."""

    async def append(self, content: bytes) -> None:
        """Raises ``DiskRefused``: then nothing more may be appended."""
        ...

    async def read(self, at: int, size: int) -> bytes | Stored:
        """So much of what was appended."""
        ...

    def close(self) -> None:
        """Call it when no read or write is under way. May be called again."""
        ...
