"""Answers from a superseded incarnation never count (R4)."""

from dataclasses import replace

from node.protocol.consensus.coordinator_states import State
from node.protocol.effects import Decide
from node.protocol.events import Enrolled
from node.protocol.messages import Status
from node.protocol.model.ids import ORIGIN
from node.protocol.reads.barrier import fresh
from node.protocol.recovery.incarnations import merged, newest
from tests.simulation.scenarios.values import REPOSITORY
from tests.support.machine_harness import (
    Harness,
    coordinator_harness,
    made,
    promise,
    sent,
    state,
    vote,
)
from tests.support.values.machines import BASE, TIMING, VOTERS, A, B, C, ballot, only, submitted

YES = replace(vote(made("t1")), quorum=3)


def answer(incarnation: int = 1) -> Status:
    return Status(REPOSITORY, VOTERS.digest, incarnation, BASE, ballot(1), ORIGIN, False, 1)


def preparing() -> Harness:
    harness = coordinator_harness(quorum="all")
    harness.feed(submitted("t1"))
    harness.receive(promise())
    assert state(harness) is State.PREPARING
    return harness


def test_merging_keeps_only_the_newest_incarnation_of_each_rejoined_node() -> None:
    assert merged(((A, 1), (B, 3)), ((B, 2), (C, 2))) == ((B, 3), (C, 2))
    assert newest(((B, 3),), B) == 3
    assert newest(((B, 3),), C) == 1


def test_a_read_ignores_answers_from_an_outdated_incarnation() -> None:
    answers = {A: answer(), B: answer(), C: answer(2)}
    assert set(fresh(answers, ())) == {A, B, C}
    assert set(fresh(answers, ((B, 2), (C, 2)))) == {A, C}
    assert set(fresh(answers, ((A, 2),))) == {B, C}, "the own answer is a member's too"


def test_a_vote_is_ignored_once_a_newer_incarnation_of_its_sender_is_stored() -> None:
    harness = coordinator_harness()
    harness.feed(submitted("t1"))
    harness.receive(promise())
    harness.feed(Enrolled(B, 2))
    assert only(Decide, harness.receive(vote(made("t1")), B)) == []
    assert len(only(Decide, harness.receive(replace(vote(made("t1")), incarnation=2), B))) == 1


def test_a_counted_vote_is_dropped_when_its_sender_turns_out_to_be_superseded() -> None:
    harness = preparing()
    harness.receive(YES, B)
    assert "2 yes" in repr(harness.machine)
    assert only(Decide, harness.receive(YES, C, known=((B, 2),))) == []
    assert "2 yes" in repr(harness.machine)  # the two votes come from this node and from C
    assert len(only(Decide, harness.receive(replace(YES, incarnation=2), B))) == 1


def test_a_voter_is_asked_again_after_its_old_vote_is_dropped() -> None:
    harness = preparing()
    harness.receive(YES, B)
    harness.feed(Enrolled(B, 2))
    effects = harness.tick(TIMING.resend_s + 0.01)
    assert ("prepare", B) in sent(effects)


def test_a_promise_of_an_old_incarnation_does_not_count_towards_a_majority() -> None:
    harness = coordinator_harness()
    harness.feed(Enrolled(B, 2))
    harness.feed(submitted("t1"))
    harness.receive(promise(), B)
    assert state(harness) is State.CLAIMING
    harness.receive(replace(promise(), incarnation=2), B)
    assert state(harness) is State.PREPARING


def test_a_node_ignores_its_own_promise_if_its_incarnation_is_outdated() -> None:
    harness = coordinator_harness()
    harness.feed(submitted("t1"))
    harness.receive(promise(), B, known=((A, 2),))
    assert state(harness) is State.CLAIMING


def test_a_decision_remains_valid_when_a_voter_gets_a_new_incarnation() -> None:
    harness = coordinator_harness()
    harness.feed(submitted("t1"))
    harness.receive(promise())
    assert len(only(Decide, harness.receive(vote(made("t1")), B))) == 1
    before = state(harness)
    harness.feed(Enrolled(B, 2))
    assert state(harness) is before
