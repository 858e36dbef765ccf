"""The rename checker accepts every valid order of operations, and finds each planted violation."""

from dataclasses import replace

import pytest

from tests.longruns.nemesis.checks.bad_histories import parse
from tests.longruns.nemesis.checks.chains import Change, Request
from tests.longruns.nemesis.checks.linearizability import Verdict
from tests.longruns.nemesis.checks.names import check_family
from tests.longruns.nemesis.history import ZERO, Kind, Operation, Outcome, Update

FOUNDING = """
a 0–1 create =committed v1
b 0–1 create =committed v1
a 2–3 push a:none→a =committed v2
b 2–3 push b:none→b =committed v2
"""
"""The first word of each line is the name by which the client addressed the repository."""


def rename(
    name: str, to: str, start: float, renamed: str = "", outcome: Outcome = Outcome.COMMITTED
) -> Operation:
    return Operation(
        100 + int(start),
        "renamer",
        Kind.RENAME,
        name,
        1,
        start,
        start + 1,
        outcome,
        to=to,
        renamed=renamed,
    )


GIVEN_UP = [rename("a", "c", 10, "a")]
PASSED = [*GIVEN_UP, rename("b", "a", 20, "b")]
MAYBE_PASSED = [*GIVEN_UP, rename("b", "a", 20, outcome=Outcome.UNKNOWN)]
NOT_PASSED = [*GIVEN_UP, rename("b", "a", 20, outcome=Outcome.ABORTED)]


def chain(refs: str) -> list[Change]:
    """Returns a history with one push for each letter in ``refs``.
    Each push creates the ref named by its letter."""
    requests = [(), *((Update(ref, ZERO, ref),) for ref in refs)]
    return [
        Change(
            number,
            f"d{number}",
            f"d{number - 1}",
            "update" if updates else "create",
            (Request(f"t{number}", updates),),
        )
        for number, updates in enumerate(requests, start=1)
    ]


@pytest.mark.parametrize(
    ("renames", "lines", "in_a", "in_b", "expected"),
    [
        pytest.param(
            GIVEN_UP,
            "a 30–31 push x:none→x =committed v3",
            "x",
            "",
            [],
            id="a former name keeps working",
        ),
        pytest.param(
            PASSED,
            "a 30–31 push x:none→x =committed v3",
            "",
            "x",
            [],
            id="a name leads to its new holder",
        ),
        pytest.param(
            PASSED,
            "a 19–31 push x:none→x =committed v3",
            "x",
            "",
            [],
            id="a push overlaps with the rename",
        ),
        pytest.param(
            PASSED,
            "a 30–31 push x:none→x =committed v3",
            "x",
            "",
            ["a"],
            id="a push reaches the former holder",
        ),
        pytest.param(
            PASSED,
            "a 15–16 push x:none→x =committed v3",
            "",
            "x",
            ["a"],
            id="a push reaches the future holder",
        ),
        pytest.param(
            PASSED, "a 30–31 read =a:a v2", "", "", ["a"], id="a read reaches the former holder"
        ),
        pytest.param(
            PASSED, "a 30–31 read =gone", "", "", ["wrong value"], id="a name leads nowhere"
        ),
        pytest.param(
            PASSED, "a 15–16 push x:none→x =unknown", "", "x", [], id="an unknown push arrives late"
        ),
        pytest.param(
            PASSED,
            "a 30–31 push x:none→x =unknown",
            "x",
            "",
            ["a"],
            id="an unknown push reaches the former holder",
        ),
        pytest.param(
            PASSED, "a 30–31 push x:none→x =committed v3", "", "", ["lost"], id="a push is lost"
        ),
        pytest.param(
            PASSED,
            "a 19–31 push x:none→x =committed v3",
            "x",
            "x",
            ["ghost"],
            id="a push reaches both holders",
        ),
        pytest.param(
            PASSED,
            "a 30–31 push x:none→x =rejected",
            "",
            "x",
            ["ghost"],
            id="a rejected push takes effect",
        ),
        pytest.param(
            [*PASSED, rename("a", "b", 30, "a")],
            "",
            "",
            "",
            ["a"],
            id="a rename reaches the former holder",
        ),
        pytest.param(
            NOT_PASSED, "a 30–31 read =b:b v2", "", "", ["a"], id="an aborted rename takes effect"
        ),
        pytest.param(
            MAYBE_PASSED,
            "a 30–31 read =a:a v2\na 40–41 read =b:b v2",
            "",
            "",
            [],
            id="an unknown rename is late",
        ),
        pytest.param(
            MAYBE_PASSED,
            "a 30–31 read =b:b v2\na 40–41 read =a:a v2",
            "",
            "",
            ["a"],
            id="an unknown rename is undone",
        ),
        pytest.param(
            GIVEN_UP,
            "a 30–31 push x:none→x =committed v4\nc 40–41 push y:none→y =unknown",
            "yx",
            "",
            ["stale"],
            id="a later push precedes an acknowledged one",
        ),
    ],
)
def test_only_violations_are_reported(
    renames: list[Operation], lines: str, in_a: str, in_b: str, expected: list[str]
) -> None:
    """``expected`` lists the kinds of violation, followed by each repository name whose uses are
    not linearizable."""
    operations = [replace(each, repository=each.client) for each in parse(FOUNDING + lines)]
    found = check_family(
        [*operations, *renames], {"a": {1: chain(f"a{in_a}")}, "b": {1: chain(f"b{in_b}")}}
    )
    names = [
        name for name, finding in found.names.items() if finding.verdict is not Verdict.LINEARIZABLE
    ]
    assert [*(each.fault.value for each in found.violations), *names] == expected
