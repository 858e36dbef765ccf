"""The voter, rule by rule (node/protocol/RULES.md, V1–V6, C7, R1, O4).
The harness's journal follows ``acceptor.py``."""

from dataclasses import replace

import pytest

from node.protocol.consensus.acceptor import AcceptOp, AcceptorRecord, PromiseOp, WriteVerdict
from node.protocol.consensus.session import TRANSITIONS, Phase, VoterTrigger
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.consensus.voter import SESSIONS_MAX, Voter
from node.protocol.effects import (
    Aborted,
    Alarm,
    CatchUp,
    CheckHistory,
    Discard,
    Settle,
    StageObjects,
)
from node.protocol.events import ObjectsStaged, Suspected, Written
from node.protocol.messages import Promise, Refused, Vote, VoteKind
from node.protocol.model.ids import Digest, Position
from node.protocol.model.quorum import VoterSet
from tests.simulation.scenarios.values import REPOSITORY
from tests.support.machine_harness import (
    Harness,
    abort,
    claim,
    commit,
    prepare,
    replies,
    voter_harness,
    wake_times,
)
from tests.support.values.machines import (
    ACCESS_REPOSITORY,
    BASE,
    RECORD,
    TIMING,
    A,
    B,
    C,
    ballot,
    change,
    only,
)

ONE = change("t1")
TWO = change("t2", ONE.position)
PACKED = change("t1", packed=True)


def in_doubt(round_: int = 1) -> AcceptorRecord:
    return AcceptOp(REPOSITORY, ballot(round_), BASE, ONE).on(RECORD)[0]


def one_vote(harness: Harness, *args: object, **more: object) -> Vote:
    (reply,) = replies(harness.request(*args, **more))  # type: ignore[arg-type]
    assert isinstance(reply, Vote)
    return reply


class TestTable:
    def test_every_phase_has_transitions_except_the_last(self) -> None:
        assert set(TRANSITIONS) == set(Phase)
        assert [phase for phase, row in TRANSITIONS.items() if not row] == [Phase.ANSWERED]

    def test_every_trigger_is_used_and_every_phase_is_reachable(self) -> None:
        assert {trigger for row in TRANSITIONS.values() for trigger in row} == set(VoterTrigger)
        reached = {Phase.ARRIVED}
        edge = {Phase.ARRIVED}
        while edge:
            edge = {after for phase in edge for after in TRANSITIONS[phase].values()} - reached
            reached |= edge
        assert reached == set(Phase)

    @pytest.mark.parametrize("phase", [phase for phase in Phase if phase is not Phase.ANSWERED])
    def test_every_unfinished_phase_has_a_transition_that_answers_the_request(
        self, phase: Phase
    ) -> None:
        assert (
            Phase.ANSWERED in TRANSITIONS[phase].values()
            or VoterTrigger.ANSWER in TRANSITIONS[phase]
        )


class TestClaims:
    def test_v1_a_claim_is_answered_only_after_the_promise_is_durable(self) -> None:
        harness = voter_harness()
        harness.slow = True
        assert replies(harness.request(claim(1))) == []
        (reply,) = replies(harness.write())
        assert isinstance(reply, Promise)
        assert reply.ballot == ballot(1, A, 0)
        assert harness.record.promised == ballot(1, A, 0)

    def test_v1_the_same_claim_gets_the_same_promise(self) -> None:
        harness = voter_harness()
        assert replies(harness.request(claim(1))) == replies(harness.request(claim(1)))

    def test_v1_a_lower_claim_is_refused_with_the_promised_ballot(self) -> None:
        harness = voter_harness()
        harness.request(claim(5, C), C)
        (reply,) = replies(harness.request(claim(1)))
        assert isinstance(reply, Refused)
        assert reply.promised == ballot(5, C, 0)

    def test_v1_a_promise_reports_the_accepted_change_and_the_committed_position(self) -> None:
        harness = voter_harness(in_doubt())
        harness.feed(Suspected(frozenset({A})))
        (reply,) = replies(harness.request(claim(2, C), C))
        assert isinstance(reply, Promise)
        assert reply.accepted is not None
        assert reply.accepted.change == ONE
        assert reply.committed == BASE

    def test_c7_a_voter_briefly_delays_a_rival_claim_after_accepting_a_change(self) -> None:
        harness = voter_harness()
        harness.request(prepare(ONE))
        assert replies(harness.request(claim(2, C), C, now=0.1)) == []
        assert replies(harness.tick(TIMING.hold_s - 0.01)) == []
        (reply,) = replies(harness.tick(TIMING.hold_s))
        assert isinstance(reply, Promise)

    def test_c7_a_duplicate_claim_does_not_shorten_the_delay(self) -> None:
        harness = voter_harness()
        harness.request(prepare(ONE))
        harness.request(claim(2, C), C, now=0.1)
        assert replies(harness.request(claim(2, C), C, now=0.15)) == []

    @pytest.mark.parametrize("why", ["decided", "owner suspected", "owner claims again"])
    def test_c7_a_claim_is_not_delayed_unnecessarily(self, why: str) -> None:
        harness = voter_harness()
        harness.request(prepare(ONE))
        if why == "owner claims again":
            assert len(replies(harness.request(claim(2, A), A))) == 1
            return
        assert replies(harness.request(claim(2, C), C, now=0.1)) == []
        out = (
            harness.request(commit(ONE))
            if why == "decided"
            else harness.feed(Suspected(frozenset({A})))
        )
        assert any(isinstance(reply, Promise) for reply in replies(out))


class TestPrepares:
    def test_v2_a_yes_vote_is_sent_after_the_acceptance_is_durable(self) -> None:
        harness = voter_harness()
        harness.slow = True
        assert replies(harness.request(prepare(ONE))) == []
        (reply,) = replies(harness.write())
        assert isinstance(reply, Vote)
        assert reply.kind == VoteKind.YES
        assert reply.position == ONE.position
        assert harness.record.in_doubt == ONE

    def test_v2_a_lower_ballot_is_refused(self) -> None:
        harness = voter_harness()
        harness.request(claim(3, C), C)
        (reply,) = replies(harness.request(prepare(ONE)))
        assert isinstance(reply, Refused)
        assert reply.promised == ballot(3, C, 0)

    def test_v2_the_same_ballot_gets_the_same_vote(self) -> None:
        harness = voter_harness()
        assert one_vote(harness, prepare(ONE)) == one_vote(harness, prepare(ONE))

    def test_v2_two_values_at_one_ballot_raise_an_alarm(self) -> None:
        harness = voter_harness()
        harness.request(prepare(ONE))
        out = harness.request(prepare(change("other")))
        assert only(Alarm, out)[0].set_aside
        assert isinstance(replies(out)[0], Refused)

    def test_v2_a_prepare_waiting_for_objects_is_refused_if_a_higher_claim_arrives(self) -> None:
        harness = voter_harness()
        harness.request(prepare(PACKED))
        harness.request(claim(4, C), C)
        (reply,) = replies(harness.feed(ObjectsStaged(PACKED.position.digest)))
        assert isinstance(reply, Refused)
        assert harness.record.promised == ballot(4, C, 0)
        assert harness.record.accepted is None

    def test_v2_a_prepare_is_refused_if_a_higher_promise_arrives_between_check_and_write(
        self,
    ) -> None:
        harness = voter_harness()
        harness.slow = True
        harness.request(prepare(ONE))
        harness.waiting.insert(0, PromiseOp(REPOSITORY, ballot(4, C, 0)))
        (reply,) = replies(harness.write())
        assert isinstance(reply, Refused)
        assert reply.promised == ballot(4, C, 0)
        assert harness.record.accepted is None

    def test_v2_a_change_found_in_history_is_reported_as_already_committed(self) -> None:
        harness = voter_harness()
        harness.learn(ONE)
        assert one_vote(harness, prepare(ONE)).kind is VoteKind.ALREADY_COMMITTED

    def test_v2_a_prepare_on_an_old_base_is_answered_as_outdated(self) -> None:
        harness = voter_harness()
        harness.learn(ONE)
        reply = one_vote(harness, prepare(change("other")))
        assert reply.kind == VoteKind.BEHIND_COORDINATOR
        assert reply.committed == ONE.position

    def test_v2_a_voter_commits_its_accepted_change_when_the_next_change_builds_on_it(self) -> None:
        harness = voter_harness()
        harness.request(prepare(ONE))
        assert one_vote(harness, prepare(TWO, attempt=2)).kind is VoteKind.YES
        assert harness.register.position == ONE.position

    def test_v2_a_voter_does_not_commit_its_accepted_change_if_the_next_change_has_another_base(
        self,
    ) -> None:
        harness = voter_harness()
        harness.request(prepare(ONE))
        other = change("other")
        out = harness.request(prepare(change("t2", other.position), attempt=2))
        assert replies(out) == []
        assert only(CatchUp, out)[0].known_committed == other.position
        assert harness.register.position == BASE

    def test_v2_a_lagging_voter_catches_up_before_it_votes(self) -> None:
        harness = voter_harness()
        out = harness.request(prepare(TWO))
        assert replies(out) == []
        assert [effect.version for effect in only(CatchUp, out)] == [2]
        (reply,) = replies(harness.learn(ONE))
        assert isinstance(reply, Vote)
        assert reply.kind is VoteKind.YES

    def test_v2_a_voter_reports_that_it_is_behind_if_it_cannot_catch_up_in_time(self) -> None:
        harness = voter_harness()
        harness.request(prepare(TWO, deadline_s=1.0))
        assert 1.0 in wake_times(harness.tick(0.99))
        (reply,) = replies(harness.tick(1.0))
        assert isinstance(reply, Vote)
        assert reply.kind is VoteKind.LAGGING

    def test_v2_objects_are_staged_before_the_vote(self) -> None:
        harness = voter_harness()
        out = harness.request(prepare(PACKED))
        assert only(StageObjects, out)[0].change == PACKED
        assert replies(out) == []
        assert harness.record.accepted is None
        (reply,) = replies(harness.feed(ObjectsStaged(PACKED.position.digest)))
        assert isinstance(reply, Vote)
        assert reply.kind is VoteKind.YES

    def test_v2_a_voter_without_the_objects_votes_no_and_gives_the_reason(self) -> None:
        harness = voter_harness()
        harness.request(prepare(PACKED))
        (reply,) = replies(harness.feed(ObjectsStaged(PACKED.position.digest, "disk full")))
        assert isinstance(reply, Vote)
        assert reply.kind == VoteKind.NO
        assert reply.reason == "disk full"

    @pytest.mark.parametrize(
        ("wrong", "words"),
        [
            (prepare(change("t1", branch="t1/x"), quorum=1), "not a majority"),
            (prepare(change("t1"), quorum=4), "not a majority"),
        ],
    )
    def test_v2_a_rejecting_vote_carries_its_reason(self, wrong: object, words: str) -> None:
        reply = one_vote(voter_harness(), wrong)
        assert reply.kind is VoteKind.NO
        assert words in reply.reason

    def test_v2_a_voter_checks_the_expected_old_value_of_each_ref(self) -> None:
        harness = voter_harness()
        harness.learn(ONE)
        again = change("t9", ONE.position, branch="t1")
        reply = one_vote(harness, prepare(again))
        assert reply.kind is VoteKind.NO
        assert "already exists" in reply.reason

    def test_v2_a_voter_checks_a_prepare_again_if_another_change_commits_before_the_write(
        self,
    ) -> None:
        harness = voter_harness()
        harness.slow = True
        harness.request(prepare(ONE))
        harness.learn(change("other"))
        (reply,) = replies(harness.write())
        assert isinstance(reply, Vote)
        assert reply.kind is VoteKind.BEHIND_COORDINATOR

    def test_a_voter_votes_no_and_backs_off_if_its_journal_fails(self) -> None:
        harness = voter_harness()
        harness.slow = True
        harness.request(prepare(ONE))
        (reply,) = replies(harness.feed(Written(harness.waiting[0], WriteVerdict.REFUSED, RECORD)))
        assert isinstance(reply, Vote)
        assert reply.kind == VoteKind.NO
        assert reply.reason == "its journal refused the write"

    def test_the_number_of_waiting_requests_is_limited(self) -> None:
        harness = voter_harness()
        for n in range(SESSIONS_MAX):
            harness.request(prepare(TWO, attempt=n + 1))
        (reply,) = replies(harness.request(prepare(TWO, attempt=999)))
        assert isinstance(reply, Vote)
        assert reply.kind is VoteKind.LAGGING
        assert not only(CatchUp, harness.request(commit(TWO)))


class TestCommits:
    def test_v3_a_voter_commits_its_accepted_change_whatever_the_ballot(self) -> None:
        harness = voter_harness(in_doubt(7))
        assert replies(harness.request(commit(ONE))) == []
        assert harness.record.committed == ONE.position
        assert harness.record.promised == ballot(7)

    def test_v3_the_certificate_of_a_known_commit_is_kept(self) -> None:
        harness = voter_harness()
        harness.learn(ONE)
        out = harness.request(commit(ONE))
        assert only(CheckHistory, out)
        assert replies(out) == []

    def test_v3_an_early_commit_message_does_not_trigger_a_catch_up(self) -> None:
        harness = voter_harness()
        harness.slow = True
        harness.request(prepare(ONE))
        assert not only(CatchUp, harness.request(commit(ONE)) + harness.write())
        assert harness.record.committed == ONE.position

    def test_v3_history_is_fetched_if_a_committed_change_was_not_accepted_locally(self) -> None:
        harness = voter_harness()
        harness.slow = True
        harness.request(prepare(ONE))
        harness.request(commit(ONE))
        harness.foreign(PromiseOp(REPOSITORY, ballot(9)))
        assert only(CatchUp, harness.write())

    def test_v3_a_different_digest_at_the_local_version_raises_an_alarm_and_stops_voting(
        self,
    ) -> None:
        harness = voter_harness()
        harness.learn(ONE)
        assert only(Alarm, harness.request(commit(change("other"))))[0].set_aside
        assert isinstance(replies(harness.request(prepare(TWO)))[0], Refused)
        assert isinstance(replies(harness.request(claim(9)))[0], Refused)

    def test_v3_a_voter_does_not_commit_its_accepted_change_when_a_different_change_commits(
        self,
    ) -> None:
        harness = voter_harness(in_doubt())
        out = harness.request(commit(change("other")))
        assert harness.record.committed == BASE
        assert len(only(CatchUp, out)) == 1

    def test_v3_missing_history_is_fetched(self) -> None:
        harness = voter_harness()
        out = harness.request(commit(TWO))
        assert only(CatchUp, out)[0].known_committed == TWO.position
        harness.learn(ONE)
        assert only(CheckHistory, harness.learn(TWO))


class TestAborts:
    def test_v4_a_voter_stores_the_ballot_of_an_accepted_abort(self) -> None:
        harness = voter_harness()
        harness.request(prepare(ONE))
        reply = one_vote(harness, abort())
        assert reply.kind == VoteKind.YES
        assert reply.none is True
        assert reply.position == BASE
        assert harness.record.accepted is not None
        assert harness.record.accepted.change is None
        assert harness.record.accepted_ballot == ballot(1, A, 2)
        assert isinstance(replies(harness.request(prepare(ONE)))[0], Refused)

    def test_v4_an_abort_discards_the_staged_objects(self) -> None:
        harness = voter_harness()
        harness.request(prepare(PACKED))
        harness.feed(ObjectsStaged(PACKED.position.digest))
        assert [effect.change for effect in only(Discard, harness.request(abort()))] == [PACKED]

    def test_o4_an_older_abort_does_not_discard_the_objects_of_a_newer_prepare(self) -> None:
        harness = voter_harness()
        harness.slow = True
        harness.request(prepare(PACKED, attempt=3))
        harness.request(abort(attempt=2))
        harness.feed(ObjectsStaged(PACKED.position.digest))
        out = harness.write()
        assert only(Discard, out) == []
        assert harness.record.in_doubt == PACKED

    def test_o4_a_commit_discards_the_staged_objects_of_a_displaced_change(self) -> None:
        harness = voter_harness()
        harness.request(prepare(PACKED))
        harness.feed(ObjectsStaged(PACKED.position.digest))
        out = harness.learn(change("other"))
        assert [effect.change for effect in only(Discard, out)] == [PACKED]
        assert [effect.change for effect in only(Aborted, out)] == [PACKED]


class TestDoubt:
    def test_r1_a_voter_keeps_trying_to_settle_a_change_in_doubt(self) -> None:
        harness = voter_harness()
        harness.request(prepare(ONE))
        assert only(Settle, harness.tick(TIMING.prepare_s - 0.01)) == []
        out = harness.tick(TIMING.prepare_s)
        assert len(only(Settle, out)) == 1
        assert min(wake_times(out)) > TIMING.prepare_s
        assert len(only(Settle, harness.tick(2 * TIMING.prepare_s))) == 1

    def test_r1_a_change_stays_in_doubt_across_a_restart(self) -> None:
        harness = voter_harness(in_doubt())
        assert wake_times(harness.tick(0.0))
        assert only(Settle, harness.tick(TIMING.prepare_s))

    def test_a_voter_stops_settling_changes_once_it_is_set_aside(self) -> None:
        harness = voter_harness()
        harness.request(prepare(ONE))
        harness.request(claim(2, C), C, now=0.1)
        out = harness.feed(SetAside(Cause.HISTORY, "alarm"))
        assert isinstance(replies(out)[0], Refused)
        assert wake_times(harness.tick(9.0)) == []
        assert only(Settle, harness.tick(9.0)) == []

    def test_a_voter_with_nothing_in_doubt_schedules_no_wake_up(self) -> None:
        harness = voter_harness()
        harness.request(prepare(ONE))
        harness.request(commit(ONE))
        assert wake_times(harness.tick(9.0)) == []


def test_a_claim_with_a_different_voter_set_raises_an_alarm() -> None:
    harness = voter_harness()
    out = harness.request(replace(claim(1), voters=VoterSet.of([A, B]).digest))
    assert isinstance(replies(out)[0], Refused)
    assert only(Alarm, out)
    assert harness.record.promised == RECORD.promised


def test_a_base_with_a_different_digest_at_the_local_version_raises_an_alarm() -> None:
    out = voter_harness().request(abort(base=Position(1, Digest("1" * 64))))
    assert only(Alarm, out)[0].set_aside


def test_repr_shows_live_state() -> None:
    assert "in doubt" in repr(Voter(B, 1, in_doubt(), ACCESS_REPOSITORY, TIMING, now=0.0))
