"""Measures creation, renaming and startup with a long list of repositories. Fails if a figure
exceeds 1.5 times that of the shortest list. Each size has its own cluster, and the clusters are
measured in interleaved rounds.

Entries are written straight into the journals and indexes of the stopped nodes. They have no
journal rows or folders of their own, so this measures the list alone; ``bench.growth`` measures
rows and folders. Startup ends when the node has served a repository by name.
"""

import argparse
import asyncio
import os
import shutil
import statistics
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack

from bench.growth.idle import process_of
from node.cli.client.rest import request
from node.cli.deploy.local import processes
from node.config import Config
from node.storage.list_index import FOLDER
from tests.support.cluster.idle_repositories import SEED, list_idlers_in_bulk, seed
from tests.support.cluster.lab import Lab, keeping_logs, lab, machine, peak_mib, tell
from tests.support.waiting import wait

TIMEOUT_S = 300.0
BUILD_TIMEOUT_S = 3600.0
STARTS = 5
RATIO_MAX = 1.5
COMPARED = ("start_s", "memory_mb", "create_ms", "rename_ms")


def measure(clusters: Sequence[Lab], rounds: int) -> list[dict[str, float]]:
    """Returns the figures of each cluster.
    The clusters take turns, because the machine's speed drifts."""
    results = []
    for starts in zip(
        *([restart(cluster) for cluster in clusters] for _ in range(STARTS)), strict=True
    ):
        start_s, start_cpu_s = map(statistics.median, zip(*starts, strict=True))
        results.append({"start_s": start_s, "start_cpu_s": start_cpu_s})
    for cluster in clusters:
        settle(cluster)
    for what, work in (("create", _create), ("rename", _rename)) if rounds else ():
        before_s = [_cpu_s(cluster) for cluster in clusters]
        times = [
            [_timed(work, cluster, number) for cluster in clusters] for number in range(rounds)
        ]
        for figures, cluster, cpu_s, seconds in zip(
            results, clusters, before_s, zip(*times, strict=True), strict=True
        ):
            figures[f"{what}_ms"] = 1000 * statistics.median(seconds)
            figures[f"{what}_cpu_ms"] = 1000 * (_cpu_s(cluster) - cpu_s) / rounds
    for figures, cluster in zip(results, clusters, strict=True):
        figures["memory_mb"] = process_of(cluster, 1).memory_info().rss / 1e6
    return [{name: round(value, 2) for name, value in figures.items()} for figures in results]


def restart(cluster: Lab) -> tuple[float, float]:
    """Restarts node-1. Returns the elapsed time and the CPU time of its startup."""
    settle(cluster)
    processes.stop(cluster.nodes[:1], TIMEOUT_S)
    started_at = cluster.start(1)
    wait(lambda: cluster.local(1, f"/repos/{SEED}"), TIMEOUT_S, "node-1 serves")
    return time.monotonic() - started_at, _cpu_s(cluster)


def _create(cluster: Lab, number: int) -> None:
    cluster.create(f"timed/r{number}")


def _rename(cluster: Lab, number: int) -> None:
    answer = request(
        cluster.node(1).url,
        "POST",
        f"/repos/timed/r{number}/rename",
        body={"to": f"timed/renamed-{number}"},
    )
    assert answer.status == 200, answer


def _add_names(cluster: Lab, numbers: range, *, build: bool) -> dict[str, float]:
    """Adds the entries.
    With ``build``, node-1 builds its index of the list again, and the cost of that is returned."""
    settle(cluster)
    processes.stop(cluster.nodes, TIMEOUT_S)
    began_at = time.monotonic()
    first = cluster.node(1)
    if build:
        shutil.rmtree(first.data / FOLDER, ignore_errors=True)
    asyncio.run(
        list_idlers_in_bulk([Config.from_file(node.config) for node in cluster.nodes], numbers)
    )
    os.sync()  # otherwise the timed fsyncs would wait for these files
    figures = {"seed_s": time.monotonic() - began_at}
    started_at = cluster.start(1)
    wait(lambda: cluster.local(1, f"/repos/{SEED}"), BUILD_TIMEOUT_S, "node-1 has its index", 0.5)
    if build:
        figures |= {"index_s": time.monotonic() - started_at, "index_cpu_s": _cpu_s(cluster)}
        figures["index_peak_mib"] = peak_mib(process_of(cluster, 1).pid)
    figures["data_mb"] = sum(path.stat().st_size for path in first.data.rglob("*.sqlite")) / 1e6
    for node in cluster.nodes[1:]:
        processes.start(node)
    return {name: round(value, 1) for name, value in figures.items()}


def _timed(work: Callable[[Lab, int], None], cluster: Lab, number: int) -> float:
    began_at = time.monotonic()
    work(cluster, number)
    return time.monotonic() - began_at


def _cpu_s(cluster: Lab) -> float:
    return float(sum(process_of(cluster, 1).cpu_times()[:4]))


def settle(cluster: Lab) -> None:
    """Waits until all nodes have the newest list, and have had time to sync it."""
    cluster.wait_well(TIMEOUT_S)
    wait(
        lambda: all(
            request(node.url, "GET", "/-/trash", timeout_s=TIMEOUT_S).ok for node in cluster.nodes
        ),
        TIMEOUT_S,
        "lists",
    )
    time.sleep(3)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sizes", type=int, nargs="+", default=[10_000, 1_000_000])
    parser.add_argument(
        "--rounds",
        type=int,
        default=200,
        help="creations and renames; 0 measures only start and memory",
    )
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=3)
    parser.add_argument(
        "--build",
        action="store_true",
        help="also measure how long a node takes to build the list's index",
    )
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    with ExitStack() as stack:
        sizes = sorted(options.sizes)
        clusters = []
        added = []
        for size in sizes:
            cluster = stack.enter_context(lab(nodes=options.nodes))
            clusters.append(cluster)
            stack.enter_context(keeping_logs(cluster))
            seed(cluster)
            sys.stderr.write(f"adding {size:,} entries\n")
            added.append(_add_names(cluster, range(size), build=options.build) if size else {})
        results = measure(clusters, options.rounds)
        for size, measured, seeded in zip(sizes, results, added, strict=True):
            figures = {"repositories": size, **measured, **seeded, **machine()}
            tell(
                figures,
                options.json,
                ", ".join(f"{name} {value}" for name, value in figures.items()),
            )
        missed = {
            name
            for each in results
            for name in COMPARED
            if each.get(name, 0) > RATIO_MAX * results[0].get(name, 0)
        }
        if missed:
            sys.exit(
                f"more than {RATIO_MAX} times the figure of the shortest list: "
                f"{', '.join(sorted(missed))}"
            )


if __name__ == "__main__":
    main()
