"""A cluster of any size for benchmarks and long runs. To time only the nodes, it calls the code of
``gitquorum up`` and ``start`` directly, and pushes without running git. Other tests run the real
command through ``harness.Cluster``.

The cluster uses a temporary folder and free loopback ports. Leaving the ``with`` block stops every
process.
"""

import json
import os
import shutil
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Literal

from node.cli.client.rest import LOCAL, NodeSilent, acting_with, request
from node.cli.command.local.up import UpOptions, up
from node.cli.command.output import Output
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local import brokers, docker, processes
from node.cli.deploy.local.down import down
from node.cli.deploy.local.home import Cluster, ClusterNode, Home
from node.cli.deploy.local.init import port_offset
from node.cli.deploy.local.start import READY_TIMEOUT_S
from node.cli.deploy.running.waiting import why_not_ready
from node.cli.diagnose.drill.doubts import NodeHistory
from node.cli.diagnose.drill.push import Client, Fate, Pushed
from node.cli.diagnose.drill.targets import Target
from tests.support.cluster.harness import free_port_range
from tests.support.cluster.tls_cluster import TlsCluster
from tests.support.waiting import wait

PUSH_TIMEOUT_S = 10.0


class Lab:
    """Three nodes, numbered from 1."""

    def __init__(self, home: Home, cluster: Cluster) -> None:
        self.home = home
        self.cluster = cluster
        self.nodes = cluster.nodes

    def node(self, number: int) -> ClusterNode:
        return self.nodes[number - 1]

    def create(self, name: str) -> str:
        answer = request(self.node(1).url, "POST", "/repos", body={"repo_id": name})
        assert answer.status == 201, answer
        return name

    def client(self, number: int, repository: str, timeout_s: float = PUSH_TIMEOUT_S) -> Client:
        return Client(self.node(number).id, self.node(number).url, repository, timeout_s)

    def target(self, number: int) -> Target:
        return Target(self.node(number).id, self.node(number).url)

    def lost(self, number: int, repository: str, pushed: Iterable[Pushed]) -> int:
        """Counts the acknowledged pushes that are missing from this node's own history.

        A push needs only a quorum, so this node may lag briefly. A strong read therefore makes the
        node catch up first."""
        answer = request(self.node(number).url, "GET", f"/repos/{repository}")
        assert answer.ok, answer
        history = NodeHistory(self.target(number), repository)
        # History is backfilled after a snapshot.
        wait(history.read, 60, f"node-{number} has its whole history", 0.5)
        return len({each.new for each in pushed if each.fate is Fate.ACKNOWLEDGED} - history.oids)

    def local(self, number: int, path: str) -> dict[str, Any]:
        """Returns the response to a local read on this node, or an empty dict if the request
        fails."""
        with suppress(NodeSilent):
            answer = request(self.node(number).url, "GET", path, headers=LOCAL, timeout_s=5)
            return answer.body if answer.ok else {}
        return {}

    def kill(self, number: int) -> float:
        """Sends SIGKILL, and returns the time at which it was sent."""
        process = processes.running(self.node(number))
        assert process is not None
        at = time.monotonic()
        process.kill()
        processes.wait_gone([process], 10)
        return at

    def start(self, number: int, fault: str = "") -> float:
        """Starts the node, optionally with a fault point.
        Returns the start time, and does not wait until the node is ready."""
        before = os.environ.pop("GITQUORUM_FAULT_POINTS", None)
        try:
            if fault:
                os.environ["GITQUORUM_FAULT_POINTS"] = json.dumps([fault])
            at = time.monotonic()
            processes.start(self.node(number))
        finally:
            os.environ.pop("GITQUORUM_FAULT_POINTS", None)
            if before is not None:
                os.environ["GITQUORUM_FAULT_POINTS"] = before
        return at

    def signal(self, number: int, what: signal.Signals) -> float:
        process = processes.running(self.node(number))
        assert process is not None
        at = time.monotonic()
        process.send_signal(what)
        return at

    def fired(self, number: int) -> int:
        """Counts the triggered fault points in this node's log."""
        return self.node(number).log.read_text(errors="replace").count(" fired\n")

    def alive(self, number: int) -> bool:
        return processes.running(self.node(number)) is not None

    def wait_well(self, timeout_s: float = 60.0) -> None:
        """Waits until every node has a write quorum and can reach every peer."""
        wait(self._well, timeout_s, "the cluster is well", 0.2)

    def _well(self) -> bool:
        for number, node in enumerate(self.nodes, start=1):
            health = self.local(number, "/health")
            peers = health.get("peers", [])
            if (
                why_not_ready(node)
                or len(peers) != len(self.nodes) - 1
                or any(peer["state"] != "alive" for peer in peers)
            ):
                return False
            if health["broker"].get("fallback"):
                return False
        return True

    @property
    def broker(self) -> brokers.ClusterBroker:
        return brokers.broker_of(self.home, self.cluster)


@contextmanager
def lab(
    broker: str = "direct",
    nodes: int = 3,
    image: str = docker.IMAGE,
    access: Literal["tokens", "open"] = "open",
    patience_s: float = READY_TIMEOUT_S,
) -> Iterator[Lab]:
    """Yields a new cluster, and removes it afterwards. ``image`` is the RabbitMQ image, if the
    broker runs in Docker. If ``tokens`` is set, requests inside the block are made as an
    operator."""
    with tempfile.TemporaryDirectory(prefix="gitquorum-lab-") as folder:
        home = Home(Path(folder) / "state")
        output = Output(as_json=True)
        try:
            with acting_with(CredentialStore(home)):
                options = UpOptions(
                    nodes, free_port_range(port_offset(nodes) + 1), broker, image, access=access
                )
                try:
                    up(home, options, output, patience_s)
                    made = Lab(home, home.load())
                    made.wait_well(patience_s)
                except BaseException:
                    _keep_logs(home.load().nodes if home.exists else ())
                    raise
                yield made
        finally:
            for node in home.load().nodes if home.exists else ():
                process = processes.running(node)
                if process is not None:
                    process.send_signal(signal.SIGCONT)
            down(home, output, purge=True)


@contextmanager
def keeping_logs(cluster: Lab | TlsCluster) -> Iterator[None]:
    """Copies the nodes' logs to a new temporary folder if the block fails."""
    try:
        yield
    except BaseException:
        _keep_logs(cluster.nodes)
        raise


def _keep_logs(nodes: Iterable[ClusterNode]) -> None:
    folder = tempfile.mkdtemp(prefix="gitquorum-logs-")
    for node in nodes:
        with suppress(FileNotFoundError):
            shutil.copy(node.log, f"{folder}/{node.id}.log")
    sys.stderr.write(f"the logs are in {folder}\n")


def spread(values: Sequence[float]) -> dict[str, float]:
    """Returns the minimum, median, 99th percentile (nearest rank) and maximum."""
    ordered = sorted(values)
    rank = max(0, -(-99 * len(ordered) // 100) - 1)
    named = {
        "min": ordered[0],
        "p50": statistics.median(ordered),
        "p99": ordered[rank],
        "max": ordered[-1],
    }
    return {name: round(value, 3) for name, value in named.items()}


def peak_mib(pid: int) -> int:
    """Returns the peak resident memory of the process."""
    return int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0]) // 1024


def machine() -> dict[str, object]:
    """Returns the core count and load average, which affect the measurements."""
    return {"cores": os.cpu_count(), "load_average": [round(load, 2) for load in os.getloadavg()]}


def tell(result: dict[str, object], as_json: bool, sentence: str) -> None:
    sys.stdout.write(json.dumps(result, indent=2) + "\n" if as_json else sentence + "\n")
    sys.stdout.flush()
