"""``python -m tests.longruns.nemesis --minutes M --seed S --faults all --json``: injects faults
into real processes.

Exit code 0: no violation found, and every fault fired. Exit code 1: a check failed; the data is
kept, and its path is printed.
"""

import argparse
import asyncio
import json
import shutil
import signal
import sys
import time
from pathlib import Path

from tests.longruns.nemesis.balancer import Drop
from tests.longruns.nemesis.checks.linearizability import Verdict, check
from tests.longruns.nemesis.checks.repository_model import RepositoryModel, calls_of
from tests.longruns.nemesis.faults import BROKER_KINDS, KINDS
from tests.longruns.nemesis.faulty_cluster import is_renamed, missing
from tests.longruns.nemesis.history import History, read
from tests.longruns.nemesis.lag import LAG
from tests.longruns.nemesis.repeats import REPEAT_FAULTS
from tests.longruns.nemesis.run import RunOptions, Summary, explained, new_folder, run, write
from tests.longruns.nemesis.slow_disks import SLOW_KINDS


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.longruns.nemesis", description=__doc__)
    parser.add_argument(
        "--minutes",
        type=float,
        default=10.0,
        help="of faults; starting and judging come on top (10)",
    )
    parser.add_argument(
        "--seed",
        type=int,
        default=None,
        help="which faults strike, and what clients want (from the clock)",
    )
    faults = [kind.name for kind in (*KINDS, *BROKER_KINDS, *SLOW_KINDS)]
    faults += [*(drop.value for drop in Drop), LAG, *REPEAT_FAULTS]
    parser.add_argument("--faults", default="all", help=f"all, or some of: {', '.join(faults)}")
    parser.add_argument(
        "--no-broker",
        action="store_false",
        dest="broker",
        help="the nodes vote over HTTP, as they do by default, and the broker's faults are omitted",
    )
    parser.add_argument(
        "--placement",
        action="store_true",
        help="five nodes, three copies, renames, and changing members",
    )
    parser.add_argument(
        "--long-list",
        action=argparse.BooleanOptionalAction,
        help=(
            "add 5,100 idle names, so that the list of repositories is on disk (the default "
            "with --placement)"
        ),
    )
    parser.add_argument(
        "--regions",
        action="store_true",
        help="three more nodes behind 80 ms, and cuts of their region",
    )
    parser.add_argument(
        "--outposts",
        action="store_true",
        help="--regions, and two repositories with an outpost there",
    )
    parser.add_argument(
        "--grants", action="store_true", help="grant and revoke access, with access_max_age_s = 3"
    )
    parser.add_argument(
        "--pulls", action="store_true", help="add authors and reviewers of pull requests"
    )
    parser.add_argument(
        "--pace",
        type=float,
        default=1.0,
        help="multiplies the clients' pauses, to need less processor (1)",
    )
    parser.add_argument(
        "--persons", type=int, default=6, help="clients that speak HTTP by themselves (6)"
    )
    parser.add_argument(
        "--git-users",
        type=int,
        default=1,
        help="clients that are stock git, behind a load balancer (1)",
    )
    parser.add_argument("--ssh-users", type=int, default=0, help="the same over SSH (0)")
    parser.add_argument(
        "--teammates",
        type=int,
        default=2,
        help="users of stock git who share a token and roll back (2)",
    )
    parser.add_argument(
        "--json",
        action="store_true",
        help="the summary as JSON on standard output; progress is on standard error",
    )
    parser.add_argument(
        "--judge",
        type=Path,
        metavar="HISTORY",
        help="run nothing: is this history.jsonl linearizable?",
    )
    parser.add_argument("--keep", action="store_true", help="keep the data also of a good run")
    options = parser.parse_args()
    if options.long_list and not options.placement:
        parser.error("--long-list needs --placement")
    if options.grants and (options.regions or options.outposts):
        parser.error(
            "--grants cannot be used with --regions or --outposts, "
            "which need a long access_max_age_s"
        )
    if options.judge is not None:
        return judge(options.judge)
    why = missing() if options.broker else ""
    if why:
        sys.stderr.write(f"{why}\n")
        return 2
    seed = options.seed if options.seed is not None else int(time.time())
    folder = new_folder()
    run_options = RunOptions(
        folder,
        options.minutes * 60,
        seed,
        options.faults.split(","),
        options.persons,
        options.git_users,
        ssh_users=options.ssh_users,
        teammates=options.teammates,
        broker=options.broker,
        placement=options.placement,
        long_list=options.placement and options.long_list is not False,
        regions=options.regions or options.outposts,
        outposts=options.outposts,
        grants=options.grants,
        pulls=options.pulls,
        pace=options.pace,
    )
    began = time.monotonic()

    def say(line: str) -> None:
        sys.stderr.write(f"[{time.monotonic() - began:6.1f}] {line}\n")

    try:
        summary = asyncio.run(_interruptible(run_options, say))
    except BaseException:
        sys.stderr.write(f"the run broke off; its data are in {folder}\n")
        raise
    write(summary, folder / "summary.json")
    sys.stdout.write(json.dumps(summary.json(), indent=2) + "\n" if options.json else told(summary))
    if summary.good and not options.keep:
        shutil.rmtree(folder)
    else:
        sys.stderr.write(
            f"data: {folder} (history.jsonl, reports.jsonl, changes.jsonl, outages.jsonl, "
            "summary.json, cluster/node-*/log; disks are images to mount)\n"
        )
    return 0 if summary.good else 1


def judge(file: Path) -> int:
    """Checks that the operations recorded by an earlier run are linearizable. Skips renamed
    repositories, because checking them also requires the history stored on each node."""
    history = History()
    history.operations += (each for each in read(file) if not is_renamed(each.repository))
    bad = 0
    for name, operations in sorted(history.by_repository().items()):
        finding = check(RepositoryModel(), calls_of(operations))
        bad += finding.verdict is not Verdict.LINEARIZABLE
        sys.stdout.write(f"{name}: {len(operations)} operations, {explained(finding)}\n")
    return int(bad > 0)


async def _interruptible(run_options: RunOptions, say: object) -> Summary:
    """Runs the nemesis. SIGTERM is handled like Ctrl-C, and stops all child processes."""
    task = asyncio.current_task()
    assert task is not None
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, task.cancel)
    return await run(run_options, say)  # type: ignore[arg-type]


def told(summary: Summary) -> str:
    """Formats the summary as text."""
    figures = {
        name: value
        for name, value in summary.json().items()
        if name not in ("faults", "bad", "faults_not_possible")
    }
    lines = [f"{name.replace('_', ' '):24} {value}" for name, value in figures.items()]
    lines += [
        f"fault {name:24} fired {each['fired']} of {each['tried']}"
        for name, each in summary.faults.items()
    ]
    lines += [f"not possible here: {each}" for each in summary.faults_not_possible]
    lines += [f"BAD {each}" for each in summary.bad] or ["no violation found"]
    return "\n".join(lines) + "\n"


if __name__ == "__main__":
    raise SystemExit(main())
