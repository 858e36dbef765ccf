"""``python -m bench.fleet``: fills a cluster with real repositories, and times the work that could
grow with their number. While clients push, it then kills, wipes, adds and drains a node, and backs
the cluster up to SeaweedFS. It fails if the cluster or a restored one lacks an acknowledged push.

    make bench-fleet ARGS="2000 --before ../old-checkout"
    make bench-fleet ARGS="2000 20000 --steps costs"
    make bench-fleet ARGS="100000 --folder /var/tmp/fleet"

With two sizes or with --before, two clusters take turns at each step. With --folder, the same
command continues where it was interrupted. Above 50,000 repositories, the default is the group of
steps "large", which repeats no long piece of work. 100,000 need about 50 GB and 8 million inodes.

CPU time is that of all nodes, their children and the command, so it includes the scrub of any node
that a row counts as scrubbing. The exit code is 1 if a node's process exceeds 500 MB, or if
everyday work costs over 1.3 times as much at the larger size.
"""

import argparse
import os
import shutil
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from tempfile import mkdtemp

from bench.fleet import backups, contents, costs, faults
from bench.fleet.cluster import python_of
from bench.fleet.fleet import Effort, Fleet
from tests.support.cluster.lab import machine, tell

COSTS = {
    "gitea": costs.gitea,
    "create": costs.create,
    "disk": costs.disk,
    "idle": costs.idle,
    "commands": costs.commands,
    "listings": costs.listings,
    "restart": costs.restart,
    "catch-up": costs.catch_up,
    "backup": backups.backup,
    "restore": backups.restore,
}
FAULTS = {
    "kill": faults.kill,
    "wipe": faults.wipe,
    "add": faults.add,
    "drain": faults.drain,
    "bucket-backup": backups.bucket_backup,
    "check": faults.check,
    "bucket-restore": backups.bucket_restore,
    "verify": faults.verify,
}
STEPS = {"fill": contents.fill} | COSTS | FAULTS
LARGE = STEPS.keys() - {"gitea", "listings", "backup", "restore"}
LARGE_ABOVE = 50_000
GROUPS = {"costs": COSTS.keys(), "faults": FAULTS.keys(), "large": LARGE}
AFTER = {"restore": "backup", "drain": "add", "bucket-restore": "bucket-backup"}
"""The steps that need another one, besides ``fill``."""
PROGRAMS = {"gitea": "gitea", "bucket-backup": "weed", "bucket-restore": "weed"}
INSTALLED = [Path(sys.prefix, name, "bin") for name in ("gitea", "seaweedfs")]

FLAT = (
    "creation",
    "first commit",
    "idle",
    "status",
    "doctor",
    "restart after a kill",
    "later backup",
)
"""The rows whose cost must not depend on the number of repositories."""
RATIO_MAX = 1.3
NODE_MB_MAX = 500


def main() -> int:
    os.environ["PATH"] += "".join(f"{os.pathsep}{folder}" for folder in INSTALLED)
    for number in (signal.SIGHUP, signal.SIGTERM):  # so that the servers are stopped
        if signal.getsignal(number) is not signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler)
    options = _options()
    folder = (options.folder or Path(mkdtemp(prefix="gitquorum-fleet-"))).absolute()
    effort = Effort(options.sample, options.rounds, options.idle_s)
    fleets = [Fleet(folder, size, None, effort) for size in options.repositories]
    if options.before:
        fleets.insert(0, Fleet(folder, fleets[0].size, options.before.resolve(), effort))

    with ExitStack() as stack:
        for fleet in fleets:
            fleet.tell(f"the files are in {fleet.folder}")
            stack.callback(fleet.cluster.stop)
        for name, step in STEPS.items():
            for fleet in fleets:
                is_repeated = options.again and name in options.steps
                if is_repeated or (name in options.needed and name not in fleet.steps):
                    fleet.run(name, step)
    if not options.folder:
        shutil.rmtree(folder)

    missed = list(_missed(fleets))
    result = {"figures": {each.title: each.summary() for each in fleets}, "missed": missed}
    lines = [*_table(fleets), f"missed goals: {'; '.join(missed) or 'none'}"]
    tell(result | machine(), options.json, "\n".join(lines))
    return 1 if missed else 0


def _missed(fleets: Sequence[Fleet]) -> Iterator[str]:
    current = [fleet.summary() for fleet in fleets if not fleet.checkout]
    for row, figures in current[-1].items():
        if any(name.startswith("node-") and mb > NODE_MB_MAX for name, mb in figures.items()):
            yield f"{row} (memory)"
        if row in FLAT and figures["cpu_s"] > RATIO_MAX * current[0].get(row, figures)["cpu_s"]:
            yield f"{row} (CPU time)"


def _table(fleets: Sequence[Fleet]) -> Iterator[str]:
    """With two clusters, the last column divides the second by the first."""
    summaries = [fleet.summary() for fleet in fleets]
    yield " " * 48 + "".join(f"{fleet.title:>14}" for fleet in fleets)
    for row, figures in summaries[-1].items():
        for index, figure in enumerate(figures):
            values = [summary.get(row, {}).get(figure, 0) for summary in summaries]
            ratio = f"{values[1] / values[0]:8.2f}" if len(values) == 2 and values[0] else ""
            cells = "".join(f"{value:14,.2f}" for value in values)
            yield f"{'' if index else row:<34}{figure:<14}{cells}{ratio}"


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("repositories", type=int, nargs="*", default=[2000], metavar="N", help="one or two sizes")
    add("--before", type=Path, metavar="CHECKOUT", help="compare with this checkout")
    add("--folder", type=Path, help="keeps the clusters and the figures for later runs")
    add("--steps", nargs="+", choices=[*GROUPS, *STEPS], default=[], help="default: all")
    add("--again", action="store_true", help="repeats the named steps, even if they are finished")
    add("--sample", type=int, default=1000, help="how many creations and first commits to time")
    add("--rounds", type=int, default=3, help="how often to repeat a short operation")
    add("--idle-s", type=float, default=60, help="how long to idle, and to leave a node dead")
    add("--json", action="store_true")
    options = parser.parse_args()

    options.repositories = sorted(set(options.repositories))
    if len(options.repositories) + bool(options.before) > 2:
        parser.error("give at most two sizes, or one size with --before")
    if min(*options.repositories, options.sample, options.rounds) < 1:
        parser.error("sizes, --sample and --rounds must be at least 1")
    if options.before and not python_of(options.before).is_file():
        parser.error(f"{options.before} must be a checkout in which make setup has run")

    options.steps = {step for name in options.steps for step in GROUPS.get(name, [name])}
    earlier = {AFTER[step] for step in options.steps & AFTER.keys()}
    default = LARGE if max(options.repositories) > LARGE_ABOVE else STEPS
    options.needed = {"fill", *earlier, *(options.steps or default)}
    for step in options.needed & PROGRAMS.keys():
        if not shutil.which(PROGRAMS[step]):
            parser.error(f"the step {step} needs {PROGRAMS[step]}; make bench-fleet installs it")
    return options


if __name__ == "__main__":
    sys.exit(main())
