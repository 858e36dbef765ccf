"""The order in which ``protocol.Replica`` delivers events to its voter and coordinator, which are both faked."""

import pytest

from node.protocol.consensus.acceptor import AcceptorRecord, CommitOp, WriteVerdict
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.effects import Alarm, Apply, Broke, Effect, KeepAside, Note, Wake, WriteLater
from node.protocol.events import Committed, Decided, Event, ObjectsStaged, Received, Requested, SettleNow, Tick, Written
from node.protocol.messages import Claim, Refused
from node.protocol.model.ids import NO_BALLOT
from node.protocol.replica import Replica
from tests.support.values.machines import REGISTER, REPOSITORY, VOTERS, B, ballot, change, submitted

REQUEST = Requested(1, B, Claim(REPOSITORY, VOTERS.digest, ballot(1, B, 0), 2.0))
DIGEST = change("t1").position.digest


class Half:
    """A fake voter or coordinator that records events in a shared list, and returns the effects that ``says`` has for each."""

    def __init__(self, name: str, heard: list[tuple[str, str]]) -> None:
        self.name = name
        self.heard = heard
        self.says: dict[type, list[Effect]] = {}
        self.raises: set[type] = set()

    def handle(self, event: Event, now: float) -> list[Effect]:
        self.heard.append((self.name, type(event).__name__))
        if type(event) in self.raises:
            raise KeyError("a bug")
        return self.says.get(type(event), [])


class Bench:
    def __init__(self) -> None:
        self.heard: list[tuple[str, str]] = []
        self.voter, self.coordinator = Half("voter", self.heard), Half("coordinator", self.heard)
        self.replica = Replica(self.voter, self.coordinator, REGISTER)
        self.feed(Tick())

    def feed(self, event: Event, now: float = 0.0) -> list[Effect]:
        self.heard.clear()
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
def test_an_event_goes_to_the_half_that_it_is_for(event: Event, who: list[str]) -> None:
    bench = Bench()
    bench.feed(event)
    assert bench.heard == [(name, type(event).__name__) for name in who]


def test_a_commit_reaches_both_halves_before_the_result_of_the_write() -> None:
    bench, one = Bench(), change("t1")
    bench.voter.says[Committed] = [Note("first")]
    effects = bench.feed(Written(CommitOp(REPOSITORY, one), WriteVerdict.DONE, AcceptorRecord()))
    assert bench.heard == [(half, event) for event in ("Committed", "Written") for half in ("voter", "coordinator")]
    assert bench.replica.register == REGISTER.applied(one)
    assert effects == [Apply(one, bench.replica.register, None), Note("first")]


def test_j1_a_decided_change_counts_at_once_and_its_commit_is_queued_first() -> None:
    bench, one = Bench(), change("t1")
    bench.voter.says[Requested] = [Decided(one, None)]
    bench.coordinator.says[Committed] = [Note("stands on it")]
    effects = bench.feed(REQUEST)
    assert bench.replica.register == REGISTER.applied(one)
    queued = WriteLater(CommitOp(REPOSITORY, one), None)
    assert effects == [queued, Apply(one, bench.replica.register, None), Note("stands on it")]


def test_j1_a_change_counts_once_if_it_is_decided_while_it_is_being_learned() -> None:
    bench, one = Bench(), change("t1")
    bench.feed(Decided(one, None))
    assert bench.feed(Written(CommitOp(REPOSITORY, one), WriteVerdict.DONE, AcceptorRecord())) == []
    assert bench.feed(Decided(one, None)) == []


def test_an_alarm_of_one_half_sets_both_aside_before_either_does_anything_more() -> None:
    bench = Bench()
    bench.voter.says[ObjectsStaged] = [Note("before"), Alarm("two values", set_aside=True), Note("after")]
    effects = bench.feed(ObjectsStaged(DIGEST))
    assert bench.heard == [
        ("voter", "ObjectsStaged"),
        ("voter", "SetAside"),
        ("coordinator", "SetAside"),
        ("coordinator", "ObjectsStaged"),
    ]
    aside = SetAside(Cause.HISTORY, "two values")
    assert effects == [Note("before"), KeepAside(aside), Note("after")]
    assert bench.replica.aside == aside


def test_a_half_that_raises_is_set_aside_and_gets_no_events_after_raising_again() -> None:
    bench = Bench()
    bench.voter.raises = {Requested}
    broke, kept = bench.feed(REQUEST)
    assert isinstance(broke, Broke)
    assert isinstance(kept, KeepAside)
    assert kept.aside.cause is Cause.INTERNAL_ERROR
    assert bench.replica.can_handle(REQUEST)
    (again,) = bench.feed(REQUEST)
    assert isinstance(again, Broke)
    assert not bench.replica.can_handle(REQUEST)
    assert bench.replica.can_handle(submitted("t1"))
    bench.feed(ObjectsStaged(DIGEST))
    assert bench.heard == [("coordinator", "ObjectsStaged")]


def test_a_replica_is_set_aside_once_and_for_the_first_reason() -> None:
    bench = Bench()
    bench.feed(SetAside(Cause.DAMAGED, "a pack"))
    assert bench.feed(SetAside(Cause.HISTORY, "two values")) == []
    assert bench.heard == []
    assert bench.replica.aside == SetAside(Cause.DAMAGED, "a pack")


def test_one_wake_up_is_scheduled_and_reaches_only_the_half_that_wanted_it() -> None:
    bench = Bench()
    bench.voter.says[ObjectsStaged] = [Wake(5.0)]
    bench.coordinator.says[ObjectsStaged] = [Wake(3.0)]
    assert bench.feed(ObjectsStaged(DIGEST)) == [Wake(3.0)]
    assert bench.feed(ObjectsStaged(DIGEST)) == [], "the host knows already"
    assert bench.feed(Tick(), 3.0) == [Wake(5.0)]
    assert bench.heard == [("coordinator", "Tick")]
    assert bench.feed(Tick(), 5.0) == []
    assert bench.heard == [("voter", "Tick")]
