"""Measures creation, renaming and startup with a long list of repositories. Fails if a figure exceeds 1.5 times that
of the shortest list.

Entries are written straight into the journals and indexes of the stopped nodes. They have no journal rows or folders of their
own, so this measures the list alone; ``bench.growth`` measures rows and folders. Startup ends when the node has served a
repository by name.
"""

import argparse
import asyncio
import os
import shutil
import statistics
import sys
import time
from collections.abc import Callable

from bench.growth.idle import process_of
from node.command.client import request
from node.command.local import processes
from node.config import Config
from node.storage.list_index import FOLDER
from tests.support.cluster.idle_repositories import SEED, list_idlers_in_bulk, seed
from tests.support.cluster.lab import Lab, keeping_logs, lab, machine, peak_mib, tell
from tests.support.waiting import wait

TIMEOUT_S, BUILD_TIMEOUT_S = 300.0, 3600.0
STARTS = 3
RATIO_MAX, COMPARED = 1.5, ("start_s", "memory_mb", "create_ms", "rename_ms")


def measure(cluster: Lab, size: int, rounds: int) -> dict[str, float]:
    def rename(n: int) -> None:
        answer = request(cluster.node(1).url, "POST", f"/repos/s{size}/r{n}/rename", body={"to": f"s{size}/renamed-{n}"})
        assert answer.status == 200, answer

    def start() -> tuple[float, float]:
        _settle(cluster)
        processes.stop(cluster.nodes[:1], TIMEOUT_S)
        started_at = cluster.start(1)
        wait(lambda: cluster.local(1, f"/repos/{SEED}"), TIMEOUT_S, "node-1 serves")
        return time.monotonic() - started_at, _cpu_s(cluster)

    figures = dict(zip(("start_s", "start_cpu_s"), sorted(start() for _ in range(STARTS))[STARTS // 2], strict=True))
    _settle(cluster)
    if rounds:
        figures |= _timed(cluster, "create", lambda n: cluster.create(f"s{size}/r{n}"), rounds)
        figures |= _timed(cluster, "rename", rename, rounds)
    figures["memory_mb"] = process_of(cluster, 1).memory_info().rss / 1e6
    return {name: round(value, 2) for name, value in figures.items()}


def _add_names(cluster: Lab, numbers: range, *, build: bool) -> dict[str, float]:
    """Adds the entries. With ``build``, node-1 builds its index of the list again, and the cost of that is returned."""
    _settle(cluster)
    processes.stop(cluster.nodes, TIMEOUT_S)
    began_at, first = time.monotonic(), cluster.node(1)
    if build:
        shutil.rmtree(first.data / FOLDER, ignore_errors=True)
    asyncio.run(list_idlers_in_bulk([Config.from_file(node.config) for node in cluster.nodes], numbers))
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


def _timed(cluster: Lab, what: str, work: Callable[[int], object], rounds: int) -> dict[str, float]:
    """The median time, and the mean CPU time of the node that receives the requests."""
    times, before_s = [], _cpu_s(cluster)
    for n in range(rounds):
        began_at = time.monotonic()
        work(n)
        times.append(time.monotonic() - began_at)
    return {f"{what}_ms": 1000 * statistics.median(times), f"{what}_cpu_ms": 1000 * (_cpu_s(cluster) - before_s) / rounds}


def _cpu_s(cluster: Lab) -> float:
    return float(sum(process_of(cluster, 1).cpu_times()[:4]))


def _settle(cluster: Lab) -> None:
    """Waits until all nodes have the newest list, and have had time to sync it."""
    cluster.wait_well(TIMEOUT_S)
    wait(
        lambda: all(request(node.url, "GET", "/-/trash", timeout_s=TIMEOUT_S).ok for node in cluster.nodes), TIMEOUT_S, "lists"
    )
    time.sleep(3)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sizes", type=int, nargs="+", default=[10_000, 1_000_000])
    parser.add_argument("--rounds", type=int, default=200, help="creations and renames; 0 measures only start and memory")
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=3)
    parser.add_argument("--build", action="store_true", help="also measure how long a node takes to build the list's index")
    parser.add_argument("--json", action="store_true")
    options, made, results = parser.parse_args(), 0, list[dict[str, float]]()
    with lab(nodes=options.nodes) as cluster, keeping_logs(cluster):
        seed(cluster)
        for size in sorted(options.sizes):
            sys.stderr.write(f"adding {size - made:,} entries\n")
            added = _add_names(cluster, range(made, size), build=options.build) if size > made else {}
            results.append(measure(cluster, size, options.rounds))
            made, figures = size, {"repositories": size, **results[-1], **added, **machine()}
            tell(figures, options.json, ", ".join(f"{name} {value}" for name, value in figures.items()))
        if missed := {name for each in results for name in COMPARED if each.get(name, 0) > RATIO_MAX * results[0].get(name, 0)}:
            sys.exit(f"more than {RATIO_MAX} times the figure of the shortest list: {', '.join(sorted(missed))}")


if __name__ == "__main__":
    main()
