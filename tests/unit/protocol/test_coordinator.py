"""The coordinator, rule by rule (docs/rules.md, C1–C8, R1). The harness's journal follows ``acceptor.py``."""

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
from tests.scenarios.values import REPOSITORY
from tests.support.machine_harness import Desk, coordinator_desk, promise, refused, sent, state, vote, wishes
from tests.support.machine_harness import made as change
from tests.support.values.machines import BASE, RECORD, REGISTER, TIMING, A, B, C, ballot, only, submitted

DEADLINE = TIMING.prepare_s


def told(effects: list[Effect]) -> list[tuple[str, OutcomeKind]]:
    return [(effect.submitted, effect.outcome.kind) for effect in only(Answer, effects)]


def owning() -> Desk:
    """Returns a coordinator that owns round 1 and has nothing in flight, since its first push was rejected as stale."""
    desk = coordinator_desk()
    desk.feed(submitted("t0", old="x"))
    desk.hear(promise())
    assert state(desk) is State.OWNING
    return desk


def preparing(txn: str = "t1", deadline_at: float = DEADLINE) -> Desk:
    """Returns a coordinator that is counting votes for ``txn`` at ballot 1.node-1.1."""
    desk = owning()
    desk.feed(submitted(txn, deadline_at))
    assert state(desk) is State.PREPARING
    return desk


def found(record: AcceptorRecord | None = None) -> Desk:
    """Returns a coordinator that is preparing another node's change, which its claim discovered."""
    desk = coordinator_desk()
    desk.feed(SettleNow(BASE.version))
    desk.feed(submitted("mine", 9.0))
    desk.hear(promise(record or accepted(2, B, "lost"), 1))
    desk.feed(ObjectsStaged(change("lost").position.digest))
    assert state(desk) is State.PREPARING
    return desk


def accepted(round_: int, node: NodeId, txn: str | None) -> AcceptorRecord:
    return AcceptOp(REPOSITORY, ballot(round_, node), BASE, change(txn) if txn else None).on(RECORD)[0]


def my_change(desk: Desk) -> object:
    assert desk.record.accepted is not None
    return desk.record.accepted.change


class TestTable:
    def test_every_state_has_a_row(self) -> None:
        assert set(TRANSITIONS) == set(State)

    def test_a_replica_set_aside_proposes_no_more(self) -> None:
        assert set(TRANSITIONS[State.SET_ASIDE].values()) == {State.SET_ASIDE}

    def test_every_trigger_is_used_and_every_state_is_reachable(self) -> None:
        assert {trigger for row in TRANSITIONS.values() for trigger in row} == set(Trigger)
        reached, edge = {State.IDLE}, {State.IDLE}
        while edge:
            edge = {after for here in edge for after in TRANSITIONS[here].values()} - reached
            reached |= edge
        assert reached == set(State)

    @pytest.mark.parametrize("here", State)
    def test_ownership_can_be_lost_and_an_alarm_raised_in_every_state(self, here: State) -> None:
        assert {Trigger.LOST, Trigger.ALARM} <= set(TRANSITIONS[here])


class TestGroupCommit:
    def test_c1_one_change_is_in_flight_and_waiting_requests_form_the_next(self) -> None:
        desk = preparing()
        assert sent(desk.feed(submitted("t2")) + desk.feed(submitted("t3"))) == []
        desk.hear(vote(change("t1")))
        assert desk.record.in_doubt is not None
        assert desk.record.in_doubt.txns == ("t2", "t3")

    def test_c1_a_single_push_is_rejected_before_any_prepare(self) -> None:
        desk = owning()
        out = desk.feed(submitted("t1", old="x"))
        assert (told(out), sent(out), state(desk)) == ([("t1", OutcomeKind.REJECTED)], [], State.OWNING)

    def test_c1_after_a_no_vote_the_batch_is_retried_one_request_at_a_time(self) -> None:
        desk = preparing("t0x")
        desk.feed(submitted("t1"))
        desk.feed(submitted("t2"))
        desk.hear(vote(change("t0x")))
        assert desk.record.in_doubt is not None
        batch = desk.record.in_doubt
        assert batch.txns == ("t1", "t2")
        desk.hear(vote(batch, attempt=2, kind=VoteKind.NO, reason="disk full"), B)
        desk.hear(vote(batch, attempt=2, kind=VoteKind.NO, reason="disk full"), C)
        none = replace(vote(None, attempt=3), position=desk.register.position)
        desk.hear(none, B)
        assert desk.record.in_doubt is not None
        assert desk.record.in_doubt.txns == ("t1.2",)


class TestOwning:
    def test_c2_the_local_promise_is_durable_before_the_claim_is_sent(self) -> None:
        desk = coordinator_desk()
        desk.slow = True
        assert sent(desk.feed(submitted("t1"))) == []
        assert sent(desk.write()) == [("claim", B), ("claim", C)]
        assert desk.record.promised == ballot(1, A, 0)

    def test_c2_after_a_restart_a_higher_round_is_claimed(self) -> None:
        desk = coordinator_desk(accepted(7, A, "t9"))
        desk.feed(submitted("t1"))
        assert desk.record.promised == ballot(8, A, 0)

    def test_c2_a_majority_of_promises_wins_the_round(self) -> None:
        desk = coordinator_desk()
        desk.feed(submitted("t1"))
        assert state(desk) is State.CLAIMING
        desk.hear(promise())
        assert state(desk) is State.PREPARING

    def test_c2_two_promises_of_five_do_not_win_the_round(self) -> None:
        five = VoterSet.of(NodeId(f"node-{n}") for n in range(1, 6))
        desk = Desk(Coordinator(A, RECORD, replace(REGISTER, voters=five), TIMING), RECORD)
        desk.feed(submitted("t1"))
        desk.hear(replace(promise(), voters=five.digest))
        desk.hear(replace(promise(), voters=five.digest))
        assert state(desk) is State.CLAIMING
        desk.hear(replace(promise(), voters=five.digest), C)
        assert state(desk) is State.PREPARING

    def test_c2_promises_at_another_ballot_or_from_non_voters_do_not_count(self) -> None:
        desk = coordinator_desk()
        desk.feed(submitted("t1"))
        desk.hear(promise(round_=9))
        desk.hear(promise(), NodeId("node-9"))
        desk.hear(promise(), A)
        assert state(desk) is State.CLAIMING

    def test_c2_no_claim_is_sent_if_the_local_promise_is_refused(self) -> None:
        desk = coordinator_desk()
        desk.slow = True
        desk.feed(submitted("t1"))
        desk.record = PromiseOp(REPOSITORY, ballot(5, C, 0)).on(desk.record)[0]
        assert sent(desk.write()) == []
        assert state(desk) is State.WAITING

    def test_a_claim_is_resent_to_voters_that_have_not_promised(self) -> None:
        desk = coordinator_desk()
        out = desk.feed(submitted("t1"))
        assert TIMING.resend_s in wishes(out)
        assert sent(desk.tick(TIMING.resend_s)) == [("claim", B), ("claim", C)]

    def test_a_claim_that_nobody_answers_is_given_up_and_tried_at_a_higher_round(self) -> None:
        desk = coordinator_desk()
        desk.feed(submitted("t1", 30.0))
        desk.tick(DEADLINE)
        assert state(desk) is State.WAITING
        desk.tick(DEADLINE + TIMING.backoff_max_s)
        assert (state(desk), desk.record.promised) == (State.CLAIMING, ballot(3, A, 0)), "C7: it skips a round for each loss"


class TestAfterAClaim:
    def test_c3_it_catches_up_to_the_highest_committed_version_first(self) -> None:
        desk = coordinator_desk()
        desk.feed(submitted("t2"))
        ahead = replace(promise(), committed=change("t1").position)
        out = desk.hear(ahead)
        assert (state(desk), only(CatchUp, out)[0].known_committed) == (State.LEARNING, ahead.committed)
        desk.learn(change("t1"))
        assert desk.record.in_doubt is not None
        assert desk.record.in_doubt.base == ahead.committed

    def test_c3_another_digest_at_the_local_version_is_an_alarm(self) -> None:
        desk = coordinator_desk()
        desk.learn(change("t1"))
        desk.feed(submitted("t2"))
        out = desk.hear(replace(promise(), committed=change("other").position))
        assert (state(desk), only(Alarm, out)[0].set_aside) == (State.SET_ASIDE, True)

    def test_c3_a_found_change_is_staged_and_finished_first(self) -> None:
        desk = coordinator_desk()
        desk.feed(submitted("mine", 9.0))
        out = desk.hear(promise(accepted(1, B, "lost")))
        assert only(StageObjects, out)[0].change == change("lost")
        out = desk.feed(ObjectsStaged(change("lost").position.digest))
        assert sent(out) == [("prepare", B), ("prepare", C)]
        assert my_change(desk) == change("lost")
        desk.hear(vote(change("lost")))
        assert desk.record.in_doubt is not None
        assert desk.record.in_doubt.txns == ("mine",)

    def test_c3_nothing_is_proposed_if_the_objects_of_a_found_change_are_unavailable(self) -> None:
        desk = coordinator_desk()
        desk.feed(submitted("mine", 9.0))
        desk.hear(promise(accepted(1, B, "lost")))
        out = desk.feed(ObjectsStaged(change("lost").position.digest, "nobody has them"))
        assert (state(desk), sent(out), desk.record.accepted) == (State.WAITING, [], None)

    def test_c3_the_highest_ballot_counts(self) -> None:
        desk = coordinator_desk(accepted(1, A, "low"))
        desk.feed(submitted("mine", 9.0))
        desk.hear(replace(promise(accepted(1, B, "high"), 2)))
        desk.feed(ObjectsStaged(change("high").position.digest))
        assert my_change(desk) == change("high")

    @pytest.mark.parametrize("now", [DEADLINE + 1, 60.0])
    def test_c3_a_found_change_is_never_aborted_and_never_replaced_by_none(self, now: float) -> None:
        desk = found()
        out = desk.tick(now)
        assert (state(desk), sent(out)) == (State.PREPARING, [("prepare", B), ("prepare", C)])
        assert my_change(desk) == change("lost")

    def test_c3_a_found_change_is_kept_even_if_no_votes_rule_out_a_quorum(self) -> None:
        desk = found()
        for peer in (B, C):
            desk.hear(vote(change("lost"), kind=VoteKind.NO, reason="objects"), peer)
        assert (state(desk), my_change(desk)) == (State.PREPARING, change("lost"))
        assert sent(desk.tick(TIMING.resend_s)) == [("prepare", B), ("prepare", C)]

    def test_c3_a_found_change_is_kept_even_if_this_node_first_proposed_it(self) -> None:
        desk = preparing("mine", 9.0)
        desk.hear(refused(1, 1, 5, C), C)
        mine = desk.record.accepted
        desk.tick(1.0)
        desk.hear(promise(replace(RECORD, promised=ballot(1), accepted=mine), 7))
        desk.feed(ObjectsStaged(change("mine").position.digest))
        desk.tick(60.0)
        assert (state(desk), my_change(desk)) == (State.PREPARING, change("mine"))

    def test_c3_none_is_proposed_where_a_lower_record_carries_a_change(self) -> None:
        desk = coordinator_desk(accepted(1, A, "low"))
        desk.feed(submitted("mine", 9.0))
        out = desk.hear(promise(accepted(1, C, None), 2))
        assert (sent(out), my_change(desk)) == ([("abort", B), ("abort", C)], None)
        out = desk.hear(vote(None, 2))
        assert [effect.change for effect in only(Aborted, out)] == [change("low")]

    def test_c3_settling_proposes_none_even_if_nothing_was_found(self) -> None:
        desk = coordinator_desk()
        desk.feed(SettleNow(BASE.version))
        assert sent(desk.hear(promise())) == [("abort", B), ("abort", C)]
        desk.hear(vote(None))
        assert state(desk) is State.OWNING
        assert isinstance(desk.machine, Coordinator)
        assert not desk.machine.busy

    def test_c3_nothing_is_proposed_if_nothing_was_found(self) -> None:
        assert owning().record.accepted is None


class TestDecision:
    def test_c4_the_local_vote_is_durable_before_the_prepare_is_sent(self) -> None:
        desk = owning()
        desk.slow = True
        assert sent(desk.feed(submitted("t1"))) == []
        assert sent(desk.write()) == [("prepare", B), ("prepare", C)]

    def test_c4_a_quorum_of_counted_votes_decides(self) -> None:
        desk = preparing()
        out = desk.hear(vote(change("t1")))
        (decide,) = only(Decide, out)
        assert (decide.change, decide.ballot, [each.node for each in decide.votes]) == (change("t1"), ballot(1), [B])
        assert ("commit", B) in sent(out)
        assert ("commit", C) in sent(out)

    def test_c4_the_client_waits_only_a_moment_for_the_others_votes(self) -> None:
        desk = preparing()
        assert told(desk.hear(vote(change("t1")))) == []
        assert told(desk.tick(TIMING.grace_s)) == [("t1", OutcomeKind.COMMITTED)]
        desk = preparing()
        desk.hear(vote(change("t1")))
        out = desk.hear(vote(change("t1")), C)
        assert (told(out), only(Answer, out)[0].outcome.confirmed) == ([("t1", OutcomeKind.COMMITTED)], 3)

    def test_c4_late_votes_after_the_next_attempt_was_issued_are_dropped(self) -> None:
        desk = preparing()
        desk.slow = True
        desk.tick(DEADLINE)
        for peer in (B, C):
            assert only(Decide, desk.hear(vote(change("t1")), peer)) == []
        desk.write()
        for peer in (B, C):
            assert only(Decide, desk.hear(vote(change("t1")), peer)) == []
        assert told(desk.hear(vote(None, attempt=2))) == [("t1", OutcomeKind.ABORTED)]

    def test_c4_votes_of_another_ballot_or_for_another_value_do_not_count(self) -> None:
        desk = preparing()
        for late in (vote(change("t1"), attempt=2), vote(change("t1"), round_=2), vote(None)):
            assert only(Decide, desk.hear(late)) == []
        assert only(Alarm, desk.hear(vote(change("other"))))
        assert only(Alarm, desk.hear(replace(vote(change("t1")), quorum=3)))
        assert only(Alarm, desk.hear(replace(vote(change("t1")), voters=VoterSet.of([A, B]).digest)))
        assert only(Decide, desk.hear(vote(change("t1")), NodeId("node-9"))) == []
        assert state(desk) is State.PREPARING

    def test_c4_equal_records_in_promises_decide_nothing(self) -> None:
        desk = coordinator_desk(accepted(1, C, "t9"))
        desk.feed(SettleNow())
        out = desk.hear(promise(accepted(1, C, "t9"), 2))
        assert only(Decide, out) == []
        assert state(desk) is State.STAGING

    def test_j1_the_commit_is_sent_at_the_decision_and_waits_for_no_write(self) -> None:
        desk = preparing()
        desk.slow = True
        assert sent(desk.hear(vote(change("t1")))) == [("commit", B), ("commit", C)]

    def test_a_raised_quorum_is_waited_for(self) -> None:
        desk = coordinator_desk(quorum="all")
        desk.feed(submitted("t1"))
        desk.hear(promise())
        three = replace(vote(change("t1")), quorum=3)
        assert only(Decide, desk.hear(three)) == []
        assert only(Decide, desk.hear(three, C))


class TestAbort:
    def test_c5_a_new_change_past_its_deadline_is_aborted_at_the_next_attempt(self) -> None:
        desk = preparing()
        out = desk.tick(DEADLINE)
        assert (state(desk), sent(out)) == (State.ABORTING, [("abort", B), ("abort", C)])
        assert (desk.record.accepted_ballot, my_change(desk)) == (ballot(1, A, 2), None)

    def test_c5_no_votes_that_rule_out_a_quorum_abort_the_change_at_once(self) -> None:
        desk = preparing()
        for peer in (B, C):
            desk.hear(vote(change("t1"), kind=VoteKind.NO, reason="disk full"), peer)
        assert state(desk) is State.ABORTING
        out = desk.hear(vote(None, attempt=2))
        assert "node-2 refused: disk full" in only(Answer, out)[0].outcome.reason

    def test_c5_an_abort_is_certain_only_with_a_blocking_set(self) -> None:
        desk = preparing()
        assert told(desk.tick(DEADLINE)) == []
        assert told(desk.hear(vote(None, attempt=2))) == [("t1", OutcomeKind.ABORTED)]

    def test_c5_with_two_voters_and_a_dead_peer_the_local_vote_suffices_to_abort(self) -> None:
        two = VoterSet.of([A, B])
        desk = Desk(Coordinator(A, RECORD, replace(REGISTER, voters=two), TIMING), RECORD)
        desk.feed(submitted("t1"))
        desk.hear(replace(promise(), voters=two.digest))
        assert told(desk.tick(DEADLINE)) == [("t1", OutcomeKind.ABORTED)]

    def test_c5_without_a_blocking_set_the_outcome_is_unknown_and_settled_later(self) -> None:
        desk = preparing()
        desk.tick(DEADLINE)
        assert told(desk.tick(DEADLINE + TIMING.abort_s)) == [("t1", OutcomeKind.UNKNOWN)]
        assert sent(desk.tick(DEADLINE + 1.5)) == [("abort", B), ("abort", C)]
        assert told(desk.hear(vote(None, attempt=2))) == [("t1", OutcomeKind.ABORTED)]

    @pytest.mark.parametrize("kind", [VoteKind.LAGGING, VoteKind.BEHIND_COORDINATOR, VoteKind.ALREADY_COMMITTED])
    def test_c5_replies_other_than_no_do_not_abort(self, kind: VoteKind) -> None:
        desk = preparing()
        for peer in (B, C):
            desk.hear(vote(change("t1"), kind=kind), peer)
        assert state(desk) is State.PREPARING
        out = desk.hear(replace(vote(change("t1"), kind=kind), committed=change("t9").position))
        assert len(only(CatchUp, out)) == 1

    def test_c5_a_set_aside_voter_counts_as_a_no(self) -> None:
        desk = preparing()
        for peer in (B, C):
            desk.hear(refused(1, 1, 1, A, 0, "set aside: alarm"), peer)
        assert state(desk) is State.ABORTING


class TestOwnershipLost:
    def test_c6_a_refusal_by_a_higher_round_ends_ownership_and_proposes_nothing(self) -> None:
        desk = preparing()
        out = desk.hear(refused(1, 1, 5, C), C)
        assert (state(desk), sent(out), told(out)) == (State.WAITING, [], [])
        assert only(Decide, desk.hear(vote(change("t1")))) == []

    def test_c6_a_local_promise_to_another_node_ends_ownership(self) -> None:
        desk = preparing()
        desk.foreign(PromiseOp(REPOSITORY, ballot(2, C, 0)))
        assert state(desk) is State.WAITING

    def test_c6_a_refusal_that_names_our_own_higher_attempt_is_ignored(self) -> None:
        desk = preparing()
        desk.hear(refused(1, 1, 1, A, 2), C)
        assert state(desk) is State.PREPARING

    def test_c6_the_outcome_is_read_from_history(self) -> None:
        desk = preparing()
        desk.hear(refused(1, 1, 5, C), C)
        assert told(desk.learn(change("t1"))) == [("t1", OutcomeKind.COMMITTED)]

    def test_c6_only_a_displaced_change_is_retried_under_a_new_id(self) -> None:
        desk = preparing("t1", 9.0)
        desk.hear(refused(1, 1, 5, C), C)
        assert told(desk.learn(change("other"))) == []
        desk.tick(1.0)
        desk.hear(replace(promise(round_=7), committed=change("other").position))
        assert desk.record.in_doubt is not None
        assert (desk.record.in_doubt.txns, desk.record.in_doubt.base) == (("t1.2",), change("other").position)

    def test_c6_a_change_absent_from_local_history_is_unknown_never_aborted(self) -> None:
        desk = preparing()
        desk.hear(refused(1, 1, 5, C), C)
        assert told(desk.tick(DEADLINE + TIMING.abort_s)) == [("t1", OutcomeKind.UNKNOWN)]

    def test_c6_our_own_change_in_doubt_is_finished_when_it_is_found_again(self) -> None:
        desk = preparing()
        desk.hear(refused(1, 1, 5, C), C)
        desk.tick(1.0)
        desk.hear(promise(round_=7))
        assert state(desk) is State.STAGING

    def test_c6_our_own_change_in_doubt_is_aborted_if_none_superseded_it(self) -> None:
        desk = preparing()
        desk.hear(refused(1, 1, 5, C), C)
        desk.tick(1.0)
        assert sent(desk.hear(promise(accepted(5, C, None), 7))) == [("abort", B), ("abort", C)]
        assert told(desk.tick(3.0)) == [("t1", OutcomeKind.UNKNOWN)]
        assert told(desk.hear(vote(None, 7))) == [("t1", OutcomeKind.ABORTED)]

    def test_an_acceptance_refused_by_a_failing_disk_stays_in_doubt(self) -> None:
        """The acceptance may have reached the disk, so a retry under another ID could commit the change twice."""
        desk = owning()
        desk.slow = True
        desk.feed(submitted("t1"))
        out = desk.feed(Written(desk.waiting.pop(), WriteVerdict.REFUSED, desk.record))
        assert told(out) == []
        assert told(desk.tick(DEADLINE + TIMING.abort_s)) == [("t1", OutcomeKind.UNKNOWN)]

    def test_an_acceptance_refused_for_a_higher_promise_is_tried_again(self) -> None:
        desk = owning()
        desk.slow = True
        desk.feed(submitted("t1", 9.0))
        desk.foreign(PromiseOp(REPOSITORY, ballot(4, C, 0)))
        desk.write()
        desk.slow = False
        desk.tick(1.0)
        desk.hear(promise(round_=desk.record.promised.round))
        assert desk.record.in_doubt is not None
        assert desk.record.in_doubt.txns == ("t1.2",)


class TestTurns:
    def overtaken(self) -> Desk:
        desk = preparing("t1", 9.0)
        desk.foreign(PromiseOp(REPOSITORY, ballot(2, C, 0)))
        return desk

    def proposes(self, desk: Desk, whose: NodeId) -> None:
        made = change("theirs")
        made = replace(made, requests=(replace(made.requests[0], node=whose),))
        desk.foreign(AcceptOp(REPOSITORY, ballot(2, C), BASE, made))

    def test_c7_a_rival_that_proposes_nothing_gets_a_limited_turn(self) -> None:
        desk = self.overtaken()
        desk.tick(TIMING.turn_s)
        assert state(desk) is State.WAITING
        desk.tick(TIMING.turn_s + 2 * TIMING.backoff_s)
        assert state(desk) is State.CLAIMING

    @pytest.mark.parametrize(("whose", "then"), [(C, State.CLAIMING), (B, State.WAITING)], ids=["its own", "a found one"])
    def test_c7_the_turn_of_a_rival_ends_when_it_proposes_its_own_change(self, whose: NodeId, then: State) -> None:
        desk = self.overtaken()
        self.proposes(desk, whose)
        assert state(desk) is then

    def test_c7_with_a_quorum_of_all_the_turn_ends_with_the_decision(self) -> None:
        desk = coordinator_desk(quorum="all")
        desk.feed(submitted("t1", 9.0))
        desk.foreign(PromiseOp(REPOSITORY, ballot(2, C, 0)))
        self.proposes(desk, C)
        assert (state(desk), desk.record.in_doubt is None) == (State.WAITING, False)
        desk.learn(desk.record.in_doubt)  # type: ignore[arg-type]
        assert state(desk) is State.CLAIMING

    def test_c7_a_node_without_a_majority_does_not_spin_after_the_turn_ends(self) -> None:
        desk = self.overtaken()
        desk.feed(Suspected(frozenset({B, C})))
        self.proposes(desk, C)
        assert state(desk) is State.WAITING


class TestFailFast:
    def test_c8_fewer_than_a_quorum_alive_is_refused_at_once_and_nothing_is_sent(self) -> None:
        desk = coordinator_desk()
        desk.feed(Suspected(frozenset({B, C})))
        out = desk.feed(submitted("t1"))
        assert (told(out), sent(out), desk.record) == ([("t1", OutcomeKind.ABORTED)], [], RECORD)
        assert not only(Answer, out)[0].outcome.sent

    def test_c8_suspected_peers_are_not_waited_for(self) -> None:
        desk = preparing()
        desk.feed(Suspected(frozenset({C})))
        assert told(desk.hear(vote(change("t1")))) == [("t1", OutcomeKind.COMMITTED)]

    def test_c8_a_quorum_out_of_reach_ends_the_wait(self) -> None:
        desk = preparing()
        desk.feed(Suspected(frozenset({B, C})))
        assert state(desk) is State.ABORTING

    def test_c8_the_quorum_is_never_reduced(self) -> None:
        desk = coordinator_desk(quorum="all")
        desk.feed(Suspected(frozenset({C})))
        assert told(desk.feed(submitted("t1"))) == [("t1", OutcomeKind.ABORTED)]

    def test_nobody_waits_longer_than_the_deadline(self) -> None:
        desk = coordinator_desk()
        desk.feed(submitted("t1"))
        assert told(desk.tick(DEADLINE)) == [("t1", OutcomeKind.ABORTED)]


class TestSettling:
    def test_r1_nothing_in_doubt_is_nothing_to_settle(self) -> None:
        desk = coordinator_desk()
        desk.feed(SettleNow())
        assert state(desk) is State.IDLE

    def test_r1_a_local_change_in_doubt_starts_a_claim(self) -> None:
        desk = coordinator_desk(accepted(1, C, "t9"))
        assert sent(desk.feed(SettleNow())) == [("claim", B), ("claim", C)]

    def test_r5_a_reader_settles_what_it_saw_elsewhere_even_while_the_round_is_owned(self) -> None:
        desk = owning()
        assert sent(desk.feed(SettleNow(BASE.version))) == [("abort", B), ("abort", C)]
        desk = coordinator_desk()
        desk.feed(SettleNow(BASE.version - 1))
        assert state(desk) is State.IDLE


class TestSetAside:
    def test_waiting_requests_are_refused_and_nothing_more_is_proposed(self) -> None:
        desk = preparing()
        desk.feed(submitted("t2"))
        assert told(desk.feed(SetAside(Cause.HISTORY, "alarm"))) == [("t2", OutcomeKind.ABORTED)]
        assert told(desk.feed(submitted("t3"))) == [("t3", OutcomeKind.ABORTED)]
        assert told(desk.tick(DEADLINE + TIMING.abort_s)) == [("t1", OutcomeKind.UNKNOWN)]
        assert wishes(desk.tick(60.0)) == []

    def test_divergence_on_the_local_disk_is_an_alarm(self) -> None:
        desk = preparing()
        op = AcceptOp(REPOSITORY, ballot(1), BASE, change("other"))
        assert only(Alarm, desk.foreign(op))[0].set_aside


def test_no_wake_up_is_scheduled_in_the_past() -> None:
    for desk in (owning(), preparing(), found()):
        for now in (0.5, 1.0, 2.0, 2.7, 9.0):
            assert all(at > now for at in wishes(desk.tick(now)[-1:]))


def test_repr_shows_live_state() -> None:
    assert repr(preparing().machine) == "<Coordinator alice/project PREPARING <Proposal NEW 1.node-1.1 1 yes 0 no of 2>>"
