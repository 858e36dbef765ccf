"""Limits the pings of a node in a large cluster, so that an overloaded machine can recover.

Late answers cause suspicion, and suspicion causes more pings. Two limits break that cycle. Only a
few pings are in flight at once, and a node whose own timers fire late pings less often, as in
Dadgar, Phillips and Currey, "Lifeguard", 2018.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from node.protocol.model.ids import NodeId

SLOTS = 2
"""The number of pings that may be in flight, apart from urgent ones."""

LATE_S = 0.05
"""A timer that fires this late shows that the machine is overloaded."""
BACKOFF_MAX = 8.0
BACKOFF_STEP = 0.25
"""Each late timer doubles the back-off.
Each timer that fires on time lowers the back-off by this step."""


class PingLimiter:
    """Limits concurrent pings.
    A ping occupies a slot for at most ``hold_s``, so that dead peers cannot block the queue."""

    def __init__(self, hold_s: float) -> None:
        self.backoff = 1.0
        """The factor by which the intervals between pings grow."""
        self._hold_s = hold_s
        self._waiting: dict[NodeId, asyncio.Event] = {}
        self._urgent: set[NodeId] = set()
        self._holders: dict[NodeId, asyncio.TimerHandle] = {}

    def on_timer(self, late_s: float) -> None:
        """Adjusts the back-off according to a timer's delay."""
        wanted = 2 * self.backoff if late_s > LATE_S else self.backoff - BACKOFF_STEP
        self.backoff = min(max(wanted, 1.0), BACKOFF_MAX)

    def expedite(self, node: NodeId) -> None:
        """Lets the next ping to ``node`` bypass the concurrency limit."""
        self._urgent.add(node)
        self._admit()

    @asynccontextmanager
    async def slot(self, node: NodeId) -> AsyncIterator[None]:
        """Waits until ``node`` may be pinged. Only one task may ping each peer."""
        admitted = self._waiting[node] = asyncio.Event()
        self._admit()
        try:
            await admitted.wait()
            yield
        finally:
            self._waiting.pop(node, None)
            self._urgent.discard(node)
            self._release(node)

    def _release(self, node: NodeId) -> None:
        timer = self._holders.pop(node, None)
        if timer:
            timer.cancel()
            self._admit()

    def _admit(self) -> None:
        for node in self._urgent & self._waiting.keys():
            self._waiting.pop(node).set()
        while self._waiting and len(self._holders) < SLOTS:
            node = next(iter(self._waiting))
            self._holders[node] = asyncio.get_running_loop().call_later(
                self._hold_s, self._release, node
            )
            self._waiting.pop(node).set()
