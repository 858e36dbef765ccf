"""Measures how latency and the number of copies affect a small push and an ``ls-remote``. Prints medians of interleaved rounds.

All nodes share this machine's processors, so more copies cost more here than on machines of their own.

    .venv/bin/python -m bench.curves [--broker direct] [--rounds 30] [--svg docs/curves.svg] [--json]
"""

import argparse
import json
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from statistics import median

from bench.cases import Case, Work, ls_remote, push_on_the_wire
from bench.compare import measure, server_of
from bench.plot import Chart, svg
from tests.support.cluster.distance import Distance, apart
from tests.support.cluster.lab import lab, machine

ROUND_TRIPS_MS = (0, 2, 20, 80)
COPIES = (1, 3, 5)
CASES: dict[str, Case] = {"small push": push_on_the_wire, "ls-remote": partial(ls_remote, tags=100)}


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.curves", description="What distance and copies cost.")
    parser.add_argument("--broker", default="local", choices=("local", "direct"))
    parser.add_argument("--rounds", type=int, default=30)
    parser.add_argument("--svg", type=Path, metavar="FILE", help="draw the curves into this file")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds is 1 or more")
    with tempfile.TemporaryDirectory(prefix="gitquorum-curves-") as folder:
        charts = {
            "round trip between nodes, ms": by_distance(Path(folder), options.broker, options.rounds),
            "copies": by_copies(Path(folder), options.broker, options.rounds),
        }
    if options.svg:
        options.svg.write_text(svg(charts))
    lines = [json.dumps({"ms": charts, **machine()})] if options.json else _table(charts)
    sys.stdout.writelines(f"{line}\n" for line in lines)
    return 0


def by_distance(folder: Path, broker: str, rounds: int) -> Chart:
    with lab(broker, access="tokens") as cluster, apart(cluster) as distance:
        server = server_of(cluster, folder)
        return {
            name: _medians({ms: _at(distance, ms, case(server)) for ms in ROUND_TRIPS_MS}, rounds)
            for name, case in CASES.items()
        }


def by_copies(folder: Path, broker: str, rounds: int) -> Chart:
    with ExitStack() as stack:
        servers = {count: server_of(stack.enter_context(lab(broker, count, access="tokens")), folder) for count in COPIES}
        return {name: _medians({count: case(servers[count]) for count in COPIES}, rounds) for name, case in CASES.items()}


def _at(distance: Distance, round_trip_ms: int, works: Iterator[Work]) -> Iterator[Work]:
    """Yields each workload with the given round-trip time, after the messages of the previous workload have arrived."""
    for work in works:
        time.sleep(distance.round_trip_s)
        distance.round_trip_s = round_trip_ms / 1000
        yield work


def _medians(works: Mapping[int, Iterator[Work]], rounds: int) -> dict[int, float]:
    return {point: round(1000 * median(seconds), 1) for point, seconds in measure(works, rounds).items()}


def _table(charts: Mapping[str, Chart]) -> Iterator[str]:
    for axis, chart in charts.items():
        yield f"{axis:30}" + "".join(f"{point:10}" for point in next(iter(chart.values())))
        for name, curve in chart.items():
            yield f"  {name:28}" + "".join(f"{ms:7.1f} ms" for ms in curve.values())


if __name__ == "__main__":
    sys.exit(main())
