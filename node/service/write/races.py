"""Notices that other nodes keep writing the same thing as this node.

Statuses, pull requests and tokens are written by compare-and-set. One node's writes take turns, but
those of different nodes race, and the owner of the round nearly always wins. A node that keeps
losing therefore forwards such requests to the first voter for a while (``routing.to_first_voter``),
where they all take turns. Safety does not depend on this.
"""

import asyncio
from collections.abc import Hashable
from math import inf

from cachetools import FIFOCache

RECENT_S = 10.0
REMEMBERED_MAX = 1024


class Races:
    """The races that this node has lost lately. A key names what was to be written."""

    def __init__(self) -> None:
        self._lost_at = FIFOCache[Hashable, tuple[float, float]](REMEMBERED_MAX)
        """The times of the last two losses."""

    def on_lost(self, key: Hashable) -> None:
        _, last_at = self._lost_at.get(key, (-inf, -inf))
        self._lost_at[key] = last_at, asyncio.get_running_loop().time()

    def keeps_losing(self, key: Hashable) -> bool:
        """A single loss does not count, because this node may just have been a change behind."""
        earlier_at, _ = self._lost_at.get(key, (-inf, -inf))
        return asyncio.get_running_loop().time() < earlier_at + RECENT_S
