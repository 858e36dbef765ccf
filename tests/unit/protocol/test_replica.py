"""The order in which ``protocol.Replica`` delivers events to its voter and coordinator, which are
both faked."""

import pytest

from node.protocol.consensus.acceptor import AcceptorRecord, CommitOp, WriteVerdict
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.effects import Alarm, Apply, Broke, Effect, KeepAside, Note, Wake, WriteLater
from node.protocol.events import (
    Committed,
    Decided,
    Event,
    ObjectsStaged,
    Received,
    Requested,
    SettleNow,
    Tick,
    Written,
)
from node.protocol.messages import Claim, Refused
from node.protocol.model.ids import NO_BALLOT
from node.protocol.replica import Replica
from tests.support.values.machines import (
    ACCESS_REPOSITORY,
    REPOSITORY,
    VOTERS,
    B,
    ballot,
    change,
    submitted,
)

REQUEST = Requested(1, B, Claim(REPOSITORY, VOTERS.digest, ballot(1, B, 0), 2.0))
DIGEST = change("t1").position.digest


class FakeMachine:
    """A fake voter or coordinator that records events in a shared list. For each event, it returns
    the effects configured in ``effects_for``."""

    def __init__(self, name: str, received: list[tuple[str, str]]) -> None:
        self.name = name
        self.received = received
        self.effects_for: dict[type, list[Effect]] = {}
        self.raises: set[type] = set()

    def handle(self, event: Event, now: float) -> list[Effect]:
        self.received.append((self.name, type(event).__name__))
        if type(event) in self.raises:
            raise KeyError("a bug")
        return self.effects_for.get(type(event), [])


class Harness:
    def __init__(self) -> None:
        self.received: list[tuple[str, str]] = []
        self.voter = FakeMachine("voter", self.received)
        self.coordinator = FakeMachine("coordinator", self.received)
        self.replica = Replica(self.voter, self.coordinator, ACCESS_REPOSITORY)
        self.feed(Tick())

    def feed(self, event: Event, now: float = 0.0) -> list[Effect]:
        self.received.clear()
        return self.replica.handle(event, now)


@pytest.mark.parametrize(
    ("event", "who"),
    [
        (REQUEST, ["voter"]),
        (submitted("t1"), ["coordinator"]),
        (Received(B, Refused(REPOSITORY, NO_BALLOT, NO_BALLOT)), ["coordinator"]),
        (SettleNow(), ["coordinator"]),
        (ObjectsStaged(DIGEST), ["voter", "coordinator"]),
    ],
    ids=lambda value: type(value).__name__,
)
def test_each_event_is_routed_to_the_correct_state_machine(event: Event, who: list[str]) -> None:
    harness = Harness()
    harness.feed(event)
    assert harness.received == [(name, type(event).__name__) for name in who]


def test_the_voter_and_the_coordinator_receive_a_commit_before_the_write_result() -> None:
    harness = Harness()
    one = change("t1")
    harness.voter.effects_for[Committed] = [Note("first")]
    effects = harness.feed(Written(CommitOp(REPOSITORY, one), WriteVerdict.DONE, AcceptorRecord()))
    assert harness.received == [
        (half, event) for event in ("Committed", "Written") for half in ("voter", "coordinator")
    ]
    assert harness.replica.register == ACCESS_REPOSITORY.applied(one)
    assert effects == [Apply(one, harness.replica.register, None), Note("first")]


def test_j1_a_decided_change_is_applied_as_soon_as_its_journal_write_is_queued() -> None:
    harness = Harness()
    one = change("t1")
    harness.voter.effects_for[Requested] = [Decided(one, None)]
    harness.coordinator.effects_for[Committed] = [Note("stands on it")]
    effects = harness.feed(REQUEST)
    assert harness.replica.register == ACCESS_REPOSITORY.applied(one)
    queued = WriteLater(CommitOp(REPOSITORY, one), None)
    assert effects == [queued, Apply(one, harness.replica.register, None), Note("stands on it")]


def test_j1_a_change_that_is_both_decided_and_learned_takes_effect_once() -> None:
    harness = Harness()
    one = change("t1")
    harness.feed(Decided(one, None))
    assert (
        harness.feed(Written(CommitOp(REPOSITORY, one), WriteVerdict.DONE, AcceptorRecord())) == []
    )
    assert harness.feed(Decided(one, None)) == []


def test_an_alarm_stops_both_the_voter_and_the_coordinator_immediately() -> None:
    harness = Harness()
    harness.voter.effects_for[ObjectsStaged] = [
        Note("before"),
        Alarm("two values", set_aside=True),
        Note("after"),
    ]
    effects = harness.feed(ObjectsStaged(DIGEST))
    assert harness.received == [
        ("voter", "ObjectsStaged"),
        ("voter", "SetAside"),
        ("coordinator", "SetAside"),
        ("coordinator", "ObjectsStaged"),
    ]
    aside = SetAside(Cause.HISTORY, "two values")
    assert effects == [Note("before"), KeepAside(aside), Note("after")]
    assert harness.replica.aside == aside


def test_a_state_machine_gets_no_more_events_after_its_second_exception() -> None:
    harness = Harness()
    harness.voter.raises = {Requested}
    broke, kept = harness.feed(REQUEST)
    assert isinstance(broke, Broke)
    assert isinstance(kept, KeepAside)
    assert kept.aside.cause is Cause.INTERNAL_ERROR
    assert harness.replica.can_handle(REQUEST)
    (again,) = harness.feed(REQUEST)
    assert isinstance(again, Broke)
    assert not harness.replica.can_handle(REQUEST)
    assert harness.replica.can_handle(submitted("t1"))
    harness.feed(ObjectsStaged(DIGEST))
    assert harness.received == [("coordinator", "ObjectsStaged")]


def test_setting_a_replica_aside_again_keeps_the_first_reason() -> None:
    harness = Harness()
    harness.feed(SetAside(Cause.DAMAGED, "a pack"))
    assert harness.feed(SetAside(Cause.HISTORY, "two values")) == []
    assert harness.received == []
    assert harness.replica.aside == SetAside(Cause.DAMAGED, "a pack")


def test_a_wake_up_reaches_only_the_state_machine_that_requested_it() -> None:
    harness = Harness()
    harness.voter.effects_for[ObjectsStaged] = [Wake(5.0)]
    harness.coordinator.effects_for[ObjectsStaged] = [Wake(3.0)]
    assert harness.feed(ObjectsStaged(DIGEST)) == [Wake(3.0)]
    assert harness.feed(ObjectsStaged(DIGEST)) == [], "the host knows already"
    assert harness.feed(Tick(), 3.0) == [Wake(5.0)]
    assert harness.received == [("coordinator", "Tick")]
    assert harness.feed(Tick(), 5.0) == []
    assert harness.received == [("voter", "Tick")]
