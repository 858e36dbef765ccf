"""The stage stores the packs of unapplied changes by checksum. Small packs are kept in memory, and
large packs in files.

A small pack (O1) stays in memory from the prepare until it is in the journal. After that, the copy
in memory is only a cache of the journal's copy. Messages refer to a large pack by checksum; its
files are ``.stage/{sha256}.pack`` and ``.idx``. The files are complete, verified and fsynced before
they get these names. ``.part`` files are partial downloads, which can be resumed. An abandoned
``.part`` file is removed after ``UNPROPOSED_S``.

A small pack that is not tiny is stored like a large pack in two cases. The first is that half of
the memory is in use, so that such packs never cause a push to be refused. The second is that the
pack is already staged in files. A change may have been accepted with those files and without a copy
in the journal, so it must not be applied from memory, which is not durable (F3).

Two changes may use the same pack (a retry under a new id, or the same push to two repositories). So
a change that looks for its packs (``missing``) becomes a holder of each, until it is applied or
discarded. A pack without holders is condemned: it is removed after ``CONDEMNED_S``, so that a
change which is proposed again still finds it. A large pack that no change has claimed yet is kept
longer (``UNCLAIMED_S``), because its push may still be in progress on any node. Nodes are not told
when a push is refused or its client disconnects, so every node removes the pack after this time.
Files left by a crash are removed at startup, unless the journal references them.

Only the event loop uses the dictionaries, and only worker threads access the files.
"""

import asyncio
import contextlib
import os
import secrets
import time
from collections import OrderedDict
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import structlog

from node.common.ports.errors import Busy, DiskFull, PackRefused
from node.protocol.messages import TINY_PACK_BYTES_MAX, InlinePack
from node.protocol.model.change import Change, Needs, PackRef
from node.protocol.model.ids import Digest, RepoId
from node.protocol.repack import size_of
from node.storage.files import fsync, write_all
from node.storage.git.packs.pack_files import holds
from node.storage.git.packs.packfile import verify_files, verify_small
from node.storage.page_cache import start_write_back
from node.storage.threads import Threads, wait_shielded

MEMORY_BYTES_MAX = 64 * 1024**2
HASHED_HERE_BYTES_MAX = 64 * 1024
"""The maximum size hashed on the event loop (G3).
Hashing this many bytes takes about as long as a handoff to a thread."""
PENDING_S = 120.0
"""A pending small pack may be evicted after this time.
By then, either the journal has the pack or no change needs it."""

CONDEMNED_S = 60.0
REAP_S = 1.0
"""Packs that become due for removal within this interval are removed together."""
UNCLAIMED_S = 2 * 3600.0
"""How long a pack that no change holds is kept after it was last requested. A peer may take half
this time to download a pack (see ``node.cluster.replica.transfer.distribute``)."""
UNPROPOSED_S = 600.0
"""How long to keep partial downloads, and packs that no client awaits. They must expire soon after
a garbage collection (K3)."""
WRITE_CHUNKS = 1024
WRITE_BYTES = 1024**2
"""Downloads are written in pieces of this size, each with one call to a thread."""

Read = Callable[[bool, int], AsyncIterator[bytes]]

log = structlog.get_logger()


@dataclass(slots=True)
class Held:
    inline: InlinePack
    since: float
    released: bool = False

    @property
    def size(self) -> int:
        return len(self.inline.pack) + len(self.inline.index)


@dataclass(frozen=True, slots=True)
class Leaving:
    """Packs that are being removed from a repository.
    They count as absent even while their files exist (K4)."""

    repository: str
    names: frozenset[str]
    spared: set[str]
    """The packs to keep after all, because a change requested them after the removal began."""


class SmallPacks:
    """A bounded in-memory store of small packs. A pending pack is never evicted to make room."""

    def __init__(
        self, bytes_max: int = MEMORY_BYTES_MAX, now: Callable[[], float] = time.monotonic
    ) -> None:
        self._bytes_max = bytes_max
        self._now = now
        self._held: OrderedDict[Digest, Held] = OrderedDict()
        self._bytes = 0

    def add(self, packs: Iterable[InlinePack]) -> None:
        """Raises ``Busy`` if memory is full of pending packs."""
        for inline in packs:
            self._drop(inline.sha256)
            held = Held(inline, self._now())
            if not self._make_room(held.size):
                raise Busy(
                    "too many small packs are waiting to be committed "
                    f"(at most {self._bytes_max} bytes)"
                )
            self._held[inline.sha256] = held
            self._bytes += held.size

    def get(self, sha256: Digest) -> InlinePack | None:
        held = self._held.get(sha256)
        return held.inline if held else None

    def release(self, sha256: Digest) -> None:
        """Marks the pack as no longer needed. It is evicted when memory runs short or
        ``drop_released`` is called. Older packs are evicted first, because the pack of a change
        that was just aborted is likely to be proposed again."""
        if sha256 in self._held:
            self._held[sha256].released = True

    def retain(self, sha256: Digest) -> None:
        """Makes the pack pending again, so that it is not evicted before its change has been
        written to the journal (O4)."""
        if held := self._held.get(sha256):
            held.released = False
            held.since = self._now()

    def drop_released(self, sha256: Digest) -> None:
        held = self._held.get(sha256)
        if held and held.released:
            self._drop(sha256)

    def make_ample_room(self, size: int) -> bool:
        """Evicts unneeded packs. Returns whether half of the memory would remain free for tiny
        packs after adding ``size``."""
        return self._make_room(size + self._bytes_max // 2)

    def _make_room(self, size: int) -> bool:
        expired = self._now() - PENDING_S
        while self._bytes + size > self._bytes_max:
            droppable = self._oldest_droppable(expired)
            if droppable is None:
                return False
            self._drop(droppable)
        return True

    def _oldest_droppable(self, expired: float) -> Digest | None:
        for sha256, held in self._held.items():
            if held.released or held.since < expired:
                return sha256
        return None

    def _drop(self, sha256: Digest) -> None:
        held = self._held.pop(sha256, None)
        if held:
            self._bytes -= held.size

    def __repr__(self) -> str:
        return f"<SmallPacks {len(self._held)} packs {self._bytes}/{self._bytes_max} bytes>"


class DiskStage:
    """Stores small and large packs, and tracks which changes need them."""

    def __init__(
        self,
        folder: Path,
        threads: Threads,
        spare_bytes: Callable[[], int],
        small: SmallPacks | None = None,
    ) -> None:
        self.folder = folder
        self.small = small or SmallPacks()
        self._threads = threads
        self._spare_bytes = spare_bytes
        self._downloads: dict[Digest, tuple[asyncio.Task[None], list[None]]] = {}
        self._holders: dict[Digest, set[str]] = {}
        self._held: dict[tuple[Digest, str], tuple[RepoId, int, str]] = {}
        """Maps (pack checksum, change digest) to (repository, version of the change, pack name)."""
        self.leaving: Leaving | None = None
        self._condemned: dict[Digest, float] = {}
        """The time at which each pack will be removed, unless it is needed again before then."""
        self._dying: set[Digest] = set()
        """Packs that are being removed now.
        They count as absent even if their files still exist."""
        self._reaper: asyncio.TimerHandle | None = None

    # ------------------------------------------------------------ which change needs which pack

    def hold(self, change: Change | Needs, packs: Iterable[PackRef]) -> None:
        """Records that ``change`` needs these packs."""
        position = change.position
        for pack in packs:
            self._holders.setdefault(pack.sha256, set()).add(position.digest)
            self._held[pack.sha256, position.digest] = (
                change.repository,
                position.version,
                pack.name,
            )
            self._condemned.pop(pack.sha256, None)
            self.small.retain(pack.sha256)
            if self.leaving is not None:
                self.leaving.spared.add(pack.name)

    def held_names(self, repository: RepoId, on_disk: int) -> set[str]:
        """Returns the packs held by changes newer than version ``on_disk`` (K4).
        The holds of older changes may be stale."""
        return {
            name
            for key, version, name in self._held.values()
            if key == repository and version > on_disk
        }

    def release_absent(self, change: Change | Needs, packs: Iterable[PackRef]) -> None:
        """Releases the change's hold on packs that never arrived, and schedules the removal of any
        partial download."""
        for pack in packs:
            self._remove_holder(pack.sha256, change.position.digest)
            self.keep(pack.sha256, UNPROPOSED_S)

    def keep(self, sha256: Digest, wait_s: float | None = None) -> None:
        """Keeps the pack for a limited time by scheduling its removal.
        Does nothing if a change holds the pack."""
        if not self._holders.get(sha256):
            self._condemned[sha256] = time.monotonic() + (wait_s or UNCLAIMED_S)
            self._schedule()

    def postpone_removal(self, sha256: Digest) -> None:
        """Postpones a pack's removal while a peer downloads it, because the push that sent the pack
        may still be running."""
        due_at = self._condemned.get(sha256)
        if due_at is not None:
            left_s = due_at - time.monotonic()
            self.keep(sha256, None if left_s > UNPROPOSED_S else UNPROPOSED_S)

    def keep_always(self, sha256s: Iterable[str]) -> None:
        """Keeps these packs until the next start.
        The journal references them, but it is unknown which changes need them."""
        for sha256 in sha256s:
            self._holders.setdefault(Digest(sha256), set()).add("journal")

    def release(self, *changes: Change | Needs) -> None:
        """Releases the packs of changes that have been applied or can never be applied."""
        self._release(
            [(pack.sha256, change.position.digest) for change in changes for pack in change.packs]
        )

    def release_up_to(self, repository: RepoId, version: int) -> None:
        """Releases the packs of all changes up to ``version``.
        Those changes are now written to the repository."""
        holds = [
            hold
            for hold, (held_in, held_version, _) in self._held.items()
            if held_in == repository and held_version <= version
        ]
        self._release(holds)

    def _release(self, holds: Iterable[tuple[Digest, str]]) -> None:
        at = time.monotonic() + CONDEMNED_S
        for sha256, holder in holds:
            if self._remove_holder(sha256, holder):
                self._condemned[sha256] = min(at, self._condemned.get(sha256, at))
                self.small.release(sha256)
        self._schedule()

    def _remove_holder(self, sha256: Digest, holder: str) -> bool:
        """Removes a holder, and returns whether it was the pack's last holder."""
        holders = self._holders.get(sha256, set())
        holders.discard(holder)
        self._held.pop((sha256, holder), None)
        if not holders:
            self._holders.pop(sha256, None)
        return not holders

    def _due(self) -> list[Digest]:
        """Returns the packs that are due for removal, and marks them as absent."""
        now = time.monotonic()
        due = [
            sha256
            for sha256, at in self._condemned.items()
            if at < now and sha256 not in self._downloads
        ]
        for sha256 in due:
            del self._condemned[sha256]
            self.small.drop_released(sha256)
        self._dying.update(due)
        return due

    def _schedule(self) -> None:
        """Sets the timer that removes expired packs.
        The delay is capped, so that packs scheduled later are removed on time."""
        if self._condemned and self._reaper is None:
            next_due_s = min(self._condemned.values()) - time.monotonic()
            delay_s = max(min(next_due_s, CONDEMNED_S), REAP_S)
            self._reaper = asyncio.get_running_loop().call_later(delay_s, self._reap)

    def _reap(self) -> None:
        self._reaper = None
        due = self._due()
        if due:
            removal = self._threads.finish(self._unlink, due)
            removal.add_done_callback(partial(self._reaped, due))
        self._schedule()

    def _reaped(self, due: list[Digest], removal: asyncio.Future[None]) -> None:
        self._dying.difference_update(due)
        error = removal.exception()
        if error:  # any remaining files are removed at the next start
            log.debug("staged packs not removed", error=str(error))

    def _unlink(self, sha256s: Iterable[str]) -> None:
        for sha256 in sha256s:
            for suffix in (".idx", ".pack", ".pack.part", ".idx.part"):
                path = f"{self.folder}/{sha256}{suffix}"
                if os.path.lexists(path):  # most packs are small, and exist only in memory
                    Path(path).unlink(missing_ok=True)

    # ------------------------------------------------------------ small packs

    async def add_small(
        self, packs: list[tuple[PackRef, InlinePack]], *, own: bool = False
    ) -> None:
        """Raises ``PackRefused`` if a checksum is wrong, ``Busy`` if there is no room for a tiny
        pack, and ``StorageError`` if writing a pack to files fails. For the ``own`` argument, see
        ``ObjectStore.stage_inline``."""
        if self.add_tiny(packs):
            return

        in_files = {pack.sha256 for pack, _ in packs if pack.sha256 in self._downloads}
        in_files |= await self._threads.run(self._verify_and_find, packs, own)
        for pack, inline in packs:
            size = size_of(pack)
            stays = size <= TINY_PACK_BYTES_MAX or self.small.get(pack.sha256) is not None
            if stays or (pack.sha256 not in in_files and self.small.make_ample_room(size)):
                self._add([(pack, inline)])
            else:
                await self.download(pack, partial(_read_inline, inline))

    def _verify_and_find(self, packs: list[tuple[PackRef, InlinePack]], own: bool) -> set[Digest]:
        """Verifies the packs unless ``own`` is true.
        Returns the checksums of the packs already on disk. Runs in a thread."""
        if not own:
            _verify_all(packs)
        return {pack.sha256 for pack, _ in packs if self.has(pack)}

    def add_tiny(self, packs: list[tuple[PackRef, InlinePack]]) -> bool:
        """Like ``add_small``, but runs on the event loop.
        Returns false if the packs are too large to hash there (G3)."""
        size = 0
        for _, inline in packs:
            size += len(inline.pack) + len(inline.index)
        if size > HASHED_HERE_BYTES_MAX:
            return False
        _verify_all(packs)
        self._add(packs)
        return True

    def _add(self, packs: list[tuple[PackRef, InlinePack]]) -> None:
        for pack, inline in packs:
            self.small.add((inline,))
            self._condemned.pop(pack.sha256, None)

    # ------------------------------------------------------------ large packs

    def base(self, pack: PackRef) -> Path:
        """The path of the staged files without their suffix."""
        return self.folder / pack.sha256

    def has(self, pack: PackRef) -> bool:
        return pack.sha256 not in self._dying and holds(self.base(pack), pack)

    def forget(self, pack: PackRef) -> None:
        """Deletes staged files that cannot be trusted. Runs in a thread."""
        self._unlink([pack.sha256])

    def adopt(self, folder: Path, pack: PackRef) -> None:
        """Durably moves a pack and its index from a quarantine to the stage. Runs in a thread."""
        with self._or_nothing(pack):
            for suffix in (".pack", ".idx"):
                source = folder / f"{pack.name}{suffix}"
                if source.exists():
                    fsync(source)
                    source.replace(self.folder / f"{pack.sha256}{suffix}")
            fsync(self.folder)

    async def link(self, base: str, pack: PackRef) -> bool:
        """Hard-links a pack's files into the stage.
        Returns false on failure, e.g. if a file is damaged or has 65,000 links."""
        if pack.sha256 in self._dying or pack.sha256 in self._downloads:
            return False
        if self._condemned.get(pack.sha256, 0) < time.monotonic() + UNPROPOSED_S:
            self.keep(pack.sha256, UNPROPOSED_S)
        return await self._threads.finish(self._link, base, pack)

    def _link(self, base: str, pack: PackRef) -> bool:
        if self.has(pack):
            return True
        parts = [
            self.folder / f"{pack.sha256}.{secrets.token_hex(8)}{suffix}"
            for suffix in (".pack", ".idx")
        ]
        try:
            try:
                for part in parts:
                    os.link(base + part.suffix, part)
            except OSError:
                return False
            self._accept(pack, *parts)
        except PackRefused:
            return False
        finally:
            for part in parts:
                part.unlink(missing_ok=True)
        return True

    async def download(self, pack: PackRef, read: Read) -> None:
        """Downloads the missing bytes.
        Callers for the same pack share one download, which stops when no caller is left."""
        while pack.sha256 in self._dying:  # noqa: ASYNC110  (as long as one unlink)
            await asyncio.sleep(0.01)
        if await self._threads.run(self.has, pack):
            self.keep(pack.sha256)
            return

        task, waiters = self._downloads.get(pack.sha256) or self._begin(pack, read)
        waiters.append(None)
        try:
            await asyncio.shield(task)
        finally:
            waiters.pop()
            if not waiters and not task.done():
                task.cancel()
                await wait_shielded(task)
        self.keep(pack.sha256)

    def _begin(self, pack: PackRef, read: Read) -> tuple[asyncio.Task[None], list[None]]:
        task = asyncio.create_task(self._download(pack, read), name=f"stage {pack.name}")
        self._downloads[pack.sha256] = task, []
        task.add_done_callback(lambda _: self._downloads.pop(pack.sha256, None))
        return self._downloads[pack.sha256]

    async def _download(self, pack: PackRef, read: Read) -> None:
        if pack.size_bytes + pack.index_size_bytes > self._spare_bytes():
            raise DiskFull("disk full")
        parts = [self.folder / f"{pack.sha256}{suffix}.part" for suffix in (".pack", ".idx")]
        sizes = (pack.size_bytes, pack.index_size_bytes)
        try:
            for part, size, index in zip(parts, sizes, (False, True), strict=True):
                await self._resume(part, size, partial(read, index))
            await self._threads.finish(self._accept, pack, *parts)
        finally:
            self.keep(pack.sha256, UNPROPOSED_S)

    async def _resume(
        self, part: Path, size: int, read: Callable[[int], AsyncIterator[bytes]]
    ) -> None:
        offset = await self._threads.run(_usable, part, size)
        if offset == size:
            return

        chunks = read(offset)
        held: list[bytes] = []
        received = offset
        try:
            async for chunk in chunks:
                held.append(chunk)
                received += len(chunk)
                if received > size:
                    raise PackRefused(f"received more than {size} bytes")
                if received - offset >= WRITE_BYTES or len(held) >= WRITE_CHUNKS:
                    offset += await self._append(part, held)
        finally:
            if held and received <= size:
                offset += await self._append(part, held)
            close = getattr(chunks, "aclose", None)
            if close is not None:
                await close()
        if offset != size:
            raise PackRefused(f"received only {offset} of {size} bytes")

    async def _append(self, part: Path, held: list[bytes]) -> int:
        """Appends the received bytes to the partial file, where the next attempt can resume."""
        chunks = held.copy()
        held.clear()
        await self._threads.finish(lambda: _append(part, b"".join(chunks)))
        return sum(map(len, chunks))

    def _accept(self, pack: PackRef, part: Path, index_part: Path) -> None:
        try:
            verify_files(pack, part, index_part)
        except PackRefused:
            part.unlink()
            index_part.unlink()
            raise
        with self._or_nothing(pack):
            for source, suffix in ((part, ".pack"), (index_part, ".idx")):
                source.chmod(0o444)
                fsync(source)
                source.replace(self.folder / f"{pack.sha256}{suffix}")
            fsync(self.folder)

    @contextlib.contextmanager
    def _or_nothing(self, pack: PackRef) -> Iterator[None]:
        """Deletes the pack's files after an ``OSError``, so that the pack is transferred again.
        Resuming would be unsafe: after a failed fsync, the next fsync succeeds even if the data was
        lost."""
        try:
            yield
        except OSError:
            with contextlib.suppress(OSError):
                self._unlink([pack.sha256])
            raise

    async def close(self) -> None:
        """Stops the downloads.
        Their partial files are kept for the next start if the journal still references them."""
        tasks = [task for task, _ in self._downloads.values()]
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)
        if self._reaper is not None:
            self._reaper.cancel()


def _verify_all(packs: Iterable[tuple[PackRef, InlinePack]]) -> None:
    for pack, inline in packs:
        verify_small(pack, inline)


async def _read_inline(inline: InlinePack, index: bool, offset: int) -> AsyncIterator[bytes]:
    yield (inline.index if index else inline.pack)[offset:]


def _usable(part: Path, size: int) -> int:
    """Returns the length of a partial download. Deletes the file if it is too long."""
    # The stage may have been deleted together with the repository's files.
    part.parent.mkdir(exist_ok=True)
    try:
        there = part.stat().st_size
    except FileNotFoundError:
        return 0
    if there > size:
        part.unlink()
        return 0
    return there


def _append(part: Path, piece: bytes) -> None:
    flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW | os.O_CLOEXEC
    descriptor = os.open(part, flags, 0o644)
    try:
        write_all(descriptor, piece)
        size = os.fstat(descriptor).st_size
        start_write_back(descriptor, size - len(piece), size)
    finally:
        os.close(descriptor)
