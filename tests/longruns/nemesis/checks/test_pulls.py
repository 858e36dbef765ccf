"""The check of pull requests finds planted violations, and accepts what a cluster may do."""

from dataclasses import replace

import pytest

from tests.longruns.nemesis.checks.pulls import (
    APPROVE,
    DUE_PER_MINUTE,
    MERGE,
    OPEN,
    PUSH,
    READ,
    VETO,
    Call,
    Move,
    Request,
    Review,
    check_pulls,
    too_few,
)
from tests.longruns.nemesis.history import Outcome

FILES = ("t.first",)
MOVE = Move("c1", FILES)


def call(kind, start, end, told=None, outcome=Outcome.COMMITTED):
    return Call("t", kind, start, end, outcome, told=told)


def review(kind, by, start, end, number):
    return Call("t", kind, start, end, Outcome.COMMITTED, by, f"text {number}", FILES, number)


def unknown(sent):
    return replace(sent, outcome=Outcome.UNKNOWN)


def refused(sent):
    return replace(sent, outcome=Outcome.REJECTED)


APPROVAL = review(APPROVE, "carol", 1, 2, 1)
OBJECTION = review(VETO, "dave", 3, 4, 2)
CONSENT = review(APPROVE, "dave", 7, 8, 3)
MERGED = call(MERGE, 10, 11, "c1")
UNMERGED = {"commit": None, "moves": ()}


def checked(*calls, stored=(), commit="c1", moves=(MOVE,), numbers=(1,)):
    """The request is opened and approved before the ``calls``."""
    reviews = [Review(each.told, each.by, each.kind, each.text) for each in (APPROVAL, *stored)]
    requests = [Request(number, "t", commit, reviews) for number in numbers]
    return check_pulls([call(OPEN, 0, 1, 1), APPROVAL, *calls], requests, moves)


ALLOWED = {
    "a merge": checked(call(READ, 9, 12, False), MERGED, call(READ, 12, 13, True)),
    "an unknown merge that has happened": checked(unknown(MERGED), refused(call(MERGE, 12, 13))),
    "an unknown merge that has not": checked(unknown(MERGED), **UNMERGED),
    "a veto that holds": checked(OBJECTION, refused(MERGED), stored=[OBJECTION], **UNMERGED),
    "a veto that has ended": checked(OBJECTION, CONSENT, MERGED, stored=[OBJECTION, CONSENT]),
    "a veto that came too late": checked(refused(OBJECTION), MERGED),
    "an unknown veto that is absent": checked(unknown(OBJECTION), MERGED),
    "an unknown approval that took effect late": checked(
        unknown(replace(CONSENT, start=1, end=2)), OBJECTION, MERGED, stored=[OBJECTION, CONSENT]
    ),
    "a push that ends the approval": checked(call(PUSH, 9, 10), refused(MERGED), **UNMERGED),
}

PLANTED = [
    ("request is lost", checked(numbers=[2], **UNMERGED)),
    ("several requests", checked(MERGED, numbers=[1, 2])),
    ("'text 3' is lost", checked(CONSENT, MERGED)),
    ("'text 3' is lost", checked(CONSENT, MERGED, stored=[replace(CONSENT, told=9)])),
    ("was refused or never sent", checked(refused(CONSENT), MERGED, stored=[CONSENT])),
    ("stored 2 times", checked(MERGED, stored=[APPROVAL])),
    ("passed a veto by dave", checked(OBJECTION, MERGED)),
    ("passed a veto by dave", checked(unknown(OBJECTION), MERGED, stored=[OBJECTION])),
    ("passed a veto by dave", checked(OBJECTION, unknown(CONSENT), MERGED, stored=[OBJECTION])),
    *(
        ("passed a veto by dave", checked(OBJECTION, other, MERGED, stored=[OBJECTION, other]))
        for other in (
            replace(CONSENT, start=1, end=2),
            replace(CONSENT, start=12, end=13),
            replace(CONSENT, by="carol"),
        )
    ),
    ("more than once", checked(MERGED, MERGED)),
    ("more than once", checked(MERGED, moves=[MOVE, Move("c2", FILES)])),
    ("not the merge of one request", checked(MERGED, moves=[MOVE, Move("c2", ())])),
    ("has not moved to c1", checked(unknown(MERGED), moves=())),
    ("has not moved to c2", checked(unknown(MERGED), commit="c2")),
    ("the request is not merged", checked(MERGED, commit=None)),
    ("merge is lost", checked(MERGED, **UNMERGED)),
    ("every merge was refused", checked(refused(MERGED))),
    ("every merge was refused", checked(replace(MERGED, outcome=Outcome.ABORTED))),
    ("could not be merged", checked(refused(MERGED), **UNMERGED)),
    ("nobody has approved", checked(MERGED, moves=[Move("c1", (*FILES, "t.late"))])),
    ("missed a merge", checked(MERGED, call(READ, 12, 13, False))),
    ("missed a merge", checked(unknown(MERGED), call(READ, 12, 13, True), call(READ, 14, 15))),
    ("never happened", checked(unknown(MERGED), call(READ, 12, 13, True), **UNMERGED)),
]


@pytest.mark.parametrize("name", ALLOWED)
def test_a_correct_history_passes(name):
    assert ALLOWED[name].bad == []


@pytest.mark.parametrize(("finding", "found"), PLANTED)
def test_a_planted_violation_is_found(finding, found):
    assert any(finding in each for each in found.bad), found.bad


def test_only_calls_that_were_decided_at_the_same_time_count_as_a_race():
    def races(*calls):
        return {what for what in checked(*calls).counts if what.startswith("races")}

    veto = replace(OBJECTION, start=10.5, end=12)
    assert races(refused(MERGED), veto) == {
        "races of a merge and a veto",
        "races that the veto won",
    }
    assert "races that the merge won" in races(MERGED, refused(veto))
    assert races(MERGED, refused(MERGED)) == {"races of two merges"}
    assert races(MERGED, OBJECTION) == races(MERGED, unknown(veto)) == set()


def test_a_run_fails_if_too_little_has_happened():
    enough = dict.fromkeys(DUE_PER_MINUTE, 30)
    assert too_few(enough, 15) == []
    assert too_few(enough | {"merged": 29}, 15) == ["too few to show anything: merged: 29 of 30"]
    assert len(too_few({}, 0.1)) == len(DUE_PER_MINUTE)
