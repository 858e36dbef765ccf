"""A refused push that is visible is a violation, and so is a push that makes two changes."""

from dataclasses import replace

import pytest

from tests.longruns.nemesis.checks.bad_histories import parse
from tests.longruns.nemesis.checks.chains import Fault, check_chains
from tests.longruns.nemesis.checks.linearizability import Verdict, check
from tests.longruns.nemesis.checks.pushes import check_pushes
from tests.longruns.nemesis.checks.repository_model import RepositoryModel, calls_of
from tests.longruns.nemesis.history import ZERO, Post
from tests.support.values.chains import MAIN_A, created, update

AGAIN = [MAIN_A, update(3, ("main", "a", ZERO)), update(4, ("main", ZERO, "a"))]


@pytest.mark.parametrize(
    ("lines", "chains", "expected"),
    [
        ("A 0–1 push main:none→a =rejected", {"r": [MAIN_A]}, [Fault.REFUSED_VISIBLE]),
        ("A 0–1 push main:none→a =aborted\nB 2–3 local =main:a", {}, [Fault.REFUSED_VISIBLE]),
        ("A 0–1 push main:none→a =unsent\nB 2–3 read =main:a", {}, [Fault.REFUSED_VISIBLE]),
        ("A 0–1 push main:none→a =committed", {"r": AGAIN}, [Fault.APPLIED_TWICE]),
        (
            "A 0–1 push main:none→a =unknown",
            {"r": [MAIN_A], "renamed": [MAIN_A]},
            [Fault.APPLIED_TWICE],
        ),
        ("A 0–1 push main:none→a =unknown\nB 2–3 read =main:a", {"r": [MAIN_A]}, []),
        (
            "A 0–1 push main:none→b =rejected\nB 2–3 push main:a→none =rejected",
            {"r": AGAIN[:2]},
            [],
        ),
    ],
)
def test_each_push_is_compared_with_the_reads_and_the_histories(lines, chains, expected):
    assert [each.fault for each in check_pushes(parse(lines), chains)] == expected


def test_a_repeat_with_an_unknown_outcome_owns_the_change_of_its_first_post():
    create, push = parse("A 0–1 create =committed v1\nA 2–3 push main:none→a =unknown")
    push = replace(push, transaction="of-the-repeat", posts=(Post(1), Post(2)))
    assert check_chains([create, push], {1: [created(), MAIN_A]}) == []


def test_unknown_pushes_that_were_never_seen_do_not_prolong_the_search():
    unknown = [
        f"A 2–3 push {ref}:none→{ref}{number} =unknown" for ref in "abcde" for number in range(20)
    ]
    operations = parse(
        "\n".join(["A 0–1 create =committed", *unknown, "B 4–5 read =a:a7 b:b9 c:c3 d:d4 e:e5"])
    )
    assert check(RepositoryModel(), calls_of(operations), 100).verdict is Verdict.LINEARIZABLE
