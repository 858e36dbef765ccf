"""The checks of the merge queue reject each kind of wrong history."""

import pytest

from tests.longruns.nemesis.checks.merge_queue import (
    ASK,
    CANCEL,
    OWNER_APPROVES,
    Entry,
    check_queue,
)
from tests.longruns.nemesis.checks.pulls import Call, Move
from tests.longruns.nemesis.history import Outcome

LANDED = Entry("a", ("a.prod",), "c1", False, None)
MOVE = Move("c1", ("a.prod",))


def judged(kinds=(ASK, OWNER_APPROVES), entry=LANDED, moves=(MOVE,), tree=("left", "a.prod")):
    calls = [Call("a", kind, 0, 1, Outcome.COMMITTED) for kind in kinds]
    return check_queue(calls, [entry], moves, {"c1": tree} if tree else {}).bad


def unmerged(**fields):
    return {"entry": LANDED._replace(commit=None, **fields), "moves": ()}


def test_a_landing_and_a_true_reason_are_accepted():
    assert not judged()
    assert not judged(**unmerged(files=("a.right",), cause="failed"))


@pytest.mark.parametrize(
    ("history", "flaw"),
    [
        ({"tree": None}, "has not passed"),
        ({"tree": ("left", "b.right")}, "has not passed"),
        ({"moves": (MOVE, MOVE)}, "2 times"),
        ({"moves": ()}, "0 times"),
        ({"moves": (Move("c1", ("a.prod", "b.plain")),)}, "not the landing of one request"),
        ({"moves": (Move("c1", ("a.prod", "a.late")),)}, "nobody has approved"),
        ({"kinds": (ASK,)}, "without its owner"),
        ({"kinds": (OWNER_APPROVES,)}, "without an intent"),
        ({"kinds": (ASK, OWNER_APPROVES, CANCEL)}, "after an acknowledged cancellation"),
        (unmerged(), "gone without a reason"),
        (unmerged(has_intent=True), "neither landed nor ended"),
        (unmerged(cause="failed"), "not true"),
        (unmerged(cause="error"), "not true"),
    ],
)
def test_a_wrong_history_is_rejected(history, flaw):
    assert any(flaw in each for each in judged(**history))
