"""Synthetic workloads on gitquorum and on one ``git http-backend``, in interleaved rounds. Prints one table.

Clusters have three nodes, access rights and default settings. A whole run takes half an hour, and 15 GB of temporary space.

    .venv/bin/python -m bench.compare --only push --servers direct --rounds 30 --json
"""

import argparse
import json
import os
import random
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from statistics import median
from typing import TypeVar

from bench.cases import PUSHERS, WRITES, Server, Work, reads
from node.command.client import request
from tests.support.cluster.backend import http_backend
from tests.support.cluster.lab import Lab, lab, machine
from tests.support.cluster.stock_git import git

PLAIN, MIRRORED, DEGRADED = "http-backend", "mirrored", "one-dead"
BROKERS = {"rabbitmq": "local", "direct": "direct", DEGRADED: "local"}

SERVERS = (
    f"{MIRRORED}: git http-backend with a hook that pushes to two more; rabbitmq, direct: gitquorum with and without a broker; "
    f"{DEGRADED}: with a broker, and one node killed"
)
LEGEND = f"Each figure is a server's time divided by that of {PLAIN}, as the median of the rounds: below 1 is faster."

LATER_S = 1.2
"""Nodes sync to disk a second after a push. After long work the benchmark waits this long, so the next server is not slowed."""
LONG_S = 0.3
QUIET_S = 0.05
"""The pause before each measurement, because voters are still busy with a push when its client gets the response."""

Key = TypeVar("Key")


def main() -> int:
    options = _options()
    result = {}
    if (load := os.getloadavg()[0]) > (os.cpu_count() or 1) / 2:
        sys.stderr.write(f"this machine is busy (load {load:.1f}); the figures will say little\n")
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="gitquorum-bench-")))
        cases = {name: case for name, case in (WRITES | reads(folder / "source")).items() if options.only in name}
        git(folder, folder, "clone", "--quiet", "--bare", str(options.repository.resolve()), "source")
        backend = stack.enter_context(http_backend(folder / "backend", 4 * PUSHERS))
        servers = {PLAIN: Server(backend.create, {}, folder)}
        for name in options.servers:
            mirrored = Server(backend.create_mirrored, {}, folder)
            servers[name] = mirrored if name == MIRRORED else stack.enter_context(cluster(folder, name))
        table = sys.stderr if options.json else sys.stdout
        table.write(f"{LEGEND}\n{'':36}{''.join(f'{name:>14}' for name in servers)}\n")
        for name, case in cases.items():
            writes = name in WRITES
            works = {label: case(server) for label, server in servers.items() if writes or label != MIRRORED}
            times = result[name] = measure(works, options.rounds, LATER_S if writes else 0.0)
            table.write(f"{name:36}{''.join(f'{_cell(times, label):>14}' for label in servers)}\n")
            table.flush()
    if options.json:
        sys.stdout.write(json.dumps({"seconds": result, **machine()}, indent=1) + "\n")
    return 0


def measure(works: Mapping[Key, Iterator[Work]], rounds: int, later_s: float = 0.0) -> dict[Key, list[float]]:
    """Returns the seconds of each round, by server. The order is shuffled for each round, and a warm-up round is dropped."""
    times: dict[Key, list[float]] = {name: [] for name in works}
    for _ in range(1 + rounds):
        for name in random.sample(list(works), len(works)):
            work = next(works[name])
            time.sleep(QUIET_S)
            began = time.perf_counter()
            work()
            times[name].append(time.perf_counter() - began)
            if name in BROKERS and times[name][-1] > LONG_S:
                time.sleep(later_s)
    return {name: seconds[1:] for name, seconds in times.items()}


@contextmanager
def cluster(folder: Path, name: str) -> Iterator[Server]:
    with lab(BROKERS[name], access="tokens") as made:
        server = server_of(made, folder)
        if name == DEGRADED:
            made.kill(3)
        yield server


def server_of(cluster: Lab, folder: Path) -> Server:
    """Returns a server whose clients use node 1, with the token of the account ``bench``."""
    url = cluster.node(1).url
    assert request(url, "PATCH", "/access", body={"bench": {"kind": "user"}}).ok
    token = request(url, "POST", "/tokens", body={"for": "bench", "name": "bench", "may": "all"}).body["token"]
    headers = {"Authorization": f"Bearer {token}"}

    def create(repository: str) -> str:
        answer = request(url, "POST", "/repos", body={"repo_id": repository}, headers=headers, unknown=True)
        assert answer.status == 201, answer
        return f"{url}/{repository}.git"

    return Server(create, headers, folder)


def _cell(times: Mapping[str, list[float]], name: str) -> str:
    if name == PLAIN:
        return f"{1000 * median(times[PLAIN]):,.1f} ms"
    return f"{median(own / plain for own, plain in zip(times[name], times[PLAIN], strict=True)):.2f}×" if name in times else "-"


def _options() -> argparse.Namespace:
    names, cases = [MIRRORED, *BROKERS], [*WRITES, *reads(Path())]
    parser = argparse.ArgumentParser(prog="python -m bench.compare", description="gitquorum against git http-backend.")
    parser.add_argument("--rounds", type=int, default=15, help="how often each server does each case (15)")
    parser.add_argument("--only", default="", metavar="WORDS", help=f"the cases with these words, of: {'; '.join(cases)}")
    parser.add_argument("--servers", nargs="+", choices=names, default=names, metavar="NAME", help=f"{SERVERS} (all)")
    here = Path(__file__).parents[1]
    parser.add_argument("--repository", type=Path, default=here, help="the big one: a folder or a bundle (this checkout)")
    parser.add_argument("--json", action="store_true", help="the seconds of every round; the table goes to stderr")
    options = parser.parse_args()
    if not any(options.only in name for name in cases):
        parser.error(f"no case has {options.only!r} in its name; there are: {'; '.join(cases)}")
    if options.rounds < 1:
        parser.error("--rounds is 1 or more")
    return options


if __name__ == "__main__":
    sys.exit(main())
