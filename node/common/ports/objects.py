"""Object storage: the quarantines of pushes, the staging area for packs, and the bare repositories
that git reads."""

from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Iterable,
    Mapping,
    Sequence,
)
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from types import TracebackType
from typing import NamedTuple, Protocol

from node.common.ports.large_files import FileStore
from node.common.ports.object_checker import IntegrityChecker
from node.common.ports.object_reader import ObjectReader
from node.common.ports.packing import ObsoletePacks, Repacker
from node.common.ports.stored import Stored
from node.protocol.messages import InlinePack
from node.protocol.model.change import Change, Needs, PackRef, RefUpdate
from node.protocol.model.ids import Digest, Oid, RefName, RepoId, TxnId
from node.protocol.model.names import RepositoryName
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.refs import RefTable
from node.protocol.model.register import Register

EMPTY_PACK = ObjectFormat.SHA1.empty_pack
"""A pack without objects.
A repository of any object format accepts it as the pack of a push that needs no objects."""


WriteOut = Callable[[], Awaitable[None]]
"""A callback that writes the repository's objects to disk.
It is awaited before git reads them for a push (F2)."""


async def already_on_disk() -> None:
    """A no-op ``WriteOut``, for a repository whose objects are all on disk."""


class FileVersion(NamedTuple):
    """What a commit has at a path."""

    path: str
    blob: Oid
    """It consists of zeros if the file is deleted."""


class Quarantine(Protocol):
    """The objects of one push. They have been received, indexed and checked by git, but are not
    visible yet. Any files that remain at the end of ``async with`` are removed in the
    background."""

    packs: tuple[PackRef, ...]
    inline: tuple[InlinePack, ...]
    """The packs that are small enough to be embedded in messages and in the journal."""

    async def examine(
        self, updates: Sequence[RefUpdate]
    ) -> tuple[tuple[RefUpdate, ...], Mapping[RefName, str]]:
        """Returns the updates with ``peeled`` filled in, and git's reason for refusing each bad ref
        (e.g. a missing object)."""
        ...

    async def descends(self, old: Oid, new: Oid) -> bool | None:
        """Whether commit ``new`` has ``old`` in its history, or ``None`` if either is missing. Call
        it only before ``promote``.

        Raises:
            Busy: too many pushes are under way.
        """
        ...

    async def containing(self, commit: Oid, tips: Collection[Oid]) -> list[Oid]:
        """Returns the tips that have ``commit`` in their history, ancestors first. It skips those
        that are missing. Call it only before ``promote``.

        Raises:
            Busy: too many pushes are under way.
        """
        ...

    async def fork(self, old: Oid, new: Oid) -> Oid | None:
        """Returns a merge base of the two commits, or ``None`` if they have none."""
        ...

    async def message(self, commit: Oid) -> str:
        """Returns the beginning of a commit's message."""
        ...

    async def run_pre_receive(
        self,
        program: Path,
        updates: Sequence[RefUpdate],
        environment: Mapping[str, str],
        say: Callable[[str], None],
    ) -> str:
        """Runs the operator's program like git's ``pre-receive`` hook. Returns why it refuses the
        push, or an empty string. ``say`` is called with the output. The repository must exist on
        this disk. Call this method only before ``promote``.

        Raises:
            Busy: too many pushes are under way.
            PreReceiveFailed: the program cannot be run, or took too long.
        """
        ...

    async def complete(self, tips: Collection[Oid], refs: RefTable) -> None:
        """Replaces the packs with at most one pack, containing the objects reachable from ``tips``
        but not from ``refs`` (K3). Objects that the client omitted are copied from the repository.
        This method also works after ``promote``.

        Raises:
            PackRefused: an object is missing.
        """
        ...

    async def pointers(self, *, are_expected: bool = True) -> Mapping[Oid, Digest]:
        """Finds the LFS pointers in the packs, and maps each pointer to its large file (L4). Call
        this method only before ``promote``. Unless pointers ``are_expected``, git searches a pack
        of ordinary size only if a scan without git cannot rule them out."""
        ...

    async def lfs_urls(self, commits: Sequence[Oid]) -> set[str]:
        """Returns the servers that ``.lfsconfig`` names in these commits. Of many versions of that
        file, only the first are read."""
        ...

    async def differences(
        self, old: Oid | None, new: Oid, is_wanted: Callable[[str], bool]
    ) -> set[FileVersion]:
        """Returns the versions in commit ``new`` of the wanted paths that differ from ``old``.
        A rename is a deletion and an addition. ``is_wanted`` is called in a thread.

        Raises:
            PackRefused: a commit is missing.
        """
        ...

    async def versions_between(
        self, tips: Collection[Oid], known: Collection[Oid], is_wanted: Callable[[str], bool]
    ) -> set[FileVersion]:
        """Like ``differences``, for each commit that ``tips`` reach and ``known`` do not, compared
        with its parents. Missing objects in these arguments are ignored."""
        ...

    async def has_file(self, commit: Oid, path: str) -> bool:
        """``path`` must have no control characters."""
        ...

    async def borrowed(self, tip: Oid, known: Collection[Oid]) -> set[Oid]:
        """Returns the repository's objects that ``tip`` needs, and those from which the pack has
        copied content. It may omit what ``known`` reach. Call it only before ``complete``.

        Raises:
            PackRefused: there are too many.
        """
        ...

    async def known(self, oids: Collection[Oid], packs: Sequence[PackRef]) -> Collection[Oid]:
        """Returns the ``oids`` that are in the given packs of the repository."""
        ...

    async def promote(self) -> None:
        """Durably moves all non-inline packs to the staging area.
        The quarantine is empty afterwards."""
        ...

    async def discard(self) -> None:
        """Removes the remaining files, and waits until they are gone.
        It may be called repeatedly, and after ``promote``."""
        ...

    async def __aenter__(self) -> Quarantine: ...

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        value: BaseException | None,
        trace: TracebackType | None,
    ) -> None: ...


class Cleanup(Protocol):
    """Removes leftovers, and moves folders aside. It is available as ``ObjectStore.cleanup``."""

    async def remove_leftovers(self, packs_in_use: set[str] | None) -> Mapping[str, int]:
        """Runs at startup, under the data directory's lock. Removes orphaned quarantines, unused
        staged packs, and the trash of deleted repositories, and returns their counts. Keeps all
        staged packs if ``packs_in_use`` is ``None``."""
        ...

    async def tidy(self, name: str, *, at_start: bool) -> Mapping[str, int]:
        """Removes stale ``*.lock`` and ``tmp_*`` files from a repository. After startup, removes
        only files that are older than this process. Returns how many files of each kind were
        removed."""
        ...

    async def untidy(self, names: Sequence[str]) -> Sequence[str]:
        """Returns the repositories in which ``tidy`` may find something."""
        ...

    def folders(self) -> AsyncGenerator[str]:
        """The names of all repositories on disk, in arbitrary order."""
        ...

    async def namesakes(self, key: RepoId) -> Sequence[str]:
        """Returns the names on disk that equal ``key``, ignoring case."""
        ...

    async def trash(self, name: str) -> None:
        """Moves a deleted repository to the trash folder, which ``remove_leftovers`` empties."""
        ...

    async def rescue(self, register: Register, label: str) -> str:
        """Takes a repository out of service. Preserves all its objects, and saves its refs under
        ``refs/rescued/{label}/``. Returns the new path, or an empty string if there is no
        repository."""
        ...

    async def keep_aside(self, name: str) -> str:
        """Moves aside a folder that is not listed in the journal. Returns the folder's new path."""
        ...

    async def keep_copy(self, name: str, listed: Collection[str], label: str) -> str:
        """Backs up the folder, once per label, if any of its packs is not ``listed``.
        Returns the new backup's path, or ""."""
        ...


class Repairer(Protocol):
    """Rewrites refs, indexes and packs. It is available as ``ObjectStore.repairer``."""

    async def repair_refs(self, register: Register) -> None:
        """Rewrites the refs and HEAD like ``write_refs``, and also restores git's configuration
        file."""
        ...

    async def repair_index(self, name: str) -> None:
        """Rebuilds the multi-pack index."""
        ...

    async def drop_graph(self, name: str) -> None:
        """Durably removes the commit-graph, if there is one."""
        ...

    async def restore_small(self, name: str, packs: Sequence[tuple[PackRef, InlinePack]]) -> None:
        """Replace these packs on disk with the given copies, whose checksums are correct.
        ``sync`` makes them durable."""
        ...

    async def restage(
        self, pack: PackRef, read: Callable[[bool, int], AsyncIterator[bytes]]
    ) -> None:
        """Like ``stage_downloaded``, but for a damaged or missing pack.
        Any files already staged for the pack are ignored."""
        ...

    async def restore_pack(self, name: str, pack: PackRef) -> None:
        """Replaces this pack on disk with its staged copy.
        The replacement is durable after ``sync``."""
        ...


class ObjectStore(Protocol):
    """Stores bare Git repositories and quarantines.
    Also stages packs, by checksum, until their changes are applied."""

    @property
    def repacker(self) -> Repacker | None:
        """The repacker, or ``None`` if this store has no git."""
        ...

    @property
    def obsolete_packs(self) -> ObsoletePacks | None:
        """The object that removes obsolete packs.
        If it is ``None``, packs cannot be removed, so the node does not repack."""
        ...

    @property
    def files(self) -> FileStore: ...

    @property
    def reader(self) -> ObjectReader: ...

    @property
    def checker(self) -> IntegrityChecker: ...

    @property
    def repairer(self) -> Repairer: ...

    @property
    def cleanup(self) -> Cleanup: ...

    async def receive(
        self,
        repository: RepositoryName,
        txn: TxnId,
        head: bytes,
        rest: AsyncIterator[bytes] | None = None,
        shallow: Sequence[Oid] = (),
        *,
        urgent: bool = False,
        write_out: WriteOut = already_on_disk,
        source_bytes: int = 0,
        object_format: ObjectFormat = ObjectFormat.SHA1,
        client: str,
    ) -> Quarantine:
        """Runs git to index and check the pack of a push. ``head`` is the start of the pack, or all
        of it. The remainder is streamed from ``rest`` in bounded memory, and exceptions from
        ``rest`` propagate. With ``urgent``, all free disk space may be used. If this node builds
        the pack from a stored repository, ``source_bytes`` is that repository's size, and the size
        and CPU limits for client pushes do not apply. The result is inline if the completed pack
        and its index total at most ``INLINE_PACK_BYTES_MAX``. The slot is charged to ``client``.

        Raises:
            PackRefused: in git's own words; nothing is left behind.
            DiskRefused, Busy: nothing is left behind.
        """
        ...

    def validating_together(
        self, packs: Sequence[bytes], txn: TxnId, client: str
    ) -> AbstractAsyncContextManager[None]:
        """Checks small packs with one git process (G4). Within the block, ``receive`` needs none
        for those that have passed."""
        ...

    def path(self, name: str) -> Path:
        """Where ``owner/name`` is on disk."""
        ...

    async def missing(self, change: Change | Needs) -> tuple[PackRef, ...]:
        """Returns the packs of ``change`` that are neither staged nor in the repository. The packs
        that are present are retained until the change is applied or discarded (O4)."""
        ...

    async def stage_inline(
        self, packs: Iterable[tuple[PackRef, InlinePack]], *, own: bool = False
    ) -> None:
        """Checks small packs, and keeps them in a bounded cache until the journal stores them.
        Non-tiny packs may go to the staging area instead. Set ``own`` for packs from this node's
        quarantine, whose checksums were already computed from the same bytes in memory. Raises
        ``PackRefused``, ``Busy`` or ``StorageError``."""
        ...

    def inline(self, packs: Iterable[PackRef]) -> tuple[InlinePack, ...]:
        """Returns the ``packs`` that are held in memory, for the journal and for messages."""
        ...

    def at_hand(
        self, change: Change, along: Sequence[InlinePack] = ()
    ) -> tuple[InlinePack, ...] | None:
        """A non-blocking fast path for calling ``stage_inline(along)`` and then
        ``missing(change)``. Returns the packs of ``change`` if all are in memory, and ``None``
        otherwise. Raises the same errors as ``stage_inline``."""
        ...

    async def stage_downloaded(
        self, pack: PackRef, read: Callable[[bool, int], AsyncIterator[bytes]]
    ) -> None:
        """Download pack and index with ``read(index, offset)``, resuming earlier downloads. Verify
        both checksums, and the trailers of pack and index. fsync file and directory. Raises
        ``PackRefused`` or errors from ``read``."""
        ...

    async def stage_linked(self, name: str, pack: PackRef) -> bool:
        """Stages a fork's pack by linking to the pack's files in repository ``name``, provided that
        their checksums match."""
        ...

    async def discard(self, change: Change | Needs) -> None:
        """Drops the staged packs of a change that cannot be committed."""
        ...

    async def apply(
        self, changes: Sequence[Change], after: Register, packs: Sequence[InlinePack]
    ) -> None:
        """Writes the objects of consecutive changes, and then the refs and HEAD from ``after``
        (V6). The call is idempotent. ``packs`` are the small packs from the journal. A deletion
        must not be combined with other changes."""
        ...

    async def write_objects(
        self, register: Register, needs: Needs, packs: Sequence[InlinePack]
    ) -> None:
        """Writes the objects of ``needs`` as ``apply`` does, but changes no ref."""
        ...

    async def clear(self, register: Register) -> None:
        """Removes packs not in ``register``, such as those of a deleted repository with the same
        name (ignoring case)."""
        ...

    async def drop(self, name: str) -> None:
        """Removes a copy that has moved to other nodes (P7). The removal is not synced. If a power
        cut undoes it, the scrub repeats it."""
        ...

    async def write_small_packs(
        self, name: str, packs: Sequence[tuple[PackRef, InlinePack]]
    ) -> None:
        """Writes small packs of decided changes into the repository, ahead of ``apply`` (F2).
        Raises ``RepositoryAbsent``."""
        ...

    async def rewrite_torn(self, name: str, packs: Sequence[tuple[PackRef, InlinePack]]) -> None:
        """Rewrites each given pack whose copy in the repository is torn (F4).
        Missing packs are not created (F1)."""
        ...

    async def write_refs(self, register: Register) -> None:
        """Resets the refs and HEAD on disk to match ``register``.
        Discards staged changes up to the register's version."""
        ...

    async def sync(self, name: str) -> str:
        """Fsyncs all changes applied to the repository, including a deletion. Returns git's message
        if git could not read all packs for the multi-pack index. After an error, call ``apply`` and
        ``write_refs`` again before retrying: they write new files, which can then be synced."""
        ...

    async def close(self) -> None:
        """Stops all downloads, processes and threads.
        Work already running in a thread is allowed to finish."""
        ...

    def spool(self) -> Spool:
        """Returns temporary storage for data shared by several readers.
        The storage is allocated on the first write."""
        ...

    def used_share(self) -> float:
        """How full the disk is, from 0 to 1. Like ``free_bytes``, the value may be slightly out of
        date."""
        ...

    def free_bytes(self) -> int:
        """Returns a recent value for the free space on the data directory's disk.
        It never waits for the disk."""
        ...


class Spool(Protocol):
    """Temporary bytes on disk, which need not outlive this process."""

    async def append(self, content: bytes) -> None:
        """Appends bytes. Once a call has raised ``DiskRefused``, nothing more may be appended."""
        ...

    async def read(self, at: int, size: int) -> bytes | Stored:
        """Returns ``size`` bytes from offset ``at``."""
        ...

    def close(self) -> None:
        """Releases the storage. Call it only when no read or write is under way.
        It is safe to call again."""
        ...
