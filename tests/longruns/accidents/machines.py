"""Drives a cluster that ``setup`` has founded and grown. Each machine is a folder that stands for
``/``.

A command sees only the files of its own machine. The machine's checks, its users and systemd are
replaced.
"""

import os
import re
import shutil
from contextlib import contextmanager
from unittest.mock import patch

from node.cli.client.errors import Exit
from node.cli.command.setup import setup
from node.cli.deploy.credential_store import CredentialStore
from node.cli.deploy.local import processes
from node.cli.deploy.local.home import ClusterNode, Home
from node.cli.deploy.setup import service
from tests.longruns.accidents.deployment import Deployment, Result, Violation


class Service(ClusterNode):
    """A node as systemd knows it. Its process and its log are hidden from commands."""

    @property
    def url(self):
        return f"https://127.0.0.1:{self.port}"

    @property
    def root(self):
        return self.folder.parents[1]

    @property
    def process(self):
        return self.root / "process.json"

    @property
    def log(self):
        return self.root / "log"


class Machines(Deployment):
    def __init__(self, home):
        super().__init__(home)
        self._members = []
        self._all = []
        self._stores = {}
        self._port = 0
        self._here = None

    @contextmanager
    def with_systemd(self):
        verbs = {
            verb: lambda verb=verb: self._systemctl(verb) for verb in ("start", "stop", "restart")
        }
        user = {name: lambda: (os.getuid(), os.getgid()) for name in ("make_user", "user_ids")}
        with (
            patch.multiple(service, **verbs, **user, ask=lambda *_: ""),
            patch.object(setup, "check_machine", lambda *_, **__: []),
        ):
            yield self

    def _systemctl(self, verb):
        if verb != "start":
            processes.kill(self._here)
        if verb != "stop" and not processes.running(self._here):
            self.start(self._here)

    @property
    def nodes(self):
        return list(self._members)

    def found(self, port, option, count):
        self._port = port
        first = self._new_machine()
        self._members.append(first)
        result = self.paste(f"gitquorum setup --url {first.url} --admin ada", first)
        if result.code or not self.grow(count):
            raise Violation(f"the cluster was not set up: {result.err}")

    def grow(self, total):
        while len(self._members) < total:
            node = self._new_machine()
            invited = self.run("node", "add", node.id, "--url", node.url)
            if invited.code:
                return False
            self._members.append(node)
            if self.paste(invited.out, node).code:
                return False
        return True

    def _new_machine(self):
        name = f"node-{len(self._all) + 1}"
        node = Service(
            name, self._port + len(self._all), self.home.folder.with_name(name) / "srv/gitquorum"
        )
        self._all.append(node)
        self._install(node)
        return node

    def _install(self, node):
        (node.root / "etc/systemd/system").mkdir(parents=True)

    def destroy(self, node):
        processes.kill(node)
        shutil.rmtree(node.root)

    def crash(self, node):
        processes.kill(node)
        self.record(f"killed {node.id}")

    def remove(self, node, via, *, keep_running):
        if self.run("node", "remove", node.id, "--yes", "--node", via.id).code:
            return False
        if not keep_running:
            processes.kill(node)
        return True

    def close(self):
        for node in self._all:
            if node.root.exists():
                processes.kill(node)

    def run(self, *arguments):
        """Runs a command on the machine of the node that it asks, or else on the first that
        works."""
        asked = (
            self.node(arguments[arguments.index("--node") + 1]) if "--node" in arguments else None
        )
        return self.paste(
            " ".join(("gitquorum", *map(str, arguments))), asked or (self.running or self.nodes)[0]
        )

    def doctor(self, rng):
        return self.paste(
            "gitquorum doctor --json",
            rng.choice([node for node in self.nodes if node.config.exists()]),
        )

    def take(self, step):
        node = self.node(step["node"])
        if not node.config.exists() or (
            step["command"] == "systemctl start gitquorum" and processes.running(node)
        ):
            return False
        result = self.paste(step["command"], node)
        if result.code:
            raise Violation(
                f"doctor's command failed on {node.id}: {step['command']}: {result.err}"
            )
        return True

    def paste(self, line, node=None):
        """Runs a command on the given machine, or on that of the previous command. If it prints the
        commands that replace machines, they are run on new ones."""
        here = self._here = node or self._here
        self.record(f"on {here.id}:")
        if verb := re.fullmatch(r"systemctl (\w+) gitquorum", line):
            self.record(f"$ {line}")
            self._systemctl(verb[1])
            return Result(0, "", "")
        with patch.dict(
            os.environ, GITQUORUM_SYSTEM_ROOT=str(here.root), GITQUORUM_HOME=str(here.folder)
        ):
            result = super().paste(line)
        self._stores.clear()
        if not result.code:
            removed = re.search(r" node remove (\S+)", line)
            if removed:
                self._members = [each for each in self._members if each.id != removed[1]]
        if not result.code and " node replace " in line:
            joins = re.findall(r"^gitquorum setup --join .*", result.out, re.MULTILINE)
            for name, join in zip(re.findall(r"(?<= )node-\d+", line), joins, strict=True):
                self._install(self.node(name))
                joined = self.paste(join, self.node(name))
                # A node that waits for its peers refers to doctor.
                if joined.code not in (Exit.OK, Exit.UNAVAILABLE):
                    return joined
            self._here = here
        return result

    def _operator(self, node):
        return self._stores.setdefault(node.id, CredentialStore(Home(node.folder))).operator()
