"""``python -m tests.stateful.pulls [--seed N] [--steps N] [--minutes N] [--planted [BUG...]]``"""

import argparse
import asyncio
import itertools
import logging
import sys
import time
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory

import structlog

from node.service.access import authorizer
from tests.simulation.planted.planting import replaced
from tests.stateful.pulls import marks, proposals, suggestions
from tests.stateful.pulls.bugs import BUGS
from tests.stateful.pulls.oracle import Violation
from tests.stateful.pulls.run import SITUATIONS, run
from tests.stateful.pulls.steps import WEIGHTS, teamwork

STEPS = [each.__name__ for each in (*WEIGHTS, *teamwork.WEIGHTS)]
SEEDS_PER_BUG = 10
OVERTIME = 3
"""A run that still lacks a situation may take so many times its minutes."""


def main():
    parser = argparse.ArgumentParser(
        prog="python -m tests.stateful.pulls", description="Runs the property test of merges."
    )
    parser.add_argument("--seed", type=int, default=1, help="The first seed.")
    parser.add_argument("--steps", type=int, default=400, help="How many steps a seed takes.")
    parser.add_argument(
        "--minutes",
        type=float,
        help="Take further seeds for so long, and then until every situation has occurred.",
    )
    parser.add_argument(
        "--favor",
        choices=[*STEPS, marks.FAVOR, proposals.STEP, proposals.IMPORT, suggestions.STEP],
        default="",
        metavar="STEP",
        help="Take this step much more often.",
    )
    parser.add_argument(
        "--planted",
        nargs="*",
        choices=BUGS,
        metavar="BUG",
        help="Succeed if the test finds these planted bugs, or all of them.",
    )
    options = parser.parse_args()
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    with replaced(authorizer, "PAUSE_S", 0.001).planted():
        if options.planted is None:
            return _explore(options.seed, options.steps, options.minutes, options.favor)
        found = [_finds(name, options.seed, options.steps) for name in options.planted or BUGS]
    _print(f"{sum(found)} of {len(found)} planted bugs found")
    return 0 if all(found) else 1


def _run(seed, steps, favored):
    with TemporaryDirectory(prefix="gitquorum-stateful-merges-") as folder:
        return asyncio.run(run(Path(folder), seed, steps, favored))


def _explore(first_seed, steps, minutes, favored):
    began_at = time.monotonic()
    counts = Counter(dict.fromkeys([*STEPS, *SITUATIONS], 0))
    for seed in itertools.count(first_seed):
        counts.update(_run(seed, steps, favored))
        _print(f"seed {seed} has passed")
        allowed_s = 60 * (minutes or 0) * (1 if all(counts.values()) else OVERTIME)
        if time.monotonic() - began_at >= allowed_s:
            break
    taken = counts.pop("steps")
    for name, count in sorted(counts.items()):
        _print(f"{count:6} {name}")
    _print(f"{taken} steps without a violation")
    missing = [name for name, count in counts.items() if not count]
    if minutes and missing:
        _print(f"The run was too short for: {'; '.join(missing)}")
        return 1
    return 0


def _finds(name, first_seed, steps):
    with BUGS[name].planted():
        for seed in range(first_seed, first_seed + SEEDS_PER_BUG):
            try:
                _run(seed, steps, favored=BUGS[name].scenario)
            except Violation as violation:
                _print(f"found  {name}: {violation}\n       {violation.__notes__[-1]}")
                return True
    _print(f"missed {name}: {BUGS[name].removes}")
    return False


def _print(line):
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
