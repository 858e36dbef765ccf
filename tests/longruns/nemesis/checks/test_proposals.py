"""The checker of proposals accepts correct histories, and finds each planted violation."""

import pytest

from tests.longruns.nemesis.checks.proposals import Stored, Topic, Write, flaws
from tests.longruns.nemesis.history import Outcome

TOPIC = Topic(
    "paula:fix",
    pushes=[
        Write("a", Outcome.COMMITTED),
        Write("b", Outcome.COMMITTED),
        Write("c", Outcome.UNKNOWN),
        Write("d", Outcome.ABORTED),
    ],
    releases=[Write("a", Outcome.COMMITTED), Write("b", Outcome.REJECTED)],
)
STORED = Stored(1, TOPIC.label, "open", "b", "a")


@pytest.mark.parametrize("head", ["b", "c"])
def test_an_unknown_push_may_or_may_not_be_stored(head):
    assert not list(flaws(TOPIC, [STORED._replace(head=head)]))


@pytest.mark.parametrize(
    ("stored", "finding"),
    [
        ([], "the acknowledged push of a is lost"),
        ([STORED._replace(head="a")], "the acknowledged push of b is lost"),
        ([STORED._replace(head="d")], "the push of d is stored, but was refused or never sent"),
        ([STORED._replace(released=None)], "the acknowledged release of a is lost"),
        ([STORED, STORED._replace(number=2)], "the topic has several proposals"),
    ],
)
def test_a_planted_violation_is_found(stored, finding):
    assert finding in flaws(TOPIC, stored)
