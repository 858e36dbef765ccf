"""``python -m tests.simulation.exhaustive``: explores bounds, replays failures, and runs the bounds
against planted bugs."""

import argparse
import json
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from threading import Lock

from tests.simulation.exhaustive.bounds import BOUNDS, Bound
from tests.simulation.exhaustive.plants import PLANTS
from tests.simulation.exhaustive.search import Found, Search
from tests.simulation.exhaustive.space import Space
from tests.simulation.exhaustive.trace import format_trace

PROGRAM = "tests.simulation.exhaustive"

MEMORY_MIB = 6000
"""The memory limit of one search. Two of them fit into a machine with 16 GiB."""
PLAIN_SHARES = 8
"""A bound of a plain push may take this many times as long as another."""


def main(argv: Sequence[str]) -> int:
    """Returns 0 if no invariant was broken and 1 if one was. argparse exits with 2 for invalid
    arguments."""
    options = _parser().parse_args(argv)
    if options.list:
        for bound in BOUNDS.values():
            _print(f"{bound.name:22} {bound.first or bound.voters} voters; {bound.what}")
        for name, plant in PLANTS.items():
            _print(f"--plant {name:22} {plant.what}")
        return 0
    bounds = _chosen(options.bound)
    planted = PLANTS[options.plant].planted() if options.plant else nullcontext()
    if options.replay is not None:
        with planted:
            for line in format_trace(
                Space(bounds[0]), [int(turn) for turn in options.replay.split(",") if turn]
            ):
                _print(line)
        return 0
    if len(bounds) == 1:
        with planted:
            found = [Search(bounds[0]).run(options.seconds, options.memory_mib, _progress)]
    else:
        found = _in_parallel(bounds, options)
    if options.json:
        _print(json.dumps([one.as_dict() for one in found], indent=2))
    else:
        _table(found)
    for one in found:
        _explain(one, options.plant)
    return int(any(one.broken for one in found))


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog=f"python -m {PROGRAM}",
        description=(
            "Explores every interleaving of the real protocol machines within bounds, "
            "breadth first."
        ),
    )
    parser.add_argument(
        "--bound",
        action="append",
        metavar="NAME",
        help="a bound, or all or quick; may be repeated (all)",
    )
    parser.add_argument(
        "--seconds", type=float, default=1800.0, help="time limit for all bounds together (1800)"
    )
    parser.add_argument(
        "--memory-mib",
        type=int,
        default=MEMORY_MIB,
        help=f"memory limit for each bound ({MEMORY_MIB})",
    )
    parser.add_argument("--workers", type=int, default=2, help="parallel searches (2)")
    parser.add_argument(
        "--plant",
        choices=sorted(PLANTS),
        metavar="NAME",
        help="break the protocol core first; see --list",
    )
    parser.add_argument("--replay", metavar="TURNS", help="print one path step by step: 0,3,1,…")
    parser.add_argument("--json", action="store_true", help="print all counts as JSON")
    parser.add_argument("--list", action="store_true", help="list the bounds and the planted bugs")
    return parser


def _chosen(names: list[str] | None) -> list[Bound]:
    chosen: list[Bound] = []
    for name in names or ["all"]:
        if name == "all":
            chosen += BOUNDS.values()
        elif name == "quick":
            chosen += (bound for bound in BOUNDS.values() if bound.quick)
        elif name in BOUNDS:
            chosen.append(BOUNDS[name])
        else:
            raise SystemExit(
                f"no bound is called {name!r}; there are {', '.join(BOUNDS)}, all and quick"
            )
    return chosen


def _in_parallel(bounds: list[Bound], options: argparse.Namespace) -> list[Found]:
    """Runs each bound in its own process, those of a plain push first.
    When a process starts, it is allotted its shares of the remaining time."""
    bounds = sorted(bounds, key=lambda bound: (not bound.is_plain, not bound.quick))
    until = time.monotonic() + options.seconds
    left = sum(map(_shares, bounds))
    lock = Lock()

    def explore(bound: Bound) -> Found:
        nonlocal left
        with lock:
            time_left = until - time.monotonic()
            allotted = time_left * options.workers * _shares(bound) / left
            seconds = max(1.0, min(time_left, allotted))
            left -= _shares(bound)
        command = [
            sys.executable,
            "-m",
            PROGRAM,
            "--bound",
            bound.name,
            "--json",
            f"--seconds={seconds:.1f}",
        ]
        command += [
            f"--memory-mib={options.memory_mib}",
            *([f"--plant={options.plant}"] if options.plant else []),
        ]
        done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False)
        if done.returncode not in (0, 1) or not done.stdout:
            raise SystemExit(f"the search of {bound.name} ended with {done.returncode}")
        return Found(**json.loads(done.stdout)[0])

    with ThreadPoolExecutor(options.workers) as pool:
        return list(pool.map(explore, bounds))


def _shares(bound: Bound) -> int:
    return PLAIN_SHARES if bound.is_plain else 1


def _progress(found: Found) -> None:
    sys.stderr.write(
        f"{found.bound}: {found.states:,} states, {found.transitions:,} transitions, "
        f"every path of {found.depth_complete} steps explored, {found.seconds:.0f} s, "
        f"{found.memory_mib} MiB\n"
    )
    sys.stderr.flush()


def _table(found: list[Found]) -> None:
    _print(
        "| bound | explored | states | transitions | depth | at rest | settled | seconds | MiB |"
    )
    _print("|---|---|---|---|---|---|---|---|---|")
    for one in found:
        if one.broken:
            how = "BROKEN"
        elif one.complete:
            how = "complete"
        else:
            how = f"incomplete: to depth {one.depth_complete}"
        _print(
            f"| {one.bound} | {how} | {one.states:,} | {one.transitions:,} | {one.depth} | "
            f"{one.at_rest:,} | {one.settlings:,} | {one.seconds:.0f} | {one.memory_mib} |"
        )


def _explain(found: Found, plant: str | None) -> None:
    if found.broken:
        turns = ",".join(map(str, found.path))
        with_plant = f" --plant {plant}" if plant else ""
        lines = [
            (
                f"\n{found.bound}: BROKEN after {found.states:,} states, "
                f"by {len(found.path)} steps: {found.broken}"
            ),
            *found.trace,
            f"replay: python -m {PROGRAM} --bound {found.bound}{with_plant} --replay {turns}\n",
        ]
        sys.stderr.write("\n".join(lines))
    if found.surprises and not plant:
        sys.stderr.write(
            f"{found.bound}: {found.surprises} messages seemed obsolete but had an effect, "
            "and were kept\n"
        )


def _print(line: str) -> None:
    sys.stdout.write(line + "\n")


if __name__ == "__main__":
    raise SystemExit(main(sys.argv[1:]))
