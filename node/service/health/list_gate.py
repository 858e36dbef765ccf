"""Keeps clients out until this node has the complete lists of nodes and repositories (N9).

The gate starts closed. ``migrations/lists.py`` opens it, at once if the journal has the lists.
"""

import asyncio
from contextlib import suppress

from node.cluster.peers.fencing import Fence

WAIT_S = 2.0
"""How long a request waits for the gate to open. A new cluster needs less than that."""
REFUSAL = (
    "this node serves no client until the cluster has built its list of repositories; "
    "try again, or ask an operator to run gitquorum status"
)


class ListGate:
    def __init__(self, fence: Fence) -> None:
        self.waits_for = "its journal"
        """What the closed gate waits for. Only admins may see this text."""
        self._fence = fence
        self._opened = asyncio.Event()

    @property
    def is_open(self) -> bool:
        return self._opened.is_set()

    def open(self) -> None:
        self.waits_for = ""
        self._opened.set()

    def close(self, waits_for: str) -> None:
        self.waits_for = waits_for
        self._opened.clear()

    async def admits(self) -> bool:
        """Whether a client's request may go on.
        A fenced node lets it pass, because the fence refuses it with a better reason."""
        if self.is_open or self._fence.refusal:
            return True
        with suppress(TimeoutError):
            async with asyncio.timeout(WAIT_S):
                await self._opened.wait()
        return self.is_open
