"""Simulates whole clusters with seeded faults and then a fault-free phase, checking invariants at
every step (``schedule.py``).

A failure reports its seed and the command that replays it:
``python -m tests.simulation.replay --seed N``. ``make test-simulation`` runs many more schedules.
When the generator changes, old seeds produce different schedules. So each bug that was ever found
is kept as a planted bug (``planted/catalogue.py``), which the simulation must find again.
"""

import os
import subprocess
import sys
from itertools import chain

import pytest

from tests.simulation.replay import replay
from tests.simulation.runner import COUNTED, ENOUGH, OF_REGIONS, Report, replay_command, run_block
from tests.simulation.schedule import HANDOVER_SEEDS, REGION_SEEDS

RARE = (111, 129, 142, 225, 265, 270, 317, 350, 443, 456, 1830)
"""These seeds trigger rare faults that the first hundred seeds miss.
An outdated list only makes the test slower."""


def test_no_kind_of_fault_breaks_an_invariant() -> None:
    report = Report()
    missing = {*COUNTED, "committed", "aborted", "rejected", "unknown"} - OF_REGIONS
    for seed in chain(RARE, range(ENOUGH)):
        report.add(run_block([seed]))
        assert not report.failures, replay_command(seed)
        missing -= {*report.fired, *report.outcomes}
        if not missing:
            break
    assert not missing
    assert report.outcomes["committed"] > report.schedules
    assert report.reads > report.schedules / 3


def test_a_bounded_read_is_no_older_than_its_reported_age() -> None:
    report = run_block(range(REGION_SEEDS, REGION_SEEDS + 8))
    assert not report.failures, report.failures
    assert all(report.fired[kind] for kind in OF_REGIONS)


def test_a_trace_depends_only_on_its_seed() -> None:
    """A second process, with a different hash seed, runs the same seeds in reverse order."""
    seeds = [*range(10), HANDOVER_SEEDS, REGION_SEEDS]
    command = [
        sys.executable,
        "-m",
        "tests.simulation.replay",
        "--hash",
        "--seed",
        *map(str, reversed(seeds)),
    ]
    hashes = subprocess.check_output(
        command, env={**os.environ, "PYTHONHASHSEED": "4711"}, text=True
    ).split()
    assert hashes[::-1] == [replay(seed)[0] for seed in seeds]
    assert len(set(hashes)) == len(seeds)


@pytest.mark.parametrize(
    "seed",
    [10868, 11717, 24077, 39057],
    ids=[
        "a prepare for a decided version",
        "a slow write of a commit",
        "a late last commit",
        "a sync outlasts the faults",
    ],
)
def test_a_node_that_catches_up_neither_delays_nor_refuses_its_push(seed):
    assert not run_block([seed]).failures


def test_a_handover_may_wait_behind_another_whose_new_voters_lag():
    assert not run_block([47368]).failures
