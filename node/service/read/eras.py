"""Reads one era of former history (``catalog/former_history.py``) like a repository's own."""

import asyncio
from bisect import bisect_left
from collections.abc import Awaitable, Callable, Sequence
from itertools import takewhile
from typing import override

from node.cluster.replica.history import History, PeriodSearch
from node.common.lru_cache import LruCache
from node.common.period import Period, union
from node.common.ports.errors import HistorySkipped
from node.protocol.messages import HistoryEntry
from node.protocol.model.ids import Oid, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.records.access.archive import Wanted
from node.records.catalog.former_history import Era, Span, Unpacked, Unreadable, blocks_in, unpacked

CACHE_BYTES_MAX = 4 * 1024**2
"""The encoded size of the blocks that a node keeps decoded, for each kind of former history."""

Load = Callable[[str], Awaitable[bytes | None]]
"""Returns the lines at a span's place, or ``None`` if they are lost."""


class BlockCache(LruCache[Span, Unpacked]):
    def __init__(self) -> None:
        super().__init__(CACHE_BYTES_MAX)


class EraReader(History):
    """Methods also raise the errors of ``load``."""

    def __init__(self, era: Era, voters: VoterSet, load: Load, cache: BlockCache) -> None:
        self.era = era
        self.register = Register(
            repository=era.repository,
            voters=voters,
            position=era.position,
            exists=True,
            head=era.head,
            deleted_at_version=era.first - 1,
        )
        """What readers of history need of the saved register. It has no refs."""
        self._load = load
        self._cache = cache

    @override
    async def page(
        self, repository: RepoId, voters: VoterSet, versions: range
    ) -> Sequence[HistoryEntry]:
        if not versions:
            return ()
        block = await self._block_at(versions.start)
        if block is None:
            raise HistorySkipped(repository, versions.start)
        first = block.changes[0].base.version + 1
        changes = block.changes[versions.start - first : versions.stop - first]
        return [HistoryEntry(change, None, change.requests[0].at_ms) for change in changes]

    @override
    async def search(self, register: Register, period: Period) -> PeriodSearch:
        """A gap counts as a part of every period, because its times are unknown."""
        found = []
        version = self.era.first
        for span in self.era.spans:
            is_in_period = span.since_ms < period.until_ms and span.until_ms >= period.since_ms
            found.append(range(version, span.last + 1 if is_in_period else span.first))
            version = span.last + 1
        last = self.era.position.version
        found.append(range(version, last + 1))
        return PeriodSearch(last, union(found) or [range(last + 1, last + 1)], (), is_final=True)

    @override
    async def version_before(self, register: Register, at_ms: float) -> int:
        """It may be earlier than necessary, by up to one block."""
        earlier = takewhile(lambda span: span.until_ms < at_ms, self.era.spans)
        return max((span.last for span in earlier), default=self.era.first - 1)

    def after_gap(self, version: int) -> int:
        """Returns the first version of the next block, or else the era's end."""
        later = (span.first for span in self.era.spans if span.first > version)
        return next(later, self.era.position.version + 1)

    def before_gap(self, version: int) -> int:
        """Returns the last version of the previous block, or else the one before the era."""
        earlier = (span.last for span in reversed(self.era.spans) if span.last < version)
        return next(earlier, self.era.first - 1)

    async def has(self, version: int) -> bool:
        return await self._block_at(version) is not None

    async def blobs(self, register: Register, wanted: Wanted, client: str) -> dict[Oid, bytes]:
        """Like ``OldRecords.blobs``."""
        found = {}
        for oid, version in sorted(wanted.items(), key=lambda each: each[1]):
            block = await self._block_at(version)
            if block and oid in block.blobs:
                found[oid] = block.blobs[oid]
        return found

    async def _block_at(self, version: int) -> Unpacked | None:
        spans = self.era.spans
        at = bisect_left(spans, version, key=lambda span: span.last)
        if at == len(spans) or spans[at].first > version:
            return None
        span = spans[at]
        if cached := self._cache.get(span):
            return cached
        content = await self._load(span.place)
        block = await asyncio.to_thread(_block_in, content or b"", span)
        return block and self._cache.put(span, block, block.size_bytes)


def _block_in(content: bytes, span: Span) -> Unpacked | None:
    try:
        for block in blocks_in(content.splitlines()):
            if (block.first, block.last) == (span.first, span.last):
                return unpacked(block)
    except Unreadable:
        pass  # readers report it as a gap
    return None
