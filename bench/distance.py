"""Measures how the round trip between three nodes affects a small push and a list of 100 refs.

The client is beside one node, and sends git's requests without running git. The output has medians
of interleaved rounds.

    .venv/bin/python -m bench.distance [--rounds 15] [--broker direct] [--json]
"""

import argparse
import time
from collections.abc import Iterator
from statistics import median

from bench.rounds import Work, measure
from node.cli.diagnose.drill.push import ZERO, commit
from tests.support.cluster.distance import Distance, apart
from tests.support.cluster.lab import lab, machine, tell
from tests.support.cluster.people import Person
from tests.support.cluster.remote import Branch, Remote

ROUND_TRIPS_MS = (0, 2, 20, 80)
TAGS = 100


def main() -> None:
    options = _options()
    medians = {}
    with lab(options.broker, access="tokens") as cluster, apart(cluster) as distance:
        headers = {"Authorization": f"Bearer {Person.add(cluster, 'bench').token}"}
        for name, workload in (("push", pushes), ("list", listings)):
            works = workload(
                Remote(f"{cluster.node(1).url}/{cluster.create(f'bench/{name}')}.git", headers)
            )
            times = measure({ms: _at(distance, ms, works) for ms in ROUND_TRIPS_MS}, options.rounds)
            medians[name] = {ms: round(1000 * median(seconds), 1) for ms, seconds in times.items()}
    rows = {"round trip": list(ROUND_TRIPS_MS)} | {
        name: list(row.values()) for name, row in medians.items()
    }
    table = "\n".join(
        f"{name:12}" + "".join(f"{ms:8.1f} ms" for ms in row) for name, row in rows.items()
    )
    tell({"ms": medians, **machine()}, options.json, table)


def pushes(remote: Remote) -> Iterator[Work]:
    branch = Branch(remote)
    while True:
        yield branch.next_push()


def listings(remote: Remote) -> Iterator[Work]:
    remote.push([f"refs/tags/{number}" for number in range(TAGS)], ZERO, *commit(ZERO, "tagged"))
    assert remote.count_tags() == TAGS
    for push in pushes(remote):
        push()
        yield remote.count_tags


def _at(distance: Distance, round_trip_ms: int, works: Iterator[Work]) -> Iterator[Work]:
    """Yields each round with the given round-trip time, after the messages of the previous round
    have arrived."""
    for work in works:
        time.sleep(distance.round_trip_s)
        distance.round_trip_s = round_trip_ms / 1000
        yield work


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.distance", description="What distance between the nodes costs."
    )
    parser.add_argument("--broker", default="local", choices=("local", "direct"))
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds is 1 or more")
    return options


if __name__ == "__main__":
    main()
