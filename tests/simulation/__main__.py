"""``python -m tests.simulation --schedules 100000 --workers 2``: runs schedules, shows progress,
prints the table.

Exit code 1 if an invariant was broken or a kind of fault never fired.
"""

import argparse
import json
import sys
import time
from typing import cast

from tests.simulation.runner import Report, replay_command, run
from tests.simulation.schedule import HANDOVER_SEEDS, REGION_SEEDS


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation", description=__doc__)
    parser.add_argument("--schedules", type=int, default=100_000, help="how many seeds (100000)")
    parser.add_argument("--from", dest="first", type=int, default=0, help="the first seed (0)")
    parser.add_argument("--workers", type=int, default=2, help="processes (2)")
    parser.add_argument("--seconds", type=float, default=None, help="stop after this long")
    parser.add_argument(
        "--json", action="store_true", help="print the report as JSON, and no progress"
    )
    parser.add_argument(
        "--handovers",
        action="store_true",
        help=f"only schedules with handovers: seeds from {HANDOVER_SEEDS}",
    )
    parser.add_argument(
        "--regions",
        action="store_true",
        help=f"only schedules with read replicas: seeds from {REGION_SEEDS}",
    )
    options = parser.parse_args()
    options.first += max(HANDOVER_SEEDS * options.handovers, REGION_SEEDS * options.regions)
    progress = None if options.json else Progress(options.schedules)
    report = run(
        options.schedules,
        first=options.first,
        workers=options.workers,
        seconds_max=options.seconds,
        progress=progress,
    )
    if options.json:
        json.dump(report.as_json(), sys.stdout, indent=2)
        sys.stdout.write("\n")
    else:
        sys.stdout.write("\n" + table(report, options.first))
    return 0 if report.ok else 1


class Progress:
    """A progress line, updated in place on a terminal and otherwise printed every ten seconds.
    Failures are printed at once."""

    def __init__(self, wanted: int) -> None:
        self._wanted = wanted
        self._printed_at = 0.0
        self._broken: set[int] = set()

    def __call__(self, report: Report) -> None:
        for seed, text in report.failures:
            if seed not in self._broken:
                self._broken.add(seed)
                sys.stderr.write(f"\nBROKEN {text[:400]}\n  replay: {replay_command(seed)}\n")
        terminal = sys.stdout.isatty()
        if time.monotonic() - self._printed_at < (0.5 if terminal else 10.0):
            return
        self._printed_at = time.monotonic()
        rate = report.schedules / report.seconds
        line = (
            f"{report.schedules} of {self._wanted} schedules, {rate:.0f}/s, "
            f"{len(report.failures)} broken"
        )
        sys.stdout.write(f"\r{line}  " if terminal else f"{line}\n")
        sys.stdout.flush()


def table(report: Report, first: int) -> str:
    """Formats the results of a run as text."""
    lines = [
        (
            f"{report.schedules} schedules from seed {first} in {report.seconds:.1f} s: "
            f"{report.schedules / report.seconds:.0f}/s"
        ),
        (
            "clients were told: "
            f"{', '.join(f'{count} {kind}' for kind, count in sorted(report.outcomes.items()))}"
        ),
        f"reads served: {report.reads}",
        f"history lost with destroyed disks: in {report.histories_lost} schedules",
        (
            "profiles: "
            f"{', '.join(f'{name} {count}' for name, count in sorted(report.profiles.items()))}"
        ),
        "",
    ]
    fired = cast(dict[str, int], report.as_json()["faults_fired"])
    width = max(len(name) for name in fired)
    lines += [f"{name:{width}}  {count:>9}" for name, count in fired.items()]
    lines.append("")
    lines += [f"NEVER FIRED: {name}" for name in report.silent]
    for seed, text in report.failures:
        lines += [f"BROKEN {text[:400]}", f"  replay: {replay_command(seed)}"]
    lines.append(
        "no invariant was broken"
        if not report.failures
        else f"{len(report.failures)} schedules broke an invariant"
    )
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    sys.exit(main())
