"""The failure detector: finds peers that are not worth waiting for (C8). Its verdicts are hints;
safety never depends on them.

Each peer is pinged over direct HTTP at every heartbeat. It is suspected if it does not answer,
refuses the connection, has lost a broker that it needs, or is not a member (new, rejoining). One
good answer ends the suspicion. The quorum never shrinks.

A healthy, idle cluster sends heartbeats less often. While it makes changes, two nodes take turns,
because a ping shows that its sender is alive, just as an answer does. A late or failed request, or
a ``/health`` check, restores the full rate.

In a cluster of more than five nodes, only two *neighbors* are pinged in that way, so a node's
traffic does not depend on the size of the cluster. The neighbors witness the node's journal epoch
(R4). The other peers are pinged for these reasons:

    a request for a vote, trouble   such peers are *watched*, and share a fixed number of heartbeats
                                    per interval
    an overdue or failed request    the peer is pinged at the full rate while this node waits
    the rotation                    one peer per turn; the order gives every node one ping in each
                                    turn
    a lost peer                     the first node to notice pings all others once, and each of them
                                    checks for itself

The rotation and the reports follow Das, Gupta and Motivala, "SWIM", 2002. A report alone never
makes a peer suspected. ``ping_limiter.py`` limits all of these pings while the machine is
overloaded.
"""

import asyncio
import math
from collections import deque
from collections.abc import Callable, Container, Iterable
from contextlib import nullcontext, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import islice
from typing import Protocol

import structlog
from msgspec import structs

from node.cluster.peers.epochs import SeenEpochs
from node.cluster.peers.nodes import Nodes
from node.cluster.peers.ping_limiter import PingLimiter
from node.common.jobs import Loop, Supervisor
from node.common.ports.errors import PeerUnreachable, TransportError
from node.common.ports.journal import Journal
from node.common.ports.system import Clock
from node.common.ports.transport import Direct
from node.common.timeouts import OVERDUE_S
from node.config import Config
from node.protocol.levels import Levels, report
from node.protocol.messages import LinkState, Ping, Pong
from node.protocol.model.ids import NodeId
from node.protocol.model.reasons import Reason
from node.protocol.reads.staleness import Instant
from node.protocol.recovery.epochs import MemberState
from node.protocol.recovery.incarnations import newest
from node.protocol.unset import UNSET, Unset

IDLE_BEATS = 20
"""The node is idle after this many heartbeats without activity."""
IDLE_SLOWER = 10
"""The factor by which an idle node's heartbeat interval grows."""
TURN_SHARE = 0.9
"""Nodes that take turns ping this share of the interval after each other, so that a ping arrives
before the next is due."""

FULL_RATE_PEERS = 4
"""A node with at most this many peers treats all of them as neighbors. In a larger cluster, this
number limits ping traffic. All watched peers together get as many pings as this many full-rate
peers, and the rotation as many as this many idle peers."""
NEIGHBORS = 2
"""The number of neighbors in a large cluster."""

STALLED_S = 1.0
"""A request that is open for this long may have met a fault that heartbeats do not show."""

ROUND_TRIPS = 8
"""A peer's latency is the shortest of this many round trips, since load only lengthens them."""

_NEVER = Instant(-math.inf, -math.inf)

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class PeerState:
    """The state of a peer, as this node sees it."""

    node: NodeId
    url: str
    state: str
    """Either ``alive`` or ``suspected``."""
    reason: str = ""
    last_seen_s: float | None = None
    """Seconds since the peer last answered."""


class _Suspended(Exception):
    """The ping was sent before this process was suspended."""


@dataclass(slots=True)
class _Peer:
    url: str
    last_seen_at: float | None = None
    suspected: bool = True
    answers: bool = False
    """Whether the peer answers queries, with or without a broker.
    This is enough for reads, which do not use the broker."""
    answered_at: float | None = None
    """When ``answers`` was last confirmed."""
    heard: bool = False
    """Whether the peer answers heartbeats.
    A non-member answers heartbeats, but no other requests."""
    reason: str = "not reached yet"
    round_trips_s: deque[float] = field(default_factory=lambda: deque(maxlen=ROUND_TRIPS))
    pinged_at: float = -math.inf
    pinged_back_at: float = -math.inf
    """When the peer last pinged this node."""
    asked_at: Instant = _NEVER
    """The time of the last ping.
    Unlike ``pinged_at``, it uses the two clocks that measure a confirmation's age (B2)."""
    told: tuple[Levels, int] | None = None
    """The levels and node list version that were last sent to this peer."""
    watched_until: float = -math.inf
    resting: bool = False
    """Whether the peer is pinged only when its turn comes in the round-robin rotation."""
    lost: frozenset[NodeId] = frozenset()
    """The nodes reported as lost in this peer's last ping."""
    reported_at: float = -math.inf
    """When another node last reported this peer as lost."""


class Owner(Direct, Protocol):
    """Sends the pings, and knows how other requests to the peers have fared.
    ``Peers`` implements it."""

    @property
    def well(self) -> bool:
        """Whether heartbeats may slow down."""

    @property
    def troubled(self) -> frozenset[NodeId]:
        """The peers that must be pinged until they recover."""


class Heartbeats:
    """Sends heartbeats to all peers.
    Calls ``on_change`` when the set of suspects changes, and ``on_pong`` for every answer."""

    def __init__(
        self,
        config: Config,
        nodes: Nodes,
        peers: Owner,
        clock: Clock,
        journal: Journal,
        seen: SeenEpochs,
        supervisor: Supervisor,
        on_change: Callable[[], None],
        on_pong: Callable[[NodeId, Pong], None],
    ) -> None:
        self._since: Callable[[NodeId], int | Unset] = lambda peer: UNSET
        self._links: Callable[[], LinkState | Unset] = lambda: UNSET
        self._on_stall: Callable[[], None] = lambda: None
        self.sent = 0
        self.wants_measurements = False
        """Whether pings ask the peers to measure their write delay."""
        self.is_copy = False
        """Whether this process has stopped because another one answers at its node's URL (I9)."""
        self._announced_at = -math.inf
        self._nodes = nodes
        self._active_at: float | None = None
        self._full_rate_until = -math.inf
        self._sequence = journal.sequence
        self._idle: set[NodeId] = set()
        """The neighbors that are on the longer, idle heartbeat interval."""
        self._postponed: set[NodeId] = set()
        """The neighbors whose next heartbeat is postponed, because they have sent one."""
        self._supervisor = supervisor
        self._journal = journal
        self._seen = seen
        self._peers = peers
        self._clock = clock
        self._started_at = clock.now()
        self._table: dict[NodeId, _Peer] = {}
        self._heartbeat_s = config.heartbeat_s
        self._suspect_after_s = config.suspect_after_s
        self._on_change = on_change
        self._on_pong = on_pong
        self._hurry: dict[NodeId, asyncio.Event] = {}
        self._watchers: dict[NodeId, asyncio.Task[None]] = {}
        self._peers_changed = asyncio.Event()
        self._limiter = PingLimiter(config.heartbeat_s)
        self.on_nodes_changed()

    def subscribe(self, since: Callable[[NodeId], int | Unset]) -> None:
        """``since`` supplies ``Ping.since``."""
        self._since = since

    def subscribe_to_stalls(
        self, stalled: Callable[[], None], links: Callable[[], LinkState | Unset]
    ) -> None:
        """``stalled`` is called when a peer answers heartbeats, but another request to it fails or
        takes long. ``links`` supplies ``Ping.links``."""
        self._on_stall = stalled
        self._links = links

    def report_stall(self, node: NodeId) -> None:
        """Records that a request to ``node`` has failed, or has been open for ``STALLED_S``."""
        if node in self._table and self._table[node].heard:
            self._on_stall()

    def on_nodes_changed(self) -> None:
        """Replaces the peers. Peers that remain keep their state."""
        before = self._table
        self._table = {}
        for node in self._nodes.others:
            url = self._nodes.urls[node]
            self._table[node] = before.get(node) or _Peer(url)
            self._table[node].url = url
        self._members = tuple(sorted((self._journal.identity.node, *self._table)))
        own = self._members.index(self._journal.identity.node)
        self._ring = (*self._members[own + 1 :], *self._members[:own])
        self._hurry = {node: self._hurry.get(node) or asyncio.Event() for node in self._table}
        self._idle.intersection_update(self._table)
        self._postponed.intersection_update(self._table)
        for node in self._watchers.keys() - self._table.keys():
            self._watchers.pop(node).cancel()
        self._peers_changed.set()

    @property
    def large(self) -> bool:
        """Whether the cluster has too many nodes to treat all peers as neighbors."""
        return len(self._table) > FULL_RATE_PEERS

    @property
    def neighbors(self) -> tuple[NodeId, ...]:
        """The peers that always get heartbeats.
        In a large cluster, these are the next responsive nodes in name order."""
        if not self.large:
            return self._ring
        responsive = (node for node in self._ring if self._table[node].heard)
        return tuple(islice(responsive, NEIGHBORS))

    @property
    def suspected(self) -> frozenset[NodeId]:
        return frozenset([node for node, peer in self._table.items() if peer.suspected])

    @property
    def unanswering(self) -> frozenset[NodeId]:
        """The peers that do not answer queries."""
        return frozenset([node for node, peer in self._table.items() if not peer.answers])

    @property
    def alive(self) -> tuple[NodeId, ...]:
        return tuple(node for node, peer in self._table.items() if not peer.suspected)

    @property
    def heard(self) -> tuple[NodeId, ...]:
        """Peers that answer heartbeats, even if they are rejoining or have no broker."""
        return tuple(node for node, peer in self._table.items() if peer.heard)

    def round_trip_s(self, node: NodeId) -> float:
        return min(self._table[node].round_trips_s, default=math.inf)

    def slowest_round_trip_s(self, nodes: Iterable[NodeId]) -> float:
        """Returns the longest recent round trip to any of these peers that answer.
        It grows with distance and with CPU load."""
        peers = (self._table[node] for node in nodes if node in self._table)
        return max(
            (each for peer in peers if peer.answers for each in peer.round_trips_s), default=0.0
        )

    def answered_since(self, node: NodeId, since: float) -> bool:
        peer = self._table.get(node)
        return peer is not None and peer.answers and (peer.last_seen_at or 0.0) > since

    def has_pinged_since(self, node: NodeId, since: float) -> bool:
        return node in self._table and self._table[node].pinged_back_at > since

    def asked_at(self, node: NodeId) -> Instant:
        """Returns when the latest heartbeat was sent to ``node``.
        Within ``on_pong``, this is the heartbeat just answered."""
        return self._table[node].asked_at

    def unheard_s(self, count: int, among: Container[NodeId]) -> float:
        """Returns the seconds since ``count`` of these peers last answered queries, or 0 if that
        many are answering now."""
        now = self._clock.now()
        peers = (peer for node, peer in self._table.items() if node in among)
        ages = sorted(
            0.0 if peer.answers else now - (peer.answered_at or self._started_at) for peer in peers
        )
        return max(ages[:count], default=0.0)

    def unheard_for(self, seconds: float) -> frozenset[NodeId]:
        """Returns the peers that have not been answering queries for at least this long."""
        before = self._clock.now() - seconds
        peers = self._table.items()
        return frozenset(
            node
            for node, peer in peers
            if not peer.answers and (peer.answered_at or self._started_at) <= before
        )

    def states(self) -> tuple[PeerState, ...]:
        """Returns the peers' states for /health and ``status``."""
        self.mark_active()
        now = self._clock.now()
        return tuple(
            PeerState(
                node,
                peer.url,
                "suspected" if peer.suspected else "alive",
                peer.reason,
                None if peer.last_seen_at is None else round(now - peer.last_seen_at, 3),
            )
            for node, peer in self._table.items()
        )

    @property
    def _levels(self) -> Levels:
        store = self._journal.levels
        is_member = self._journal.epochs.member_record.state is MemberState.MEMBER
        return report(store.current, store.recorded, is_member=is_member).levels

    def ping(self, peer: NodeId) -> Ping:
        """Builds the heartbeat for a peer.
        It contains this node's own state and this node's view of the peer (R4)."""
        epochs = self._journal.epochs
        gone = self._journal.gone
        if self.is_copy:
            record = replace(epochs.member_record, state=MemberState.REJOINING)
            return Ping(member_record=record, levels=self._levels, copy=True)
        record = epochs.member_record
        if gone:
            record = replace(record, state=MemberState.REJOINING, reason=gone)
        return Ping(
            epochs.epoch,
            self._seen.of(peer),
            record,
            newest(epochs.incarnations, peer),
            levels=self._levels,
            members=self._members,
            nodes_version=self._nodes.version,
            nodes=self._nodes.update_for(peer),
            measure=self.wants_measurements or UNSET,
            links=self._links(),
        )

    def doubt(self, node: NodeId, *, urgent: bool = False) -> None:
        """Pings ``node`` now instead of at the next heartbeat.
        An ``urgent`` ping does not wait for other pings."""
        self.mark_active()
        if node in self._hurry:
            if urgent:
                self._limiter.expedite(node)
            self._hurry[node].set()

    def mark_active(self) -> None:
        """Restores the full rate for a while, because something may be wrong or someone needs
        current verdicts."""
        self._full_rate_until = self._clock.now() + IDLE_BEATS * self._heartbeat_s
        self._wake(self._postponed)
        self.end_idle()

    def end_idle(self) -> None:
        """Records ordinary work, which ends the idle state."""
        self._active_at = self._clock.now()
        self._wake(self._idle)

    def _wake(self, waiting: set[NodeId]) -> None:
        for node in sorted(waiting):  # a fixed order keeps runs on simulated time repeatable
            self._hurry[node].set()
        waiting.clear()

    def watch(self, node: NodeId) -> None:
        """Keeps pinging ``node`` for a while, for example after asking it for a vote."""
        if (peer := self._table.get(node)) is not None:
            peer.watched_until = self._clock.now() + IDLE_BEATS * self._heartbeat_s
            if peer.resting:
                self._hurry[node].set()

    def reconsider(self) -> None:
        """Pings a peer ahead of its turn in the rotation if the peer has become a neighbor or is
        now in trouble."""
        for node in (*self.neighbors, *self._peers.troubled):
            peer = self._table.get(node)
            if peer is not None and peer.resting:
                self._hurry[node].set()

    def check(self, node: NodeId) -> None:
        """In a large cluster, pings ``node`` unless it was pinged within the last heartbeat
        interval. Call this repeatedly while waiting for the peer, to detect its failure as quickly
        as in a small cluster."""
        if not self.large:
            return
        peer = self._table.get(node)
        if peer and self._clock.now() - peer.pinged_at >= self._interval_s:
            self._limiter.expedite(node)
            self._hurry[node].set()

    def announce(self) -> None:
        """In a large cluster, pings all peers once.
        It is rate-limited, since an overloaded node would trigger it nonstop."""
        if self.large and self._clock.now() - self._announced_at >= IDLE_SLOWER * self._interval_s:
            self._announced_at = self._clock.now()
            for hurry in self._hurry.values():
                hurry.set()

    def on_ping(self, sender: NodeId, ping: Ping) -> None:
        """Pings the nodes that the sender newly reports as lost."""
        if (reporter := self._table.get(sender)) is None:
            return
        reporter.pinged_back_at = self._clock.now()
        before = reporter.lost
        reporter.lost = frozenset(self._table.keys() & (ping.lost or ()))
        for node in reporter.lost - before:
            self._table[node].reported_at = self._clock.now()
            if self._table[node].heard:
                self._hurry[node].set()

    @property
    def _interval_s(self) -> float:
        """The heartbeat interval for peers other than the neighbors.
        It grows while the machine is overloaded."""
        return self._heartbeat_s * self._limiter.backoff

    @property
    def _turn_s(self) -> float:
        return IDLE_SLOWER * self._heartbeat_s / FULL_RATE_PEERS

    def _pause_s(self, node: NodeId) -> float:
        if node in self.neighbors:
            return self._neighbor_pause_s(node)
        if self._table[node].told != (self._levels, self._nodes.version):
            return self._interval_s  # the change happened while the last heartbeat was under way
        now = self._clock.now()
        watched = {
            each for each, peer in self._table.items() if peer.suspected or now < peer.watched_until
        }
        watched.update(self._peers.troubled)
        if node in watched:
            return self._interval_s * max(1.0, len(watched) / FULL_RATE_PEERS)
        self._table[node].resting = True
        # A fallback, in case a clock jump skips the peer's turn in the rotation.
        return 2 * len(self._table) * self._turn_s

    def _neighbor_pause_s(self, node: NodeId) -> float:
        changed = self._journal.sequence != self._sequence
        self._sequence = self._journal.sequence
        if self._active_at is None or self.suspected or not self._peers.well:
            self.mark_active()
        elif changed:
            self.end_idle()
        elif self._clock.now() - self._active_at >= IDLE_BEATS * self._heartbeat_s:
            self._idle.add(node)
            return IDLE_SLOWER * self._heartbeat_s
        return self._heartbeat_s

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            rotation = None
            while True:
                if self.large and (rotation is None or rotation.done()):
                    rotation = group.create_task(self._rotate())
                self._peers_changed.clear()
                for node in self._table:
                    if node not in self._watchers:
                        watching = self._supervisor.run(
                            Loop(f"heartbeats to {node}", partial(self._keep_pinging, node))
                        )
                        self._watchers[node] = group.create_task(watching)
                await self._peers_changed.wait()

    async def _rotate(self) -> None:
        """Pings one peer per turn.
        All nodes count turns by the same clock, so in each turn they ping different nodes."""
        while self.large:
            turns = self._clock.wall_ms() / 1000 / self._turn_s
            self.check(self._ring[round(turns) % len(self._ring)])
            pause_s = (round(turns) + 1 - turns) * self._turn_s
            began_at = self._clock.now()
            await asyncio.sleep(pause_s)
            self._limiter.on_timer(self._clock.now() - began_at - pause_s)

    async def _keep_pinging(self, node: NodeId) -> None:
        while True:
            try:
                await self._send_ping(node)
            except Exception as error:  # an internal error: whether the peer is alive is unknown
                self._unheard(self._table[node], f"it could not be queried: {error!r}")
                raise
            # The peer's own reply announced its removal from the node list.
            if node not in self._table:
                return
            self._hurry[node].clear()
            self._idle.discard(node)
            pause_s = self._pause_s(node)
            if await self._is_hurried(node, pause_s) or await self._postpone(node):
                # This allows at most 20 pings a second, however often ``doubt`` is called.
                await asyncio.sleep(0.05)

    async def _is_hurried(self, node: NodeId, pause_s: float) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout(pause_s):
                return await self._hurry[node].wait()
        return False

    async def _postpone(self, node: NodeId) -> bool:
        """Waits for this node's turn if a neighbor has just pinged it. Returns whether the wait was
        cut short. The next ping is still due within one interval of the last sign of life, so a
        dead peer is noticed as early as without turns."""
        now = self._clock.now()
        wait_s = self._table[node].pinged_back_at + TURN_SHARE * self._heartbeat_s - now
        if wait_s <= 0 or now < self._full_rate_until or node not in self.neighbors:
            return False
        self._postponed.add(node)
        try:
            return await self._is_hurried(node, wait_s)
        finally:
            self._postponed.discard(node)

    async def _send_ping(self, node: NodeId) -> None:
        slot = nullcontext() if node in self.neighbors else self._limiter.slot(node)
        async with slot:
            try:
                await self._ping_once(node)
            except _Suspended:
                log.info("process was suspended", peer=node)
                await self._ping_once(node, again=True)

    async def _ping_once(self, node: NodeId, *, again: bool = False) -> None:
        peer = self._table[node]
        began_at = self._clock.now()
        peer.pinged_at = began_at
        peer.asked_at = self._clock.instant()
        peer.resting = False
        ping = self.ping(node)
        self.sent += 1
        peer.told = ping.levels, ping.nodes_version
        if ping.nodes_version:
            ping = structs.replace(ping, since=self._since(node), lost=self._lost() or UNSET)

        try:
            pong = await self._peers.request(node, ping, timeout_s=self._suspect_after_s)
        except TransportError as error:
            # After SIGSTOP, or on a machine that was suspended, a timeout says nothing about the
            # peer.
            if not again and self._clock.now() - began_at > self._suspect_after_s + OVERDUE_S:
                raise _Suspended from error
            self._not_answered(peer, error)
            return
        if not isinstance(pong, Pong) or node not in self._table:
            return

        if not peer.heard:
            for other in self._table.values():
                # The peer is back, so a later report that it is lost must count as new.
                other.lost -= {node}
        peer.last_seen_at = self._clock.now()
        peer.answers = peer.heard = True
        peer.round_trips_s.append(peer.last_seen_at - began_at)

        if pong.member_record is not None and pong.member_record.state is not MemberState.MEMBER:
            self._stop_querying(peer)
            self._suspect(peer, Reason.NO_MEMBER.worded(f"it is {pong.member_record.state.value}"))
        elif not (pong.transport_up or pong.http_fallback):
            self._suspect(peer, "its broker connection is down")
        elif peer.suspected:
            peer.suspected = False
            peer.reason = ""
            self._on_change()
        if peer.answers:
            peer.answered_at = peer.last_seen_at
        self._on_pong(node, pong)

    def _not_answered(self, peer: _Peer, error: TransportError) -> None:
        if isinstance(error, PeerUnreachable):
            self._lose(peer, error.sentence)
        else:
            self._unheard(peer, error.sentence)

    def _unheard(self, peer: _Peer, reason: str) -> None:
        if (
            peer.last_seen_at is None
            or self._clock.now() - peer.last_seen_at >= self._suspect_after_s
        ):
            self._lose(peer, reason)

    def _lose(self, peer: _Peer, reason: str) -> None:
        if peer.heard and self._clock.now() - peer.reported_at > 2 * self._suspect_after_s:
            self.announce()
        peer.heard = False
        self._stop_querying(peer)
        self._suspect(peer, reason)

    def _stop_querying(self, peer: _Peer) -> None:
        """Records that the peer no longer answers queries.
        Time spent waiting for its turn to be pinged is not downtime."""
        if self.large and not peer.suspected and peer.answered_at is not None:
            peer.answered_at = max(
                peer.answered_at, peer.pinged_at - IDLE_SLOWER * self._heartbeat_s
            )
        peer.answers = False

    def _lost(self) -> tuple[NodeId, ...]:
        """Returns the value of ``Ping.lost``.
        Omits peers that were never reached, so that startup triggers no extra pings."""
        peers = self._table.items() if self.large else ()
        return tuple(
            node for node, peer in peers if not peer.heard and peer.last_seen_at is not None
        )

    def _suspect(self, peer: _Peer, reason: str) -> None:
        peer.reason = reason
        if not peer.suspected:
            peer.suspected = True
            self._on_change()
