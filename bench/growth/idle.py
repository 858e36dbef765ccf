"""Measures node 1's start time and disk use per repository, as the number of idle repositories
grows.

The repositories are written into the journals of the stopped nodes. Only node 1 gets their folders.
A first start lets the nodes read each other's journals; a cluster that grew by pushes has done that
long ago. Then node 1 is stopped and started, and killed and started again. A start ends when the
node accepts writes. Memory is read once the node is quiet.
"""

import asyncio
import time
from collections.abc import Iterator, Sequence

import psutil

from bench.growth.curve import Curve, Point, say
from node.cli.deploy.local import processes
from node.cli.deploy.running.waiting import why_not_ready
from node.config import Config
from tests.support.cluster.idle_repositories import Idlers, list_idlers, name_of, seed
from tests.support.cluster.lab import Lab
from tests.support.waiting import wait

TIMEOUT_S = 1800.0
QUIET_S = 6.0
"""How long a node must stay quiet. This exceeds a bookmark's delay."""
QUIET_SHARE = 0.1
"""A quiet node uses less than this share of a core."""


def measure(cluster: Lab, sizes: Sequence[int]) -> Iterator[Point]:
    configs = [Config.from_file(node.config) for node in cluster.nodes]
    idlers = Idlers(configs[0].voters)
    made = 0
    seed(cluster)
    for size in sizes:
        processes.stop(cluster.nodes, TIMEOUT_S)
        for config in configs:
            say(f"  {config.me} gets {size - made:,} repositories")
            asyncio.run(
                idlers.add(
                    config.data_dir,
                    config.me,
                    config.cluster,
                    range(made, size),
                    folders=config is configs[0],
                )
            )
            asyncio.run(list_idlers(config, range(made, size)))
        made = size
        for node in cluster.nodes:
            processes.start(node)
        cluster.wait_well(TIMEOUT_S)
        _wait_quiet([process_of(cluster, number) for number in (1, 2, 3)])
        processes.stop(cluster.nodes[:1], TIMEOUT_S)
        journal_kb = (
            sum(file.stat().st_size for file in (configs[0].data_dir / ".journal").iterdir())
            / 1000
            / size
        )
        start_s = ready_s(cluster)
        process = process_of(cluster, 1)
        _wait_quiet([process])
        memory_mb = process.memory_info().rss / 1e6
        assert cluster.local(1, f"/repos/{name_of(size - 1)}").get("version") == 2, (
            "node-1 lacks the last repository"
        )
        cluster.kill(1)
        yield {
            "start_s": start_s,
            "killed_s": ready_s(cluster),
            "memory_mb": memory_mb,
            "journal_kb": journal_kb,
        }


def ready_s(cluster: Lab) -> float:
    started_at = cluster.start(1)
    wait(lambda: why_not_ready(cluster.node(1)) is None, TIMEOUT_S, "node-1 takes writes")
    return time.monotonic() - started_at


def process_of(cluster: Lab, number: int) -> psutil.Process:
    process = processes.running(cluster.node(number))
    assert process is not None, f"node-{number} has ended"
    return process


def _wait_quiet(nodes: Sequence[psutil.Process]) -> None:
    def quiet() -> bool:
        before = _processor_s(nodes)
        time.sleep(QUIET_S)
        return _processor_s(nodes) - before < QUIET_SHARE * QUIET_S

    wait(quiet, TIMEOUT_S, "the nodes are quiet")


def _processor_s(nodes: Sequence[psutil.Process]) -> float:
    return float(sum(sum(node.cpu_times()[:2]) for node in nodes))


CURVE = Curve(
    "Idle repositories",
    (1000, 10_000),
    {
        "start_s": "Start, s",
        "killed_s": "After `kill -9`, s",
        "memory_mb": "Memory, MB",
        "journal_kb": "Journal, kB each",
    },
    measure,
)
