"""The cluster: five nodes from ``init --url``, with TLS, DNS names, SSH and three copies."""

import os
import subprocess
import sys
from contextlib import suppress

from node.cli.client.rest import NodeSilent, request
from tests.longruns.network.topology import HOSTS, address, inside, name, namespace
from tests.support.cluster.harness import run
from tests.support.cluster.traffic import Account, Route
from tests.support.waiting import wait

PORT = 3001
SSH_PORT = 3021
METRICS_PORT = 3101
COMMAND = (sys.executable, "-m", "node")
_SETTINGS = f'ssh_port = {SSH_PORT}\nmetrics_port = {METRICS_PORT}\nmetrics_host = "0.0.0.0"\n'


class Nodes:
    def __init__(self, folder):
        self._folder = folder
        self._processes = {}
        self.ca_file = folder / name(1) / "ca.pem"
        run(
            [*COMMAND, "init", *(f"--url={route(host).http}" for host in HOSTS)], os.environ, folder
        )
        for host in HOSTS:
            path = folder / name(host) / "node.toml"
            # A deleted repository must not move along with that of a later case.
            path.write_text(
                _SETTINGS + path.read_text().replace("trash_days = 7", "trash_days = 0")
            )
            self._start(host)
        wait(lambda: all(readiness(host) == 200 for host in HOSTS), 180, "the nodes start", 0.5)
        self.account = Account(folder, self.gitquorum)

    def restart(self, host):
        self._processes[host].terminate()
        self._processes[host].wait(40)
        self._start(host)
        wait(lambda: readiness(host) == 200, what=f"node-{host} is ready again", pause_s=0.5)

    def gitquorum(self, *arguments, host=1, **options):
        """Runs the command on a node's machine."""
        command = [*inside(namespace(host)), *COMMAND, "-C", name(host), *arguments]
        return run(command, os.environ, self._folder, **options)

    def ask(self, host, method, path, body=None, **headers):
        """Returns the body of a successful REST request."""
        headers |= self.account.headers
        answer = request(route(host).http, method, path, body=body, headers=headers, timeout_s=70)
        assert answer.ok, f"{method} {path} at node-{host}: {answer.reason}"
        return answer.body

    def wait_well(self):
        wait(lambda: all(map(self._is_well, HOSTS)), 90, "all nodes are well", 0.5)

    def _is_well(self, host):
        if readiness(host) != 200:
            return False
        return all(peer["state"] == "alive" for peer in self.ask(host, "GET", "/health")["peers"])

    def _start(self, host):
        configuration = self._folder / name(host) / "node.toml"
        with (self._folder / f"node-{host}.log").open("a") as log:
            self._processes[host] = subprocess.Popen(
                [*inside(namespace(host)), *COMMAND, "serve", "--config", configuration],
                stdout=log,
                stderr=log,
            )


def route(host):
    return Route(
        f"node-{host}", f"https://{name(host)}:{PORT}", f"ssh://git@{name(host)}:{SSH_PORT}"
    )


def readiness(host):
    """Returns the status of ``/readyz``, or ``None`` if there is no answer."""
    with suppress(NodeSilent):
        return request(
            f"http://{address(host)}:{METRICS_PORT}", "GET", "/readyz", timeout_s=3
        ).status
    return None
