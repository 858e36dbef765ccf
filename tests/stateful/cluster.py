"""A cluster of three nodes, as its users and its operator reach it: by HTTP, by commands, and by
its folder and its clocks."""

import errno
import json
import os
import re
import shlex
import shutil
import subprocess
import tempfile
import time
from collections.abc import Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import patch

from api.rest.repositories.idempotency import KeyMemory
from node.cli.deploy.local.home import Home
from tests.longruns.accidents.deployment import Deployment, Violation
from tests.longruns.accidents.seed import IN_MEMORY
from tests.longruns.accidents.shortcuts import shortcuts
from tests.stateful.disks import DiskSimulation
from tests.stateful.interleaving import interleaved
from tests.stateful.limits import SETTINGS, small_limits
from tests.support.backup_bucket import SECRET, backup_bucket
from tests.support.consent import reusing

NODES = ("node-1", "node-2", "node-3")
SETTLE_S = 3.0
"""The time in which the nodes notice a change of their peers."""


@dataclass(frozen=True)
class Answer:
    status: int
    body: bytes
    headers: Mapping[str, str]

    @property
    def ok(self):
        return 200 <= self.status < 300

    @property
    def json(self):
        return json.loads(self.body or b"null")

    def __str__(self):
        return f"{self.status} {self.body[:400].decode(errors='replace')}"


@contextmanager
def new_cluster():
    with (
        tempfile.TemporaryDirectory(prefix="stateful-", dir=IN_MEMORY) as folder,
        shortcuts(SETTINGS),
        small_limits(),
        backup_bucket() as bucket,
        # This cache would outlive the cluster, and seeded keys recur.
        patch.object(KeyMemory, "check", lambda *_: None),
        DiskSimulation(Home(Path(folder) / "cluster")).running() as simulation,
    ):
        yield Cluster(simulation, bucket)


class Cluster(Deployment):
    """At most one node is stopped, and at most one has a wrong clock."""

    def __init__(self, simulation, bucket):
        super().__init__(simulation.home)
        self.folder = simulation.home.folder.parent
        """The folder that holds the cluster's own folder and the backups."""
        self.bucket = bucket
        self.other_host = simulation.other_host
        self.encrypted = set()
        """The folders and buckets whose commands get the secret."""
        self.stopped = self.skewed = ""
        self._simulation = simulation
        self.token = ""
        self._nodes = {}

    def found(self):
        """Starts a new cluster. The clients' token never expires, because years may pass."""
        self.must("up", "--broker", "direct", "--admin", "ada")
        self._nodes = {node.id: node for node in self.nodes}
        self.token = self.must(
            "token", "create", "test", "--user", "ada", "--may", "all", "--days", 0, "--json"
        ).json["token"]

    def found_again(self):
        """Erases all nodes, and starts an empty cluster in their place."""
        self.correct_clock()
        self.must("down", "--purge", "--yes")
        self.stopped = ""
        self.found()

    def call(self, node, method, path, body=None, headers=None):
        """Sends a request with the token of a cluster admin.
        A body other than bytes is sent as JSON."""
        headers = {
            "Authorization": f"Bearer {self.token}",
            "Content-Type": "application/json",
            **(headers or {}),
        }
        sent = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        target = reusing(method, path)
        status, fields, received = self.request(self._nodes[node], method, target, sent, headers)
        answer = Answer(status, received, fields)
        if method != "GET" and not path.endswith("git-upload-pack"):
            shown = "" if isinstance(body, bytes) else (sent or b"")[:120].decode()
            self.record(f"{node}: {method} {path} {shown} -> {status if answer.ok else answer}")
        return answer

    def page(self, node, path):
        """Signs in with the token, and requests a page."""
        place = self._nodes[node]
        headers = {"Authorization": None, "Accept": "text/html", "Origin": place.url}
        _, fields, _ = self.request(place, "POST", "/-/sign-in", f"token={self.token}", headers)
        headers["Cookie"] = fields.get("set-cookie", "").partition(";")[0]
        status, fields, received = self.request(place, "GET", path, None, headers)
        return Answer(status, received, fields)

    @property
    def serving(self):
        return [node for node in NODES if node != self.stopped]

    @property
    def reliable(self):
        """The running nodes whose clocks are right."""
        return [node for node in self.serving if node != self.skewed]

    def run(self, *arguments):
        words = list(map(str, arguments))
        if self.encrypted.intersection(words) and "--secret-file" not in words:
            (self.folder / "secret").write_text(SECRET)
            words += ["--secret-file", self.folder / "secret"]
        return super().run(*words)

    def paste(self, line):
        """The operator and the users consent to what these commands remove."""
        may_ask = re.search(r" repo (protect|job|rename|edit) | user link | --accounts", line)
        return super().paste(f"{line} --yes" if may_ask and " -- " not in line else line)

    def operate(self, *arguments):
        """Runs a command.
        An operator's credential expires, so a majority of good clocks must be running."""
        if self.skewed:
            self.start_node()
        with patch.dict(os.environ, GITQUORUM_NODE=self.reliable[0]):
            return self.run(*arguments)

    def command(self, node, secret, *arguments):
        """Runs a command against one node.
        With a ``secret``, it runs on a user's machine, and otherwise as the operator."""
        with patch.dict(os.environ, GITQUORUM_NODE=self._nodes[node].url, GITQUORUM_TOKEN=secret):
            folder = self.folder / "laptop" if secret else self.home.folder
            return self.paste(shlex.join(("gitquorum", "-C", str(folder), *map(str, arguments))))

    def at_once(self, calls, rng):
        """Runs functions that each run a command, and returns their results.
        See ``interleaving.py``."""
        return interleaved(self._simulation.loop, calls, rng)

    def running_scheduled_backups(self):
        """In this context, the scheduled backups that the nodes begin make progress."""
        return patch.object(self._simulation, "runs_backups", True)

    def check_logs(self):
        if errors := self._simulation.errors + self._simulation.loop.problems:
            raise Violation(f"a node had an internal error: {errors[0]}")

    # ------------------------------------------------------------ faults

    def stop_node(self, node):
        self.start_node()
        self.must("kill", node)
        self.stopped = node
        time.sleep(SETTLE_S)

    def start_node(self):
        if self.stopped:
            self.must("start", self.stopped)
            self.stopped = ""
            time.sleep(SETTLE_S)

    def restart_node(self, node):
        self.must("kill", node)
        self.must("start", node)
        time.sleep(SETTLE_S)

    def delaying(self, rule):
        """In this context, ``rule(sender, to, message)`` gives each message's delay in seconds.
        ``None`` drops the message."""
        return patch.object(self._simulation.network, "rule", rule)

    def set_clock(self, node, ahead_s):
        self.correct_clock()
        self.record(f"the clock of {node} is {ahead_s:+,} s off")
        self._simulation.clocks[node].ahead_ms = ahead_s * 1000
        self.skewed = node

    def correct_clock(self):
        if self.skewed:
            self.record(f"the clock of {self.skewed} is right again")
            self._simulation.clocks[self.skewed].ahead_ms = 0
            self.skewed = ""
            time.sleep(2 * SETTLE_S)

    def skip_time(self, seconds):
        """Advances all clocks at once, because simulating the heartbeats of a year would take a
        day."""
        self.record(f"{seconds:,} s pass")
        self._simulation.loop.jump(seconds)
        time.sleep(SETTLE_S)

    @contextmanager
    def shut_down(self):
        """Stops all nodes, and starts them afterwards."""
        self.correct_clock()
        self.must("down")
        yield
        self.must("up")
        self.stopped = ""
        time.sleep(SETTLE_S)

    @contextmanager
    def full_disk(self, folder, free_bytes):
        """Lets the folder grow by only ``free_bytes``.
        A file that does not fit fails when it is synced."""
        capacity_bytes = _size_of(folder) + free_bytes
        fsync = os.fsync

        def sync(descriptor):
            path = Path(os.readlink(f"/proc/self/fd/{descriptor}"))
            if path.is_relative_to(folder) and path.is_file() and _size_of(folder) > capacity_bytes:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            fsync(descriptor)

        self.record(f"the disk of {folder.name} has room for {free_bytes:,} bytes")
        with patch.object(os, "fsync", sync):
            yield

    def copy_folder(self, source, target):
        """Replaces a folder with a copy of another, as the manual's cold copies do."""
        shutil.rmtree(target, ignore_errors=True)
        subprocess.run(["cp", "-a", source, target], check=True)


def _size_of(folder):
    return sum(file.stat().st_size for file in folder.rglob("*") if file.is_file())
