"""The node's only source of wall time. It applies the rule of ``protocol/model/times.py`` to the members' clocks.

Every answer to a heartbeat is a *reading* of the peer's clock. The node advances a reading with its boot clock, so a jump of
its own wall clock does not affect it, and a peer that is down still counts. A reading can outlast the correction of a wrong
clock by one heartbeat. Decisions that cannot be undone therefore use ``confirmed``, which reads the clocks again.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import NamedTuple

from node.peers.nodes import Nodes
from node.ports.errors import ReadUnavailable
from node.ports.system import Clock
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import majority
from node.protocol.model.times import AGREE_MS, Now, now_of
from node.protocol.reads.staleness import Instant

TIMEOUT_S = 2.0


class _Reading(NamedTuple):
    """Bounds on the peer's wall time when this machine's boot clock read zero. They differ by the round trip."""

    lowest_ms: float
    highest_ms: float


class ClusterClock:
    """Implements ``ports.Clock`` with the wall time that the members agree on."""

    def __init__(self, local: Clock, nodes: Nodes) -> None:
        self._local, self._nodes = local, nodes
        self._readings: dict[NodeId, _Reading] = {}
        self.ping: Callable[[NodeId, float], Awaitable[bool]]
        """Pings a peer with a timeout, and returns whether it answered. ``Peers`` sets this and ``silent``."""
        self.silent: Callable[[], frozenset[NodeId]]
        self.on_nodes_changed()

    def now(self) -> float:
        return self._local.now()

    def instant(self) -> Instant:
        return self._local.instant()

    def wall_ms(self) -> int:
        """Returns the time for a stamp. Decisions use ``bounds`` or ``confirmed`` instead."""
        return self.bounds().best_ms

    def own_ms(self) -> int:
        """Returns the time on this machine's clock, which is what the peers are told."""
        return self._local.wall_ms()

    def bounds(self) -> Now:
        """Returns the time according to the latest readings, without waiting."""
        return self._bounds_of(self._peers)

    async def confirmed(self) -> Now:
        """Returns the time according to new readings. Raises ``ReadUnavailable`` unless a majority answers."""
        responsive = self._peers - self.silent()
        asked = sorted(responsive if len(responsive) + 1 >= self.needed else self._peers)
        answers = await asyncio.gather(*(self.ping(peer, TIMEOUT_S) for peer in asked))
        answered = [peer for peer, answer in zip(asked, answers, strict=True) if answer]
        if not (now := self._bounds_of(answered)).known:
            raise ReadUnavailable(f"cannot check the age of data: {self.needed} clocks needed, {len(answered) + 1} answered")
        return now

    @property
    def skew_s(self) -> float:
        """How far this node's clock is ahead of the time that a majority agrees on. It is 0 within the bounds."""
        return round((self.own_ms() - self.wall_ms()) / 100) / 10

    def observe(self, peer: NodeId, at_ms: int, asked_at: Instant) -> None:
        """Records a peer's clock, from the answer to a ping that was sent at ``asked_at``."""
        if at_ms:
            self._readings[peer] = _Reading(at_ms - 1000 * self.instant().boot_s, at_ms + 1 - 1000 * asked_at.boot_s)

    def lose(self, peer: NodeId) -> None:
        """Forgets the clock of a peer that does not answer, unless a majority agrees with it. A wrong clock may be corrected
        while its node is down, and must not outvote the right ones together with the next wrong clock."""
        if (reading := self._readings.get(peer)) is not None:
            now, at_ms = self.bounds(), reading.lowest_ms + 1000 * self.instant().boot_s
            if max(now.latest_ms - at_ms, at_ms - now.earliest_ms) > AGREE_MS:
                del self._readings[peer]

    def on_nodes_changed(self) -> None:
        self._peers = frozenset(self._nodes.others).difference(self._nodes.current.having("joining"))
        self.needed = majority(len(self._peers) + 1)
        self._readings = {peer: reading for peer, reading in self._readings.items() if peer in self._nodes.others}

    def _bounds_of(self, peers: Iterable[NodeId]) -> Now:
        readings, boot_ms = [self._readings[peer] for peer in peers if peer in self._readings], 1000 * self.instant().boot_s
        lowest_ms = [int(reading.lowest_ms + boot_ms) for reading in readings]
        return now_of(self.own_ms(), lowest_ms, [int(reading.highest_ms + boot_ms) for reading in readings], self.needed)
