"""Shared state for moving repositories: the copies that are arriving at this node, their rate
limit, and progress."""

import asyncio
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import dataclass

from cachetools import FIFOCache

from node.cluster.replica.transactions.recorder import Transactions
from node.common.ports.system import Clock
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.lfs import LargeFile
from node.protocol.model.register import Register
from node.protocol.reports import Progress

REMEMBERED_MAX = 16_384
PAUSE_S_MIN = 0.01
"""The minimum sleep time.
Timers are imprecise, so shorter delays accumulate until they total this much."""


@dataclass(slots=True)
class Incoming:
    """A repository that this node is copying in order to become its voter or its read replica."""

    register: Callable[[], Register]
    holders: tuple[NodeId, ...]
    received_bytes: int = 0


class Transfers:
    """Tracks and throttles the repository copies that this node receives."""

    def __init__(self, bytes_per_s: float, clock: Clock, transactions: Transactions) -> None:
        self.incoming: dict[RepoId, Incoming] = {}
        self.needed_at = FIFOCache[RepoId, float](REMEMBERED_MAX)
        """When each copy was last needed for a handover.
        A copy that was needed recently is not deleted."""
        self.unfilled = FIFOCache[RepoId, None](REMEMBERED_MAX)
        """Repositories whose skipped history no node could supply at the last attempt."""
        self.progress = Progress()
        self.followed_regions: frozenset[str] = frozenset()
        """The home regions of this node's read replicas."""
        self.changed = asyncio.Event()
        """Set when ``progress`` may be outdated."""
        self.handovers = self.received_bytes = 0
        """Totals since startup."""
        self._bytes_per_s = bytes_per_s
        self._clock = clock
        self._transactions = transactions
        self._free_at = 0.0

    def clients_wait(self) -> bool:
        return self._transactions.clients_wait

    def touch(self, repository: RepoId) -> None:
        self.needed_at[repository] = self._clock.now()

    def bringing(self, file: LargeFile) -> Incoming | None:
        for incoming in self.incoming.values():
            if file.sha256 in incoming.register().files:
                return incoming
        return None

    async def throttled(
        self, incoming: Incoming, chunks: AsyncGenerator[bytes]
    ) -> AsyncGenerator[bytes]:
        """Yield the chunks at the rate limit that all incoming copies share.
        The rate is halved while clients are writing."""
        async with aclosing(chunks):
            async for chunk in chunks:
                incoming.received_bytes += len(chunk)
                self.received_bytes += len(chunk)
                now = self._clock.now()
                slowdown = 2 if self.clients_wait() else 1
                takes_s = len(chunk) * slowdown / self._bytes_per_s
                self._free_at = max(now, self._free_at) + takes_s
                if self._free_at - now >= PAUSE_S_MIN:
                    await asyncio.sleep(self._free_at - now)
                yield chunk
