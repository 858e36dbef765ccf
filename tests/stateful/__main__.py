"""``python -m tests.stateful [--seed N] [--scenarios N | --minutes N] [--shrink]``, or ``--replay STEP...``"""

import argparse
import gc
import itertools
import os
import sys
import time
import traceback
from collections import Counter
from dataclasses import dataclass, field

from tests.stateful.machine import explore, replay
from tests.stateful.rules import RULES, SITUATIONS
from tests.stateful.scenario import Step

SCENARIOS = 3
EXTRA_SCENARIOS_MAX = 10
"""A run continues for up to this many scenarios while a rule or a situation is missing."""


@dataclass
class Report:
    counts: Counter[str] = field(default_factory=Counter)
    steps: list[Step] = field(default_factory=list)
    """The steps of the last scenario."""
    trace: list[str] = field(default_factory=list)
    """Its requests and commands."""
    skipped: list[str] = field(default_factory=list)

    @property
    def missing(self):
        return [] if self.skipped else [name for name in (*RULES, *SITUATIONS) if not self.counts[name]]


def main():
    parser = argparse.ArgumentParser(prog="python -m tests.stateful", description="Runs the property test of stored data.")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--scenarios", type=int, default=SCENARIOS, help="Run at least this many scenarios.")
    parser.add_argument("--minutes", type=float, default=0, help="Run for at least this long.")
    parser.add_argument("--shrink", action="store_true", help="Shorten a failing sequence. This takes up to five minutes.")
    parser.add_argument("--replay", nargs="+", type=_step, metavar="STEP", help="Take these steps, and print every request.")
    parser.add_argument(
        "--without", nargs="+", default=(), choices=RULES, metavar="RULE", help="Skip these steps, to look past a finding."
    )
    options, report, began_at = parser.parse_args(), Report(), time.perf_counter()
    report.skipped = options.without
    try:
        if options.replay:
            replay(options.replay, report)
            _print(*report.trace)
            return 0
        _run(options, report, began_at + options.minutes * 60)
    except Exception as error:
        _print(*report.trace[0 if options.replay else -40 :], "".join(traceback.format_exception(error, limit=-4)))
        _print(f"FAILED after {report.counts['(steps)']:,} steps and {time.perf_counter() - began_at:.0f} s. To repeat it:")
        _print(f"{parser.prog} --replay {' '.join(map(repr, report.steps))}")
        return 1
    _print(*(f"{report.counts[name]:7,} {name}" for name in sorted({*report.counts, *report.missing})))
    _print(f"seed {options.seed}: no finding in {time.perf_counter() - began_at:.0f} s ({sum(os.times()[:4]):.0f} s of CPU)")
    if report.missing:
        _print(f"FAILED, because these never took effect: {', '.join(report.missing)}")
    return bool(report.missing)


def _run(options, report, ends_at):
    for number in itertools.count(1):
        explore(f"{options.seed} {number}", report, shrink=options.shrink)
        gc.collect()
        enough = options.scenarios + (EXTRA_SCENARIOS_MAX if report.missing else 0)
        if number >= enough and time.perf_counter() >= ends_at:
            return


def _step(text):
    rule, _, seed = text.partition(":")
    if rule not in RULES or not seed.isdecimal():
        raise argparse.ArgumentTypeError(f"{text} is not RULE:SEED; the rules are {', '.join(sorted(RULES))}")
    return Step(rule, int(seed))


def _print(*lines):
    sys.stdout.write("".join(f"{line}\n" for line in lines))
    sys.stdout.flush()


if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":  # the order of sets must be the same in every run
        os.execve(sys.executable, sys.orig_argv, os.environ | {"PYTHONHASHSEED": "0"})
    sys.exit(main())
