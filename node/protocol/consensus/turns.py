"""A coordinator that has lost its round pauses before it claims again, so that its rival gets a
turn (C6, C7).

The pauses affect only liveness. Without them, two nodes could preempt each other forever.
"""

import math

from node.protocol.consensus.acceptor import AcceptorRecord
from node.protocol.consensus.activity import Activity
from node.protocol.consensus.clients import Clients
from node.protocol.consensus.reach import Reach
from node.protocol.model.ids import RepoId
from node.protocol.model.register import preferred
from node.protocol.timing import Timing

LOSSES_MAX = 10


class CoordinatorPauses:
    """The pauses of one coordinator. ``spread`` is a per-node value in [0, 1) that adds jitter."""

    def __init__(
        self, reach: Reach, clients: Clients, activity: Activity, timing: Timing, spread: float
    ) -> None:
        self.losses = 0
        """How many rounds and claims were lost in a row."""
        self.resume_at = 0.0
        self._reach = reach
        self._clients = clients
        self._activity = activity
        self._timing = timing
        self._spread = spread

    def on_lost(self, repository: RepoId, now: float) -> None:
        """Starts a pause. Pauses grow each time, but are shorter on the preferred voter."""
        timing = self._timing
        reach = self._reach
        longest_s = min(timing.backoff_s * 2**self.losses, timing.backoff_max_s)
        is_preferred = preferred(repository, reach.voters, [reach.me, *reach.peers]) == reach.me
        draw = (self._spread + self.losses * 0.618) % 1.0
        share = 0.25 + 0.5 * draw if is_preferred else 0.5 + draw
        self.losses = min(self.losses + 1, LOSSES_MAX)
        self.resume_at = now + longest_s * share

    def pause_end(self, record: AcceptorRecord, seen_round: int) -> float:
        """Returns when the pause ends.
        A live rival gets time to finish its turn, and more if a large change is in doubt."""
        timing = self._timing
        reach = self._reach
        activity = self._activity
        rival = record.promised.node
        if rival == reach.me or rival in reach.suspected or reach.alive < reach.voters.majority:
            return max(self.resume_at, activity.rival_until)
        extra_s = timing.extra_s(record.in_doubt)
        if timing.turn_s and not extra_s and self._turn_is_over(record, seen_round):
            return -math.inf
        turn_ends_at = self.resume_at + timing.turn_s + extra_s + activity.delay_s
        return max(turn_ends_at, activity.rival_until)

    def _turn_is_over(self, record: AcceptorRecord, seen_round: int) -> bool:
        """Whether the owner of the highest round has had its turn. The turn ends when this node
        accepts a client change from the owner, because a new claim would then finish that change
        instead of undoing it. If the quorum is larger than a majority, the turn lasts until the
        change is decided, because voting may then take longer than a claim."""
        accepted = record.accepted
        promised = record.promised
        if self._reach.quorum > self._reach.voters.majority and record.in_doubt is not None:
            return False
        if self._clients.doubt and self._clients.shared:
            # The owner's next commit settles the doubt, and the requests can then be delegated
            # (C9).
            return False
        if accepted is None or accepted.change is None:
            return False
        if accepted.ballot != promised or promised.round < seen_round:
            return False
        return promised.attempt > 1 or accepted.change.requests[0].node == promised.node
