"""Injects faults at an evenly spread sample of the system calls.
``make test-crash`` covers every call."""

import json
import subprocess
import sys
from collections import Counter
from operator import attrgetter
from pathlib import Path
from typing import Any

import pytest

from tests.longruns.crash.scripts import all_scripts
from tests.longruns.crash.watch import KINDS
from tests.support.marks import needs_seccomp

ROOT = Path(__file__).parents[3]
SHARE = "7/80"
QUICK = ("push-small",)
"""The scripts that run even when slow tests are skipped.
In ``push-small``, the node under test coordinates a push."""


def steps(*arguments: str) -> tuple[int, list[dict[str, Any]]]:
    command = [sys.executable, "-m", "tests.longruns.crash.steps", "--json", *arguments]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode in (0, 1), done.stderr
    assert not done.stderr, done.stderr
    return done.returncode, [json.loads(line) for line in done.stdout.splitlines()]


@pytest.mark.slow
@needs_seccomp
@pytest.mark.parametrize(
    "script",
    [
        name if name in QUICK else pytest.param(name, marks=[pytest.mark.slow, pytest.mark.long])
        for name in map(attrgetter("name"), all_scripts())
    ],
)
def test_writes_stay_durable_and_atomic_under_every_kind_of_fault(script: str) -> None:
    code, reports = steps("--script", script, "--share", SHARE)
    struck: Counter[str] = Counter()
    for report in reports:
        struck[report["fault"]] += sum(report["struck"].values())
        sys.stdout.write(
            f"{report['script']} {report['fault']}: {report['struck']} {report['outcomes']}\n"
        )
    wrong = [line for report in reports for line in report["wrong"]]
    assert not wrong, "\n".join(wrong)
    assert code == 0
    assert set(struck) == set(KINDS)
    assert all(struck.values()), f"a fault that never struck proves nothing: {struck}"
