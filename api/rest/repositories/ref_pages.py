"""Finds the names for one page of a repository's refs."""

import asyncio
from bisect import bisect_right

from cachetools import FIFOCache

from node.protocol.model.ids import Position, RefName, RepoId
from node.protocol.model.outpost_refs import visible
from node.protocol.model.register import Register

REFS_INLINE_MAX = 5_000
"""With more refs than this, the names are sorted in a thread, and the sorted list is cached for the
next page."""
ORDERS_MAX = 2
"""How many sorted lists are cached.
A list of 100,000 names takes 1 MB, or 8 MB if the repository is no longer in memory."""


class RefPages:
    """Caches sorted lists of ref names, because reading all refs for each page would make a long
    listing quadratic."""

    def __init__(self) -> None:
        self._orders = FIFOCache[RepoId, tuple[Position, list[RefName]]](ORDERS_MAX)

    async def names_after(self, register: Register, after: str, count: int) -> list[RefName]:
        """Returns the first ``count`` visible names that sort after ``after``."""
        names = await self._sorted_names(register)
        first = bisect_right(names, after)
        return names[first : first + count]

    async def _sorted_names(self, register: Register) -> list[RefName]:
        if len(register.refs) <= REFS_INLINE_MAX:
            return visible(register.refs)
        if cached := self._orders.get(register.repository):
            position, names = cached
            if position == register.position:
                return names

        names = await asyncio.to_thread(visible, register.refs)
        self._orders[register.repository] = register.position, names
        return names
