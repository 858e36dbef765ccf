"""A node claims a round as soon as a client announces a push, so that the push finds the round
ready (C13).

An early claim is an ordinary claim, and is safe at any time. This module only decides whether it is
worth making: the push may never come, and the claim costs the previous owner its round.
"""

import math

from node.protocol.model.ids import Ballot
from node.protocol.timing import Timing


class EarlyClaims:
    """Limits the early claims of one coordinator."""

    def __init__(self, timing: Timing) -> None:
        self._timing = timing
        self._owner_busy_until = -math.inf
        self._contended_until = -math.inf
        self._suspended_until = -math.inf
        self._unused_round = 0
        """The round of the last early claim, or 0 if a request has arrived since."""

    def allowed(self, now: float) -> bool:
        allowed_at = max(self._owner_busy_until, self._contended_until, self._suspended_until)
        return not self._unused_round and now >= allowed_at

    def contended(self, now: float) -> bool:
        """Whether this node's work has recently met another node's.
        If so, a rival's claim is probably not an early one."""
        return now < self._contended_until

    def on_contention(self, now: float) -> None:
        self._contended_until = now + self._timing.busy_s

    def on_claimed(self, claimed_round: int) -> None:
        self._unused_round = claimed_round

    def on_submitted(self, held_round: int | None, now: float) -> None:
        """Suspends early claims if the last one was wasted.
        ``held_round`` is the round that this node claims or owns now."""
        if self._unused_round not in (0, held_round):
            self._suspended_until = now + self._timing.wasted_claim_s
        self._unused_round = 0
        if held_round is None and now < self._owner_busy_until:
            self.on_contention(now)

    def on_rival(self, ballot: Ballot, now: float) -> None:
        """Records that this node has promised or accepted another node's ballot. The rival is busy
        while it waits for its first turn, and once it uses its round again. A single proposal is
        what a load balancer's rotation produces."""
        if ballot.attempt == 0:
            self._owner_busy_until = now + self._timing.turn_s
        elif ballot.attempt == 1:
            self._owner_busy_until = now
        else:
            self._owner_busy_until = now + self._timing.busy_s
