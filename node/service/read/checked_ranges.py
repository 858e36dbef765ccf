"""Verifies a range of a file before it is sent (L9).

A file's own hash covers only the whole. So the first request for a range reads the file to its end,
which verifies it, and notes a checksum for each block. From then on, a read costs only the blocks
that it touches. The checksums describe the content, so they hold for every copy of it.

They are kept in memory: after a restart or an eviction, the file is read once more.
"""

import asyncio
from array import array
from collections.abc import AsyncGenerator, Callable, Hashable
from contextlib import aclosing, suppress

from xxhash import xxh3_64, xxh3_64_intdigest

from node.common.lru_cache import LruCache
from node.common.ports.errors import Busy, FileRefused, NodeError, ReadUnavailable
from node.common.ports.stored import Stored, as_bytes
from node.common.tasks import Tasks

BLOCK_BYTES = 256 * 1024
BLOCKS_MAX = 4 * 1024**2
"""The checksums of this many blocks take 32 MiB, and cover 1 TiB."""
BLOCKS_CHARGED_MIN = 256
"""An entry of the cache counts as at least this many blocks, for its overhead."""
PASSES_MAX = 32
"""How many files are read to their ends at once."""
PASSES_WAITING_MAX = 1024
STALL_S = 25.0
"""A request waits for such a read until all of them have made no progress for this long."""

Source = Callable[[int], AsyncGenerator[bytes | Stored]]
"""Streams a file from an offset. A read from 0 to the end must fail if the bytes are damaged."""

_DAMAGE = "a copy of this file is damaged; try again, and tell an admin to run: gitquorum doctor"


class BlockChecksums:
    """The checksums of the blocks of one file. They detect accidental damage."""

    def __init__(self) -> None:
        self.size_bytes = 0
        self._complete = array("Q")
        self._last = xxh3_64()

    def update(self, content: bytes) -> None:
        """Appends the next bytes of the file."""
        rest = memoryview(content)
        while rest:
            piece = rest[: BLOCK_BYTES - self.size_bytes % BLOCK_BYTES]
            rest = rest[len(piece) :]
            self._last.update(piece)
            self.size_bytes += len(piece)
            if self.size_bytes % BLOCK_BYTES == 0:
                self._complete.append(self._last.intdigest())
                self._last.reset()

    async def read(self, source: Source, first: int) -> AsyncGenerator[bytes]:
        """Streams the file from ``first``. Raises ``FileRefused`` in place of a damaged block."""
        at = first - first % BLOCK_BYTES
        held = b""
        async with aclosing(as_bytes(source(at))) as pieces:
            while at < self.size_bytes:
                size = min(BLOCK_BYTES, self.size_bytes - at)
                while len(held) < size and (piece := await anext(pieces, b"")):
                    held += piece
                block = held[:size]
                held = held[size:]
                if xxh3_64_intdigest(block) != self._checksum(at // BLOCK_BYTES):
                    raise FileRefused(_DAMAGE)
                yield block[max(first - at, 0) :]
                at += size

    def _checksum(self, number: int) -> int:
        return self._complete[number] if number < len(self._complete) else self._last.intdigest()


class CheckedRanges:
    """The block checksums of the files that clients read in ranges. A ``key`` must identify the
    content. Methods raise ``NodeError``, and ``close`` stops the reads."""

    def __init__(self) -> None:
        self._known = LruCache[Hashable, BlockChecksums](BLOCKS_MAX)
        self._passes: dict[Hashable, asyncio.Task[BlockChecksums | NodeError]] = {}
        self._slots = asyncio.Semaphore(PASSES_MAX)
        self._read_bytes = 0
        self._tasks = Tasks()

    async def close(self) -> None:
        await self._tasks.end()

    def knows(self, key: Hashable) -> bool:
        return self._known.get(key) is not None

    async def checksums(self, key: Hashable, source: Source) -> BlockChecksums:
        return self._known.get(key) or await self._after_pass(key, source)

    async def read(self, key: Hashable, source: Source, first: int) -> AsyncGenerator[bytes]:
        """Streams verified bytes from ``first`` on."""
        checksums = await self.checksums(key, source)
        for may_retry in (True, False):
            with suppress(FileRefused):
                async with aclosing(checksums.read(source, first)) as blocks:
                    async for block in blocks:
                        yield block
                        first += len(block)
                return
            if may_retry:
                # Only a whole read makes the source set a damaged copy aside.
                await self._after_pass(key, source)
        raise ReadUnavailable(_DAMAGE)

    async def _after_pass(self, key: Hashable, source: Source) -> BlockChecksums:
        """Waits for a read of the whole file. Requests share it, and it outlasts them."""
        if key not in self._passes:
            if len(self._passes) >= PASSES_MAX + PASSES_WAITING_MAX:
                raise Busy(f"{PASSES_WAITING_MAX:,} files are waiting to be verified; try again")
            self._passes[key] = self._tasks.spawn(self._pass(key, source))
        task = self._passes[key]

        seen_bytes = None
        while not task.done() and seen_bytes != self._read_bytes:
            seen_bytes = self._read_bytes
            await asyncio.wait([task], timeout=STALL_S)
        if not task.done() or task.cancelled():
            raise Busy("the read that verifies this file has stalled; try again")
        result = task.result()
        if isinstance(result, NodeError):
            raise result
        return result

    async def _pass(self, key: Hashable, source: Source) -> BlockChecksums | NodeError:
        try:
            for _ in range(2):  # after damage, the source turns to another copy
                with suppress(FileRefused):
                    checksums = await self._checksums_of(source)
                    blocks = max(checksums.size_bytes // BLOCK_BYTES, BLOCKS_CHARGED_MIN)
                    return self._known.put(key, checksums, blocks)
            return ReadUnavailable(_DAMAGE)
        except NodeError as error:
            return error
        finally:
            del self._passes[key]

    async def _checksums_of(self, source: Source) -> BlockChecksums:
        checksums = BlockChecksums()
        async with self._slots, aclosing(as_bytes(source(0))) as pieces:
            async for piece in pieces:
                checksums.update(piece)
                self._read_bytes += len(piece)
        return checksums
