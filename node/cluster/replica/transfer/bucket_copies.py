"""Looks up and reads the large files in a bucket, and keeps track of those that are damaged.

A node never deletes a damaged file from the bucket, because it may be the last copy. It adds the
file to a list in the bucket instead, so that all nodes count it as lost (L8). A later read that
finds the file intact takes it off the list.

Two nodes that write the list at once may undo each other's entry. So a node remembers the damage
that it has found until it has seen the entry in the list.
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection
from contextlib import aclosing, suppress

import structlog
from cachetools import FIFOCache

from node.cluster.replica.transfer.file_copies import FileCopies, checked
from node.common.ports.errors import BucketFailed, BucketUnavailable, FileRefused
from node.common.ports.large_files import Bucket
from node.common.tasks import cancel_all
from node.protocol.model.lfs import LargeFile

LOOKUPS_MAX = 16
"""The maximum number of concurrent requests for one batch of files."""
LOOKUP_S = 20.0
"""The timeout for a whole batch of lookups. git-lfs gives up after 30 s."""
DAMAGED_MAX = 10_000
"""The list keeps this many of its newest entries."""

log = structlog.get_logger()


class BucketCopies:
    """This node's view of the files in the bucket. Methods raise ``BucketFailed``."""

    def __init__(self, bucket: Bucket | None, copies: FileCopies) -> None:
        self.is_configured = bucket is not None
        self._configured = bucket
        self._copies = copies
        self._listed: Collection[LargeFile] = ()
        """The list of damaged files, as it was last read."""
        self._unlisted = FIFOCache[LargeFile, None](DAMAGED_MAX)
        """The damaged files that this node has found, and has not yet seen in the list."""

    @property
    def _bucket(self) -> Bucket:
        if self._configured is None:
            raise BucketFailed("the file is in a bucket, but this node has no lfs_store configured")
        return self._configured

    async def lost(self, files: Collection[LargeFile]) -> set[LargeFile]:
        """Returns the ``files`` that are absent, have the wrong size, or were found damaged."""
        try:
            async with asyncio.timeout(LOOKUP_S):
                present = await matching(files, self._bucket.has)
                await self._update_list()
        except TimeoutError:
            raise BucketUnavailable(f"the bucket did not answer within {LOOKUP_S:g} s") from None
        return {file for file in files if file not in present or self.is_damaged(file)}

    def is_damaged(self, file: LargeFile) -> bool:
        return file in self._unlisted or file in self._listed

    async def read(self, file: LargeFile, offset: int) -> AsyncGenerator[bytes]:
        """Streams a file. A read from offset 0 fails before its last piece if it finds damage."""
        try:
            async with aclosing(self._bucket.read(file, offset)) as pieces:
                async for piece in pieces if offset else checked(file, pieces):
                    yield piece
        except FileRefused as error:
            log.error("large file damaged", file=file.sha256, upload=file.upload)
            self._unlisted[file] = None
            await self._copies.recent_damage.add(file)
            with suppress(BucketFailed):  # the next lookup tries again
                await self._update_list()
            raise BucketFailed("the bucket's copy is damaged") from error

        if not offset and self.is_damaged(file):
            self._unlisted.pop(file, None)
            with suppress(BucketFailed):  # the file then still counts as lost
                await self._update_list(intact=file)

    async def _update_list(self, intact: LargeFile | None = None) -> None:
        """Reads the list, and writes it if it lacks something that this node has found."""
        listed = dict.fromkeys(await self._bucket.damaged())
        self._listed = listed
        for file in listed.keys() & self._unlisted.keys():
            del self._unlisted[file]

        if self._unlisted or intact in listed:
            wanted = [file for file in (*listed, *self._unlisted) if file != intact]
            with suppress(BucketFailed):  # lookups must also work in a bucket that refuses writes
                await self._bucket.set_damaged(wanted[-DAMAGED_MAX:])
                self._listed = set(wanted)


async def matching(
    files: Collection[LargeFile], test: Callable[[LargeFile], Awaitable[bool]]
) -> set[LargeFile]:
    """Returns the ``files`` that pass the test. The first failure cancels all tests."""
    waiting = iter(files)
    passed = set()

    async def test_next() -> None:
        for file in waiting:
            if await test(file):
                passed.add(file)

    lookups = [asyncio.create_task(test_next()) for _ in range(min(LOOKUPS_MAX, len(files)))]
    try:
        await asyncio.gather(*lookups)
    finally:
        await cancel_all(lookups)
    return passed
