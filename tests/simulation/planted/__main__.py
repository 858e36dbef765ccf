"""Searches for every planted bug, and prints how each was found.
Exits with 1 if any bug was not found."""

import argparse
import json
import multiprocessing
import sys
from functools import partial

from tests.simulation.planted.catalogue import CATALOGUE
from tests.simulation.planted.search import BOUND, SEEDS, SEEDS_FILE, Result, search_with


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.planted", description=__doc__)
    parser.add_argument(
        "--bound", type=int, default=BOUND, help=f"schedules for each mutation ({BOUND})"
    )
    parser.add_argument("--from", dest="first", type=int, default=0, help="the first seed (0)")
    parser.add_argument(
        "--seconds", type=float, default=float("inf"), help="processor time for each mutation"
    )
    parser.add_argument("--workers", type=int, default=2)
    parser.add_argument("--only", nargs="+", default=None, metavar="NAME")
    parser.add_argument("--random-only", action="store_true", help="skip the directed scenarios")
    parser.add_argument(
        "--record", action="store_true", help="start at the recorded seeds, and update seeds.json"
    )
    options = parser.parse_args()
    names = options.only or [mutation.name for mutation in CATALOGUE]
    survivors = []
    with multiprocessing.get_context("spawn").Pool(options.workers) as pool:
        for result in pool.imap_unordered(partial(search_with, options), names):
            sys.stdout.write(_line(result))
            sys.stdout.flush()
            if result.survived:
                survivors.append(result.name)
            elif options.record and result.seed is not None:
                SEEDS[result.name] = result.seed
                SEEDS_FILE.write_text(json.dumps(SEEDS, indent=2, sort_keys=True) + "\n")
    sys.stdout.write(
        f"{len(names) - len(survivors)} of {len(names)} found; survivors: {survivors or 'none'}\n"
    )
    return 1 if survivors else 0


def _line(result: Result) -> str:
    verdict = "SURVIVED" if result.survived else "found"
    tries = (
        f"scenario: {result.scenario}" if result.scenario else f"{result.schedules:>6} schedules"
    )
    invariant = result.broken.partition(": ")[2].removeprefix("Broken: ")
    return f"{result.name:40} {verdict:8} {tries:27} {result.seconds:6.1f} s  {invariant[:110]}\n"


if __name__ == "__main__":
    sys.exit(main())
