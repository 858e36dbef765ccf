"""The coordinator, rule by rule (node/protocol/RULES.md, C1–C8, R1).
The harness's journal follows ``acceptor.py``."""

from dataclasses import replace

import pytest

from node.protocol.consensus.acceptor import AcceptOp, AcceptorRecord, PromiseOp, WriteVerdict
from node.protocol.consensus.coordinator import Coordinator
from node.protocol.consensus.coordinator_states import TRANSITIONS, State, Trigger
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.effects import Aborted, Alarm, Answer, CatchUp, Decide, Effect, StageObjects
from node.protocol.events import ObjectsStaged, SettleNow, Suspected, Written
from node.protocol.messages import VoteKind
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import VoterSet
from tests.simulation.scenarios.values import REPOSITORY
from tests.support.machine_harness import (
    Harness,
    coordinator_harness,
    promise,
    refused,
    sent,
    state,
    vote,
    wake_times,
)
from tests.support.machine_harness import made as change
from tests.support.values.machines import (
    ACCESS_REPOSITORY,
    BASE,
    RECORD,
    TIMING,
    A,
    B,
    C,
    ballot,
    only,
    submitted,
)

DEADLINE = TIMING.prepare_s


def told(effects: list[Effect]) -> list[tuple[str, OutcomeKind]]:
    return [(effect.submitted, effect.outcome.kind) for effect in only(Answer, effects)]


def owning() -> Harness:
    """Returns an idle coordinator that owns round 1. Its first push was rejected as stale, so no
    change is in flight."""
    harness = coordinator_harness()
    harness.feed(submitted("t0", old="x"))
    harness.receive(promise())
    assert state(harness) is State.OWNING
    return harness


def preparing(txn: str = "t1", deadline_at: float = DEADLINE) -> Harness:
    """Returns a coordinator that is counting votes for ``txn`` at ballot 1.node-1.1."""
    harness = owning()
    harness.feed(submitted(txn, deadline_at))
    assert state(harness) is State.PREPARING
    return harness


def found(record: AcceptorRecord | None = None) -> Harness:
    """Returns a coordinator that is preparing another node's change, which it found while claiming
    a round."""
    harness = coordinator_harness()
    harness.feed(SettleNow(BASE.version))
    harness.feed(submitted("mine", 9.0))
    harness.receive(promise(record or accepted(2, B, "lost"), 1))
    harness.feed(ObjectsStaged(change("lost").position.digest))
    assert state(harness) is State.PREPARING
    return harness


def accepted(round_: int, node: NodeId, txn: str | None) -> AcceptorRecord:
    accept = AcceptOp(REPOSITORY, ballot(round_, node), BASE, change(txn) if txn else None)
    return accept.on(RECORD)[0]


def my_change(harness: Harness) -> object:
    assert harness.record.accepted is not None
    return harness.record.accepted.change


class TestTable:
    def test_every_state_has_a_row_in_the_transition_table(self) -> None:
        assert set(TRANSITIONS) == set(State)

    def test_a_set_aside_replica_stops_proposing(self) -> None:
        assert set(TRANSITIONS[State.SET_ASIDE].values()) == {State.SET_ASIDE}

    def test_every_trigger_is_used_and_every_state_is_reachable(self) -> None:
        assert {trigger for row in TRANSITIONS.values() for trigger in row} == set(Trigger)
        reached = {State.IDLE}
        edge = {State.IDLE}
        while edge:
            edge = {after for here in edge for after in TRANSITIONS[here].values()} - reached
            reached |= edge
        assert reached == set(State)

    @pytest.mark.parametrize("here", State)
    def test_every_state_handles_lost_ownership_and_alarms(self, here: State) -> None:
        assert {Trigger.LOST, Trigger.ALARM} <= set(TRANSITIONS[here])


class TestGroupCommit:
    def test_c1_requests_are_batched_while_another_change_is_in_flight(self) -> None:
        harness = preparing()
        assert sent(harness.feed(submitted("t2")) + harness.feed(submitted("t3"))) == []
        harness.receive(vote(change("t1")))
        assert harness.record.in_doubt is not None
        assert harness.record.in_doubt.txns == ("t2", "t3")

    def test_c1_a_single_push_is_rejected_before_any_prepare(self) -> None:
        harness = owning()
        out = harness.feed(submitted("t1", old="x"))
        assert told(out) == [("t1", OutcomeKind.REJECTED)]
        assert sent(out) == []
        assert state(harness) == State.OWNING

    def test_c1_a_rejected_batch_is_retried_one_request_at_a_time(self) -> None:
        harness = preparing("t0x")
        harness.feed(submitted("t1"))
        harness.feed(submitted("t2"))
        harness.receive(vote(change("t0x")))
        assert harness.record.in_doubt is not None
        batch = harness.record.in_doubt
        assert batch.txns == ("t1", "t2")
        harness.receive(vote(batch, attempt=2, kind=VoteKind.NO, reason="disk full"), B)
        harness.receive(vote(batch, attempt=2, kind=VoteKind.NO, reason="disk full"), C)
        none = replace(vote(None, attempt=3), position=harness.register.position)
        harness.receive(none, B)
        assert harness.record.in_doubt is not None
        assert harness.record.in_doubt.txns == ("t1.2",)


class TestOwning:
    def test_c2_the_local_promise_is_durable_before_anything_is_proposed(self) -> None:
        harness = coordinator_harness()
        harness.slow = True
        assert sent(harness.feed(submitted("t1"))) == [("claim", B), ("claim", C)]
        assert sent(harness.receive(promise()) + harness.receive(promise(), C)) == []
        assert sent(harness.write()) == [("prepare", B), ("prepare", C)]
        assert harness.record.promised.round == 1

    def test_c2_a_restarted_coordinator_claims_a_higher_round(self) -> None:
        harness = coordinator_harness(accepted(7, A, "t9"))
        harness.feed(submitted("t1"))
        assert harness.record.promised == ballot(8, A, 0)

    def test_c2_a_majority_of_promises_wins_the_round(self) -> None:
        harness = coordinator_harness()
        harness.feed(submitted("t1"))
        assert state(harness) is State.CLAIMING
        harness.receive(promise())
        assert state(harness) is State.PREPARING

    def test_c2_two_promises_from_five_voters_do_not_win_the_round(self) -> None:
        five = VoterSet.of(NodeId(f"node-{n}") for n in range(1, 6))
        harness = Harness(
            Coordinator(A, RECORD, replace(ACCESS_REPOSITORY, voters=five), TIMING), RECORD
        )
        harness.feed(submitted("t1"))
        harness.receive(replace(promise(), voters=five.digest))
        harness.receive(replace(promise(), voters=five.digest))
        assert state(harness) is State.CLAIMING
        harness.receive(replace(promise(), voters=five.digest), C)
        assert state(harness) is State.PREPARING

    def test_c2_promises_at_another_ballot_or_from_non_voters_do_not_count(self) -> None:
        harness = coordinator_harness()
        harness.feed(submitted("t1"))
        harness.receive(promise(round_=9))
        harness.receive(promise(), NodeId("node-9"))
        harness.receive(promise(), A)
        assert state(harness) is State.CLAIMING

    def test_c2_no_claim_is_sent_if_the_local_promise_is_refused(self) -> None:
        harness = coordinator_harness()
        harness.slow = True
        harness.feed(submitted("t1"))
        harness.record = PromiseOp(REPOSITORY, ballot(5, C, 0)).on(harness.record)[0]
        assert sent(harness.write()) == []
        assert state(harness) is State.WAITING

    def test_a_claim_is_resent_to_voters_that_have_not_promised(self) -> None:
        harness = coordinator_harness()
        harness.feed(submitted("t1"))
        assert TIMING.resend_s in wake_times(harness.tick(TIMING.resend_s - 0.01))
        assert sent(harness.tick(TIMING.resend_s)) == [("claim", B), ("claim", C)]

    def test_an_unanswered_claim_is_abandoned_and_retried_at_a_higher_round(self) -> None:
        harness = coordinator_harness()
        harness.feed(submitted("t1", 30.0))
        harness.tick(DEADLINE)
        assert state(harness) is State.WAITING
        harness.tick(DEADLINE + TIMING.backoff_max_s)
        # C7: it skips a round for each loss.
        assert state(harness) == State.CLAIMING
        assert harness.record.promised == ballot(3, A, 0)


class TestAfterAClaim:
    def test_c3_the_coordinator_catches_up_to_the_highest_committed_version_first(self) -> None:
        harness = coordinator_harness()
        harness.feed(submitted("t2"))
        ahead = replace(promise(), committed=change("t1").position)
        out = harness.receive(ahead)
        assert state(harness) == State.LEARNING
        assert only(CatchUp, out)[0].known_committed == ahead.committed
        harness.learn(change("t1"))
        assert harness.record.in_doubt is not None
        assert harness.record.in_doubt.base == ahead.committed

    def test_c3_a_different_digest_at_the_local_version_raises_an_alarm(self) -> None:
        harness = coordinator_harness()
        harness.learn(change("t1"))
        harness.feed(submitted("t2"))
        out = harness.receive(replace(promise(), committed=change("other").position))
        assert state(harness) == State.SET_ASIDE
        assert only(Alarm, out)[0].set_aside is True

    def test_c3_a_change_found_in_a_promise_is_finished_before_new_requests(self) -> None:
        harness = coordinator_harness()
        harness.feed(submitted("mine", 9.0))
        out = harness.receive(promise(accepted(1, B, "lost")))
        assert only(StageObjects, out)[0].change == change("lost")
        out = harness.feed(ObjectsStaged(change("lost").position.digest))
        assert sent(out) == [("prepare", B), ("prepare", C)]
        assert my_change(harness) == change("lost")
        harness.receive(vote(change("lost")))
        assert harness.record.in_doubt is not None
        assert harness.record.in_doubt.txns == ("mine",)

    def test_c3_nothing_is_proposed_if_the_objects_of_an_adopted_change_are_missing(self) -> None:
        harness = coordinator_harness()
        harness.feed(submitted("mine", 9.0))
        harness.receive(promise(accepted(1, B, "lost")))
        out = harness.feed(ObjectsStaged(change("lost").position.digest, "nobody has them"))
        assert state(harness) == State.WAITING
        assert sent(out) == []
        assert harness.record.accepted is None

    def test_c3_the_change_with_the_highest_ballot_is_chosen(self) -> None:
        harness = coordinator_harness(accepted(1, A, "low"))
        harness.feed(submitted("mine", 9.0))
        harness.receive(replace(promise(accepted(1, B, "high"), 2)))
        harness.feed(ObjectsStaged(change("high").position.digest))
        assert my_change(harness) == change("high")

    @pytest.mark.parametrize("now", [DEADLINE + 1, 60.0])
    def test_c3_an_adopted_change_is_never_aborted_even_after_the_deadline(
        self, now: float
    ) -> None:
        harness = found()
        out = harness.tick(now)
        assert state(harness) == State.PREPARING
        assert sent(out) == [("prepare", B), ("prepare", C)]
        assert my_change(harness) == change("lost")

    def test_c3_an_adopted_change_is_kept_even_if_too_many_voters_reject_it(self) -> None:
        harness = found()
        for peer in (B, C):
            harness.receive(vote(change("lost"), kind=VoteKind.NO, reason="objects"), peer)
        assert state(harness) == State.PREPARING
        assert my_change(harness) == change("lost")
        assert sent(harness.tick(TIMING.resend_s)) == [("prepare", B), ("prepare", C)]

    def test_c3_a_coordinator_never_aborts_its_own_change_after_adopting_it(self) -> None:
        harness = preparing("mine", 9.0)
        harness.receive(refused(1, 1, 5, C), C)
        mine = harness.record.accepted
        harness.tick(1.0)
        harness.receive(promise(replace(RECORD, promised=ballot(1), accepted=mine), 7))
        harness.feed(ObjectsStaged(change("mine").position.digest))
        harness.tick(60.0)
        assert state(harness) == State.PREPARING
        assert my_change(harness) == change("mine")

    def test_c3_an_abort_is_proposed_if_the_highest_accepted_value_is_an_abort(self) -> None:
        harness = coordinator_harness(accepted(1, A, "low"))
        harness.feed(submitted("mine", 9.0))
        out = harness.receive(promise(accepted(1, C, None), 2))
        assert sent(out) == [("abort", B), ("abort", C)]
        assert my_change(harness) is None
        out = harness.receive(vote(None, 2))
        assert [effect.change for effect in only(Aborted, out)] == [change("low")]

    def test_c3_an_undecided_version_is_settled_with_an_abort_if_no_voter_reports_a_change(
        self,
    ) -> None:
        harness = coordinator_harness()
        harness.feed(SettleNow(BASE.version))
        assert sent(harness.receive(promise())) == [("abort", B), ("abort", C)]
        harness.receive(vote(None))
        assert state(harness) is State.OWNING
        assert isinstance(harness.machine, Coordinator)
        assert not harness.machine.busy

    def test_c3_nothing_is_proposed_if_the_promises_contain_no_change(self) -> None:
        assert owning().record.accepted is None


class TestDecision:
    def test_c4_the_local_vote_is_durable_before_the_decision(self) -> None:
        harness = owning()
        harness.slow = True
        assert sent(harness.feed(submitted("t1"))) == [("prepare", B), ("prepare", C)]
        assert (
            sent(harness.receive(vote(change("t1"))) + harness.receive(vote(change("t1")), C)) == []
        )
        assert sent(harness.write()) == [("commit", B), ("commit", C)]

    def test_c15_without_a_spare_voter_the_local_vote_is_durable_before_the_prepare_is_sent(
        self,
    ) -> None:
        harness = owning()
        harness.feed(Suspected(frozenset({C})))
        harness.slow = True
        assert sent(harness.feed(submitted("t1"))) == []
        assert sent(harness.write()) == [("prepare", B)]

    def test_c15_a_request_from_a_non_voter_is_durable_before_the_prepare_is_sent(self) -> None:
        harness = owning()
        asked = submitted("t1")
        harness.slow = True
        assert (
            sent(
                harness.feed(replace(asked, request=replace(asked.request, node=NodeId("node-4"))))
            )
            == []
        )
        assert sent(harness.write()) == [("prepare", B), ("prepare", C)]

    def test_c15_a_node_whose_disk_refuses_writes_takes_no_further_round_from_its_peers(
        self,
    ) -> None:
        harness = coordinator_harness()
        harness.slow = True
        harness.feed(submitted("t1", 9.0))
        harness.feed(Written(harness.waiting.pop(), WriteVerdict.REFUSED, harness.record))
        assert sent(harness.tick(1.0)) == []
        assert sent(harness.write()) == [("claim", B), ("claim", C)]

    def test_c4_a_change_is_decided_by_a_quorum_of_votes(self) -> None:
        harness = preparing()
        out = harness.receive(vote(change("t1")))
        (decide,) = only(Decide, out)
        assert decide.change == change("t1")
        assert decide.ballot == ballot(1)
        assert [each.node for each in decide.votes] == [B]
        assert ("commit", B) in sent(out)
        assert ("commit", C) in sent(out)

    def test_c4_the_client_waits_only_a_moment_for_the_remaining_votes(self) -> None:
        harness = preparing()
        assert told(harness.receive(vote(change("t1")))) == []
        assert told(harness.tick(TIMING.grace_s)) == [("t1", OutcomeKind.COMMITTED)]
        harness = preparing()
        harness.receive(vote(change("t1")))
        out = harness.receive(vote(change("t1")), C)
        assert told(out) == [("t1", OutcomeKind.COMMITTED)]
        assert only(Answer, out)[0].outcome.confirmed == 3

    def test_c4_votes_that_arrive_after_the_next_attempt_began_are_dropped(self) -> None:
        harness = preparing()
        harness.slow = True
        harness.tick(DEADLINE)
        for peer in (B, C):
            assert only(Decide, harness.receive(vote(change("t1")), peer)) == []
        harness.write()
        for peer in (B, C):
            assert only(Decide, harness.receive(vote(change("t1")), peer)) == []
        assert told(harness.receive(vote(None, attempt=2))) == [("t1", OutcomeKind.ABORTED)]

    def test_c4_votes_of_another_ballot_or_for_another_value_do_not_count(self) -> None:
        harness = preparing()
        for late in (vote(change("t1"), attempt=2), vote(change("t1"), round_=2), vote(None)):
            assert only(Decide, harness.receive(late)) == []
        assert only(Alarm, harness.receive(vote(change("other"))))
        assert only(Alarm, harness.receive(replace(vote(change("t1")), quorum=3)))
        assert only(
            Alarm, harness.receive(replace(vote(change("t1")), voters=VoterSet.of([A, B]).digest))
        )
        assert only(Decide, harness.receive(vote(change("t1")), NodeId("node-9"))) == []
        assert state(harness) is State.PREPARING

    def test_c4_a_change_is_not_decided_merely_because_several_promises_report_it(self) -> None:
        harness = coordinator_harness(accepted(1, C, "t9"))
        harness.feed(SettleNow())
        out = harness.receive(promise(accepted(1, C, "t9"), 2))
        assert only(Decide, out) == []
        assert state(harness) is State.STAGING

    def test_j1_the_commit_is_sent_without_waiting_for_the_journal_write(self) -> None:
        harness = preparing()
        harness.slow = True
        assert sent(harness.receive(vote(change("t1")))) == [("commit", B), ("commit", C)]

    def test_the_coordinator_waits_for_all_votes_if_the_quorum_is_all(self) -> None:
        harness = coordinator_harness(quorum="all")
        harness.feed(submitted("t1"))
        harness.receive(promise())
        three = replace(vote(change("t1")), quorum=3)
        assert only(Decide, harness.receive(three)) == []
        assert only(Decide, harness.receive(three, C))


class TestAbort:
    def test_c5_a_new_change_is_aborted_when_its_deadline_expires(self) -> None:
        harness = preparing()
        out = harness.tick(DEADLINE)
        assert state(harness) == State.ABORTING
        assert sent(out) == [("abort", B), ("abort", C)]
        assert harness.record.accepted_ballot == ballot(1, A, 2)
        assert my_change(harness) is None

    def test_c5_a_change_is_aborted_as_soon_as_rejections_make_a_quorum_impossible(self) -> None:
        harness = preparing()
        for peer in (B, C):
            harness.receive(vote(change("t1"), kind=VoteKind.NO, reason="disk full"), peer)
        assert state(harness) is State.ABORTING
        out = harness.receive(vote(None, attempt=2))
        assert "node-2 refused: disk full" in only(Answer, out)[0].outcome.reason

    def test_c5_an_abort_is_final_only_when_a_blocking_set_accepts_it(self) -> None:
        harness = preparing()
        assert told(harness.tick(DEADLINE)) == []
        assert told(harness.receive(vote(None, attempt=2))) == [("t1", OutcomeKind.ABORTED)]

    def test_c5_with_two_voters_either_voter_can_abort_a_change_alone(self) -> None:
        two = VoterSet.of([A, B])
        harness = Harness(
            Coordinator(A, RECORD, replace(ACCESS_REPOSITORY, voters=two), TIMING), RECORD
        )
        harness.feed(submitted("t1"))
        harness.receive(replace(promise(), voters=two.digest))
        assert told(harness.tick(DEADLINE)) == [("t1", OutcomeKind.ABORTED)]

    def test_c5_the_outcome_stays_unknown_until_enough_voters_accept_the_abort(self) -> None:
        harness = preparing()
        harness.tick(DEADLINE)
        assert told(harness.tick(DEADLINE + TIMING.abort_s)) == [("t1", OutcomeKind.UNKNOWN)]
        assert sent(harness.tick(DEADLINE + 1.5)) == [("abort", B), ("abort", C)]
        assert told(harness.receive(vote(None, attempt=2))) == [("t1", OutcomeKind.ABORTED)]

    @pytest.mark.parametrize(
        "kind", [VoteKind.LAGGING, VoteKind.BEHIND_COORDINATOR, VoteKind.ALREADY_COMMITTED]
    )
    def test_c5_a_vote_that_reports_a_version_mismatch_does_not_abort_the_change(
        self, kind: VoteKind
    ) -> None:
        harness = preparing()
        for peer in (B, C):
            harness.receive(vote(change("t1"), kind=kind), peer)
        assert state(harness) is State.PREPARING
        out = harness.receive(
            replace(vote(change("t1"), kind=kind), committed=change("t9").position)
        )
        assert len(only(CatchUp, out)) == 1

    def test_c5_a_set_aside_voter_counts_as_voting_no(self) -> None:
        harness = preparing()
        for peer in (B, C):
            harness.receive(refused(1, 1, 1, A, 0, "set aside: alarm"), peer)
        assert state(harness) is State.ABORTING


class TestOwnershipLost:
    def test_c6_ownership_is_lost_when_a_refusal_reports_a_higher_round(self) -> None:
        harness = preparing()
        out = harness.receive(refused(1, 1, 5, C), C)
        assert state(harness) == State.WAITING
        assert sent(out) == []
        assert told(out) == []
        assert only(Decide, harness.receive(vote(change("t1")))) == []

    def test_c6_a_coordinator_loses_its_round_when_the_local_voter_promises_a_higher_ballot(
        self,
    ) -> None:
        harness = preparing()
        harness.foreign(PromiseOp(REPOSITORY, ballot(2, C, 0)))
        assert state(harness) is State.WAITING

    def test_c6_a_coordinator_ignores_a_refusal_that_cites_its_own_newer_ballot(self) -> None:
        harness = preparing()
        harness.receive(refused(1, 1, 1, A, 2), C)
        assert state(harness) is State.PREPARING

    def test_c6_the_outcome_is_read_from_history(self) -> None:
        harness = preparing()
        harness.receive(refused(1, 1, 5, C), C)
        assert told(harness.learn(change("t1"))) == [("t1", OutcomeKind.COMMITTED)]

    def test_c6_only_a_displaced_change_is_retried_under_a_new_id(self) -> None:
        harness = preparing("t1", 9.0)
        harness.receive(refused(1, 1, 5, C), C)
        assert told(harness.learn(change("other"))) == []
        harness.tick(1.0)
        harness.receive(replace(promise(round_=7), committed=change("other").position))
        assert harness.record.in_doubt is not None
        assert harness.record.in_doubt.txns == ("t1.2",)
        assert harness.record.in_doubt.base == change("other").position

    def test_c6_the_outcome_is_unknown_if_the_change_is_missing_from_local_history(self) -> None:
        harness = preparing()
        harness.receive(refused(1, 1, 5, C), C)
        assert told(harness.tick(DEADLINE + TIMING.abort_s)) == [("t1", OutcomeKind.UNKNOWN)]

    def test_c6_a_coordinator_resumes_its_own_undecided_change_in_a_later_round(self) -> None:
        harness = preparing()
        harness.receive(refused(1, 1, 5, C), C)
        harness.tick(1.0)
        harness.receive(promise(round_=7))
        assert state(harness) is State.STAGING

    def test_c6_a_change_superseded_by_an_abort_is_reported_as_aborted(self) -> None:
        harness = preparing()
        harness.receive(refused(1, 1, 5, C), C)
        harness.tick(1.0)
        assert sent(harness.receive(promise(accepted(5, C, None), 7))) == [
            ("abort", B),
            ("abort", C),
        ]
        assert told(harness.tick(3.0)) == [("t1", OutcomeKind.UNKNOWN)]
        assert told(harness.receive(vote(None, 7))) == [("t1", OutcomeKind.ABORTED)]

    def test_a_change_stays_in_doubt_if_writing_its_acceptance_fails(self) -> None:
        """The acceptance may have reached the disk, so a retry under another ID could commit the
        change twice."""
        harness = owning()
        harness.slow = True
        harness.feed(submitted("t1"))
        out = harness.feed(Written(harness.waiting.pop(), WriteVerdict.REFUSED, harness.record))
        assert told(out) == []
        assert told(harness.tick(DEADLINE + TIMING.abort_s)) == [("t1", OutcomeKind.UNKNOWN)]

    def test_an_unsent_change_is_retried_if_a_higher_promise_blocked_it(self) -> None:
        harness = owning()
        harness.feed(Suspected(frozenset({C})))
        harness.slow = True
        harness.feed(submitted("t1", 9.0))
        harness.foreign(PromiseOp(REPOSITORY, ballot(4, C, 0)))
        harness.write()
        harness.slow = False
        harness.tick(1.0)
        harness.receive(promise(round_=harness.record.promised.round))
        assert harness.record.in_doubt is not None
        assert harness.record.in_doubt.txns == ("t1.2",)


class TestTurns:
    def overtaken(self) -> Harness:
        harness = preparing("t1", 9.0)
        harness.foreign(PromiseOp(REPOSITORY, ballot(2, C, 0)))
        return harness

    def proposes(self, harness: Harness, whose: NodeId) -> None:
        made = change("theirs")
        made = replace(made, requests=(replace(made.requests[0], node=whose),))
        harness.foreign(AcceptOp(REPOSITORY, ballot(2, C), BASE, made))

    def test_c7_a_rival_coordinator_that_proposes_nothing_loses_its_turn(self) -> None:
        harness = self.overtaken()
        harness.tick(TIMING.turn_s)
        assert state(harness) is State.WAITING
        harness.tick(TIMING.turn_s + 2 * TIMING.backoff_s)
        assert state(harness) is State.CLAIMING

    @pytest.mark.parametrize(
        ("whose", "then"), [(C, State.CLAIMING), (B, State.WAITING)], ids=["its own", "a found one"]
    )
    def test_c7_a_rival_coordinator_ends_its_turn_by_proposing_its_own_change(
        self, whose: NodeId, then: State
    ) -> None:
        harness = self.overtaken()
        self.proposes(harness, whose)
        assert state(harness) is then

    def test_c7_a_coordinator_waits_for_the_decision_of_a_rival_if_the_quorum_is_all(self) -> None:
        harness = coordinator_harness(quorum="all")
        harness.feed(submitted("t1", 9.0))
        harness.foreign(PromiseOp(REPOSITORY, ballot(2, C, 0)))
        self.proposes(harness, C)
        assert state(harness) == State.WAITING
        assert harness.record.in_doubt is not None
        harness.learn(harness.record.in_doubt)  # type: ignore[arg-type]
        assert state(harness) is State.CLAIMING

    def test_c7_a_node_without_a_majority_does_not_busy_loop_after_a_turn_ends(self) -> None:
        harness = self.overtaken()
        harness.feed(Suspected(frozenset({B, C})))
        self.proposes(harness, C)
        assert state(harness) is State.WAITING


class TestFailFast:
    def test_c8_a_request_is_refused_immediately_if_no_quorum_is_reachable(self) -> None:
        harness = coordinator_harness()
        harness.feed(Suspected(frozenset({B, C})))
        out = harness.feed(submitted("t1"))
        assert told(out) == [("t1", OutcomeKind.ABORTED)]
        assert sent(out) == []
        assert harness.record == RECORD
        assert not only(Answer, out)[0].outcome.sent

    def test_c8_suspected_peers_are_not_waited_for(self) -> None:
        harness = preparing()
        harness.feed(Suspected(frozenset({C})))
        assert told(harness.receive(vote(change("t1")))) == [("t1", OutcomeKind.COMMITTED)]

    def test_c8_waiting_ends_when_a_quorum_becomes_unreachable(self) -> None:
        harness = preparing()
        harness.feed(Suspected(frozenset({B, C})))
        assert state(harness) is State.ABORTING

    def test_c8_the_quorum_is_never_reduced(self) -> None:
        harness = coordinator_harness(quorum="all")
        harness.feed(Suspected(frozenset({C})))
        assert told(harness.feed(submitted("t1"))) == [("t1", OutcomeKind.ABORTED)]

    def test_no_client_waits_longer_than_the_deadline(self) -> None:
        harness = coordinator_harness()
        harness.feed(submitted("t1"))
        assert told(harness.tick(DEADLINE)) == [("t1", OutcomeKind.ABORTED)]


class TestSettling:
    def test_r1_nothing_is_settled_if_nothing_is_in_doubt(self) -> None:
        harness = coordinator_harness()
        harness.feed(SettleNow())
        assert state(harness) is State.IDLE

    def test_r1_a_node_claims_a_round_to_settle_an_undecided_change(self) -> None:
        harness = coordinator_harness(accepted(1, C, "t9"))
        assert sent(harness.feed(SettleNow())) == [("claim", B), ("claim", C)]

    def test_r5_the_round_owner_settles_a_version_when_a_reader_asks(self) -> None:
        harness = owning()
        assert sent(harness.feed(SettleNow(BASE.version))) == [("abort", B), ("abort", C)]
        harness = coordinator_harness()
        harness.feed(SettleNow(BASE.version - 1))
        assert state(harness) is State.IDLE


class TestSetAside:
    def test_waiting_requests_are_refused_and_nothing_more_is_proposed(self) -> None:
        harness = preparing()
        harness.feed(submitted("t2"))
        assert told(harness.feed(SetAside(Cause.HISTORY, "alarm"))) == [("t2", OutcomeKind.ABORTED)]
        assert told(harness.feed(submitted("t3"))) == [("t3", OutcomeKind.ABORTED)]
        assert told(harness.tick(DEADLINE + TIMING.abort_s)) == [("t1", OutcomeKind.UNKNOWN)]
        assert wake_times(harness.tick(60.0)) == []

    def test_divergence_on_the_local_disk_raises_an_alarm(self) -> None:
        harness = preparing()
        op = AcceptOp(REPOSITORY, ballot(1), BASE, change("other"))
        assert only(Alarm, harness.foreign(op))[0].set_aside


def test_no_wake_up_is_scheduled_in_the_past() -> None:
    for harness in (owning(), preparing(), found()):
        for now in (0.5, 1.0, 2.0, 2.7, 9.0):
            assert all(at > now for at in wake_times(harness.tick(now)[-1:]))


def test_repr_shows_live_state() -> None:
    assert (
        repr(preparing().machine)
        == "<Coordinator alice/project PREPARING <Proposal NEW 1.node-1.1 1 yes 0 no of 2>>"
    )
