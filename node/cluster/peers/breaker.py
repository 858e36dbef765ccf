"""A circuit breaker for each peer, based on real traffic. This node stops waiting for a failing or
slow peer until it recovers.

Heartbeats (``heartbeats.py``) detect a peer that is down. They miss a peer that answers only
heartbeats, or that answers late but within the timeout. Every push would wait out its grace period
for such a peer. So the breakers observe every request to a peer, including pings:

    CLOSED     ──▶ OPEN       after failures in a row, or slow answers
    OPEN       ──▶ HALF_OPEN  when the pause is over, and a ping is quick
    HALF_OPEN  ──▶ CLOSED     after quick answers
    HALF_OPEN  ──▶ OPEN       after a failure or a slow answer, with twice the pause

OPEN means that the peer is not waited for, as if it were suspected (C8). This is only a hint: the
quorum does not shrink, and no safety rule depends on it. Heartbeats continue, so recovery is always
noticed. After failures, HALF_OPEN admits only a few concurrent requests, provided that the healthy
peers form a write quorum.

Slowness is relative: a peer is slow if a much faster one answered meanwhile, and it is skipped only
while the others still form a write quorum. A peer that has recently refused a request does not
count. An overloaded node finds all its peers slow, and must not cut itself off as a result. The
same applies to recovery. If the write quorum needs a peer, its slow answers count as quick ones.
Any other peer that answers slowly after the pause receives requests again, but is not waited for.
Without this rule, a distant peer would never be used again.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from enum import Enum

import structlog

from node.common.backoff import Backoff
from node.protocol.model.ids import NodeId
from node.protocol.model.reasons import reworded

log = structlog.get_logger()

FAILURES_MAX = 5
"""The number of consecutive failed requests that opens the circuit."""

SLOW_S = 0.3
"""An answer is slow if it takes longer than this.
The value is three times the grace period that a push allows late votes."""

SLOW_MAX = 2
"""The circuit opens after this many slow answers in a row, provided that some other peer answered
during the wait. A pending request counts as one slow answer for every ``SLOW_S`` seconds that it
remains unanswered."""

SLOW_FACTOR = 3
"""The other peer must be this many times as fast. On an overloaded cluster, all answers are late,
and skipping a peer would only add the work of its catch-up."""

DECLINED_S = 60.0
"""For this long after a refusal, a peer cannot take the place of a slow one.
No write waits longer."""

RETRY = Backoff(0.5, 8.0)
"""Bounds on how long the circuit stays open before a trial.
The time doubles with each failed trial."""

TRIALS_MAX = 3
"""The maximum number of concurrent requests to a peer whose circuit is half-open."""

GOOD_MAX = 4
"""The circuit closes after this many quick answers in a row, including pings.
With only pings, that takes two seconds."""


class Circuit(Enum):
    """One peer's state."""

    CLOSED = "closed"
    """The peer is healthy."""
    OPEN = "open"
    """This node does not wait for the peer."""
    HALF_OPEN = "half-open"
    """The peer gets a few trial requests."""


@dataclass(slots=True)
class _PeerCircuit:
    circuit: Circuit = Circuit.CLOSED
    reason: str = ""
    failures: int = 0
    was_failing: bool = False
    """Whether failures, and not only slow answers, have opened the circuit since it was last
    closed."""
    slow: int = 0
    good: int = 0
    trials: int = 0
    pause_s: float = RETRY.first_s
    open_until: float = 0.0
    answered_at: float = float("-inf")
    took_s: float = 0.0
    """How long the peer took for its last timed answer."""
    spoke_at: float = float("-inf")
    """When the peer last answered a request other than a ping."""
    opened: int = 0


class Breakers:
    """One circuit per peer.
    Times are the node's monotonic clock; ``on_change`` is called when a circuit changes."""

    def __init__(
        self,
        peers: Iterable[NodeId],
        *,
        needed: int,
        suspected: Callable[[], frozenset[NodeId]],
        on_change: Callable[[], None],
    ) -> None:
        """``needed`` is the size of the write quorum, including this node.
        ``suspected`` returns the suspected peers."""
        self._peers = {peer: _PeerCircuit() for peer in peers}
        self._unclosed: set[NodeId] = set()
        self._declined_at: dict[NodeId, float] = {}
        self._needed = needed
        self._suspected = suspected
        self._on_change = on_change

    def __repr__(self) -> str:
        circuits = ", ".join(f"{node} {peer.circuit.value}" for node, peer in self._peers.items())
        return f"<Breakers {circuits}>"

    def set_peers(self, peers: Iterable[NodeId], *, needed: int) -> None:
        self._peers = {peer: self._peers.get(peer) or _PeerCircuit() for peer in peers}
        self._unclosed.intersection_update(self._peers)
        self._declined_at = {
            node: at for node, at in self._declined_at.items() if node in self._peers
        }
        self._needed = needed

    @property
    def open(self) -> frozenset[NodeId]:
        """The peers to skip because their circuit is open.
        Slow peers are not skipped if the quorum needs them."""
        if not self._unclosed:
            return frozenset()
        slow = self.late
        opened = (node for node, peer in self._peers.items() if peer.circuit is Circuit.OPEN)
        failing = frozenset(opened) - slow
        return failing | slow if self._enough_without(failing | slow) else failing

    @property
    def late(self) -> frozenset[NodeId]:
        """The peers whose circuit opened because of slow answers.
        Requests to these peers are still allowed."""
        if not self._unclosed:
            return frozenset()
        return frozenset(
            node
            for node, peer in self._peers.items()
            if peer.circuit is Circuit.OPEN and peer.failures < FAILURES_MAX
        )

    @property
    def closed(self) -> bool:
        """Whether all circuits are closed."""
        return not self._unclosed

    @property
    def troubled(self) -> frozenset[NodeId]:
        """The peers whose circuit is not closed, or whose last answer was slow."""
        return frozenset(
            node for node, peer in self._peers.items() if peer.slow or node in self._unclosed
        )

    def reason(self, node: NodeId) -> str:
        """Returns why this node does not wait for ``node``, or an empty string."""
        peer = self._peers.get(node)
        return peer.reason if peer is not None and peer.circuit is Circuit.OPEN else ""

    def opened(self, node: NodeId) -> int:
        """How many times the node's circuit has opened."""
        return self._peers[node].opened

    def admits(self, node: NodeId) -> bool:
        """Whether a request may be sent to ``node`` now. A peer that was only slow gets every
        request, because a dropped prepare would fail a push or cost the peer a catch-up."""
        peer = self._peers.get(node)
        if peer is None:
            return True
        failing = peer.circuit is Circuit.OPEN and peer.failures >= FAILURES_MAX
        crowded = (
            peer.circuit is Circuit.HALF_OPEN and peer.was_failing and peer.trials >= TRIALS_MAX
        )
        crowded = crowded and self._enough_without(frozenset(self._unclosed))
        return not (failing or crowded)

    # ------------------------------------------------------------ results of requests

    def began(self, node: NodeId) -> None:
        """Records the start of a request other than a ping. ``ended`` must always follow."""
        if (peer := self._peers.get(node)) is not None:
            peer.trials += 1

    def ended(self, node: NodeId) -> None:
        if (peer := self._peers.get(node)) is not None:
            peer.trials -= 1

    def answered(self, node: NodeId, took_s: float, now: float, *, ping: bool = False) -> None:
        """Records an answer.
        Any verified answer counts, even a refusal, because it shows that the peer is alive."""
        peer = self._peers.get(node)
        if peer is None:
            return
        peer.answered_at = now
        if now >= self._declined_at.get(node, now) + DECLINED_S:
            with self._reporting_changes():
                del self._declined_at[node]
        if ping or took_s:
            peer.took_s = took_s
        if not ping:
            peer.spoke_at = now

        if took_s > SLOW_S and self._spared(node):
            if peer.circuit is Circuit.OPEN and peer.failures and now >= peer.open_until:
                peer.failures = 0
                peer.reason = f"it answers again, but slower than {SLOW_S:g} s"
            return  # ``slow`` has already counted this request

        peer.slow = 0
        if peer.circuit is Circuit.CLOSED:
            # A successful ping does not reset the failure count, because pings and votes take
            # different paths.
            if not ping:
                peer.failures = 0
        elif peer.circuit is Circuit.HALF_OPEN:
            # Pings do not count while a trial request is under way, because the peer might be
            # answering only pings.
            if not (ping and peer.trials):
                peer.good += 1
            if peer.good >= GOOD_MAX:
                self._close(node, peer)
        elif ping and now >= peer.open_until:
            peer.circuit = Circuit.HALF_OPEN
            peer.good = 0
            peer.failures = 0
            log.info("circuit half-open", peer=node)
            self._on_change()

    def declined(self, node: NodeId, now: float) -> None:
        """Records that a peer has refused to vote or to store data, for example because its disk is
        full. The quorum may then need a slow peer."""
        if node in self._peers:
            with self._reporting_changes():
                self._declined_at[node] = now

    def failed(self, node: NodeId, reason: str, began_at: float, now: float) -> None:
        """Records a timeout or a refused connection. If the peer answered other requests meanwhile,
        the failure is not counted, because only this request is slow. For example, a vote may be
        waiting for missing history."""
        peer = self._peers.get(node)
        if peer is None or peer.spoke_at > began_at:
            return
        peer.failures += 1
        too_many = peer.circuit is Circuit.CLOSED and peer.failures >= FAILURES_MAX
        if too_many or peer.circuit is Circuit.HALF_OPEN:
            peer.failures = max(peer.failures, FAILURES_MAX)
            peer.was_failing = True
            summary = f"{FAILURES_MAX} requests in a row failed, the last one: {reason}"
            self._open(node, peer, reworded(reason, summary), now)

    def slow(self, node: NodeId, began_at: float, now: float) -> None:
        """Records that a request is still unanswered.
        Called every ``SLOW_S`` seconds while the request is pending."""
        peer = self._peers.get(node)
        if peer is None or peer.circuit is Circuit.OPEN:
            return
        others = [other for name, other in self._peers.items() if name != node]
        if not any(
            other.answered_at > began_at and SLOW_FACTOR * other.took_s <= now - began_at
            for other in others
        ):
            return  # no other peer is much faster, so the delay may be this node's own fault
        peer.slow += 1
        if (peer.slow >= SLOW_MAX or peer.circuit is Circuit.HALF_OPEN) and self._spared(node):
            self._open(node, peer, f"slower than {SLOW_S:g} s while others answer", now)

    def _spared(self, node: NodeId) -> bool:
        """Whether the other nodes form a write quorum without ``node``."""
        return self._enough_without(self.open | {node})

    def _enough_without(self, nodes: frozenset[NodeId]) -> bool:
        usable = self._peers.keys() - nodes - self._suspected() - self._declined_at.keys()
        return 1 + len(usable) >= self._needed

    # ------------------------------------------------------------ the states

    @contextmanager
    def _reporting_changes(self) -> Iterator[None]:
        skipped = self.open
        yield
        if self.open != skipped:
            self._on_change()

    def _open(self, node: NodeId, peer: _PeerCircuit, reason: str, now: float) -> None:
        if peer.circuit is Circuit.HALF_OPEN:
            peer.pause_s = RETRY.after(peer.pause_s)
        else:
            peer.pause_s = RETRY.first_s
        peer.circuit = Circuit.OPEN
        peer.reason = reason
        peer.open_until = now + peer.pause_s
        peer.slow = 0
        peer.opened += 1
        self._unclosed.add(node)
        log.warning("circuit open", peer=node, reason=reason, pause_s=peer.pause_s)
        self._on_change()

    def _close(self, node: NodeId, peer: _PeerCircuit) -> None:
        peer.circuit = Circuit.CLOSED
        peer.reason = ""
        peer.was_failing = False
        peer.failures = peer.slow = 0
        self._unclosed.discard(node)
        log.info("circuit closed", peer=node)
        self._on_change()
