"""``python -m tests.stateful [--only SUBJECT] [--seed N] [--scenarios N | --minutes N | --quick]
[--shrink] [--without FIX...]``, or ``--replay STEP...``"""

import argparse
import gc
import os
import sys
import time
import traceback
from collections import Counter
from dataclasses import dataclass, field

from tests.longruns.accidents.deployment import Violation
from tests.stateful.fixes import FIXES
from tests.stateful.machine import SUBJECTS, explore, replay
from tests.stateful.scenario import Scenario, Step

EXTRA_SCENARIOS_MAX = 10
"""A run continues for up to this many scenarios while a rule or a situation is missing."""
DIRECTED_STEPS = 40
PROGRAM = "python -m tests.stateful"
SUBJECT_OF = {rule: subject for subject in SUBJECTS.values() for rule in subject.rules}


@dataclass
class Report:
    """What a run has done for one subject."""

    subject: type[Scenario]
    skipped: list[str] = field(default_factory=list)
    quick: bool = False
    """Whether the run is a single scenario that tries every rule once."""
    counts: Counter[str] = field(default_factory=Counter)
    steps: list[Step] = field(default_factory=list)
    """The steps of the last scenario."""
    trace: list[str] = field(default_factory=list)
    """Its requests and commands."""
    scenarios: int = 0
    spent_s: float = 0.0

    @property
    def missing(self):
        wanted = () if self.skipped else (*self.subject.rules, *self.subject.situations)
        return [name for name in wanted if not self.counts[name]]

    @property
    def command(self):
        return f"{PROGRAM} --replay {' '.join(map(repr, self.steps))}"


def main():
    parser = argparse.ArgumentParser(
        prog=PROGRAM, description="Runs the property test of stored data and of rights."
    )
    parser.add_argument(
        "--only", choices=SUBJECTS, help="Test one subject. By default, they share the time."
    )
    parser.add_argument(
        "--seed",
        type=int,
        help="Default: 0. With --without, the default is to repeat the rule that detects the bug.",
    )
    parser.add_argument(
        "--scenarios", type=int, help="Run at least this many scenarios of each subject."
    )
    parser.add_argument("--minutes", type=float, default=0, help="Run for at least this long.")
    parser.add_argument(
        "--quick",
        action="store_true",
        help="Try every rule once. Some may have nothing to work on.",
    )
    parser.add_argument(
        "--shrink",
        action="store_true",
        help="Shorten a failing sequence. This takes up to five minutes.",
    )
    parser.add_argument(
        "--replay",
        nargs="+",
        type=_step,
        metavar="STEP",
        help="Take these steps, and print every request.",
    )
    parser.add_argument(
        "--skip",
        nargs="+",
        default=(),
        choices=SUBJECT_OF,
        metavar="RULE",
        help="Skip these steps, to look past a finding.",
    )
    parser.add_argument(
        "--without",
        nargs="+",
        choices=FIXES,
        metavar="FIX",
        help="Remove each fix in turn, and succeed if a step then fails.",
    )
    options = parser.parse_args()
    if options.replay:
        return _replay(options.replay, Report(SUBJECT_OF[options.replay[0].rule], options.skip))
    if options.without:
        return max(_find_failure(FIXES[name], options) for name in options.without)
    options.seed = options.seed or 0
    subjects = {name: each for name, each in SUBJECTS.items() if options.only in (None, name)}
    return _test(
        {name: Report(each, options.skip, options.quick) for name, each in subjects.items()},
        options,
    )


def _test(reports, options):
    began_at = time.perf_counter()
    try:
        for report in _turns(reports.values(), options):
            _explore(report, options)
            _print_progress(report, time.perf_counter() - began_at)
    except Exception as error:
        _print_failure(report, error, report.trace[-40:])
        return 1
    for subject, report in reports.items():
        _print(f"{subject}: {report.scenarios} scenarios in {report.spent_s:.0f} s")
        _print(
            *(
                f"{report.counts[name]:7,} {name}"
                for name in sorted({*report.counts, *report.missing})
            )
        )
    _print(
        f"seed {options.seed}: no finding in {time.perf_counter() - began_at:.0f} s "
        f"({sum(os.times()[:4]):.0f} s of CPU)"
    )
    missing = [name for report in reports.values() if not report.quick for name in report.missing]
    if missing:
        _print(f"FAILED, because these never took effect: {', '.join(missing)}")
    return bool(missing)


def _turns(reports, options):
    """Yields the report of the subject that is to run its next scenario, until the run is
    complete."""
    ends_at = time.perf_counter() + options.minutes * 60

    def is_due(report):
        if report.quick:
            return not report.scenarios
        enough = (options.scenarios or report.subject.scenarios_min) + (
            EXTRA_SCENARIOS_MAX if report.missing else 0
        )
        return report.scenarios < enough or time.perf_counter() < ends_at

    while due := list(filter(is_due, reports)):
        yield min(due, key=lambda report: report.spent_s)


def _explore(report, options):
    report.scenarios += 1
    began_at = time.perf_counter()
    explore(f"{options.seed} {report.scenarios}", report, shrink=options.shrink)
    gc.collect()
    report.spent_s += time.perf_counter() - began_at


def _replay(steps, report):
    try:
        replay(steps, report)
    except Exception as error:
        _print_failure(report, error, report.trace)
        return 1
    _print(*report.trace)
    return 0


def _find_failure(fix, options):
    """Looks for steps that fail without the fix, and checks that they pass with it."""
    report = Report(SUBJECT_OF[fix.scenario], options.skip)
    try:
        with fix.planted():
            if options.seed is None:
                replay([Step(fix.scenario, seed) for seed in range(DIRECTED_STEPS)], report)
            for _ in () if options.seed is None else _turns([report], options):
                _explore(report, options)
    except Violation as violation:
        replay(report.steps, Report(report.subject))
        _print(
            f"without {fix.name}, step {len(report.steps)} ({report.steps[-1]}) fails: {violation}"
        )
        return False
    _print(f"without {fix.name}, no step fails")
    return True


def _print_progress(report, elapsed_s):
    subject = next(name for name, each in SUBJECTS.items() if each is report.subject)
    missing = ", ".join(report.missing) or "nothing"
    sys.stderr.write(
        f"{elapsed_s:.0f} s: scenario {report.scenarios} of {subject} has ended, "
        f"after {report.counts['(steps)']:,} steps in all; still missing: {missing}\n"
    )


def _print_failure(report, error, trace):
    _print(*trace, "".join(traceback.format_exception(error, limit=-4)))
    _print(f"FAILED after {report.counts['(steps)']:,} steps. To repeat it:", report.command)


def _step(text):
    rule, _, seed = text.partition(":")
    if rule not in SUBJECT_OF or not seed.isdecimal():
        raise argparse.ArgumentTypeError(
            f"{text} is not RULE:SEED; the rules are {', '.join(sorted(SUBJECT_OF))}"
        )
    return Step(rule, int(seed))


def _print(*lines):
    sys.stdout.write("".join(f"{line}\n" for line in lines))
    sys.stdout.flush()


if __name__ == "__main__":
    if os.environ.get("PYTHONHASHSEED") != "0":  # the order of sets must be the same in every run
        os.execve(sys.executable, sys.orig_argv, os.environ | {"PYTHONHASHSEED": "0"})
    sys.exit(main())
