"""The explorer finds each planted bug, and no violation in the quick bounds.
``make test-exhaustive`` runs all bounds."""

import json
import os
import re
import subprocess
import sys
import time
from dataclasses import replace

import pytest

from tests.simulation.exhaustive.bounds import BOUNDS, Bound, Budget
from tests.simulation.exhaustive.plants import PLANTS, Plant
from tests.simulation.exhaustive.search import Search

SECONDS_MAX = 100.0
"""The limit on processor time. About ten seconds are needed."""

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

QUICK = [bound for bound in BOUNDS.values() if bound.quick]

NARROWER = {
    "found-is-aborted": {"budget": Budget(timers=2, claims=2), "settlers": (2,)},
    "lower-ballot": {"settlers": (3,)},
    "promise-not-kept": {"settlers": (3,)},
    "old-life-counted": {"apart": (1, 3)},
    "read-once": {"apart": (1, 3)},
    "any-sources": {"apart": (1, 3)},
}
"""The costlier searches leave out events that their counterexamples do not need.
The full bounds allow these runs too."""


@pytest.mark.long
@pytest.mark.parametrize("bound", QUICK, ids=lambda bound: bound.name)
def test_a_quick_search_finds_no_violation(bound: Bound) -> None:
    found = Search(bound).run(SECONDS_MAX, clock=time.process_time)
    assert not found.broken, "\n".join(found.trace)
    assert found.complete
    assert found.surprises == 0
    assert found.decided_most == len(bound.pushes)
    assert found.at_rest > 100
    assert found.settlings > 100


@pytest.mark.parametrize("plant", PLANTS.values(), ids=lambda plant: plant.name)
def test_a_planted_bug_is_found_and_replayed(plant: Plant) -> None:
    with plant.planted():
        found = Search(replace(BOUNDS[plant.bound], **NARROWER.get(plant.name, {}))).run(
            SECONDS_MAX, clock=time.process_time
        )
    assert found.broken
    assert not re.search("(Name|Attribute|Type)Error", found.broken), "the planted code is outdated"
    assert found.trace[-1] == f"     BROKEN: {found.broken}"


def test_the_search_does_not_depend_on_the_hash_seed() -> None:
    counts = []
    for seed in ("1", "2"):
        done = subprocess.run(
            [
                sys.executable,
                "-m",
                "tests.simulation.exhaustive",
                "--bound",
                "push",
                "--plant",
                "late-votes",
                "--json",
            ],
            env={**os.environ, "PYTHONHASHSEED": seed},
            capture_output=True,
            text=True,
            timeout=600,
            check=False,
        )
        assert done.returncode == 1, done.stderr
        (found,) = json.loads(done.stdout)
        counts.append(
            [found[name] for name in ("states", "transitions", "parts", "steps", "path", "trace")]
        )
        assert (
            "replay: python -m tests.simulation.exhaustive --bound push --plant "
            "late-votes --replay "
        ) in done.stderr
    assert counts[0] == counts[1]
