"""Runs git ancestry checks on demand for the pure functions in ``outposts/decisions.py``."""

import asyncio
from collections.abc import Iterable

from cachetools import LRUCache

from node.common.ports.objects import ObjectStore
from node.protocol.model.ids import Oid, RefName
from node.service.outposts.carrier import Carrier
from node.service.outposts.decisions import Ends, Verdict, compare

FACTS_MAX = 8192
"""The size of the ancestry cache.
The cache must fit the results for one page of refs, with up to three results per ref."""
YIELD_EVERY = 1000


class Verdicts:
    """Computes the verdicts for one outpost's refs, and caches git's ancestry results."""

    def __init__(self, store: ObjectStore, carrier: Carrier) -> None:
        self._store = store
        self._carrier = carrier
        self._facts = LRUCache[tuple[Oid, Oid], bool](FACTS_MAX)

    def contains(self, commit: Oid, ancestor: Oid) -> bool:
        """Returns a cached ancestry result.
        Valid only for the refs returned by the latest ``select`` call."""
        try:
            return self._facts[commit, ancestor]
        except KeyError:
            raise _NotCached(commit, ancestor) from None

    async def _verdict(self, ends: Ends, ref: RefName) -> Verdict | None:
        """Returns the verdict, or ``None`` if the outpost must keep its value.
        Caches the ref's ancestry for ``contains``."""
        values = ends.values(ref)
        while True:
            try:
                verdict = compare(values, self.contains)
                if verdict is Verdict.FOLLOW and ends.holds(values, self.contains):
                    return None
                return verdict
            except _NotCached as missing:
                await self._carrier.write_out(ends.home, ends.outpost)
                reader = self._store.reader
                self._facts[missing.pair] = await reader.contains(
                    ends.home.name, ends.outpost.name, *missing.pair
                )

    async def select(
        self, ends: Ends, refs: Iterable[RefName], limit: int, *wanted: Verdict
    ) -> list[RefName]:
        """Returns up to ``limit`` of the refs that have one of the ``wanted`` verdicts."""
        page: list[RefName] = []
        for count, ref in enumerate(refs, 1):
            if await self._verdict(ends, ref) in wanted:
                page.append(ref)
            if len(page) == limit:
                break
            if not count % YIELD_EVERY:
                await asyncio.sleep(0)
        for ref in page:  # the cache may have evicted some results
            await self._verdict(ends, ref)
        return page


class _NotCached(Exception):
    """The ancestry of this pair of commits is not in the cache yet."""

    def __init__(self, commit: Oid, ancestor: Oid) -> None:
        self.pair = commit, ancestor
