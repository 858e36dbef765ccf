"""The planted bugs for delegations (C9–C12)."""

from node.protocol.consensus.coordinator import Coordinator
from node.protocol.consensus.delegations import Delegations
from tests.simulation.planted.planting import Mutation, replaced, rewritten

DELEGATIONS = (
    Mutation(
        "delegated_on_a_promise",
        "C9",
        "a push is delegated only to a round in which the sender has accepted a proposal",
        (
            rewritten(
                Coordinator,
                "_delegate_queued",
                ("self.record.accepted_ballot.owned_by_same(owner)", "True"),
            ),
        ),
        scenario="delegation during a claim",
    ),
    Mutation(
        "delegated_push_in_any_round",
        "C10",
        "the owner proposes a delegated push only in the round that the sender named",
        (rewritten(Coordinator, "_admit", ("in_round != self._ballot.round or ", "")),),
        scenario="late delegation",
    ),
    Mutation(
        "duplicate_aborted_after_a_restart",
        "C10",
        "the owner answers unknown for a round that this process did not claim",
        (
            rewritten(
                Coordinator,
                "_admit",
                ("OutcomeKind.UNKNOWN", "OutcomeKind.UNKNOWN if intake else OutcomeKind.ABORTED"),
            ),
        ),
        scenario="delegation repeated after a restart",
    ),
    Mutation(
        "duplicate_taken_again",
        "C10",
        "the owner takes each try once",
        (rewritten(Coordinator, "_admit", (" or pending.txn in intake.taken", "")),),
        scenario="delegation repeated",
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
                    "self._delegations.recalling:",
                    (
                        "self._delegations.recalling and "
                        "self._out.extend(self._delegations.on_round_ended()):"
                    ),
                ),
            ),
        ),
        scenario="recall misses the proposal",
    ),
    Mutation(
        "history_not_watched",
        "C11",
        "the sender looks for a delegated push in each committed change",
        (replaced(Delegations, "on_committed", lambda *_: None),),
        scenario="answer to a delegation lost",
    ),
    Mutation(
        "skipped_delegation_retried",
        "C11",
        "a delegated push is unknown if a snapshot skips versions",
        (replaced(Delegations, "on_skipped", lambda _: []),),
        scenario="delegation skipped",
    ),
    Mutation(
        "lookup_keeps_its_round",
        "C12",
        "an owner that is asked about a delegated push claims a new round",
        (
            rewritten(Coordinator, "_work", ("self._ending == self.last_round", "False")),
            rewritten(Coordinator, "_blocked", (" and self._ending < self.last_round", "")),
        ),
        scenario="lookup at the owner",
    ),
    Mutation(
        "lookup_without_no_change",
        "C12",
        "a lookup reports a delegated push as aborted only after a blocking set has "
        "accepted no change",
        (
            rewritten(
                Coordinator,
                "_work",
                (
                    "State.OWNING and self._ending is not None:",
                    (
                        "State.OWNING and self._ending is not None and "
                        "(self._out.append(RoundsEnded(self.last_round, "
                        "self.register.position.version)) or setattr(self, '_ending', None)):"
                    ),
                ),
            ),
        ),
        scenario="lookup misses the proposal",
    ),
)
