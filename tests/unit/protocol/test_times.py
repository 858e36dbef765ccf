"""The bounds contain the true time whenever a majority of the clocks is right."""

from itertools import product

import pytest

from node.protocol.model.quorum import majority
from node.protocol.model.times import END_MS, Now, now_of

TRUE = 5000
SLOW = 1000
FAST = 9000


def bounds(own, others, members):
    known = sorted(each for each in others if each is not None)
    return now_of(own, known, known, majority(members))


@pytest.mark.parametrize("members", range(1, 8))
def test_a_minority_of_wrong_clocks_never_moves_a_bound_past_the_true_time(members):
    for own, *others in product((TRUE, SLOW, FAST), *[(TRUE, SLOW, FAST, None)] * (members - 1)):
        clocks = [own, *others]
        if clocks.count(SLOW) + clocks.count(FAST) >= majority(members):
            continue
        now = bounds(own, others, members)
        assert now.earliest_ms <= TRUE <= now.latest_ms, clocks
        assert now.best_ms in (TRUE, own), clocks
        assert now.known is (members - clocks.count(None) >= majority(members)), clocks
        if clocks.count(TRUE) >= majority(members):
            assert now == Now.exactly(TRUE), clocks


def test_a_time_between_the_bounds_is_neither_passed_nor_ahead():
    now = bounds(TRUE, [FAST, None], 3)
    assert [(now.passed(each), now.ahead(each)) for each in (TRUE, FAST, FAST + 1)] == [
        (True, False),
        (False, False),
        (False, True),
    ]


@pytest.mark.parametrize("absurd", [-(10**18), 10**18])
def test_an_absurd_clock_still_yields_dates(absurd):
    now = bounds(absurd, [TRUE, None], 3)
    assert (
        0
        <= now.earliest.timestamp()
        <= now.best.timestamp()
        <= now.latest.timestamp()
        <= END_MS / 1000
    )
