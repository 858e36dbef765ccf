"""A cluster that is set up as in production, with TLS, mutual TLS and SSH, on loopback."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import urllib3

from node.cli.deploy import authority
from node.cli.deploy.local import processes
from node.cli.deploy.local.home import SSH_ABOVE, ClusterNode
from tests.support.cluster.harness import free_port_range
from tests.support.waiting import wait

HOST = "127.0.0.1"


class TlsCluster:
    """The folders that ``gitquorum init --url`` makes, and their nodes."""

    def __init__(self, folder: Path, environment: Mapping[str, str], count: int) -> None:
        self._authority = folder
        self._parent = Path(tempfile.mkdtemp(dir=folder))
        self._environment = {**os.environ, **environment}
        self.https = urllib3.PoolManager(
            ca_certs=str(folder / authority.CA), timeout=60, retries=False
        )
        first = free_port_range(count)
        self.nodes = [
            ClusterNode(
                f"node-{number}", port, self._parent / f"{HOST}-{port}", f"https://{HOST}:{port}"
            )
            for number, port in enumerate(range(first, first + count), 1)
        ]

    def start(self) -> None:
        self._run("init", *(f"--url={node.url}" for node in self.nodes))
        for node in self.nodes:
            for name in (authority.CA, authority.CA_KEY):
                shutil.copy(self._authority / name, node.folder)
            authority.issue(node.folder, [HOST])
            settings = node.config.read_text().replace('"0.0.0.0"', f'"{HOST}"')
            node.config.write_text(f"ssh_port = {node.port + SSH_ABOVE}\n{settings}")
            processes.start(node, environ=self._environment)
        wait(
            lambda: all(map(self._is_ready, self.nodes)),
            120,
            "the nodes with TLS accept writes",
            0.2,
        )

    @property
    def pids(self) -> dict[ClusterNode, int]:
        """The process IDs of the running nodes."""
        return {node: process.pid for node in self.nodes if (process := processes.running(node))}

    def placement(self, name: str, token: str) -> tuple[list[ClusterNode], list[ClusterNode]]:
        """Returns the repository's voters and the other nodes, once there are both."""

        def get(node: ClusterNode, path: str) -> Any:
            headers = {"Authorization": f"Bearer {token}"}
            response = self.https.request("GET", node.url + path, headers=headers)
            assert response.status == 200, response.data
            return response.json()

        def settled() -> list[str]:
            found = get(self.nodes[0], f"/repos/{name}/voters")
            is_moving = set(found["voters"]) != set(found["target"])
            return [] if is_moving or len(found["voters"]) == len(self.nodes) else found["voters"]

        ids = wait(settled, 120, f"a node has no copy of {name}", 0.5)
        voters = [node for node in self.nodes if get(node, "/health")["node_id"] in ids]
        return voters, [node for node in self.nodes if node not in voters]

    def command(self, *arguments: str) -> Any:
        """Runs a command as an operator, and returns its result."""
        return self._run("-C", str(self.nodes[0].folder), *arguments)

    def _run(self, *arguments: str) -> Any:
        command = [sys.executable, "-P", "-m", "node", *arguments, "--json"]
        done = subprocess.run(
            command,
            cwd=self._parent,
            env=self._environment,
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode:
            raise SystemExit(f"gitquorum {' '.join(arguments)} failed: {done.stderr}{done.stdout}")
        return json.loads(done.stdout)

    def _is_ready(self, node: ClusterNode) -> bool:
        with suppress(urllib3.exceptions.HTTPError):
            return self.https.request("GET", f"{node.url}/readyz?role=write").status == 200
        return False


def create_authority(folder: Path) -> None:
    authority.create(folder)
    authority.issue(folder, [HOST])


@contextmanager
def tls_cluster(
    folder: Path, environment: Mapping[str, str], count: int = 3
) -> Iterator[TlsCluster]:
    """Runs nodes with these additional variables. ``folder`` must have an authority."""
    made = TlsCluster(folder, environment, count)
    try:
        made.start()
        yield made
    finally:
        processes.stop(made.nodes, timeout_s=30)
