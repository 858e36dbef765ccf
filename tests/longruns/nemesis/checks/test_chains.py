"""The fast checker finds each kind of violation, and names the operation involved."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from tests.longruns.nemesis.checks.bad_histories import parse
from tests.longruns.nemesis.checks.chains import Change, Fault, Request, check_chains, replay
from tests.longruns.nemesis.history import ZERO, Operation
from tests.support.values.chains import MAIN_A, created, update

MAIN_B = update(3, ("main", "a", "b"))
EPOCH = """
A 0–1 create =committed v1
A 2–3 push main:none→a =committed v2
B 4–5 push main:a→b =committed v3
C 6–7 read =main:b v3
C 6–7 local =main:a v2
"""


def faults(lines: str, *chains: Sequence[Change]) -> list[Fault]:
    histories = dict(enumerate(chains, start=1))
    return [each.fault for each in check_chains(parse(lines), histories)]


CHAIN = [created(), MAIN_A, MAIN_B]


def test_a_good_run_has_no_violation() -> None:
    assert faults(EPOCH, CHAIN, CHAIN, CHAIN) == []


def test_a_push_with_an_unknown_outcome_may_be_missing_from_the_history() -> None:
    told = EPOCH + (
        "D 2–3 push main:none→c =unknown\nD 4–5 push main:a→e =aborted\n"
        "D 4–5 push main:q→f =rejected"
    )
    assert faults(told, CHAIN) == []
    assert (
        faults(EPOCH.replace("push main:a→b =committed v3", "push main:a→b =unknown"), CHAIN) == []
    )


@pytest.mark.parametrize(
    ("lines", "chain", "expected"),
    [
        (EPOCH, [created(), MAIN_A], [Fault.LOST, Fault.LOST]),
        (
            EPOCH.replace("ok", ""),
            [created(), MAIN_A, update(3, ("main", "a", "c"))],
            [Fault.GHOST, Fault.LOST, Fault.WRONG_VALUE],
        ),
        (
            EPOCH.replace("push main:a→b =committed v3", "push main:a→b =aborted"),
            CHAIN,
            [Fault.GHOST],
        ),
        (
            EPOCH.replace("push main:a→b =committed v3", "push main:a→b =rejected"),
            CHAIN,
            [Fault.GHOST],
        ),
        (EPOCH.replace("b =committed v3", "b =committed v4"), CHAIN, [Fault.LOST, Fault.STALE]),
        (EPOCH.replace("C 6–7 read =main:b v3", "C 6–7 read =main:a v2"), CHAIN, [Fault.STALE]),
        (EPOCH.replace("local =main:a v2", "local =main:c v2"), CHAIN, [Fault.WRONG_VALUE]),
        (EPOCH + "D 1.5–1.6 local =main:b v3", CHAIN, [Fault.FUTURE]),
        (
            EPOCH,
            [created(), MAIN_A, update(3, ("main", "c", "b"))],
            [Fault.BROKEN, Fault.GHOST, Fault.LOST],
        ),
        (
            EPOCH,
            [
                created(),
                MAIN_A,
                MAIN_B,
                update(4, ("main", "b", "a")),
                update(5, ("main", "a", "b")),
            ],
            [Fault.GHOST, Fault.GHOST],
        ),
    ],
    ids=[
        "the last push is gone, and was seen",
        "another value under the version",
        "aborted and there",
        "rejected and there",
        "not at the version that was told",
        "a strong read of the past",
        "a value that never was",
        "seen before it was sent",
        "a change on what was not there",
        "the same push twice",
    ],
)
def test_each_violation_is_found(lines: str, chain: list[Change], expected: list[Fault]) -> None:
    assert faults(lines, chain) == expected


def test_nodes_with_different_histories_are_reported_as_divergent() -> None:
    other = Change(3, "e3", "d2", "update", MAIN_B.requests)
    assert Fault.DIVERGENT in faults(EPOCH, CHAIN, [created(), MAIN_A, other])
    assert faults(EPOCH, CHAIN, CHAIN[:2]) == [Fault.DIVERGENT]


def test_a_gap_in_versions_or_digests_is_reported_as_a_broken_chain() -> None:
    gap = Change(4, "d4", "d3", "update", MAIN_B.requests)
    loose = Change(3, "d3", "other", "update", MAIN_B.requests)
    assert [each.fault for each in replay([created(), MAIN_A, gap])[1]] == [
        Fault.BROKEN,
        Fault.BROKEN,
    ]
    assert [each.fault for each in replay([created(), MAIN_A, loose])[1]] == [Fault.BROKEN]


def test_a_write_to_a_recreated_repository_is_replayed_from_an_empty_state() -> None:
    deleted = Change(3, "d3", "d2", "delete", (Request("x3", ()),))
    again = Change(4, "d4", "d3", "create", (Request("x4", ()),))
    states, broken = replay([created(), MAIN_A, deleted, again])
    assert states == [None, (), (("main", "a"),), None, ()]
    assert broken == []
    assert replay([created(), MAIN_A, deleted, MAIN_B])[1]


def test_a_retry_suffix_is_ignored_when_matching_transaction_ids() -> None:
    (first, push, *_) = parse(EPOCH)
    told = [named(first, "t1"), named(push, "t2")]
    history = [created("t1"), update(2, ("main", ZERO, "a"), transaction="t2.1")]
    assert check_chains(told, {1: history}) == []
    other = [created("t1"), update(2, ("main", ZERO, "a"), transaction="t9")]
    assert [each.fault for each in check_chains(told, {1: other})] == [Fault.GHOST, Fault.LOST]


def named(operation: Operation, transaction: str) -> Operation:
    return replace(operation, transaction=transaction)


def test_identical_pushes_with_different_outcomes_are_distinguished() -> None:
    """Two clients delete the same ref, and only one of the deletions takes effect."""
    lines = """
    A 0–1 create =committed v1
    A 2–3 push main:none→a =committed v2
    B 4–5 push main:a→none =unknown
    C 4–5 push main:a→none =committed v3
    """
    assert faults(lines, [created(), MAIN_A, update(3, ("main", "a", ZERO))]) == []


@pytest.mark.parametrize(
    ("answer", "kinds", "expected"),
    [
        ("unknown", ["delete"], []),
        ("unknown", [], []),
        ("unknown", ["delete", "create", "delete"], [Fault.GHOST, Fault.GHOST]),
        ("aborted", ["delete"], [Fault.GHOST]),
        ("rejected", ["delete"], [Fault.GHOST]),
        ("committed v2", ["delete"], [Fault.GHOST, Fault.LOST]),
        ("committed v2", [], [Fault.LOST]),
    ],
)
def test_only_an_unknown_deletion_may_appear_under_another_transaction(answer, kinds, expected):
    creation, deletion = parse(f"A 0–1 create =committed v1\nA 2–3 delete ={answer}")
    told = [named(creation, "t1"), named(deletion, "of-the-list")]
    history = [created("t1")]
    for version, kind in enumerate(kinds, start=2):
        history.append(replace(update(version), kind=kind))
    assert [each.fault for each in check_chains(told, {1: history})] == expected
