"""Seeded simulation of whole clusters: random faults, then calm, and the laws checked at every step (``schedule.py``).

A failure names its seed and the command that replays it, line by line: ``python -m tests.simulation.replay --seed N``. ``make
test-simulation`` runs many more schedules. Old seeds mean nothing after a change of the generator. So a bug that a seed once
found is kept as a planted bug (``planted/catalogue.py``), which the simulation must find again.
"""

import os
import subprocess
import sys

import pytest

from tests.simulation.fleet import OF_REGIONS, replay_command, run, run_block
from tests.simulation.replay import replay
from tests.simulation.schedule import REGION_SEEDS

SECONDS_MAX = 40.0
"""A busy machine runs fewer schedules, but the same ones in the same order."""


@pytest.mark.parametrize("schedules", [1000, pytest.param(3000, marks=[pytest.mark.slow, pytest.mark.long])])
def test_random_schedules_keep_the_laws(schedules: int) -> None:
    report = run(schedules, seconds_max=SECONDS_MAX)
    sys.stdout.write(f"{report.as_json()}\n")
    assert not report.failures, [f"{text}; replay: {replay_command(seed)}" for seed, text in report.failures]
    assert report.schedules >= 100
    assert not report.silent, report.silent
    assert set(report.outcomes) == {"committed", "aborted", "rejected", "unknown"} or report.schedules < 2000
    assert report.outcomes["committed"] > report.schedules
    assert report.reads > report.schedules / 3


def test_a_bounded_read_is_no_older_than_it_says() -> None:
    report = run_block(range(REGION_SEEDS, REGION_SEEDS + 40))
    assert not report.failures, report.failures
    assert all(report.fired[kind] for kind in OF_REGIONS)


def test_the_same_seed_is_the_same_schedule_whatever_the_hash_seed() -> None:
    """Two processes with different string hashes: the order of sets and dictionaries must not decide anything."""
    seeds = [str(seed) for seed in range(40)]
    command = [sys.executable, "-m", "tests.simulation.replay", "--hash", "--seed", *seeds]
    traces = [
        subprocess.run(command, env={**os.environ, "PYTHONHASHSEED": hashed}, capture_output=True, text=True, check=True).stdout
        for hashed in ("0", "4711")
    ]
    assert traces[0] == traces[1]
    assert len(set(traces[0].split())) == len(seeds)


def test_running_a_seed_twice_gives_the_same_trace_and_outcomes() -> None:
    assert replay(7) == replay(7)
    assert run_block([7]).as_json() == run_block([7]).as_json()


def test_a_seed_can_be_looked_at(request: pytest.FixtureRequest) -> None:
    """Prints one schedule line by line: pytest tests/simulation -k looked --seed N -s"""
    _, broken = replay(int(request.config.getoption("--seed")), aloud=True)
    assert broken is None, broken
