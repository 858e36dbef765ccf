"""Notices that this node's disk is much slower than a peer's. If all disks are equally slow, none
of them counts as slow.

Heartbeats carry each node's write delay. That of an idle node is old, so a comparison only raises a
suspicion. This node then measures its own delay again, and asks its peers to measure theirs. The
disk is slow once a peer's new measurement confirms the comparison. From then on the node keeps
measuring, because it must notice its recovery in an idle cluster too.

One faster peer is enough. If two of three disks are slow, a push needs one slow vote in any case.
But through the fast node it waits for nothing else, and a read there waits for no slow disk at all.
"""

import asyncio
import math
from contextlib import suppress

import structlog

from node.cluster.peers.peers import Peers
from node.common.jobs import Periodic
from node.common.ports.errors import StorageError
from node.common.ports.journal import Journal
from node.common.ports.system import Clock
from node.common.tasks import Tasks
from node.protocol.messages import Pong
from node.protocol.model.ids import NodeId

SLOW_S = 0.5
"""A disk is slow only if a write takes at least this long."""
SLOW_FACTOR = 4
"""A slow disk's write must also take this many times as long as on a peer."""
RECOVERY_S = 3.0
"""A slow disk has recovered once it has stayed below half of the resulting limit for this long."""
WATCH_S = 0.1
STALL_S = 0.02
"""A running sync may be the start of a stall once it is this old."""
STALL_WAIT_S = 1.5
"""How long a new write waits for such a sync."""
STALL_POLL_S = 0.01
HURRY_S = 2.0
"""For this long after a suspicion has arisen, the fastest peers get extra heartbeats."""
HURRIED_PEERS = 2
FRESH_S = 1.5
"""A measurement counts as new for this long after it began."""
PAUSE_S_MAX = 10.0
PAUSE_FACTOR = 4
"""The pause after a measurement is a multiple of its duration, so that measurements rarely delay a
vote."""

log = structlog.get_logger()


class SlowDisk:
    """Compares this node's write delay with its peers'. While writes are fast, it has no timer and
    writes nothing."""

    def __init__(self, clock: Clock, journal: Journal, peers: Peers, tasks: Tasks) -> None:
        self._clock = clock
        self._journal = journal
        self._peers = peers
        self._tasks = tasks
        self._slow = False
        self._suspected = asyncio.Event()
        self._witnesses: set[NodeId] = set()
        """The peers that have reported a new measurement since the suspicion arose."""
        self._measuring: asyncio.Task[None] | None = None
        self._measured_at = self._measure_at = -math.inf
        self.job = Periodic("slow_disk", self._check, woken_by=self._suspected)

    @property
    def slow(self) -> bool:
        """Whether the disk is slow. Reading this property also starts a check if one is needed."""
        if not self._suspected.is_set() and self._faster_peers():
            self._suspected.set()
        return self._slow

    @property
    def delay_s(self) -> float:
        return self._journal.write_delay_s

    @property
    def is_measured(self) -> bool:
        """Whether ``delay_s`` includes a new measurement."""
        return self._clock.now() - self._measured_at <= FRESH_S

    async def wait_while_stalled(self) -> None:
        """Waits until an unusually long sync has ended, or the disk is known to be slow. A write
        would wait for that sync in any case, and can no longer be forwarded once it has begun."""
        give_up_at = self._clock.now() + STALL_WAIT_S
        before_s = 0.0
        while (
            self.delay_s > before_s
            and self._faster_peers(STALL_S)
            and not self.slow
            and self._clock.now() < give_up_at
        ):
            before_s = self.delay_s
            await asyncio.sleep(STALL_POLL_S)

    def on_pong(self, peer: NodeId, pong: Pong) -> None:
        if not self.slow and pong.condition and pong.condition.measured:
            self._witnesses.add(peer)
        else:
            self._witnesses.discard(peer)

    def on_asked(self) -> None:
        """Measures the delay for a peer that suspects its own disk."""
        if not self.is_measured:
            self._measure()

    async def _check(self) -> None:
        try:
            if await self._confirm():
                self._slow = True
                log.warning("disk is slow", write_s=round(self.delay_s, 3))
                await self._wait_for_recovery()
                log.info("disk is no longer slow")
        finally:
            self._slow = False
            self._suspected.clear()

    async def _confirm(self) -> bool:
        heartbeats = self._peers.heartbeats
        began_at = self._clock.now()
        self._witnesses.clear()
        self._measure_at = began_at
        heartbeats.wants_measurements = True
        try:
            while faster := self._faster_peers():
                if self._witnesses.intersection(faster):
                    return True
                self._measure()
                if self._clock.now() - began_at < HURRY_S:
                    for peer in faster[:HURRIED_PEERS]:
                        self._peers.doubt(peer)
                await asyncio.sleep(WATCH_S)
            return False
        finally:
            heartbeats.wants_measurements = False

    async def _wait_for_recovery(self) -> None:
        slow_at = self._clock.now()
        while self._clock.now() - slow_at < RECOVERY_S:
            await asyncio.sleep(WATCH_S)
            if self._faster_peers(SLOW_S / 2, SLOW_FACTOR / 2):
                slow_at = self._clock.now()
                self._measure()

    def _faster_peers(
        self, at_least_s: float = SLOW_S, factor: float = SLOW_FACTOR
    ) -> list[NodeId]:
        """Returns the live peers that write ``factor`` times as fast, fastest first, if a write
        takes ``at_least_s`` here."""
        own_s = self.delay_s
        if own_s < at_least_s or self._journal.failed:
            return []
        delays_s = {
            peer: condition.write_delay_s for peer, condition in self._peers.conditions.items()
        }
        faster = [peer for peer, delay_s in delays_s.items() if own_s >= factor * delay_s]
        return sorted(faster, key=delays_s.__getitem__)

    def _measure(self) -> None:
        is_idle = self._measuring is None or self._measuring.done()
        if is_idle and self._clock.now() >= self._measure_at:
            self._measuring = self._tasks.spawn(self._take_measurement())

    async def _take_measurement(self) -> None:
        began_at = self._clock.now()
        pause_s = PAUSE_S_MAX
        with suppress(StorageError):  # a full or failed disk is reported as such
            await self._journal.measure_write_delay()
            self._measured_at = began_at
            took_s = self._clock.now() - began_at
            pause_s = min(pause_s, PAUSE_FACTOR * took_s)
        self._measure_at = self._clock.now() + pause_s
