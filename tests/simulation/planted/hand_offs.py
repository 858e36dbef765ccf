"""The planted bugs for hand-offs (C9–C12)."""

from node.protocol.consensus.coordinator import Coordinator
from node.protocol.consensus.hand_offs import HandOffs
from tests.simulation.planted.planting import Mutation, replaced, rewritten

HAND_OFFS = (
    Mutation(
        "handed_on_a_promise",
        "C9",
        "a push is handed only to a round in which the sender has accepted a proposal",
        (rewritten(Coordinator, "_hand_off", ("self.record.accepted_ballot.owned_by_same(owner)", "True")),),
        scenario="hand-off during a claim",
    ),
    Mutation(
        "handed_push_in_any_round",
        "C10",
        "the owner proposes a handed push only in the round that the sender named",
        (rewritten(Coordinator, "_admit", ("in_round != self._ballot.round or ", "")),),
        scenario="late hand-off",
    ),
    Mutation(
        "duplicate_aborted_after_a_restart",
        "C10",
        "the owner answers unknown for a round that this process did not claim",
        (rewritten(Coordinator, "_admit", ("OutcomeKind.UNKNOWN", "OutcomeKind.UNKNOWN if intake else OutcomeKind.ABORTED")),),
        scenario="hand-off repeated after a restart",
    ),
    Mutation(
        "duplicate_taken_again",
        "C10",
        "the owner takes each try once",
        (rewritten(Coordinator, "_admit", (" or pending.txn in intake.taken", "")),),
        scenario="hand-off repeated",
    ),
    Mutation(
        "recall_without_no_change",
        "C11",
        "a recalled push is retried only after a blocking set has accepted no change",
        (
            rewritten(
                Coordinator,
                "_work",
                (
                    "self._hand_offs.recalling:",
                    "self._hand_offs.recalling and self._out.extend(self._hand_offs.on_round_ended()):",
                ),
            ),
        ),
        scenario="recall misses the proposal",
    ),
    Mutation(
        "history_not_watched",
        "C11",
        "the sender looks for a handed push in each committed change",
        (replaced(HandOffs, "on_committed", lambda *_: None),),
        scenario="answer to a hand-off lost",
    ),
    Mutation(
        "skipped_hand_off_retried",
        "C11",
        "a handed push is unknown if a snapshot skips versions",
        (replaced(HandOffs, "on_skipped", lambda _: []),),
        scenario="hand-off skipped",
    ),
    Mutation(
        "lookup_keeps_its_round",
        "C12",
        "an owner that is asked about a handed push claims a new round",
        (
            rewritten(Coordinator, "_work", ("self._ending == self.last_round", "False")),
            rewritten(Coordinator, "_blocked", (" and self._ending < self.last_round", "")),
        ),
        scenario="lookup at the owner",
    ),
    Mutation(
        "lookup_without_no_change",
        "C12",
        "a lookup reports a handed push as aborted only after a blocking set has accepted no change",
        (
            rewritten(
                Coordinator,
                "_work",
                (
                    "State.OWNING and self._ending is not None:",
                    "State.OWNING and self._ending is not None and (self._out.append(RoundsEnded(self.last_round, "
                    "self.register.position.version)) or setattr(self, '_ending', None)):",
                ),
            ),
        ),
        scenario="lookup misses the proposal",
    ),
)
