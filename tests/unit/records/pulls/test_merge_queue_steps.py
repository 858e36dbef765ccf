"""The next step of an automatic merge, and what its writes announce."""

import pytest
from msgspec.structs import replace

from node.protocol.model.candidate_refs import CandidateName, is_candidate
from node.records.access.protection.fields import Protection
from node.records.access.protection.protect import Rule
from node.records.pulls import intents, notes, queue
from node.records.pulls.edits import Edited
from node.records.pulls.intents import Why
from node.records.pulls.queue import Build, BuildOn, Dequeue, End, Join, Land, Place, Standing
from node.records.pulls.records import DEPARTURES_MAX, Candidate, Intent, Origin, Pull, Slot
from node.records.pulls.requirements import Requirement, Unmet

BASE, HEAD, BUILT, OTHER = (digit * 40 for digit in "1234")
CANDIDATE = Candidate("branch", BUILT, "tree", parent=BASE, built_ms=1000)
WAITING = Intent("bob", "bob/laptop", "", "squash", "main", HEAD, BASE, 0, Origin("", "", 0), 1, 0)
QUEUED = replace(WAITING, is_queued=True)
BUILDING = replace(QUEUED, candidate=CANDIDATE)
BLOCKED = replace(QUEUED, conflicts_with=BASE)
PULL = Pull(1, "bob", "Title", "topic", "main", HEAD, BASE, 0, 0)

FIRST = Place(0, BASE)
SECOND = Place(1, BASE)


def step(intent, place=FIRST, build=None, unmet=None, *, has_queue=True, now_ms=1000):
    lacking = [Unmet(unmet, "Reason")] if unmet else []
    return queue.next_step(
        intent, Standing(lacking, has_queue, build and Build(build)), place, now_ms
    )


@pytest.mark.parametrize(
    ("intent", "place", "build", "expected"),
    [
        (WAITING, FIRST, None, BuildOn(BASE)),
        (WAITING, Place(9, OTHER), None, BuildOn(OTHER)),
        (WAITING, Place(10, OTHER), None, Join()),
        (WAITING, Place(1, None), None, Join()),
        (QUEUED, Place(10, OTHER), None, None),
        (BUILDING, FIRST, "pending", None),
        (BUILDING, FIRST, "passed", Land()),
        (BUILDING, FIRST, "failed", End(Why("failed"))),
        (BUILDING, FIRST, None, BuildOn(BASE)),
        (BUILDING, SECOND, "passed", None),
        (BUILDING, SECOND, "failed", None),
        (BUILDING, Place(0, OTHER), "passed", BuildOn(OTHER)),
        (BUILDING, Place(0, OTHER), "failed", BuildOn(OTHER)),
        (BLOCKED, SECOND, None, None),
        (BLOCKED, Place(1, OTHER), None, BuildOn(OTHER)),
        (BLOCKED, FIRST, None, BuildOn(BASE)),
    ],
)
def test_only_the_first_entry_lands_or_fails_and_only_on_the_tip(intent, place, build, expected):
    assert step(intent, place, build) == expected


@pytest.mark.parametrize("requirement", set(Requirement) - {Requirement.BEHIND}, ids=str)
def test_no_unmet_requirement_lets_an_intent_proceed(requirement):
    assert isinstance(step(BUILDING, FIRST, "passed", requirement), End | Dequeue)
    assert isinstance(step(WAITING, unmet=requirement, has_queue=False), End | None)


def test_an_entry_that_loses_an_approval_waits_again_and_one_with_a_conflict_ends():
    assert step(BUILDING, SECOND, unmet=Requirement.APPROVALS) == Dequeue(Why("unmet", "Reason"))
    assert step(BUILDING, unmet=Requirement.CONFLICT) == End(Why("conflict", "Reason"))
    assert step(WAITING, unmet=Requirement.CONFLICT) == End(Why("conflict", "Reason"))


def test_without_a_queue_an_intent_lands_at_once_and_an_entry_leaves_first():
    assert step(WAITING, has_queue=False) == Land()
    assert isinstance(step(BUILDING, build="passed", has_queue=False), Dequeue)


@pytest.mark.parametrize(
    ("build", "limit_ms", "cause"),
    [
        ("unreported", queue.UNREPORTED_MS_MAX, "unbuilt"),
        ("pending", queue.BUILD_MS_MAX, "timed-out"),
    ],
)
def test_the_time_limits_count_from_becoming_the_first(build, limit_ms, cause):
    first = Place(0, BASE, first_since_ms=5000)
    assert step(BUILDING, first, build, now_ms=4999 + limit_ms) is None
    assert step(BUILDING, first, build, now_ms=5000 + limit_ms) == End(Why(cause))
    assert step(BUILDING, SECOND, build, now_ms=10 * limit_ms) is None


def test_entries_are_built_without_one_that_conflicts():
    assert queue.place_behind(FIRST, BUILDING) == Place(1, BUILT)
    assert queue.place_behind(SECOND, BLOCKED) == Place(2, BASE)


def test_a_queue_has_the_order_of_joining_and_knows_since_when_an_entry_is_first():
    slots = ()
    writes = [(1, WAITING), (2, WAITING), (2, QUEUED), (1, QUEUED), (2, BUILDING)]
    for now_ms, (number, intent) in enumerate(writes):
        slots = intents.listed(slots, replace(PULL, number=number, intent=intent), now_ms)
    assert slots == (Slot(2, "main", True, 2), Slot(1, "main", True))
    assert intents.listed(slots, replace(PULL, number=2), 9) == (Slot(1, "main", True, 9),)


@pytest.mark.parametrize(
    ("change", "cause"),
    [({"state": "closed"}, "closed"), ({"draft": True}, "draft"), ({"base": "x"}, "base-changed")],
)
def test_an_edit_that_contradicts_an_intent_ends_it(change, cause):
    pull = intents.settled(replace(PULL, intent=BUILDING, **change), "carol", 7)
    (departure,) = pull.departures
    assert pull.intent is None
    assert (departure.cause, departure.by, departure.candidate) == (cause, "carol", CANDIDATE)


def test_a_record_keeps_its_latest_departures():
    pull = replace(PULL, intent=BUILDING)
    for _ in range(DEPARTURES_MAX + 5):
        pull = intents.dequeued(pull, Why("unmet"), 0)
    assert [each.id for each in pull.departures] == list(range(6, DEPARTURES_MAX + 6))


def test_a_note_names_the_acts_and_the_cause_but_has_no_text():
    def note(before, after):
        return notes._DECODER.decode(notes.encode(before, Edited(after), ()))

    def actions(before, after):
        return [act.action for act in note(before, after).acts]

    waiting = replace(PULL, intent=WAITING)
    building = replace(PULL, intent=BUILDING)
    failed = intents.ended(building, Why("failed", "Text", "https://ci"), 0)
    assert actions(PULL, waiting) == ["auto_merge_enabled"]
    assert actions(waiting, building) == ["enqueued"]
    assert actions(building, intents.dequeued(building, Why("unmet"), 0)) == ["dequeued"]
    assert actions(building, failed) == ["dequeued", "auto_merge_disabled"]
    assert note(building, failed).departure == replace(failed.departures[0], detail="", url="")
    assert notes.encode(replace(PULL, intent=QUEUED), Edited(building), ()) == ""


def test_only_an_exemption_by_name_from_reviews_holds_for_an_automatic_merge():
    rule = Rule("HEAD", Protection(approvals=1, skip_review=("admin", "bot"), bypass=("bot",)))
    assert queue.without_exemptions(rule).protection == Protection(
        approvals=1, skip_review=("bot",)
    )


def test_a_candidates_name_has_its_base_and_its_number():
    name = CandidateName("release/pr-1", 12, BUILT)
    assert CandidateName.parse(name.ref) == name
    assert is_candidate(name.ref)
    assert not is_candidate("refs/heads/gh-readonly-queue/main")
