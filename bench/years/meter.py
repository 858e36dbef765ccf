"""Measures the time, the CPU time and the memory of one operation."""

import json
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import psutil

from node.cli.deploy.local import processes
from tests.support.cluster.harness import git_environment, run
from tests.support.cluster.lab import Lab, peak_mib

Figures = dict[str, float]

TIMEOUT_S = 1800.0
_RESET_PEAK = "5"
_PARENT = """
import resource, subprocess, sys
subprocess.run(sys.argv[1:], stdout=sys.stderr, check=True)
print(list(resource.getrusage(resource.RUSAGE_CHILDREN)[:3]))"""
"""A child's peak memory starts at that of its parent, so the command gets a small parent."""


@contextmanager
def measuring(cluster: Lab, number: int) -> Iterator[Figures]:
    """Fills the figures when the block ends. The memory is that of the node with this number."""
    process = processes.running(cluster.node(number))
    if process:
        Path(f"/proc/{process.pid}/clear_refs").write_text(_RESET_PEAK)
    figures: Figures = {}
    before_s = _cpu_s(cluster)
    began_at = time.perf_counter()
    yield figures
    figures["time_s"] = time.perf_counter() - began_at
    figures["cpu_s"] = _cpu_s(cluster) - before_s
    process = processes.running(cluster.node(number))
    assert process
    figures["node_mib"] = peak_mib(process.pid)


def command(cluster: Lab, *arguments: str, shows: str = "") -> Figures:
    """Measures ``gitquorum``, which must succeed and print ``shows``."""
    folder = cluster.home.folder
    environment = git_environment(HOME=str(folder), GITQUORUM_HOME=str(folder))
    words = [sys.executable, "-c", _PARENT, sys.executable, "-P", "-m", "node", *arguments]
    with measuring(cluster, 1) as figures:
        ran = run(words, environment, folder, TIMEOUT_S)
    assert shows in ran.said, ran.said
    user_s, system_s, peak_kib = json.loads(ran.out)
    figures["cpu_s"] += user_s + system_s
    figures["command_mib"] = peak_kib / 1024
    return figures


def _cpu_s(cluster: Lab) -> float:
    total = 0.0
    for node in filter(None, map(processes.running, cluster.nodes)):
        for process in (node, *node.children(recursive=True)):
            with suppress(psutil.NoSuchProcess):
                total += sum(process.cpu_times()[:4])
    return total
