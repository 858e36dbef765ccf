"""What the nodes' processes use."""

import time
from contextlib import suppress

import psutil

from node.cli.deploy.local import processes
from tests.support.cluster.lab import Lab
from tests.support.waiting import wait

IDLE_CORES = 0.15
"""Three nodes that use less than this have ended their maintenance."""


def node_processes(cluster: Lab) -> list[psutil.Process]:
    running = [process for node in cluster.nodes if (process := processes.running(node))]
    assert len(running) == len(cluster.nodes), "a node has died"
    return running


def memory_mb(cluster: Lab) -> list[float]:
    """Leaves out the workers, which never read a request's record."""
    return [process.memory_info().rss / 1e6 for process in node_processes(cluster)]


def total_cpu_s(cluster: Lab) -> float:
    """Includes the workers, and the processes that have ended."""
    total = 0.0
    for node in node_processes(cluster):
        for process in (node, *node.children(recursive=True)):
            with suppress(psutil.NoSuchProcess):
                total += sum(process.cpu_times()[:4])
    return total


def await_idle(cluster: Lab) -> None:
    def is_idle() -> bool:
        before = total_cpu_s(cluster)
        time.sleep(1)
        return abs(total_cpu_s(cluster) - before) < IDLE_CORES

    wait(is_idle, 120, "the nodes are idle", 0)
