"""A local cluster with access control, which is managed with the real command.

``harness.Cluster`` has no accounts, and always three nodes. ``Lab`` runs no commands.
"""

import json
import os
import shlex
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import psutil

from node.cli.client.rest import request
from node.cli.deploy.local import processes
from node.cli.deploy.local.home import ClusterNode, Home
from tests.longruns.mirrors.order import Write
from tests.support.cluster.fork_server import COMMAND, ForkServer
from tests.support.cluster.harness import UP_TIMEOUT_S, Ran, free_port_range, run
from tests.support.metrics import Figures
from tests.support.waiting import wait

ADMIN = "ada"
PATIENCE_S = 90.0


class Site:
    def __init__(self, folder: Path, count: int, forks: ForkServer) -> None:
        self.home = Home(folder)
        self.token = ""
        """The token of the account ``ADMIN``."""
        self.nodes: Sequence[ClusterNode] = ()
        self._count = count
        self._base_port = free_port_range(count)
        self._forks = forks
        self._settings: dict[str, str] = {}
        self.origin = f"http://127.0.0.1:{self._base_port}"

    def found(self, *mirror_targets: str) -> None:
        self._settings["GITQUORUM_MIRROR_TARGETS"] = json.dumps(mirror_targets)
        self.cli(
            f"up --broker direct --nodes {self._count} --base-port {self._base_port} "
            f"--admin {ADMIN}"
        )
        self.nodes = self.home.load().nodes
        self.token = self.cli(f"token create client --user {ADMIN} --may all").out.split()[0]

    def cli(self, line: str, *, code: int | None = 0, stdin: str = "", token: str = "") -> Ran:
        """Runs ``gitquorum`` as an operator, or else as the owner of ``token``.
        Fails unless it exits with ``code``, if that is given."""
        environment = {**os.environ, **self._settings, "COLUMNS": "1000"}
        if token:
            environment |= {"GITQUORUM_TOKEN": token}
            command = [*COMMAND, *shlex.split(line), "--node", self.origin]
        else:
            command = [*COMMAND, "-C", str(self.home.folder), *shlex.split(line)]
        ran = self._run(command, environment, stdin)
        assert code in (None, ran.code), f"gitquorum {line} ended with {ran.code}:\n{ran.said}"
        return ran

    def _run(self, command: list[str], environment: Mapping[str, str], stdin: str) -> Ran:
        folder = self.home.folder.parent
        if stdin or not self._forks.is_ready_for(environment):
            return run(command, environment, folder, UP_TIMEOUT_S, False, stdin.encode())
        began_at = time.monotonic()
        done = self._forks.run(command, environment, folder, UP_TIMEOUT_S)
        seconds = time.monotonic() - began_at
        return Ran(done.returncode, done.stdout.decode(), done.stderr.decode(), seconds)

    def call(self, method: str, path: str, node: ClusterNode | None = None, **body: object) -> Any:
        url = (node or self.running()[0]).url
        headers = {"Authorization": f"Bearer {self.token}"}
        answer = request(url, method, path, body=body or None, headers=headers, timeout_s=60)
        assert answer.ok, (path, answer)
        return answer.body

    # ------------------------------------------------------------ nodes

    def running(self) -> list[ClusterNode]:
        return [node for node in self.nodes if processes.running(node)]

    def parent_of(self, child: psutil.Process) -> ClusterNode:
        (node,) = (node for node in self.nodes if processes.running(node) in child.parents())
        return node

    def kill(self, node: ClusterNode) -> None:
        assert processes.kill(node), f"{node.id} was not running"

    def stop(self) -> None:
        """Runs no command, because an interrupt also ends the fork server."""
        processes.stop(self.home.load().nodes if self.home.exists else (), PATIENCE_S)

    def logs(self) -> list[Path]:
        return [path for node in self.nodes for path in node.folder.glob("log*")]

    # ------------------------------------------------------------ repositories

    def url(self, name: str) -> str:
        return f"{self.origin}/{name}.git"

    def add_owner(self, owner: str) -> None:
        self.call("PATCH", "/access", **{owner: {"kind": "group"}})

    def create(self, name: str) -> None:
        self.call("POST", "/repos", repo_id=name)

    def new_token(self, label: str) -> str:
        """By default, a token of a narrower scope may not delete tags."""
        return self.cli(f"token create {label} --user {ADMIN} --may all").out.split()[0]

    def revoke(self, label: str) -> None:
        self.cli(f"token revoke {label} --user {ADMIN}")

    def refs(self, name: str) -> dict[str, str]:
        page = self.call("GET", f"/repos/{name}/refs?limit=1000")
        assert page["next"] is None, "the history has too many refs for this run"
        return {each["name"]: each["oid"] for each in page["refs"]}

    def writes(self, name: str) -> list[Write]:
        found = []
        since = 0
        while since is not None:
            page = self.call("GET", f"/repos/{name}/history?since={since}&limit=200")
            since = page["next"]
            for change in page["changes"]:
                for each in change["requests"]:
                    found += (Write(one["ref"], one["old"], one["new"]) for one in each["updates"])
        return [write for write in found if write.ref.startswith(("refs/heads/", "refs/tags/"))]

    # ------------------------------------------------------------ mirrors

    def mirrors(self) -> list[dict[str, Any]]:
        return self.call("GET", "/-/push-mirrors")["mirrors"]

    def updates(self) -> float:
        """Counts the attempts to update a target. Each begins with a request."""
        urls = (f"http://127.0.0.1:{node.metrics_port}" for node in self.nodes)
        return sum(Figures.at(url)("mirror_updates_total") for url in urls)

    def await_current(self) -> None:
        def is_current() -> bool:
            return {each["state"] for each in self.mirrors()} == {"current"}

        wait(is_current, PATIENCE_S, "the mirrors are current", 0.3)

    def await_problem(self, code: str, cure: str, doctor: str = "problem") -> None:
        """Waits for a problem with this code, which the list and ``doctor`` must show with
        ``cure``."""

        def has_problem() -> bool:
            return any(one["code"] == code for each in self.mirrors() for one in each["problems"])

        wait(has_problem, PATIENCE_S, f"a mirror reports {code}", 0.3)
        listing = self.cli("push-mirror list").out
        assert cure in " ".join(listing.split()), listing
        checks = self.doctor()
        assert any(each["state"] == doctor and cure in each["fix"] for each in checks), checks

    def await_healthy(self) -> None:
        self.await_current()
        checks = self.doctor()
        assert [each["state"] for each in checks] == ["ok"], checks

    def doctor(self) -> list[dict[str, Any]]:
        """Returns the findings on mirrors."""
        checks = self.cli("doctor --json", code=None).json()
        return [each for each in checks if each["check"] == "push mirrors"]
