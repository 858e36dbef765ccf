"""Checks that the search's reductions do not change which histories are reachable, even when a bug
is planted.

The invariants about clients and history use only the history variables (``history_variables.py``).
Modeling losses as events, or keeping obsolete messages, must add states but no new values of these
variables.
"""

import time
from dataclasses import replace

import pytest

from tests.simulation.exhaustive.bounds import BOUNDS, Bound, Budget
from tests.simulation.exhaustive.history_variables import HistoryVariables
from tests.simulation.exhaustive.plants import PLANTS
from tests.simulation.exhaustive.search import Found, Search

SECONDS_MAX = 100.0

pytestmark = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(900)]

PUSH = BOUNDS["push"]
SMALL = [
    replace(
        PUSH,
        name="two voters",
        voters=2,
        crashers=(1,),
        budget=Budget(crashes=1, timers=2, claims=2),
    ),
    replace(PUSH, name="a crash", crashers=(1,), budget=Budget(crashes=1, claims=1)),
    replace(PUSH, name="a timer", settlers=(1,), budget=Budget(timers=1, claims=1)),
]
each_small = pytest.mark.parametrize("bound", SMALL, ids=lambda bound: bound.name)


def _explored(bound: Bound) -> tuple[Found, set[HistoryVariables]]:
    search = Search(bound)
    found = search.run(SECONDS_MAX, clock=time.process_time)
    return found, {history_vars for history_vars, _ in search.space.aux}


@each_small
def test_keeping_obsolete_messages_adds_states_but_no_new_histories(bound: Bound) -> None:
    reduced, aux = _explored(bound)
    whole, aux_unreduced = _explored(replace(bound, reduced=False))
    assert reduced.complete
    assert whole.complete
    assert reduced.states < whole.states
    assert aux == aux_unreduced


@each_small
def test_modeling_losses_and_duplicates_explicitly_adds_no_new_histories(bound: Bound) -> None:
    free, aux = _explored(bound)
    once, aux_once = _explored(replace(bound, copies=False))
    counted, aux_counted = _explored(
        replace(bound, copies=False, budget=replace(bound.budget, losses=1, duplicates=1))
    )
    assert free.complete
    assert once.complete
    assert counted.complete
    assert once.states < counted.states
    assert aux_counted <= aux
    assert aux_once <= aux


@pytest.mark.parametrize("name", ["forget-on-abort", "late-votes", "abort-alone"])
def test_reductions_do_not_change_the_length_of_a_counterexample(name: str) -> None:
    with PLANTS[name].planted():
        reduced, whole = (
            Search(replace(SMALL[2], reduced=reduced)).run(SECONDS_MAX, clock=time.process_time)
            for reduced in (True, False)
        )
    assert reduced.broken
    assert whole.broken
    assert len(reduced.path) == len(whole.path)
