"""Receives one push: git validates the pack in an isolated folder, and the pack is then promoted or
discarded.

A small upload is received whole (``pack_validator.py``). A large upload is streamed to git with
back-pressure, limited by size and free space. Each kind has ``pushes_max`` slots. While other
pushes are waiting, a large upload must arrive fast enough.

git completes a thin pack, which can make it many times larger. If the result is within the inline
limit (O1), it is kept in memory, to be included in messages and in the journal. Otherwise
``promote`` makes it durable in the stage.
"""

import asyncio
import os
import secrets
import time
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import IO

from node.common.counts import Load
from node.ports.errors import Busy, DiskFull, PackRefused, PackTooLarge, ShortOfMemory
from node.ports.objects import EMPTY_PACK, WriteOut
from node.protocol.messages import InlinePack
from node.protocol.model.change import PackRef, RefUpdate
from node.protocol.model.ids import Digest, Oid, RefName, TxnId
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.refs import RefTable
from node.protocol.repack import size_of
from node.storage.git.packs.pack_files import pack_base
from node.storage.git.packs.scratch_repository import ScratchRepository, in_scratch
from node.storage.git.packs.stage import DiskStage
from node.storage.git.process import READ_BYTES, Git, GitProcess
from node.storage.git.read import lfs_pointers as pointers
from node.storage.git.receive.ancestry import descends, leads_to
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

INDEX_THREADS = min(os.cpu_count() or 1, 4)
"""The number of threads that resolve the deltas of a large pack."""

DISK_CHECK_BYTES = 16 * 1024**2
"""Free space is checked again after this many bytes."""


class IntakeTurns:
    """The slots and resources shared by all incoming pushes."""

    def __init__(
        self, quarantine: Path, git: Git, stage: DiskStage, spare_bytes: Callable[[], int]
    ) -> None:
        self.quarantine = quarantine
        self.git = git
        self.validator = PackValidator(quarantine, git)
        self.stage = stage
        self.limits = limits = git.limits
        self.threads = git.threads
        self.spare_bytes = spare_bytes
        self._small = asyncio.Semaphore(limits.pushes_max)
        self._large = asyncio.Semaphore(limits.pushes_max)
        self._waiting = {True: 0, False: 0}
        """The number of waiting packs, keyed by whether they are small."""
        self._running = self._refused = 0

    @property
    def load(self) -> Load:
        """The combined load of small and large packs."""
        return Load(
            self._running, sum(self._waiting.values()), 2 * self.limits.pushes_max, self._refused
        )

    @property
    def crowded(self) -> bool:
        """Whether a large pack is waiting for a slot."""
        return self._waiting[False] > 0

    @asynccontextmanager
    async def turn(self, *, small: bool) -> AsyncIterator[None]:
        """Holds a slot, or raises ``Busy``.
        Small packs have their own slots, so they never wait for a slow upload."""
        turns = self._small if small else self._large
        self._waiting[small] += 1
        try:
            async with asyncio.timeout(TURN_WAIT_S if turns.locked() else None):
                await turns.acquire()
        except TimeoutError as error:
            self._refused += 1
            raise Busy(
                f"server busy: {self.limits.pushes_max} packs are being indexed; try again later"
            ) from error
        finally:
            self._waiting[small] -= 1
        self._running += 1
        try:
            yield
        finally:
            self._running -= 1
            turns.release()


class Intake:
    """Receives one pack for a repository. The repository's folder need not exist."""

    def __init__(
        self,
        shared: IntakeTurns,
        repository: Path,
        object_format: ObjectFormat,
        txn: TxnId,
        shallow: Sequence[Oid],
        write_out: WriteOut,
        source_bytes: int,
        inline_bytes_max: int,
    ) -> None:
        self.inline_bytes_max = inline_bytes_max
        self.shared = shared
        self.repository = repository
        self.object_format = object_format
        self.write_out = write_out
        self.small = False
        """Whether the pack was buffered instead of streamed.
        Only a buffered pack can use a prestarted process."""
        self._fed_bytes = 0
        """The size of a large pack, once all of it has been fed to git."""
        self._txn = txn
        self._shallow = tuple(shallow)
        self._source_bytes = source_bytes

    def check_size(self, size_bytes: int) -> None:
        """Raises ``PackRefused`` if a client's pack is too large."""
        if not self._source_bytes and size_bytes > self.shared.limits.pack_bytes_max:
            raise PackTooLarge(
                f"pack exceeds maximum allowed size ({self.shared.limits.pack_bytes_max} bytes)"
            )

    async def receive(
        self, head: bytes, rest: AsyncIterator[bytes] | None, *, urgent: bool
    ) -> "ReceivedObjects":
        """Implements ``ports.ObjectStore.receive``."""
        if not urgent and self.shared.spare_bytes() <= 0:
            raise DiskFull("disk full")
        if rest is None and head in (EMPTY_PACK, self.object_format.empty_pack):
            return ReceivedObjects(self, None)
        return ReceivedObjects(self, await self._by_git(head, rest))

    async def _by_git(self, head: bytes, rest: AsyncIterator[bytes] | None) -> Indexed:
        await self.write_out()
        try:
            async with self.shared.turn(small=rest is None):
                if rest is None:
                    self.small = True
                    return await self.shared.validator.validate(
                        head, self.repository, self.object_format, self._txn
                    )
                return await self._streamed(head, rest)
        except PackRefused as refused:
            lacks = self._shallow and "did not receive expected object" in str(refused)
            if lacks and not await self.shared.threads.run(self._has_all, self._shallow):
                raise PackRefused("shallow update not allowed") from refused
            raise

    async def _streamed(self, head: bytes, rest: AsyncIterator[bytes]) -> Indexed:
        """Indexes a large pack.
        If git runs out of memory while using several threads, retries with a single thread."""
        threads = self.shared.threads
        folder = f"{self.shared.quarantine}/{self._txn}"
        index_pack = IndexPack(
            self.shared.git, folder, self.object_format, INDEX_THREADS, self._source_bytes
        )
        try:
            try:
                return await self._index(index_pack, head, rest)
            except (OutOfMemory, ShortOfMemory):
                # exclude the trailing checksum: git writes it only after appending the bases of a
                # thin pack
                size_bytes = self._fed_bytes - self.object_format.oid_bytes
                again = INDEX_THREADS > 1 and size_bytes > 0
                if not (
                    again and (received := await threads.finish(index_pack.received, size_bytes))
                ):
                    raise
            with received:
                await threads.finish(index_pack.discard)
                index_pack = IndexPack(
                    self.shared.git, f"{folder}-again", self.object_format, 1, self._source_bytes
                )
                return await self._index(
                    index_pack, b"", _sealed(received, size_bytes, self.object_format, threads)
                )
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
        fed = len(head)
        looked = 0
        began_at = time.monotonic()
        going = await process.feed(head)
        async for chunk in rest:
            fed += len(chunk)
            self.check_size(fed)
            spent_s = time.monotonic() - began_at
            if self.shared.crowded and spent_s > PACE_GRACE_S and fed < spent_s * PACE_BYTES_PER_S:
                raise PackRefused(
                    "the upload was too slow while other pushes were waiting; try again later"
                )
            if fed - looked > DISK_CHECK_BYTES:
                looked = fed
                if self.shared.spare_bytes() <= 0:
                    raise DiskFull("disk full")
            if not going or not (going := await process.feed(chunk)):
                break
        else:
            self._fed_bytes = fed
        process.end_input()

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
        self._parents = indexed.parents if indexed else {}
        self.packs: tuple[PackRef, ...] = (indexed.ref,) if indexed else ()
        inline = (
            indexed.inline
            if indexed and size_of(indexed.ref) <= self._intake.inline_bytes_max
            else None
        )
        self.inline: tuple[InlinePack, ...] = (inline,) if inline else ()

    async def examine(
        self, updates: Sequence[RefUpdate]
    ) -> tuple[tuple[RefUpdate, ...], Mapping[RefName, str]]:
        if all(
            update.new in self._parents and update.peeled is None and storable(update.ref)
            for update in updates
        ):
            return tuple(updates), {}  # any ref may point at a commit
        await self._intake.write_out()
        return await self._shared.threads.run(self._examine, updates)

    def _examine(
        self, updates: Sequence[RefUpdate]
    ) -> tuple[tuple[RefUpdate, ...], Mapping[RefName, str]]:
        own = [Path(self._folder, "pack")] if self._folder else []
        staged = [self._shared.stage.base(pack) for pack in self.packs] if self._staged else []
        with ObjectLookup(
            self._format, [*own, self._repository / "objects" / "pack"], staged
        ) as objects:
            return objects.examine(updates)

    async def descends(self, old: Oid, new: Oid) -> bool | None:
        if leads_to(self._parents, old, new):
            return True
        await self._intake.write_out()
        async with self._shared.turn(small=True):
            return await descends(self._shared.git, self._repository, self._folder, old, new)

    async def run_pre_receive(
        self,
        program: Path,
        updates: Sequence[RefUpdate],
        environment: Mapping[str, str],
        say: Callable[[str], None],
    ) -> str:
        await self._intake.write_out()
        return await run_pre_receive(
            self._shared.git, program, self._repository, self._folder, updates, environment, say
        )

    @property
    def _source(self) -> InlinePack | Path | None:
        """The pack, or its path without a suffix."""
        if self.inline or not self.packs:
            return next(iter(self.inline), None)
        return (
            Path(self._folder, "pack", self.packs[0].name)
            if self._folder
            else self._shared.stage.base(self.packs[0])
        )

    async def pointers(self, *, with_git: bool = True) -> Mapping[Oid, Digest]:
        shared = self._shared
        source = self._source
        if source is None:
            return {}
        if (
            isinstance(source, InlinePack)
            and (found := pointers.in_tiny(source.pack, self._format)) is not None
        ):  # the work is bounded (G3)
            return found
        if not with_git:
            return {}

        def search(scratch: ScratchRepository) -> Mapping[Oid, Digest]:
            scratch.add_pack(source)
            return pointers.in_scratch_packs(scratch)

        async with shared.turn(small=isinstance(source, InlinePack)):
            return await in_scratch(shared.git, shared.quarantine, self._format, 0, search)

    async def known(self, oids: Collection[Oid], packs: Sequence[PackRef]) -> Collection[Oid]:
        def find() -> set[Oid]:
            with ObjectLookup(
                self._format, [], [Path(pack_base(self._repository, pack)) for pack in packs]
            ) as objects:
                return {oid for oid in oids if objects.kind(oid)}

        await self._intake.write_out()
        return await self._shared.threads.run(find)

    async def complete(self, tips: Collection[Oid], refs: RefTable) -> None:
        shared = self._shared
        before = self._folder
        if tips and shared.spare_bytes() <= 0:
            raise DiskFull("disk full")
        source = self._source
        self._folder = folder = f"{shared.quarantine}/.whole-{secrets.token_hex(8)}"
        try:
            async with shared.turn(small=not isinstance(source, Path)):
                work = partial(completed, source, self._repository, tips, refs, folder)
                indexed = (
                    await in_scratch(shared.git, shared.quarantine, self._format, 0, work)
                    if tips
                    else None
                )
        finally:
            if before is not None:
                shared.threads.submit(remove, before)
        self._set_indexed(indexed)
        self._staged = False
        if indexed:
            self._intake.check_size(indexed.ref.size_bytes)

    async def promote(self) -> None:
        large = [
            pack
            for pack in self.packs
            if pack.sha256 not in {inline.sha256 for inline in self.inline}
        ]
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

    async def __aenter__(self) -> "ReceivedObjects":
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
        where = "staged" if self._staged else "in quarantine" if self._folder else "empty"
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
