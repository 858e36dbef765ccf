"""Tests the rejoin state machine rule by rule (node/protocol/RULES.md, R4).
The machine uses no clocks or randomness."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from types import MappingProxyType

import pytest

from node.protocol.consensus.acceptor import Accepted
from node.protocol.effects import Wake
from node.protocol.events import Tick
from node.protocol.messages import AcceptorPage, AcceptorRecords, Enrol, Enrolment, HeldRecord
from node.protocol.model.ids import NO_BALLOT, ORIGIN, Digest, NodeId, Position, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.recovery.epochs import JournalEpoch
from node.protocol.recovery.incarnations import Incarnations
from node.protocol.recovery.rejoin import (
    ANSWER_S,
    PAUSE_S_MAX,
    RESTORES_MAX,
    TRIES_MAX,
    Answered,
    Ask,
    Begin,
    Clear,
    Cleared,
    Keep,
    Kept,
    Rejoin,
    RejoinEffect,
    RejoinEvent,
    Restore,
    Restored,
)
from node.protocol.recovery.rejoin_states import TRANSITIONS, RejoinStep, RejoinTrigger
from tests.simulation.scenarios.values import REPOSITORY
from tests.support.values.machines import BASE, VOTERS, A, B, C, ballot, change, only

FIVE = VoterSet.of(NodeId(f"node-{n}") for n in range(1, 6))
HELD = HeldRecord(REPOSITORY, VOTERS, ballot(2, A, 0), None, BASE)


class Harness:
    """The state machine of node-2, with a driver that stores incarnation numbers immediately."""

    def __init__(self, members: VoterSet = VOTERS, **more: object) -> None:
        self.machine = Rejoin(B, members, **more)  # type: ignore[arg-type]
        self.now = 0.0

    def feed(self, event: RejoinEvent, after_s: float = 0.0) -> list[RejoinEffect]:
        self.now += after_s
        effects = self.machine.handle(event, self.now)
        for kept in only(Keep, effects):
            effects += self.machine.handle(
                Kept(kept.incarnation, f"life-{kept.incarnation}"), self.now
            )
        return effects

    def answer(self, node: NodeId, newest: int = 1, *, granted: bool = False) -> list[RejoinEffect]:
        return self.feed(Answered(node, Enrolment(granted, newest)))

    def enrolled(self, *nodes: NodeId) -> list[RejoinEffect]:
        """Advances the rejoin until it requests the acceptor records."""
        self.feed(Begin())
        for node in nodes:
            self.answer(node)
        effects: list[RejoinEffect] = []
        for node in nodes:
            effects = self.answer(node, self.machine.incarnation, granted=True)
        return effects

    def page(
        self,
        node: NodeId,
        *records: HeldRecord,
        more: bool = False,
        incarnation: int = 1,
        table: Incarnations = (),
        granted: bool = True,
        epoch: JournalEpoch | None = None,
        seen: Mapping[NodeId, JournalEpoch] = MappingProxyType({}),
    ) -> list[RejoinEffect]:
        page = AcceptorPage(granted, records, more, incarnation, table, epoch, tuple(seen.items()))
        return self.feed(Answered(node, page))

    @property
    def step(self) -> RejoinStep:
        return self.machine.step


def asked(effects: Sequence[RejoinEffect]) -> list[tuple[NodeId, object]]:
    return [(effect.to, effect.message) for effect in only(Ask, effects)]  # type: ignore[arg-type]


def test_the_new_incarnation_is_higher_than_any_known_or_attempted_one() -> None:
    harness = Harness(tried=4)
    assert asked(harness.feed(Begin())) == [(A, Enrol(0, "")), (C, Enrol(0, ""))]
    harness.answer(A, 3)
    # The node does not count itself, so it needs both peers.
    assert harness.step is RejoinStep.ASKING
    effects = harness.answer(C, 2)
    assert only(Keep, effects) == [Keep(5)]
    assert asked(effects) == [(A, Enrol(5, "life-5")), (C, Enrol(5, "life-5"))]
    assert asked(Harness(incarnation=7).feed(Begin()))
    higher = Harness(tried=4)
    higher.feed(Begin())
    higher.answer(A, 9)
    assert only(Keep, higher.answer(C, 2)) == [Keep(10)]


def test_records_are_requested_only_from_nodes_that_stored_the_incarnation() -> None:
    harness = Harness(FIVE)
    harness.feed(Begin())
    others = [node for node in FIVE.nodes if node != B]
    for node in others[:3]:
        harness.answer(node)
    assert harness.step is RejoinStep.ENROLLING
    assert asked(harness.answer(others[0], 2, granted=True)) == []
    # This peer has already granted incarnation 2 to a different rejoin attempt.
    harness.answer(others[1], 2, granted=False)
    harness.answer(others[2], 2, granted=True)
    assert harness.step is RejoinStep.ENROLLING
    effects = harness.answer(others[3], 2, granted=True)
    wanted = AcceptorRecords(2, "life-2")
    assert asked(effects) == [(node, wanted) for node in (others[0], others[2], others[3])]


def test_an_attempt_is_interrupted_if_a_member_reports_a_higher_incarnation() -> None:
    harness = Harness()
    harness.feed(Begin())
    harness.answer(A)
    harness.answer(C)
    harness.answer(A, 3)
    assert harness.step is RejoinStep.WAITING
    effects = harness.feed(Tick(), PAUSE_S_MAX)
    assert harness.step is RejoinStep.ASKING
    assert asked(effects)
    harness.answer(A, 3)
    assert only(Keep, harness.answer(C)) == [Keep(4)]


def test_an_unanswered_attempt_is_retried_with_a_higher_incarnation() -> None:
    harness = Harness()
    harness.feed(Begin())
    harness.answer(A)
    harness.answer(C)
    harness.answer(A, 2, granted=True)
    harness.feed(Tick(), ANSWER_S)
    assert harness.step is RejoinStep.WAITING
    assert "node-3" in harness.machine.waits_for
    harness.feed(Tick(), PAUSE_S_MAX)
    harness.answer(A, 2)
    assert only(Keep, harness.answer(C)) == [Keep(3)]


def test_paginated_record_lists_are_reassembled() -> None:
    harness = Harness()
    harness.enrolled(A, C)
    first = replace(HELD, repository=RepoId("a/a"))
    second = replace(HELD, repository=RepoId("b/b"))
    assert asked(harness.page(A, first, more=True)) == [(A, AcceptorRecords(2, "life-2", "a/a"))]
    assert harness.page(A, first, more=True)  # a duplicate page has no effect
    harness.page(A, second)
    assert harness.step is RejoinStep.LISTING
    effects = harness.page(C, replace(HELD, repository=RepoId("c/c")))
    assert [restore.repository for restore in only(Restore, effects)] == ["a/a", "b/b", "c/c"]


def test_the_highest_value_of_each_field_is_restored() -> None:
    harness = Harness()
    harness.enrolled(A, C)
    older = Accepted(ballot(2), BASE, change("t1"))
    newer = Accepted(ballot(3, C), BASE, change("t2"))
    harness.page(A, replace(HELD, promised=ballot(9, A, 0), accepted=older))
    (restore,) = only(
        Restore, harness.page(C, replace(HELD, promised=ballot(3, C), accepted=newer))
    )
    assert restore.promised == ballot(9, A, 0)
    assert restore.accepted == newer
    assert restore.committed == BASE
    assert restore.holders == (A, C)


@pytest.mark.parametrize("version", [BASE.version, BASE.version + 1])
def test_a_set_aside_source_supplies_its_accepted_change_but_not_its_history(version: int) -> None:
    wrong = Position(version, Digest("f" * 64))
    accepted = Accepted(ballot(3), BASE, change("t1"))
    harness = Harness()
    harness.enrolled(A, C)
    harness.page(A, HeldRecord(REPOSITORY, FIVE, ballot(9, A, 0), accepted, wrong, set_aside=True))
    (restore,) = only(Restore, harness.page(C, HELD))
    assert restore.promised == ballot(9, A, 0)
    assert restore.accepted == accepted
    assert restore.committed == BASE
    assert restore.voters == VOTERS
    assert restore.holders == (C, A)


def test_the_highest_committed_version_is_restored_if_all_peer_replicas_are_set_aside() -> None:
    harness = Harness()
    harness.enrolled(A, C)
    harness.page(A, replace(HELD, set_aside=True))
    (restore,) = only(Restore, harness.page(C, replace(HELD, committed=ORIGIN, set_aside=True)))
    assert restore.committed == BASE


def test_a_promise_is_restored_even_if_the_repository_has_no_changes() -> None:
    harness = Harness()
    harness.enrolled(A, C)
    harness.page(A, HeldRecord(REPOSITORY, VOTERS, ballot(4, C, 0), None, ORIGIN))
    (restore,) = only(Restore, harness.page(C))
    assert restore.promised == ballot(4, C, 0)
    assert restore.accepted is None
    assert restore.committed.version == 0


def test_nothing_is_restored_while_a_peer_has_an_outdated_incarnation() -> None:
    harness = Harness()
    harness.enrolled(A, C)
    harness.page(A, HELD, table=((C, 2),))
    assert only(Restore, harness.page(C, HELD)) == []
    assert harness.step is RejoinStep.WAITING
    other = Harness()
    other.enrolled(A, C)
    other.page(A, HELD, table=((C, 2), (B, 2)))
    assert len(only(Restore, other.page(C, HELD, incarnation=2))) == 1


EPOCH = JournalEpoch(1, "journal", 3, "boot id", 90, writes_at_boot=90)


@pytest.mark.parametrize(
    ("seen", "counts"),
    [
        (EPOCH, True),
        (replace(EPOCH, writes=95), True),  # the source made more writes just after it answered
        (replace(EPOCH, boot=2, boot_id="before", writes=90), True),
        (replace(EPOCH, boot=2, boot_id="before", writes=91), False),
        (replace(EPOCH, boot_id="of the true disk"), False),
        (replace(EPOCH, incarnation=2, writes=0, writes_at_boot=0), False),
    ],
)
@pytest.mark.parametrize("reverse", [False, True])
def test_nothing_is_restored_while_a_peer_has_an_outdated_epoch(
    seen: JournalEpoch, counts: bool, reverse: bool
) -> None:
    """node-3 was rolled back but is not fenced yet.
    Only node-1 remembers node-3's epoch from before the rollback."""
    harness = Harness()
    harness.enrolled(A, C)
    answers = [
        lambda: harness.page(A, HELD, seen={C: seen}),
        lambda: harness.page(C, HELD, epoch=EPOCH),
    ]
    first, second = reversed(answers) if reverse else answers
    first()
    assert bool(only(Restore, second())) is counts
    assert (harness.step is RejoinStep.LEARNING) is counts


def test_the_rollback_of_a_peer_is_detected_by_combining_two_reports() -> None:
    four = NodeId("node-4")
    harness = Harness(FIVE)
    harness.enrolled(A, C, four)
    now = replace(EPOCH, boot=5, boot_id="now", writes_at_boot=200, writes=210)
    harness.page(A, HELD, seen={C: replace(EPOCH, writes=100)})
    harness.page(
        four, HELD, seen={C: replace(EPOCH, boot=4, boot_id="set back", writes_at_boot=95)}
    )
    assert only(Restore, harness.page(C, HELD, epoch=now)) == []
    assert harness.step is RejoinStep.WAITING


def test_an_operator_override_also_accepts_a_rolled_back_source() -> None:
    harness = Harness(FIVE, sources=frozenset({A, C}))
    harness.feed(Begin())
    for granted in (False, True):
        for node in (A, C):
            harness.answer(node, 2 if granted else 1, granted=granted)
        harness.feed(Tick(), ANSWER_S)
    harness.page(A, HELD, seen={C: replace(EPOCH, writes=100, boot=2, boot_id="before")})
    assert len(only(Restore, harness.page(C, HELD, epoch=EPOCH))) == 1


def test_a_rejoin_attempt_fails_if_a_peer_has_not_stored_the_new_incarnation() -> None:
    harness = Harness()
    harness.enrolled(A, C)
    harness.page(A, granted=False)
    assert harness.step is RejoinStep.WAITING


def test_a_repository_is_restored_only_after_a_majority_of_its_voters_has_answered() -> None:
    """The cluster has five members, but the repository was created when it had three."""
    harness = Harness(FIVE)
    four = NodeId("node-4")
    five = NodeId("node-5")
    harness.enrolled(A, four, five)
    harness.page(A, HELD)
    harness.page(four)
    assert only(Restore, harness.page(five)) == []
    assert harness.step is RejoinStep.WAITING
    harness.feed(Tick(), PAUSE_S_MAX)
    for node in (A, four, five):
        harness.answer(node)
    # The second rejoin attempt waits for an answer from node-3.
    assert harness.step is RejoinStep.ASKING
    harness.answer(C)
    assert harness.step is RejoinStep.ENROLLING


def test_the_rejoin_flag_is_cleared_only_after_everything_is_restored() -> None:
    harness = Harness()
    harness.enrolled(A, C)
    records = [replace(HELD, repository=RepoId(f"a/{n}")) for n in range(RESTORES_MAX + 1)]
    harness.page(A, *records, table=((C, 2), (B, 2)))
    effects = harness.page(C, *records, incarnation=2)
    assert len(only(Restore, effects)) == RESTORES_MAX
    for record in records[:-1]:
        assert only(Clear, harness.feed(Restored(record.repository))) == []
    assert only(Clear, harness.feed(Restored(records[-1].repository))) == [Clear(2, ((C, 2),))]
    harness.feed(Cleared("disk full"))
    assert harness.step is RejoinStep.WAITING
    harness = Harness()
    harness.enrolled(A, C)
    harness.page(A)
    assert only(Clear, harness.page(C)) == [Clear(2, ())]
    harness.feed(Cleared())
    assert harness.step is RejoinStep.DONE
    assert harness.feed(Tick(), 100.0) == []


def test_the_rejoin_restarts_if_restoring_fails_repeatedly() -> None:
    harness = Harness()
    harness.enrolled(A, C)
    harness.page(A, HELD)
    assert len(only(Restore, harness.page(C, HELD))) == 1
    for _ in range(TRIES_MAX - 1):
        assert len(only(Restore, harness.feed(Restored(REPOSITORY, "nobody has it")))) == 1
    assert only(Restore, harness.feed(Restored(REPOSITORY, "nobody has it"))) == []
    assert harness.step is RejoinStep.WAITING


def test_an_operator_override_needs_no_majority_but_still_asks_the_others() -> None:
    harness = Harness(sources=frozenset({A}))
    harness.feed(Begin())
    harness.answer(A)
    # The rejoin waits for node-3, so that node-3 can learn the new incarnation too.
    assert harness.step is RejoinStep.ASKING
    harness.feed(Tick(), ANSWER_S)
    assert harness.step is RejoinStep.ENROLLING
    harness.answer(A, 2, granted=True)
    effects = harness.feed(Tick(), ANSWER_S)
    assert asked(effects) == [(A, AcceptorRecords(2, "life-2"))]
    assert len(only(Restore, harness.page(A, HELD))) == 1


def test_a_forced_rejoin_without_source_nodes_restores_nothing() -> None:
    harness = Harness(sources=frozenset())
    harness.feed(Begin())
    harness.feed(Tick(), ANSWER_S)
    assert only(Clear, harness.feed(Tick(), ANSWER_S)) == [Clear(2, ())]


def test_a_failure_to_store_the_incarnation_interrupts_the_attempt() -> None:
    machine = Rejoin(B, VOTERS)
    machine.handle(Begin(), 0.0)
    machine.handle(Answered(A, Enrolment(False, 1)), 0.0)
    machine.handle(Answered(C, Enrolment(False, 1)), 0.0)
    machine.handle(Kept(2, "life", "disk full"), 0.0)
    assert machine.step is RejoinStep.WAITING


def test_a_rejoin_never_schedules_a_wake_up_in_the_past() -> None:
    harness = Harness()
    (wish,) = only(Wake, harness.feed(Begin()))
    assert 0 < wish.at <= ANSWER_S
    assert all(effect.at >= harness.now for effect in only(Wake, harness.feed(Tick(), 2.9)))


@pytest.mark.parametrize("step", list(RejoinStep))
def test_every_step_has_transitions_except_the_last(step: RejoinStep) -> None:
    assert (TRANSITIONS[step] == {}) is (step is RejoinStep.DONE)
    reached = {after for row in TRANSITIONS.values() for after in row.values()} | {
        RejoinStep.WAITING
    }
    assert step in reached
    assert {trigger for row in TRANSITIONS.values() for trigger in row} == set(RejoinTrigger)
    assert ballot(1) > NO_BALLOT
