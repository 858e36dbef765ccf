"""A local cluster that the command of any checkout operates, and what its nodes use."""

import shutil
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Event, Thread

import psutil

from bench.fleet.clients import Api
from bench.real.meter import tree_s
from node.cli.client.rest import acting_with
from node.cli.deploy.local import git_credentials, grow, processes
from node.cli.deploy.local.home import ClusterNode, Home
from tests.support.cluster.harness import Ran, free_port_range, git_environment, run
from tests.support.cluster.lab import Lab, peak_mib

ADMIN = "bench"
NODES_MAX = 4
PATIENCE_S = 12 * 3600.0
REST_WINDOW_S = 2.0
REST_CORES_MAX = 0.1
REST_S_MAX = 600.0
SCRUBBING_REST_S = 10.0
"""The scrub of a large cluster may take hours."""
WATCH_S = 0.5
MB_PER_MIB = 1.048576
_RESET_PEAK = "5"


def python_of(checkout: Path) -> Path:
    """``PYTHONPATH`` would not do, because a node does not pass it on to its workers."""
    return checkout / ".venv/bin/python"


class Cluster:
    def __init__(self, folder: Path, checkout: Path | None) -> None:
        self.home = Home(folder)
        self._environment = git_environment(GITQUORUM_HOME=str(folder), HOME=str(folder.parent))
        self._program = [
            str(python_of(checkout)) if checkout else sys.executable,
            "-P",
            "-m",
            "node",
        ]
        self._killed_cpu_s = 0.0
        self._peaks_mb = dict[str, float]()

    @property
    def lab(self) -> Lab:
        return Lab(self.home, self.home.load())

    def api(self) -> Api:
        """Returns the admin's client of the running nodes."""
        urls = [node.url for node in self.lab.nodes if processes.running(node)]
        return Api(urls, git_credentials.secrets(self.home)[0])

    def command(self, *words: str | Path, **variables: str) -> Ran:
        """Runs ``gitquorum``, which must succeed."""
        command = [*self._program, *map(str, words)]
        ended = Event()
        Thread(target=self._watch, args=(command, ended), daemon=True).start()
        try:
            return run(command, self._environment | variables, self.home.folder.parent, PATIENCE_S)
        finally:
            ended.set()

    def _watch(self, command: list[str], ended: Event) -> None:
        """Notes the peak memory of the command's own process."""
        ended.wait(WATCH_S)
        with suppress(psutil.Error, OSError, IndexError, StopIteration):  # It may end at any time.
            own = next(each for each in psutil.Process().children() if _runs(each, command))
            while _runs(own, command):
                self._note_peak("command", own)
                ended.wait(WATCH_S)

    @contextmanager
    def operated(self) -> Iterator[None]:
        """Founds the cluster, or starts its nodes that are down.
        Requests in the block are made as its admin."""
        founding = self.home.folder.with_suffix(".founding")
        if founding.exists():
            self.discard()
        if not self.home.exists:
            founding.touch()
            port = str(free_port_range(NODES_MAX))
            self.command("up", "--broker", "direct", "--admin", ADMIN, "--base-port", port)
            founding.unlink()
        for node in self.lab.nodes:
            self._start(node)
        if len(self.lab.nodes) == NODES_MAX and grow.is_new(self.lab.nodes[-1]):
            self.command("up", "--broker", "direct")  # This continues an interrupted addition.
        with acting_with(self.api()):
            self.lab.wait_well(PATIENCE_S)
            yield

    def start(self, number: int) -> None:
        """Returns once all nodes can write, and trust each other."""
        self._start(self.lab.node(number))
        self.lab.wait_well(PATIENCE_S)

    def _start(self, node: ClusterNode) -> None:
        command = [*self._program, "serve", "--config", str(node.config), "--log", str(node.log)]
        processes.start(node, command, self._environment)

    def kill(self, number: int) -> None:
        process = processes.running(self.lab.node(number))
        assert process, f"node-{number} has ended by itself"
        self.peaks_mb()
        self._killed_cpu_s += tree_s(process.pid)
        self.lab.kill(number)

    def stop(self) -> None:
        if self.home.exists:
            self.command("down")

    def discard(self) -> None:
        self.stop()
        shutil.rmtree(self.home.folder, ignore_errors=True)

    # ------------------------------------------------------------ what the nodes use

    def cpu_s(self) -> float:
        """Returns the CPU time of all nodes and their children, plus a constant."""
        return self._killed_cpu_s + sum(tree_s(each.pid) for each in self._processes().values())

    def rest(self) -> None:
        """Waits until the nodes have ended their background work, or for ``REST_S_MAX``."""
        began_at = time.monotonic()
        while (waited_s := time.monotonic() - began_at) < REST_S_MAX:
            if waited_s > SCRUBBING_REST_S and self.scrubbing():
                return
            before_s = self.cpu_s()
            time.sleep(REST_WINDOW_S)
            if self.cpu_s() - before_s < REST_CORES_MAX * REST_WINDOW_S:
                return

    def scrubbing(self) -> int:
        """Counts the nodes that are scrubbing, which they begin at random times."""
        lab = self.lab
        return sum(
            lab.local(number + 1, "/scrub").get("running", 0) for number in range(len(lab.nodes))
        )

    def reset_peaks(self) -> None:
        self._peaks_mb = {"command": 0}
        for process in self._processes().values():
            Path(f"/proc/{process.pid}/clear_refs").write_text(_RESET_PEAK)

    def peaks_mb(self) -> dict[str, float]:
        """Returns the peak memory of the commands, and of each node even if it was killed."""
        for node, process in self._processes().items():
            self._note_peak(node, process)
        return dict(self._peaks_mb)

    def _note_peak(self, name: str, process: psutil.Process) -> None:
        peak_mb = peak_mib(process.pid) * MB_PER_MIB
        self._peaks_mb[name] = max(peak_mb, self._peaks_mb.get(name, 0))

    def children_mb(self) -> float:
        """Returns the highest memory that the children of one node, such as workers, have now."""
        return max(map(_children_bytes, self._processes().values())) / 1e6

    def _processes(self) -> dict[str, psutil.Process]:
        return {node.id: each for node in self.lab.nodes if (each := processes.running(node))}


def _runs(process: psutil.Process, command: list[str]) -> bool:
    with suppress(psutil.Error):
        return process.cmdline() == command
    return False


def _children_bytes(process: psutil.Process) -> int:
    total = 0
    for child in process.children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            total += child.memory_full_info().pss
    return total
