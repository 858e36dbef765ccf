"""Runs a few seeds, and checks that some seed fails without each bug fix.
``make test-accidents`` runs many more seeds."""

import os
import subprocess
import sys

import pytest

from tests import ROOT
from tests.longruns.accidents.fixes import FIXES
from tests.longruns.accidents.seed import run

pytestmark = pytest.mark.slow


@pytest.mark.long
@pytest.mark.parametrize("seed", [11, 31, 92, 204])
def test_the_commands_suggested_by_doctor_repair_operator_errors(seed):
    report = run(seed)
    assert not report.violation, "\n".join(report.trace)
    assert any(name.startswith("advice") for name in report.counts)


@pytest.mark.long
def test_a_seed_gives_the_same_trace_in_any_process_and_after_any_other_seed():
    command = [
        sys.executable,
        "-m",
        "tests.longruns.accidents",
        "--from",
        "70",
        "--seeds",
        "1",
        "--trace",
    ]
    printed = subprocess.check_output(
        command, cwd=ROOT, env=os.environ | {"PYTHONHASHSEED": "4711"}, text=True
    )
    other = run(2)
    report = run(70, verbose=True)
    assert not other.violation
    assert not report.violation
    trace = report.trace
    assert any("node-2: {" in line for line in trace), "the trace has the logs of several nodes"
    assert printed.partition("\nseed 70: ")[0].split("\n") == "\n".join(trace).split("\n")


@pytest.mark.long
@pytest.mark.parametrize("fix", FIXES)
def test_a_simulated_run_fails_when_a_bug_fix_is_disabled(fix):
    assert not run(FIXES[fix].seed).violation
    with FIXES[fix].removed():
        assert run(FIXES[fix].seed).violation


@pytest.mark.long
@pytest.mark.parametrize("seed", [3, 8], ids=["machines", "local"])
def test_the_commands_suggested_by_doctor_work_on_real_processes(seed):
    report = run(seed, real=True)
    assert not report.violation, "\n".join(report.trace)
