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

SMALL_BYTES_MAX = 256 * 1024
SMALL_VERSIONS_MAX = 32
"""Repositories within both limits are copied in batches, and so are lags within the second."""
REMEMBERED_MAX = 16_384
PAUSE_S_MIN = 0.01
"""The minimum sleep time.
Timers are imprecise, so shorter delays accumulate until they total this much."""


def is_small(versions: int, size_bytes: int = 0) -> bool:
    return versions <= SMALL_VERSIONS_MAX and size_bytes <= SMALL_BYTES_MAX


@dataclass(slots=True)
class Incoming:
    """A repository that this node is copying in order to become its voter or its read replica."""

    register: Callable[[], Register]
    holders: tuple[NodeId, ...]
    received_bytes: int = 0
    is_small: bool = False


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
        self.reconsidered: set[RepoId] = set()
        """The repositories whose share of ``progress`` may be outdated."""
        self.reconsiders_all = True
        self.handovers = self.received_bytes = 0
        """Totals since startup."""
        self._bytes_per_s = bytes_per_s
        self._clock = clock
        self._transactions = transactions
        self._free_at = 0.0

    def clients_wait(self) -> bool:
        return self._transactions.clients_wait

    def reconsider(self, repository: RepoId) -> None:
        """Makes the rebalancer look at this repository again."""
        if len(self.reconsidered) < REMEMBERED_MAX:
            self.reconsidered.add(repository)
        else:
            self.reconsiders_all = True
        self.changed.set()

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
        """Yields the chunks at the rate that ``count`` allows."""
        async with aclosing(chunks):
            async for chunk in chunks:
                await self.count(incoming, len(chunk))
                yield chunk

    async def count(self, incoming: Incoming, size_bytes: int) -> None:
        """Counts received bytes, and pauses for the rate limit that all incoming copies share.
        The rate is halved while clients are writing."""
        incoming.received_bytes += size_bytes
        self.received_bytes += size_bytes
        now = self._clock.now()
        slowdown = 2 if self.clients_wait() else 1
        takes_s = size_bytes * slowdown / self._bytes_per_s
        self._free_at = max(now, self._free_at) + takes_s
        if self._free_at - now >= PAUSE_S_MIN:
            await asyncio.sleep(self._free_at - now)
