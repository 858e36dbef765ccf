"""Checks that no cluster is finalized by accident, and that each part of U6 is needed."""

from dataclasses import replace

import pytest

from node.protocol import levels as rules
from node.protocol.levels import FINAL, HIGHEST, LOWEST, WITHHELD, Recorded, Report, learn, report
from tests.simulation.exhaustive.conversions import BOUNDS, Broken, explore

CONVERTED = Report(WITHHELD, is_member=True)


@pytest.mark.long
@pytest.mark.parametrize("name", BOUNDS)
def test_the_search_finds_no_violation(name):
    states = explore(BOUNDS[name])
    assert any(node.recorded is Recorded.CONVERSION for state in states for node in state.nodes)
    assert any(state.is_finalizing for state in states) is (name != "old-and-empty")


def unless_a_member_answers(own, told, peers):
    """Release 0.10.0 had this rule."""
    is_answered = any(each.is_member and each.levels.active == LOWEST for each in peers)
    return FINAL if told == CONVERTED and not is_answered else learn(own, told, peers)


def with_a_majority(own, told, peers):
    is_majority = told == CONVERTED and CONVERTED in peers
    return replace(own, prepared=HIGHEST) if is_majority else learn(own, told, peers)


def counting_empty_disks(own, told, peers):
    return learn(own, told, [each._replace(is_member=True) for each in peers])


def never_finalizing(own, told, peers):
    return learn(own, told._replace(is_member=False), peers)


def never_taking_a_level(own, told, peers):
    is_withheld = told.levels == WITHHELD
    return None if is_withheld and set(peers) != {CONVERTED} else learn(own, told, peers)


def reporting(also):
    def planted(own, recorded, *, is_member):
        return report(own, Recorded.LEVEL if recorded is also else recorded, is_member=is_member)

    return planted


@pytest.mark.parametrize(
    ("name", "planted", "bound", "violation"),
    [
        ("learn", unless_a_member_answers, "old-disks", "finalized by accident"),
        ("learn", with_a_majority, "old-disks", "finalized by accident"),
        ("learn", counting_empty_disks, "old-and-empty", "finalized by accident"),
        ("learn", never_finalizing, "conversion", "does not finish"),
        ("learn", never_taking_a_level, "conversion", "do not agree"),
        ("report", reporting(Recorded.CONVERSION), "conversion", "has been raised"),
        ("report", reporting(Recorded.NOTHING), "conversion", "has been raised"),
    ],
)
def test_the_search_finds_each_planted_bug(monkeypatch, name, planted, bound, violation):
    monkeypatch.setattr(rules, name, planted)
    with pytest.raises(Broken, match=violation):
        explore(BOUNDS[bound])
