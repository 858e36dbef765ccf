"""The planted bugs for keepalives, and for writing beside the peers (C2, C14, C15)."""

from node.protocol.consensus.activity import Activity
from node.protocol.consensus.coordinator import Coordinator
from node.protocol.consensus.voter import Voter
from tests.simulation.planted.planting import Mutation, replaced, rewritten

SLOW_DISKS = (
    Mutation(
        "proposal_before_own_promise",
        "C2",
        "nothing is proposed in a round before the node's own promise is durable",
        (
            rewritten(
                Coordinator,
                "_add_promise",
                (
                    "self.me in self._promises and len(self._promises) >=",
                    "len(self._promises) + (self.me not in self._promises) >=",
                ),
            ),
        ),
        schedule="a restarted node claims the same round again, and uses one ballot for two values",
        profile="power",
    ),
    Mutation(
        "own_vote_before_persist",
        "C4, C15",
        "the coordinator's own vote counts only when it is durable",
        (
            rewritten(
                Coordinator,
                "_open_vote",
                (
                    "self._send(",
                    "proposal.yes[self.me], proposal.durable = None, True\n    self._send(",
                ),
            ),
        ),
        profile="power",
    ),
    Mutation(
        "sent_change_requeued",
        "C15",
        "a change that was sent stays in doubt, even if the coordinator could not accept it",
        (
            rewritten(
                Coordinator,
                "_on_foreign",
                (
                    "if owning:",
                    "if self._clients.doubt and self._proposal and not self._proposal.durable:\n"
                    "            self._clients.on_not_accepted()\n"
                    "        if owning:",
                ),
            ),
        ),
        scenario="overtaken while writing",
    ),
    Mutation(
        "slow_voter_is_silent",
        "C14",
        "a voter that is still writing sends keepalives",
        (rewritten(Voter, "_keep_alive", ("latest.items())", "())")),),
        profile="slow",
    ),
    Mutation(
        "slow_rival_is_silent",
        "C14",
        "requests wait for a rival whose round is working",
        (
            replaced(Activity, "on_rival", lambda *_: None),
            rewritten(Coordinator, "_on_keepalive", ("self._extend_deadlines(now)", "pass")),
        ),
        profile="slow",
    ),
    Mutation(
        "own_pause_is_silence",
        "C14",
        "a pause of the coordinator's own process is no evidence of silence",
        (rewritten(Coordinator, "handle", ("case Resumed():", "case Resumed() if False:")),),
        profile="slow",
    ),
)
