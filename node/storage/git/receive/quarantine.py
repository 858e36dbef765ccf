"""Receives one push: validates its pack in an isolated folder, then promotes or discards it.

A small upload is received whole (``pack_validator.py``). A large upload is streamed to git with
back-pressure, limited by size and free space. Each kind has ``pushes_max`` slots. While other
pushes are waiting, a large upload must arrive fast enough.

git completes a thin pack, which can make it many times larger. If the result is within the inline
limit (O1), it is kept in memory, to be included in messages and in the journal. Otherwise
``promote`` makes it durable in the stage.
"""

import asyncio
import secrets
import time
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import IO

from node.common.concurrency_limiter import ANY, ConcurrencyLimiter
from node.common.counts import Load
from node.common.ports.errors import (
    Busy,
    DiskFull,
    NodeError,
    PackRefused,
    PackTooLarge,
    ShortOfMemory,
)
from node.common.ports.objects import EMPTY_PACK, FileVersion, WriteOut
from node.protocol.messages import InlinePack
from node.protocol.model.change import PackRef, RefUpdate
from node.protocol.model.ids import Digest, Oid, RefName, TxnId
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.refs import RefTable
from node.storage.git.packs.pack_files import pack_base
from node.storage.git.packs.scratch_repository import ScratchRepository, in_scratch
from node.storage.git.packs.stage import DiskStage
from node.storage.git.process import READ_BYTES, Git, GitProcess
from node.storage.git.read import lfs_pointers as pointers
from node.storage.git.receive import pointer_scan, pushed_commits, pushed_files
from node.storage.git.receive.ancestry import containing, descends, leads_to
from node.storage.git.receive.borrowed_objects import borrowed
from node.storage.git.receive.completion import completed
from node.storage.git.receive.hook import run_pre_receive
from node.storage.git.receive.index_pack import (
    OUTPUT_BYTES_MAX,
    Indexed,
    IndexPack,
    OutOfMemory,
    remove,
)
from node.storage.git.receive.pack_validator import PackValidator
from node.storage.git.receive.ref_targets import ObjectLookup
from node.storage.git.receive.together import combined
from node.storage.git.refs import storable
from node.storage.threads import Threads

TURN_WAIT_S = 45.0
"""How long a push waits for a slot. A push that holds one and stalls loses it, so a long wait means
only that the others are slow. A client that is still uploading gets no keepalives, and proxies time
out after 60 idle seconds."""

PACE_BYTES_PER_S = 32 * 1024
PACE_GRACE_S = 5.0
"""After this grace period, a large upload must reach ``PACE_BYTES_PER_S`` whenever other pushes are
waiting."""

DISK_CHECK_BYTES = 16 * 1024**2
"""Free space is checked again after this many bytes."""


class IntakeTurns:
    """The slots and resources shared by all incoming pushes."""

    def __init__(self, git: Git, stage: DiskStage, spare_bytes: Callable[[], int]) -> None:
        self.git = git
        self.validator = PackValidator(git)
        self.stage = stage
        self.limits = git.limits
        self.threads = git.threads
        self.spare_bytes = spare_bytes
        self.validated: dict[bytes, Indexed] = {}
        """The packs that git has accepted together, while their pushes are expected."""
        slots = self.limits.pushes_max
        self._small = ConcurrencyLimiter.for_node("packs", at_once=slots, wait_s=TURN_WAIT_S)
        self._large = ConcurrencyLimiter.for_node("packs", at_once=slots, wait_s=TURN_WAIT_S)

    @property
    def load(self) -> Load:
        """The combined load of small and large packs."""
        return Load(*map(sum, zip(self._small.load, self._large.load, strict=True)))

    @property
    def crowded(self) -> bool:
        """Whether a large pack is waiting for a slot."""
        return self._large.load.waiting > 0

    @asynccontextmanager
    async def turn(self, client: str, *, small: bool) -> AsyncIterator[None]:
        """Holds a slot, or raises ``Busy``.
        Small packs have their own slots, so they never wait for a slow upload."""
        limiter = self._small if small else self._large
        try:
            await limiter.acquire(ANY, client, waited_s=0.0)
        except Busy as error:
            raise Busy(
                f"server busy: {self.limits.pushes_max} packs are being indexed; try again later"
            ) from error
        try:
            yield
        finally:
            limiter.release(ANY, client)

    @asynccontextmanager
    async def together(
        self, packs: Sequence[bytes], txn: TxnId, client: str
    ) -> AsyncIterator[None]:
        """Implements ``ports.ObjectStore.validating_together``."""
        parts: dict[bytes, Indexed] = {}
        for object_format in ObjectFormat:
            others = [pack for pack in packs if pack not in parts]
            with suppress(NodeError):  # Each pack then gets its own verdict.
                parts |= await self._accepted(others, object_format, txn, client)
        self.validated |= parts
        try:
            yield
        finally:
            for pack in parts:
                self.validated.pop(pack, None)

    async def _accepted(
        self, packs: Sequence[bytes], object_format: ObjectFormat, txn: TxnId, client: str
    ) -> dict[bytes, Indexed]:
        inflated_max = self.limits.inflated_bytes_max
        whole = await self.threads.run(combined, packs, object_format, inflated_max)
        if whole.parts:
            nowhere = Path(self.git.quarantine, ".no-repository")
            async with self.turn(client, small=True):
                indexed = await self.validator.validate(whole.pack, nowhere, object_format, txn)
            assert indexed.folder
            await self.threads.finish(remove, indexed.folder)
        return whole.parts


@dataclass(eq=False)
class Intake:
    """Receives one pack for a repository. The repository's folder need not exist."""

    shared: IntakeTurns
    repository: Path
    object_format: ObjectFormat
    txn: TxnId
    shallow: Sequence[Oid]
    write_out: WriteOut
    source_bytes: int
    client: str
    small: bool = False
    """Whether the pack was buffered instead of streamed.
    Only a buffered pack can use a prestarted process."""
    _fed_bytes: int = 0
    """The size of a large pack, once all of it has been fed to git."""

    def check_size(self, size_bytes: int) -> None:
        """Raises ``PackRefused`` if a client's pack is too large."""
        size_bytes_max = self.shared.limits.pack_bytes_max
        if not self.source_bytes and size_bytes > size_bytes_max:
            raise PackTooLarge(f"pack exceeds maximum allowed size ({size_bytes_max} bytes)")

    async def receive(
        self, head: bytes, rest: AsyncIterator[bytes] | None, *, urgent: bool
    ) -> ReceivedObjects:
        """Implements ``ports.ObjectStore.receive``."""
        if not urgent and self.shared.spare_bytes() <= 0:
            raise DiskFull("disk full")
        if rest is None and head in (EMPTY_PACK, self.object_format.empty_pack):
            return ReceivedObjects(self, None)
        validated = self.shared.validated.get(head) if rest is None else None
        if validated and validated.ref.object_format is self.object_format:
            return ReceivedObjects(self, validated)
        return ReceivedObjects(self, await self.by_git(head, rest))

    async def by_git(self, head: bytes, rest: AsyncIterator[bytes] | None) -> Indexed:
        await self.write_out()
        try:
            async with self.shared.turn(self.client, small=rest is None):
                if rest is None:
                    return await self._buffered(head)
                return await self._streamed(head, rest)
        except PackRefused as refused:
            lacks = self.shallow and "did not receive expected object" in str(refused)
            if lacks and not await self.shared.threads.run(self._has_all, self.shallow):
                raise PackRefused("shallow update not allowed") from refused
            raise

    async def _buffered(self, pack: bytes) -> Indexed:
        """Indexes a small pack. The validator applies the limits for clients, so a pack that is
        exempt from them gets a second attempt."""
        self.small = True
        try:
            return await self.shared.validator.validate(
                pack, self.repository, self.object_format, self.txn
            )
        except PackRefused:
            if not self.source_bytes:
                raise
        self.small = False
        return await self._streamed(b"", _as_stream(pack))

    async def _streamed(self, head: bytes, rest: AsyncIterator[bytes]) -> Indexed:
        """Indexes a large pack.
        If git runs out of memory while using several threads, retries with a single thread."""
        threads = self.shared.threads
        folder = f"{self.shared.git.quarantine}/{self.txn}"
        index_threads = self.shared.limits.index_threads
        index_pack = IndexPack(
            self.shared.git, folder, self.object_format, index_threads, self.source_bytes
        )
        try:
            try:
                return await self._index(index_pack, head, rest)
            except OutOfMemory, ShortOfMemory:
                # The trailing checksum is excluded, because git writes it only after appending the
                # bases of a thin pack.
                size_bytes = self._fed_bytes - self.object_format.oid_bytes
                if index_threads <= 1 or size_bytes <= 0:
                    raise
                received = await threads.finish(index_pack.received, size_bytes)
                if not received:
                    raise

            with received:
                await threads.finish(index_pack.discard)
                index_pack = IndexPack(
                    self.shared.git, f"{folder}-again", self.object_format, 1, self.source_bytes
                )
                pack = _sealed(received, size_bytes, self.object_format, threads)
                return await self._index(index_pack, b"", pack)
        except BaseException:
            await threads.finish(index_pack.discard)
            raise

    async def _index(
        self, index_pack: IndexPack, head: bytes, rest: AsyncIterator[bytes]
    ) -> Indexed:
        async with await self.shared.git.start(index_pack.start, self.repository) as process:
            await self._feed(process, head, rest)
            output = await _output(process, index_pack)
            process.release()
            return await self.shared.threads.finish(index_pack.verdict, output)

    async def _feed(self, process: GitProcess, head: bytes, rest: AsyncIterator[bytes]) -> None:
        """Streams the pack to git. git stops reading only after an error, in which case the rest of
        the pack is ignored."""
        fed_bytes = len(head)
        fed_at_disk_check = 0
        began_at = time.monotonic()
        git_is_reading = await process.feed(head)

        async for chunk in rest:
            fed_bytes += len(chunk)
            self.check_size(fed_bytes)
            self._check_pace(fed_bytes, time.monotonic() - began_at)
            if fed_bytes - fed_at_disk_check > DISK_CHECK_BYTES:
                fed_at_disk_check = fed_bytes
                if self.shared.spare_bytes() <= 0:
                    raise DiskFull("disk full")
            if git_is_reading:
                git_is_reading = await process.feed(chunk)
            if not git_is_reading:
                break
        else:
            self._fed_bytes = fed_bytes
        process.end_input()

    def _check_pace(self, fed_bytes: int, spent_s: float) -> None:
        too_slow = spent_s > PACE_GRACE_S and fed_bytes < spent_s * PACE_BYTES_PER_S
        if self.shared.crowded and too_slow:
            raise PackRefused(
                "the upload was too slow while other pushes were waiting; try again later"
            )

    def _has_all(self, oids: Sequence[Oid]) -> bool:
        with ObjectLookup(self.object_format, [self.repository / "objects" / "pack"]) as here:
            return all(here.kind(oid) is not None for oid in oids)


class ReceivedObjects:
    """Implements ``ports.Quarantine``: the validated objects of one push."""

    def __init__(self, intake: Intake, indexed: Indexed | None) -> None:
        """``indexed`` is ``None`` for a push without objects."""
        self._intake = intake
        self._shared = intake.shared
        self._repository = intake.repository
        self._format = intake.object_format
        self._staged = False
        self._set_indexed(indexed)

    def _set_indexed(self, indexed: Indexed | None) -> None:
        self._folder = indexed.folder if indexed else None
        self._is_only_in_memory = indexed is not None and indexed.folder is None
        self._parents = indexed.parents if indexed else {}
        self.packs: tuple[PackRef, ...] = (indexed.ref,) if indexed else ()
        inline = indexed.inline if indexed else None
        self.inline: tuple[InlinePack, ...] = (inline,) if inline else ()

    async def _write_out(self) -> None:
        """Puts the objects of the repository and of the push on disk."""
        await self._intake.write_out()
        if self._is_only_in_memory:
            self._set_indexed(await self._intake.by_git(self.inline[0].pack, None))

    async def examine(
        self, updates: Sequence[RefUpdate]
    ) -> tuple[tuple[RefUpdate, ...], Mapping[RefName, str]]:
        if all(
            update.new in self._parents and update.peeled is None and storable(update.ref)
            for update in updates
        ):
            return tuple(updates), {}  # any ref may point at a commit
        await self._write_out()
        return await self._shared.threads.run(self._examine, updates)

    def _examine(
        self, updates: Sequence[RefUpdate]
    ) -> tuple[tuple[RefUpdate, ...], Mapping[RefName, str]]:
        own = [Path(self._folder, "pack")] if self._folder else []
        staged = [self._shared.stage.base(pack) for pack in self.packs] if self._staged else []
        folders = [*own, self._repository / "objects" / "pack"]
        with ObjectLookup(self._format, folders, staged) as objects:
            return objects.examine(updates)

    async def descends(self, old: Oid, new: Oid) -> bool | None:
        if leads_to(self._parents, old, new):
            return True
        await self._write_out()
        async with self._shared.turn(self._intake.client, small=True):
            return await descends(self._shared.git, self._repository, self._folder, old, new)

    async def containing(self, commit: Oid, tips: Collection[Oid]) -> list[Oid]:
        await self._write_out()
        async with self._shared.turn(self._intake.client, small=True):
            return await containing(self._shared.git, self._repository, self._folder, commit, tips)

    async def fork(self, old: Oid, new: Oid) -> Oid | None:
        if leads_to(self._parents, old, new):
            return old
        return await self._query(partial(pushed_commits.fork, old, new))

    async def message(self, commit: Oid) -> str:
        return await self._query(partial(pushed_commits.message, commit))

    async def run_pre_receive(
        self,
        program: Path,
        updates: Sequence[RefUpdate],
        environment: Mapping[str, str],
        say: Callable[[str], None],
    ) -> str:
        await self._write_out()
        return await run_pre_receive(
            self._shared.git,
            program,
            repository=self._repository,
            quarantine=self._folder,
            updates=updates,
            environment=environment,
            say=say,
        )

    @property
    def _source(self) -> InlinePack | Path | None:
        """The pack, or its path without a suffix."""
        if self.inline:
            return self.inline[0]
        if not self.packs:
            return None
        if self._folder:
            return Path(self._folder, "pack", self.packs[0].name)
        return self._shared.stage.base(self.packs[0])

    async def pointers(self, *, are_expected: bool = True) -> Mapping[Oid, Digest]:
        source = self._source
        if source is None:
            return {}
        if isinstance(source, InlinePack):
            # This work is bounded, so it may run on the event loop (G3).
            found = pointers.in_tiny(source.pack, self._format)
            if found is not None:
                return found
        scan = partial(pointer_scan.may_have_pointer, source, self._format)
        is_scanned = not are_expected and self.packs[0].size_bytes < pointer_scan.PACK_BYTES_MAX
        if is_scanned and not await self._shared.threads.run(scan):
            return {}

        def search(scratch: ScratchRepository) -> Mapping[Oid, Digest]:
            scratch.add_pack(source)
            return pointers.in_scratch_packs(scratch)

        return await self._in_scratch(search)

    async def lfs_urls(self, commits: Sequence[Oid]) -> set[str]:
        return await self._query(partial(pushed_files.lfs_urls, commits))

    async def differences(
        self, old: Oid | None, new: Oid, is_wanted: Callable[[str], bool]
    ) -> set[FileVersion]:
        return await self._query(partial(pushed_files.differences, old, new, is_wanted))

    async def versions_between(
        self, tips: Collection[Oid], known: Collection[Oid], is_wanted: Callable[[str], bool]
    ) -> set[FileVersion]:
        if not tips:
            return set()
        return await self._query(partial(pushed_files.versions_between, tips, known, is_wanted))

    async def has_file(self, commit: Oid, path: str) -> bool:
        return await self._query(partial(pushed_files.has_file, commit, path))

    async def borrowed(self, tip: Oid, known: Collection[Oid]) -> set[Oid]:
        return await self._query(partial(borrowed, tip, known))

    async def _query[T](self, work: Callable[[ScratchRepository], T]) -> T:
        """Runs ``work`` with the objects of the push and of the repository."""
        source = self._source

        def with_objects(scratch: ScratchRepository) -> T:
            if source is not None:
                scratch.add_pack(source)
            scratch.borrow(self._repository)
            return work(scratch)

        await self._intake.write_out()
        return await self._in_scratch(with_objects)

    async def _in_scratch[T](self, work: Callable[[ScratchRepository], T]) -> T:
        shared = self._shared
        async with shared.turn(self._intake.client, small=not isinstance(self._source, Path)):
            return await in_scratch(shared.git, self._format, 0, work)

    async def known(self, oids: Collection[Oid], packs: Sequence[PackRef]) -> Collection[Oid]:
        def find() -> set[Oid]:
            bases = [Path(pack_base(self._repository, pack)) for pack in packs]
            with ObjectLookup(self._format, [], bases) as objects:
                return {oid for oid in oids if objects.kind(oid)}

        await self._intake.write_out()
        return await self._shared.threads.run(find)

    async def complete(self, tips: Collection[Oid], refs: RefTable) -> None:
        shared = self._shared
        before = self._folder
        if tips and shared.spare_bytes() <= 0:
            raise DiskFull("disk full")

        source = self._source
        folder = f"{shared.git.quarantine}/.whole-{secrets.token_hex(8)}"
        self._folder = folder
        indexed = None
        try:
            async with shared.turn(self._intake.client, small=not isinstance(source, Path)):
                if tips:
                    work = partial(completed, source, self._repository, tips, refs, folder)
                    indexed = await in_scratch(shared.git, self._format, 0, work)
        finally:
            if before is not None:
                shared.threads.submit(remove, before)

        self._set_indexed(indexed)
        self._staged = False
        if indexed:
            self._intake.check_size(indexed.ref.size_bytes)

    async def promote(self) -> None:
        small = {inline.sha256 for inline in self.inline}
        large = [pack for pack in self.packs if pack.sha256 not in small]
        if large and not self._staged and self._folder is not None:
            await self._shared.threads.finish(self._adopt, large)
            for pack in large:
                self._shared.stage.keep(pack.sha256)
            self._staged = True
            await self.discard()

    def _adopt(self, packs: Sequence[PackRef]) -> None:
        assert self._folder is not None
        for pack in packs:
            self._shared.stage.adopt(Path(self._folder, "pack"), pack)

    async def discard(self) -> None:
        folder = self._folder
        self._folder = None
        if folder is not None:
            await self._shared.threads.finish(remove, folder)

    async def __aenter__(self) -> ReceivedObjects:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        value: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """Removes the quarantine in the background.
        Files that cannot be removed now are removed at the next start."""
        folder = self._folder
        self._folder = None
        if folder is not None:
            self._shared.threads.submit(remove, folder)
        if self._intake.small:
            self._shared.validator.replenish(self._format)

    def __repr__(self) -> str:
        if self._staged:
            where = "staged"
        elif self._folder:
            where = "in quarantine"
        else:
            where = "empty"
        return f"<ReceivedObjects {len(self.packs)} packs, {len(self.inline)} inline, {where}>"


async def _output(process: GitProcess, index_pack: IndexPack) -> bytes:
    """Reads git's few lines of stdout until git closes it."""
    output = b""
    try:
        async with asyncio.timeout(index_pack.timeout_s):
            while chunk := await process.read():
                output = (output + chunk)[:OUTPUT_BYTES_MAX]
    except TimeoutError as error:
        raise index_pack.too_slow() from error
    return output


async def _as_stream(pack: bytes) -> AsyncIterator[bytes]:
    yield pack


async def _sealed(
    received: IO[bytes], size_bytes: int, object_format: ObjectFormat, threads: Threads
) -> AsyncIterator[bytes]:
    """Yields the received pack again, followed by its checksum."""
    checksum = object_format.hasher()
    while piece := await threads.finish(received.read, min(READ_BYTES, size_bytes)):
        size_bytes -= len(piece)
        checksum.update(piece)
        yield piece
    yield checksum.digest()
