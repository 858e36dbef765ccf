"""The node's only source of wall time. It applies the rule of ``protocol/model/times.py`` to the
members' clocks.

Every answer to a heartbeat is a *reading* of the peer's clock. The node advances a reading with its
boot clock, so a jump of its own wall clock does not affect it, and a peer that is down still
counts. A reading can outlast the correction of a wrong clock by one heartbeat. Decisions that
cannot be undone therefore use ``confirmed``, which reads the clocks again.

A node that starts during a partition may never hear a majority. It then adopts the bounds of a peer
that has heard one.
"""

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from typing import NamedTuple, Protocol

from node.cluster.peers.nodes import Nodes
from node.common.ports.errors import ReadUnavailable
from node.common.ports.system import Clock
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import majority
from node.protocol.model.times import AGREE_MS, Now, now_of
from node.protocol.reads.staleness import Instant
from node.protocol.unset import UNSET, Unset

TIMEOUT_S = 2.0


class _Reading(NamedTuple):
    """Bounds on a wall time at the moment when this machine's boot clock read zero."""

    lowest_ms: float
    highest_ms: float


class Pinger(Protocol):
    """Obtains new readings.
    ``Peers`` implements it, and passes every answer to ``ClusterClock.observe``."""

    @property
    def silent(self) -> frozenset[NodeId]: ...

    async def answers_ping(self, peer: NodeId, timeout_s: float) -> bool: ...


class ClusterClock:
    """Implements ``ports.Clock`` with the wall time that the members agree on."""

    def __init__(self, local: Clock, nodes: Nodes, pinger: Pinger) -> None:
        self._local = local
        self._nodes = nodes
        self._pinger = pinger
        self._readings: dict[NodeId, _Reading] = {}
        self._adopted: _Reading | None = None
        self._sorted: tuple[list[float], list[float]] | None = None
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
        self._sorted = self._sorted or self._sort(self._peers)
        own_ms = self.own_ms()
        boot_ms = self._boot_ms()
        now = now_of(own_ms, *self._sorted, self._needed, boot_ms)
        if now.known or self._adopted is None:
            return now
        return Now.between(
            self._adopted.lowest_ms + boot_ms, own_ms, self._adopted.highest_ms + boot_ms
        )

    async def confirmed(self) -> Now:
        """Returns the time according to new readings.
        Raises ``ReadUnavailable`` unless a majority answers."""
        responsive = self._peers - self._pinger.silent
        answered = list[NodeId]()

        def so_far() -> Now:
            return now_of(self.own_ms(), *self._sort(answered), self._needed, self._boot_ms())

        async def ask(peer: NodeId) -> None:
            if await self._pinger.answers_ping(peer, TIMEOUT_S):
                answered.append(peer)

        async with asyncio.TaskGroup() as group:
            asked = responsive if len(responsive) + 1 >= self._needed else self._peers
            waiting = {group.create_task(ask(peer)) for peer in sorted(asked)}
            while waiting and not so_far().agreed:
                _, waiting = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
            for task in waiting:
                task.cancel()
        now = so_far()
        if not now.known:
            raise ReadUnavailable(
                f"cannot check the age of data: {self._needed} clocks needed, "
                f"{len(answered) + 1} answered"
            )
        return now

    async def refreshed(self) -> Now:
        """Like ``confirmed``, but falls back to ``bounds``.
        It is for work that must go on during a partition."""
        with suppress(ReadUnavailable):
            return await self.confirmed()
        return self.bounds()

    def among_known(self) -> Now:
        """Applies the rule to the known clocks, as if there were no other members.
        The result may therefore be wrong."""
        lowest_ms, highest_ms = self._sort(self._peers)
        return now_of(
            self.own_ms(), lowest_ms, highest_ms, majority(len(lowest_ms) + 1), self._boot_ms()
        )

    def wall_ms_of(self, peer: NodeId) -> int:
        """Estimates what ``wall_ms`` returns on a peer."""
        now = self.bounds()
        reading = self._readings.get(peer)
        at_ms = now.best_ms if reading is None else int(reading.lowest_ms + self._boot_ms())
        return Now.between(now.earliest_ms, at_ms, now.latest_ms).best_ms

    @property
    def skew_s(self) -> float:
        """How far this node's clock is ahead of the time that a majority agrees on.
        It is 0 within the bounds."""
        return round((self.own_ms() - self.wall_ms()) / 100) / 10

    @property
    def offsets_s(self) -> dict[NodeId, float | None]:
        """How far each clock that counts is ahead of this node's, or ``None`` if it is unknown."""
        own_ms = self.own_ms() - self._boot_ms()
        offsets_s = dict[NodeId, float | None].fromkeys(sorted(self._peers))
        for peer in self._peers.intersection(self._readings):
            lowest_ms, highest_ms = self._readings[peer]
            nearest_ms = min(max(own_ms, lowest_ms), highest_ms)
            offsets_s[peer] = round((nearest_ms - own_ms) / 100) / 10
        return offsets_s

    # ------------------------------------------------------------ readings

    def shared(self) -> tuple[int, int] | Unset:
        """Returns the value for ``Pong.time``.
        With up to three members, the two ends of a heartbeat are a majority."""
        if self._needed <= 2:
            return UNSET
        now = self.bounds()
        if not now.agreed:
            return UNSET
        return now.earliest_ms, now.latest_ms

    def observe(
        self, peer: NodeId, at_ms: int, shared: tuple[int, int] | Unset, asked_at: Instant
    ) -> None:
        """Records a peer's clock and its bounds, from the answer to a ping that was sent at
        ``asked_at``."""

        def reading(lowest_ms: int, highest_ms: int) -> _Reading:
            return _Reading(lowest_ms - self._boot_ms(), highest_ms + 1 - 1000 * asked_at.boot_s)

        if at_ms:
            self._readings[peer] = reading(at_ms, at_ms)
            self._sorted = None
        if shared:
            new = reading(*shared)
            old = self._adopted
            # Two nodes may adopt each other's bounds in turn, and each adoption adds a round trip.
            if (
                old is None
                or not new.lowest_ms <= old.lowest_ms <= old.highest_ms <= new.highest_ms
            ):
                self._adopted = new

    def lose(self, peer: NodeId) -> None:
        """Forgets the clock of a peer that does not answer, unless a majority agrees with it. A
        wrong clock may be corrected while its node is down, and must not outvote the right ones
        together with the next wrong clock."""
        if (reading := self._readings.get(peer)) is not None:
            now = self.bounds()
            at_ms = reading.lowest_ms + self._boot_ms()
            if max(now.latest_ms - at_ms, at_ms - now.earliest_ms) > AGREE_MS:
                del self._readings[peer]
                self._sorted = None

    def on_nodes_changed(self) -> None:
        joining = self._nodes.current.having("joining")
        self._peers = frozenset(self._nodes.others).difference(joining)
        self._needed = majority(len(self._peers) + 1)
        self._readings = {
            peer: reading for peer, reading in self._readings.items() if peer in self._nodes.others
        }
        self._sorted = None

    def _sort(self, peers: Iterable[NodeId]) -> tuple[list[float], list[float]]:
        readings = [self._readings[peer] for peer in peers if peer in self._readings]
        lowest_ms = sorted(each.lowest_ms for each in readings)
        highest_ms = sorted(each.highest_ms for each in readings)
        return lowest_ms, highest_ms

    def _boot_ms(self) -> float:
        return 1000 * self._local.instant().boot_s
