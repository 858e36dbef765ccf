"""Tests the checker on fixed valid and invalid histories, and compares its verdicts with those of a
brute-force checker."""

import math
from collections.abc import Sequence
from dataclasses import replace
from itertools import combinations, permutations
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.longruns.nemesis.checks.bad_histories import BAD, GOOD, Written, parse
from tests.longruns.nemesis.checks.linearizability import Call, Verdict, check, check_each
from tests.longruns.nemesis.checks.repository_model import RepositoryModel, calls_of, pushed
from tests.longruns.nemesis.history import ZERO, Kind, Operation, Outcome, Update

MODEL = RepositoryModel()


def verdict(operations: Sequence[Operation]) -> Verdict:
    return check(MODEL, calls_of(operations)).verdict


@pytest.mark.parametrize("history", BAD, ids=lambda history: history.name)
def test_a_bad_history_is_refused(history: Written) -> None:
    assert verdict(history.operations) is Verdict.NOT_LINEARIZABLE, history.why
    assert not by_brute_force(calls_of(history.operations)), "the dumb checker thinks so, too"


@pytest.mark.parametrize("history", GOOD, ids=lambda history: history.name)
def test_a_good_history_is_accepted(history: Written) -> None:
    assert verdict(history.operations) is Verdict.LINEARIZABLE, history.why
    assert len(history.operations) > 8 or by_brute_force(calls_of(history.operations))


@pytest.mark.parametrize("history", BAD, ids=lambda history: history.name)
def test_removing_one_operation_makes_a_bad_history_linearizable(history: Written) -> None:
    """This proves that each history contains only the intended violation."""
    operations = history.operations
    without = [
        verdict([each for each in operations if each is not left_out]) for left_out in operations
    ]
    assert Verdict.LINEARIZABLE in without


def test_the_finding_identifies_the_unexplained_call() -> None:
    stale = next(history for history in BAD if history.name.startswith("stale"))
    finding = check(MODEL, calls_of(stale.operations))
    assert finding.stuck is not None
    assert finding.stuck.action.client == "B"
    assert finding.states == ((("main", "a"),),)


def test_the_verdict_is_undecided_when_there_are_too_many_configurations() -> None:
    """Twelve pushes to different refs have unknown outcomes.
    Each may or may not have happened, which gives 4,096 states."""
    lines = [
        "A 0–1 create =committed",
        *(f"B 2–3 push r{number}:none→x{number} =unknown" for number in range(12)),
    ]
    built_on = (f"D 6–7 push r{number}:x{number}→none =unknown" for number in range(12))
    operations = parse("\n".join([*lines, "C 4–5 push last:none→y =committed", *built_on]))
    few = check(MODEL, calls_of(operations), configurations_max=1000)
    assert few.verdict is Verdict.UNDECIDED
    many = check(MODEL, calls_of(operations))
    assert many.verdict is Verdict.LINEARIZABLE
    assert 4096 <= many.configurations <= 2 * 4097


def test_objects_are_checked_independently() -> None:
    good = calls_of(GOOD[1].operations)
    bad = calls_of(BAD[0].operations)
    findings = check_each(MODEL, {"good": good, "bad": bad})
    assert {name: each.verdict for name, each in findings.items()} == {
        "good": Verdict.LINEARIZABLE,
        "bad": Verdict.NOT_LINEARIZABLE,
    }


@pytest.mark.slow
def test_one_stale_read_is_found_in_a_long_history_of_many_clients() -> None:
    """Ten clients run 10,000 operations on one repository, some with unknown outcomes.
    One read near the end is made stale."""
    operations = simulated(Random(7), clients=10, count=10_000, unknown=0.01)
    finding = check(MODEL, calls_of(operations))
    assert finding.verdict is Verdict.LINEARIZABLE
    reads = [
        number for number, each in enumerate(operations) if each.kind is Kind.READ and each.value
    ]
    at = reads[-5]
    operations[at] = replace(operations[at], value=operations[reads[0]].value)
    assert verdict(operations) is Verdict.NOT_LINEARIZABLE


# ---------------------------------------------------------------- against a brute-force checker


def by_brute_force(calls: Sequence[Call[Operation]]) -> bool:
    """Whether some order of the calls fits the model and real time.
    Calls with an unknown outcome may be omitted."""
    known = [call for call in calls if not math.isinf(call.end)]
    unknown = [call for call in calls if math.isinf(call.end)]
    for count in range(len(unknown) + 1):
        for chosen in combinations(unknown, count):
            if any(_possible(order) for order in permutations([*known, *chosen])):
                return True
    return False


def _possible(order: Sequence[Call[Operation]]) -> bool:
    state = MODEL.initial
    latest_start = -math.inf
    for call in order:
        if call.end < latest_start:
            return False
        latest_start = max(latest_start, call.start)
        reached = MODEL.step(state, call.action)
        if not reached:
            return False
        (state,) = reached
    return True


REFS = ("main", "dev")
OIDS = st.sampled_from((ZERO, "a", "b"))
TIMES = st.integers(0, 8)


@st.composite
def any_operation(draw: st.DrawFn) -> Operation:
    kind = draw(
        st.sampled_from((Kind.PUSH, Kind.PUSH, Kind.READ, Kind.READ, Kind.CREATE, Kind.DELETE))
    )
    start = draw(TIMES)
    updates: tuple[Update, ...] = ()
    value = None
    if kind is Kind.PUSH:
        chosen = draw(st.lists(st.sampled_from(REFS), min_size=1, max_size=2, unique=True))
        updates = tuple(Update(ref, draw(OIDS), draw(OIDS)) for ref in chosen)
    if kind is Kind.READ and draw(st.booleans()):
        table = {ref: draw(OIDS) for ref in REFS}
        value = tuple(sorted((ref, oid) for ref, oid in table.items() if oid != ZERO))
    outcomes = (Outcome.COMMITTED, Outcome.COMMITTED, Outcome.UNKNOWN, Outcome.ABORTED)
    return Operation(
        number=0,
        client="c",
        kind=kind,
        repository="r",
        node=1,
        start=start,
        end=start + draw(st.integers(0, 4)),
        outcome=Outcome.COMMITTED if kind is Kind.READ else draw(st.sampled_from(outcomes)),
        updates=updates,
        value=value,
    )


def simulated(rng: Random, clients: int, count: int, unknown: float) -> list[Operation]:
    """Simulates a correct server: every operation takes effect at a random instant between its
    start and its end."""
    drawn = []
    free_at = [0.0] * clients
    for number in range(count):
        client = min(range(clients), key=free_at.__getitem__)
        start = free_at[client] + rng.random()
        end = start + 4 * rng.random()
        free_at[client] = end
        drawn.append((start + (end - start) * rng.random(), start, end, client, number))
    state: dict[str, str] | None = None
    found = []
    for _, start, end, client, number in sorted(drawn):
        said = {
            "number": number,
            "client": f"c{client}",
            "repository": "r",
            "node": 1,
            "start": start,
            "end": end,
        }
        if state is None:
            state = {}
            found.append(Operation(kind=Kind.CREATE, outcome=Outcome.COMMITTED, **said))
        elif rng.random() < 0.4:
            value = tuple(sorted(state.items()))
            found.append(Operation(kind=Kind.READ, outcome=Outcome.COMMITTED, value=value, **said))
        elif rng.random() < 0.01:
            state = None
            found.append(Operation(kind=Kind.DELETE, outcome=Outcome.COMMITTED, **said))
        else:
            ref = rng.choice(REFS)
            update = Update(ref, state.get(ref, ZERO), f"x{number}")
            lost = rng.random() < unknown
            if not lost or rng.random() < 0.5:
                state = dict(pushed(tuple(sorted(state.items())), [update]) or ())
            outcome = Outcome.UNKNOWN if lost else Outcome.COMMITTED
            found.append(Operation(kind=Kind.PUSH, outcome=outcome, updates=(update,), **said))
    return found


@pytest.mark.slow
@settings(deadline=None, max_examples=400)
@given(st.lists(any_operation(), max_size=5))
def test_the_checker_agrees_with_brute_force_on_any_small_history(
    operations: list[Operation],
) -> None:
    """Brute force also gets the pushes with an unknown outcome that ``calls_of`` leaves out."""
    calls = calls_of(operations)
    unknown = (each for each in operations if each.writes and each.outcome is Outcome.UNKNOWN)
    omitted = [
        Call(each.start, math.inf, each)
        for each in unknown
        if all(each is not call.action for call in calls)
    ]
    is_linearizable = check(MODEL, calls).verdict is Verdict.LINEARIZABLE
    assert is_linearizable == by_brute_force([*calls, *omitted])


@settings(deadline=None, max_examples=300)
@given(st.randoms(use_true_random=False), st.integers(1, 4), st.integers(1, 6), st.booleans())
def test_the_checker_agrees_with_brute_force_on_simulated_histories(
    rng: Random, clients: int, count: int, spoilt: bool
) -> None:
    """In half of the histories one answer is changed, so that both verdicts occur."""
    operations = simulated(rng, clients, count, unknown=0.3)
    reads = [number for number, each in enumerate(operations) if each.kind is Kind.READ]
    if spoilt and reads:
        at = rng.choice(reads)
        value = rng.choice([each.value for each in operations] + [(("main", "nobody's"),)])
        operations[at] = replace(operations[at], value=value)
    calls = calls_of(operations)
    judged = check(MODEL, calls).verdict
    assert (judged is Verdict.LINEARIZABLE) == by_brute_force(calls)
    assert spoilt or judged is Verdict.LINEARIZABLE
