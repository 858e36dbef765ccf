"""Tells a slow round from a silent one, by the keepalives that its coordinator and its voters
exchange (C14), and by the time that a large message needs on a thin link (C16).

Everything here affects only liveness. A keepalive proves nothing, and any of them may be lost.
"""

import math
from collections.abc import Container, Iterable
from dataclasses import dataclass

from node.protocol.consensus.reach import Reach
from node.protocol.model.change import Change, Request
from node.protocol.model.ids import NodeId
from node.protocol.timing import Timing
from node.protocol.transit import transit_s

BACKOFF_MAX = 8
"""The longest wait before a large request is repeated, as a multiple of its transit time."""


@dataclass(slots=True)
class _Copy:
    """The latest copy of a large request that one voter was sent."""

    sent_at: float
    allowed_s: float


class Activity:
    """What one coordinator knows of the work on its own ballot, and of the work of a rival."""

    def __init__(self, reach: Reach, timing: Timing) -> None:
        self.delay_s = 0.0
        """What is added to every short wait, because voters are distant or short of CPU time."""
        self.keepalive_at = math.inf
        self._reach = reach
        self._timing = timing
        self._began_at = -math.inf
        self._answered_at = -math.inf
        self._quorum_at = -math.inf
        self._excused_at = -math.inf
        self._extended_at = -math.inf
        self.answer_s = 0.0
        """How long the latest promise or vote took."""
        self._working: dict[NodeId, float] = {}
        """When each voter last reported that it was working on this node's ballot."""
        self._transit_s = 0.0
        self._copies: dict[NodeId, _Copy] = {}
        self._rival: NodeId | None = None
        self._rival_at = -math.inf

    # ------------------------------------------------------------ this node's ballot

    def begin(self, now: float, change: Change | None = None, extra_s: float = 0.0) -> None:
        """Starts to watch a new ballot, whose requests or replies hold ``change``.
        The voters count as working for its transit time, plus ``extra_s``.

        Distant voters get one more interval before the first keepalive. Otherwise a round trip
        alone would make every round look slow, and the node that takes the next push would not
        claim early (C13). Any later, the keepalive would miss the shortest waits of rivals and
        voters (C7, C11)."""
        self._transit_s = self.transit_s(change)
        self._copies = {}
        excused_s = self._transit_s + extra_s
        self._excused_at = now + excused_s if excused_s else -math.inf
        self._began_at = now
        self._answered_at = now
        interval_s = self._timing.keepalive_s
        self.keepalive_at = now + interval_s + min(self.delay_s, interval_s)
        self._working = {}

    def transit_s(self, work: Change | Request | None) -> float:
        """How long a message with ``work`` may need, if all peers share this node's link."""
        return transit_s(work, len(self._reach.voters.nodes) - 1)

    def on_sent(self, peers: Iterable[NodeId], now: float) -> float:
        """Notes that these peers are sent the request, and returns how long its bytes may need.
        That time doubles with each repeat, because the link may be slower than expected."""
        if not self._transit_s:
            return 0.0
        longest_s = 0.0
        for peer in peers:
            last = self._copies.get(peer)
            allowed_s = 2 * last.allowed_s if last else self._transit_s
            allowed_s = min(allowed_s, BACKOFF_MAX * self._transit_s, self._timing.limit_s)
            self._copies[peer] = _Copy(now, allowed_s)
            longest_s = max(longest_s, allowed_s)
        return longest_s

    def on_recovered(self, peers: Iterable[NodeId]) -> None:
        """Ends the backoff for peers that were unreachable, since that explains their silence."""
        for peer in peers:
            if copy := self._copies.get(peer):
                copy.allowed_s = min(copy.allowed_s, self._transit_s)

    def on_answer(self, now: float) -> None:
        self._answered_at = now
        self.answer_s = max(now - self._began_at, 0.0)

    def on_quorum(self, now: float) -> None:
        self._quorum_at = now

    def on_working(self, voter: NodeId, now: float) -> None:
        self._working[voter] = now

    def silent(self, answered: Container[NodeId], now: float) -> list[NodeId]:
        """Returns the peers that may lack the request.
        Sending it again to a voter that is working, or still receiving, would only add work."""
        missing = (peer for peer in self._reach.peers if peer not in answered)
        return [peer for peer in missing if now >= self._busy_at(peer) + self._trusted_s]

    def _busy_at(self, peer: NodeId) -> float:
        """The last time at which a peer was working on the request, or may be receiving it."""
        copy = self._copies.get(peer)
        arrives_by = copy.sent_at + copy.allowed_s if copy else -math.inf
        return max(self._working.get(peer, -math.inf), arrives_by)

    def awaited(self, answered: Container[NodeId], needed: int) -> list[NodeId]:
        """Returns the peers whose answer is missing, or none if only this node's own work is."""
        missing = [peer for peer in self._reach.peers if peer not in answered]
        return missing if self._reach.alive - len(missing) < needed else []

    def is_slow(self, now: float) -> bool:
        return now >= self._began_at + self._timing.keepalive_s

    def heard_at(self, answered: Container[NodeId], needed: int, now: float) -> float:
        """Returns the last time at which ``needed`` voters had answered or were working.
        This node is never silent."""
        times = [
            now if peer in answered else self._working.get(peer, -math.inf)
            for peer in self._reach.peers
        ]
        times = sorted((now, *times), reverse=True)
        if needed > len(times):
            return -math.inf
        return max(times[needed - 1], min(now, self._excused_at))

    def progresses(self, answered: Container[NodeId], needed: int, now: float) -> bool:
        return (
            self.is_slow(now)
            and now < self.heard_at(answered, needed, now) + self._timing.prepare_s
        )

    def extends(self, heard_at: float) -> bool:
        """Returns whether the deadlines restart at ``heard_at``.
        They do so at most once per keepalive interval."""
        if heard_at < self._extended_at + self._timing.keepalive_s:
            return False
        self._extended_at = heard_at
        return True

    def keeps_alive(self, answered: Container[NodeId], needed: int, now: float) -> bool:
        """Schedules the next keepalive, and returns whether to send one now. A coordinator stops
        asking for time if its quorum is silent, or if it is much slower than peers that could do
        without it."""
        timing = self._timing
        if now < self.keepalive_at:
            return False

        if self.awaited(answered, needed):
            heard_at = max(self.heard_at(answered, needed, now), self._quorum_at)
            alive = now < heard_at + self._trusted_s
        elif self._reach.has_spare:
            alive = now < self._answered_at + 2 * self.answer_s + self._trusted_s
        else:
            # The peers may reach a voter that this node cannot.
            alive = now < self._answered_at + timing.limit_s / 2

        if alive or now < self._began_at + self._trusted_s:
            self.keepalive_at = now + timing.keepalive_s
        else:
            self.keepalive_at = now + timing.resend_s
        return alive

    # ------------------------------------------------------------ another node's ballot

    def on_rival(self, rival: NodeId, now: float) -> None:
        self._rival = rival
        self._rival_at = now

    @property
    def rival_until(self) -> float:
        """Until this time, a rival's round counts as working, and is not interrupted."""
        return self._rival_heard_at + self._trusted_s

    def is_distant(self, rival: NodeId) -> bool:
        """Whether a long round trip extends the wait for this rival's turn or answer.
        The voters are not silent meanwhile."""
        return (
            bool(self.delay_s)
            and rival in self._reach.peers
            and self._reach.alive >= self._reach.quorum
        )

    def rival_within(self, silence_s: float, now: float) -> bool:
        return now < self._rival_heard_at + silence_s

    @property
    def _rival_heard_at(self) -> float:
        return -math.inf if self._rival in self._reach.suspected else self._rival_at

    @property
    def _trusted_s(self) -> float:
        """How long one keepalive counts. Several in a row may be late or lost."""
        return self._timing.resend_s + self.delay_s
