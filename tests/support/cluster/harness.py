"""A whole cluster for tests: real node processes and a real broker, run by the command
``gitquorum``, and used with stock git.

Tests start and stop everything as a user would (``up``, ``kill``, ``start``, ``broker kill`` …), in
their own folder and on their own ports. Every wait has a deadline, and a timeout reports what was
awaited. Processes are found by the cluster's folder in their command line, and then tracked by pid.
``close`` stops all of them, and fails if any is left.
"""

import asyncio
import fcntl
import io
import json
import os
import random
import re
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import chdir, contextmanager, redirect_stderr, redirect_stdout, suppress
from dataclasses import dataclass, field
from functools import cache
from itertools import count
from pathlib import Path
from typing import Any
from unittest.mock import patch

import psutil

from node.cli.client.rest import NodeAnswer, NodeSilent, request
from node.cli.deploy.local import docker
from node.cli.deploy.local.home import METRICS_ABOVE, SSH_ABOVE
from tests.support.cluster.fork_server import COMMAND, ForkServer
from tests.support.cluster.given_broker import GivenVhost
from tests.support.cluster.sources import Source
from tests.support.log_fields import flaws
from tests.support.processes import command_line, is_alive
from tests.support.waiting import wait

DEADLINE_S = 2.0
"""``Config.prepare_timeout_s``, which the tests do not change."""

ABORT_S = 0.6
"""The default of ``Config.abort_timeout_s``."""

NODES = (1, 2, 3)
READY_TIMEOUT_S = 60.0
PATIENCE_S = 60.0
"""The default timeout for waiting.
Where the product guarantees a time limit, tests assert that limit separately."""
UP_TIMEOUT_S = 300.0
"""Longer than the internal timeouts of ``gitquorum up``, so that the command can report what went
wrong."""
LOCAL = {"X-Gitquorum-Consistency": "local"}

GIT = os.environ.get("GITQUORUM_TEST_GIT", "git")
"""The git executable that clients use. The nodes use the git on ``PATH``."""
OBJECT_FORMAT = os.environ.get("GITQUORUM_TEST_OBJECT_FORMAT", "sha1")


_TXN = re.compile(r"\b\d{8}-[0-9a-f]{20}(?:\.\d+)?\b")
_numbers = count(1)
_forks = ForkServer()

_CLIENT_COMMANDS = {
    "access",
    "audit",
    "backup",
    "ca",
    "dataloss",
    "doctor",
    "group",
    "hook",
    "init",
    "key",
    "kill",
    "lfs",
    "node",
    "node-key",
    "quota",
    "repair",
    "repo",
    "restore",
    "ssh",
    "status",
    "token",
    "tx",
    "upgrade",
    "user",
    "verify",
    "whoami",
}
_SPAWNING_SUBCOMMANDS = {"export", "import", "join", "replace", "reset", "restart"}


@dataclass(frozen=True)
class Ran:
    """The result of a program."""

    code: int
    out: str
    err: str
    seconds: float

    @property
    def said(self) -> str:
        return self.out + self.err

    @property
    def transaction(self) -> str:
        """The transaction id in the program's output."""
        found = _TXN.findall(self.said)
        assert found, f"no transaction id in: {self.said}"
        return str(found[-1])

    def json(self) -> Any:
        return json.loads(self.out)


def run(
    command: list[str],
    env: Mapping[str, str],
    cwd: Path,
    timeout_s: float = 90.0,
    ok: bool = True,
    stdin: bytes = b"",
) -> Ran:
    """Runs a program to completion.
    If ``ok`` is set, a nonzero exit code fails the test and shows the output."""
    began = time.monotonic()
    done = subprocess.run(
        command,
        env=dict(env),
        cwd=cwd,
        input=stdin,
        capture_output=True,
        check=False,
        timeout=timeout_s,
    )
    return _checked(done, time.monotonic() - began, ok)


def _checked(done: subprocess.CompletedProcess[bytes], seconds: float, ok: bool) -> Ran:
    ran = Ran(
        done.returncode,
        done.stdout.decode("utf-8", "replace"),
        done.stderr.decode("utf-8", "replace"),
        seconds,
    )
    assert not ok or ran.code == 0, (
        f"{done.args} ended with {ran.code} after {seconds:.1f} s:\n{ran.said}"
    )
    return ran


def run_gitquorum(
    arguments: list[str], env: Mapping[str, str], cwd: Path, timeout_s: float, ok: bool
) -> Ran:
    """Like ``run``, for the ``gitquorum`` command. To save startup time, it runs in this process
    where that is safe, or else in a fork."""
    if not _may_run_in_process(arguments):
        if not _forks.is_ready_for(env):
            return run([*COMMAND, *arguments], env, cwd, timeout_s, ok)
        with timed() as seconds:
            done = _forks.run([*COMMAND, *arguments], env, cwd, timeout_s)
            return _checked(done, seconds(), ok)
    from node.__main__ import main

    stdin, out, err = (
        io.TextIOWrapper(io.BytesIO(), "utf-8", "replace", write_through=True) for _ in range(3)
    )
    with (
        patch.dict(os.environ, env, clear=True),
        patch("sys.stdin", stdin),
        chdir(cwd),
        timed() as seconds,
    ):
        with redirect_stdout(out), redirect_stderr(err):
            code = main(arguments)
        ran = Ran(
            int(code), out.buffer.getvalue().decode(), err.buffer.getvalue().decode(), seconds()
        )
    assert not ok or ran.code == 0, f"gitquorum {arguments} ended with {ran.code}:\n{ran.said}"
    return ran


def _may_run_in_process(arguments: list[str]) -> bool:
    """Whether the command can run in this process.
    Commands change global state, so no other thread or loop may be running."""
    while arguments[0] == "-C":
        arguments = arguments[2:]
    if arguments[0] not in _CLIENT_COMMANDS or _SPAWNING_SUBCOMMANDS.intersection(arguments):
        return False
    with suppress(RuntimeError):
        return not asyncio.get_running_loop()
    threads = [thread for thread in threading.enumerate() if not thread.daemon]
    return threads == [threading.current_thread()]


# ---------------------------------------------------------------- git


def git_environment(**more: str) -> dict[str, str]:
    """Returns an environment without the current user's settings."""
    return {
        "PATH": os.environ["PATH"],
        "HOME": "/nonexistent",
        "LC_ALL": "C",
        "GIT_CONFIG_NOSYSTEM": "1",
        "GIT_CONFIG_GLOBAL": os.devnull,
        "GIT_TERMINAL_PROMPT": "0",
        "GIT_DEFAULT_HASH": OBJECT_FORMAT,
        "GIT_AUTHOR_NAME": "Ada",
        "GIT_AUTHOR_EMAIL": "ada@example.org",
        "GIT_COMMITTER_NAME": "Ada",
        "GIT_COMMITTER_EMAIL": "ada@example.org",
        **more,
    }


def git(
    *arguments: str,
    cwd: Path,
    ok: bool = True,
    timeout_s: float = 90.0,
    stdin: bytes = b"",
    **env: str,
) -> Ran:
    """Runs stock git in an isolated environment."""
    settings = (
        "-c",
        "init.defaultBranch=main",
        "-c",
        "core.fsync=none",
        "-c",
        "gc.auto=0",
        "-c",
        "maintenance.auto=false",
    )
    return run([GIT, *settings, *arguments], git_environment(**env), cwd, timeout_s, ok, stdin)


def refs_of(listing: str) -> dict[str, str]:
    """Parses the output of ``git ls-remote`` or ``git show-ref`` into object IDs by ref.
    Omits HEAD and peeled tags."""
    pairs = (line.split() for line in listing.splitlines())
    return {ref: oid for oid, ref in pairs if ref != "HEAD" and not ref.endswith("^{}")}


class Work:
    """A working copy."""

    def __init__(self, path: Path) -> None:
        self.path = path

    @classmethod
    def init(cls, path: Path) -> Work:
        git("init", "--quiet", str(path), cwd=path.parent)
        return cls(path)

    def git(self, *arguments: str, ok: bool = True, **env: str) -> Ran:
        return git(*arguments, cwd=self.path, ok=ok, timeout_s=90.0, stdin=b"", **env)

    def commit(self, text: str = "", size: int = 200) -> str:
        """Adds one commit to the current branch, with ``size`` bytes that do not compress."""
        (self.path / "file").write_text(f"{text} {random.randbytes(size // 2).hex()}\n")
        self.git("add", "file")
        self.git("commit", "--quiet", "-m", text or "work")
        return self.tip()

    def tip(self, name: str = "HEAD") -> str:
        return self.git("rev-parse", name).out.strip()

    def refs(self) -> dict[str, str]:
        return refs_of(self.git("show-ref", ok=False).out)

    def pack(self, new: str, old: str) -> bytes:
        """Returns a pack of the objects in ``new`` but not in ``old``.
        It may contain deltas against the objects in ``old``."""
        command = [GIT, "pack-objects", "--quiet", "--thin", "--revs", "--stdout"]
        wanted = f"{new}\n^{old}\n".encode()
        done = subprocess.run(
            command,
            cwd=self.path,
            env=git_environment(),
            input=wanted,
            capture_output=True,
            check=True,
        )
        return done.stdout

    def hook(self, name: str, script: str) -> None:
        """Installs a client hook.
        ``pre-push`` runs after the refs were read and before anything is sent."""
        path = self.path / ".git" / "hooks" / name
        path.write_text(f"#!/bin/sh\n{script}\n")
        path.chmod(0o755)


# ---------------------------------------------------------------- the cluster


@dataclass
class Cluster:
    """A cluster of three nodes in ``folder/.gitquorum``.
    Methods identify a node by its number: 1, 2 or 3."""

    folder: Path
    broker: str
    """``rabbitmq`` or ``direct``."""
    source: Source | None = None
    """Where the RabbitMQ broker comes from."""
    base_port: int = 0
    settings: Mapping[str, str] = field(default_factory=dict)
    """Environment variables for every command, which the nodes inherit."""
    broken: bool = False
    """True if ``heal()`` could not restore the cluster."""
    _tainted: dict[int, str] = field(default_factory=dict)
    """Maps a node to the fault that a test has inflicted on it, such as "killed" or "paused"."""
    _broker_tainted: bool = False
    _vhost: GivenVhost | None = None
    _marks: dict[int, int] = field(default_factory=dict)

    # ------------------------------------------------------------ start and end

    def up(self) -> Ran:
        """Starts the cluster, or the parts of it that are not running.
        Tries port ranges until it finds a free one."""
        if (self.home / "cluster.json").exists():
            return self.cli("up", *self._broker_options(), timeout_s=UP_TIMEOUT_S)
        self.folder.mkdir(parents=True, exist_ok=True)
        for _ in range(5):
            self.base_port = free_port_range(len(NODES))
            ran = self.cli(
                "up",
                "--base-port",
                str(self.base_port),
                *self._broker_options(),
                ok=False,
                timeout_s=UP_TIMEOUT_S,
            )
            if ran.code == 0 or "is in use by" not in ran.err:
                break
            self.cli("down", "--purge")
        assert ran.code == 0, f"{ran.said}\n{self.logs()}"
        return ran

    def _broker_options(self) -> tuple[str, ...]:
        """Returns explicit broker options for ``up``, so that the command never falls back to
        another broker."""
        if self.source is None:
            return ("--broker", "direct")
        if self.source.kind == "url":
            self._vhost = self._vhost or GivenVhost(self.source)
            return ("--broker", self._vhost.url)
        image = ("--image", self.source.image) if self.source.image else ()
        return ("--broker", self.source.kind, *image)

    @property
    def _container(self) -> docker.Container:
        return docker.Container(self.home / "broker")

    def close(self) -> None:
        """Stops everything. Fails if a process is left, or if a log contains a secret or a field of
        an unexpected type."""
        try:
            self._end_processes()
        finally:
            if self._vhost is not None:
                self._vhost.close()
            if self.source and self.source.kind == "docker":
                left = self._container.exists()
                self._container.remove()
                assert not left, f"gitquorum down left the container {self._container.name}"
        wrong = [flaw for node in NODES for flaw in flaws(self._log(node))]
        assert not wrong, wrong[:5]

    def _end_processes(self) -> None:
        for pid in self.processes():
            _signal(pid, signal.SIGCONT)
        with suppress(AssertionError, subprocess.TimeoutExpired):
            self.cli("down", timeout_s=60)
        left = self.processes()
        for pid in left:
            _signal(pid, signal.SIGKILL)
        assert not left, f"gitquorum down left {left}"

    def heal(self) -> None:
        """Undoes a test's faults, and restores the cluster to its state right after ``up``."""
        for node, how in list(self._tainted.items()):
            if how == "paused":
                self.resume(node)
            elif how == "armed":
                self.kill(node)
        if self._broker_tainted:
            self.broker_start()
        for node in NODES:
            if self._alarmed(node):  # only a restart clears an alarm
                self.kill(node)
        if self._tainted or not self.ready():
            self.broken = True
            self.up()
            self.wait_ready()  # ``up`` returns as soon as a quorum is ready
            self.broken = False
            self._tainted.clear()
        self._marks = {node: self._log(node).stat().st_size for node in NODES}

    def _alarmed(self, node: int) -> bool:
        try:
            return bool(self.get(node, "/health").body["problem"].startswith("alarm"))
        except NodeSilent:
            return False

    def ready(self) -> bool:
        """Whether every node can reach a write quorum and every peer."""
        for node in NODES:
            try:
                ready = self.get(node, "/readyz?role=write")
                health = self.get(node, "/health")
            except NodeSilent:
                return False
            if not ready.ok or any(peer["state"] != "alive" for peer in health.body["peers"]):
                return False
            if health.body["broker"].get("fallback") and not self._broker_tainted:
                return False
        return True

    def wait_ready(self) -> None:
        """Waits until no node suspects a peer.
        A node stays suspected for a while after it has started or resumed."""
        wait(self.ready, READY_TIMEOUT_S, "every node trusts its peers", 0.1)

    # ------------------------------------------------------------ the command

    @property
    def home(self) -> Path:
        return self.folder / ".gitquorum"

    def cli(
        self,
        *arguments: str,
        ok: bool = True,
        timeout_s: float = 60.0,
        env: Mapping[str, str] | None = None,
    ) -> Ran:
        """Runs ``gitquorum …`` on this cluster.
        The cluster has no access control, so that tests need no accounts."""
        kept = {
            name: value for name, value in os.environ.items() if not name.startswith("GITQUORUM_")
        }
        given = {"COLUMNS": "200", "GITQUORUM_ACCESS": "open"}
        given["GITQUORUM_PLAINTEXT"] = "true"  # a remote broker may lack TLS
        # A repack caused by an earlier test could trigger a later test's fault point.
        given["GITQUORUM_JOIN_PACKS"] = "0"
        given["GITQUORUM_TRASH_DAYS"] = "0"  # tests expect a deletion to free the disk
        given["GITQUORUM_OUTAGE_WAIT_S"] = "0"  # a test of a refusal should not wait for it
        environment = {**kept, **given, **self.settings, **(env or {})}
        return run_gitquorum(
            ["-C", str(self.home), *arguments], environment, self.folder, timeout_s, ok
        )

    def status(self) -> dict[str, Any]:
        found: dict[str, Any] = self.cli("status", "--json").json()
        return found

    def tx_show(self, txn: str, node: int) -> dict[str, Any]:
        """Runs ``tx show`` against one node."""
        shown: dict[str, Any] = self.cli("tx", "show", txn, "--node", str(node), "--json").json()
        return shown

    # ------------------------------------------------------------ failures

    def tainted(self, node: int) -> None:
        """Marks the node as killed.
        Tests call this if they kill a node without using ``kill()``."""
        self._tainted[node] = "killed"

    def kill(self, *nodes: int) -> None:
        """Sends SIGKILL to all these nodes at once, as ``gitquorum kill`` does."""
        for node in nodes:
            self._tainted[node] = "killed"
        pids = [self.pid(node) for node in nodes]
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        for pid in pids:
            wait(lambda pid=pid: not is_alive(pid), PATIENCE_S, f"pid {pid} ends")

    def start(self, *nodes: int) -> None:
        """Starts killed nodes in parallel, and returns when they are serving."""
        if len(nodes) == 1:
            self.cli("start", str(nodes[0]), timeout_s=UP_TIMEOUT_S)
        else:
            self.up()
        for node in nodes:
            self._tainted.pop(node, None)

    def arm(self, fault: str, *nodes: int) -> None:
        """Restarts these nodes with an armed fault point (node/common/fault_points.py), and waits
        until all are ready."""
        self.start_with({"GITQUORUM_FAULT_POINTS": json.dumps([fault])}, *nodes)

    def start_with(self, env: Mapping[str, str], *nodes: int) -> None:
        """Restarts these nodes with settings for this test only, and waits until the cluster is
        ready."""
        self.kill(*nodes)
        self.cli("up", *self._broker_options(), env=env, timeout_s=UP_TIMEOUT_S)
        for node in nodes:
            self._tainted[node] = "armed"
        self.wait_ready()

    def fired(self, node: int, fault: str) -> int:
        """How often this fault has fired since the test began."""
        return self.log(node).count(f"fault {fault} fired")

    def pause(self, node: int) -> None:
        """Pauses the node with SIGSTOP."""
        self._tainted[node] = "paused"
        os.kill(self.pid(node), signal.SIGSTOP)

    def resume(self, node: int) -> None:
        os.kill(self.pid(node), signal.SIGCONT)
        self._tainted.pop(node, None)

    def unread_connections(self, node: int) -> int:
        """Counts the connections from this process on which the node has unread bytes.
        Ignores peer connections."""
        port = self.base_port + node - 1
        mine = {each.laddr.port for each in psutil.Process().net_connections("tcp")}
        rows = (line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:])
        return sum(
            local.endswith(f":{port:04X}")
            and int(remote[-4:], 16) in mine
            and state == "01"
            and int(queues[-8:], 16) > 0
            for _, local, remote, state, queues, *_ in rows
        )

    def will_be_paused(self, *nodes: int) -> str:
        """Returns a shell command that pauses these nodes, for use in a git hook."""
        for node in nodes:
            self._tainted[node] = "paused"
        return "kill -STOP " + " ".join(str(self.pid(node)) for node in nodes)

    def will_be_killed(self, *nodes: int) -> str:
        """Returns a shell command that kills these nodes, for use in a git hook."""
        for node in nodes:
            self._tainted[node] = "killed"
        return "kill -KILL " + " ".join(str(self.pid(node)) for node in nodes)

    def broker_kill(self) -> None:
        """Runs ``gitquorum broker kill``, which sends SIGKILL to the broker's process or
        container."""
        self._broker_tainted = True
        self.cli("broker", "kill")

    def broker_start(self) -> None:
        self.cli("broker", "start", timeout_s=UP_TIMEOUT_S)
        self._broker_tainted = False

    def pid(self, node: int) -> int:
        """The pid of the node's process, which must be running."""
        config = str(self.home / f"node-{node}" / "node.toml")
        psutil.process_iter.cache_clear()  # a cached process may have had the same ID
        found = [process for process in psutil.process_iter() if config in command_line(process)]
        pids = {process.pid for process in found}
        # A forked child shows the node's command line until it executes git, and may already have
        # exited.
        own = [process.pid for process in found if _parent(process) not in {0, *pids}]
        assert len(own) == 1, f"node-{node} runs {len(own)} times"
        return own[0]

    def processes(self) -> list[int]:
        """The pids of nodes and broker, including helpers."""
        home = str(self.home)
        return [
            process.pid
            for process in psutil.process_iter()
            if any(home in word for word in command_line(process)) or _cwd(process).startswith(home)
        ]

    # ------------------------------------------------------------ HTTP

    def url(self, node: int, name: str = "") -> str:
        """The URL of a node, or of a repository on it."""
        base = f"http://127.0.0.1:{self.base_port + node - 1}"
        return f"{base}/{name}.git" if name else base

    def metrics_url(self, node: int) -> str:
        return f"http://127.0.0.1:{self.base_port + METRICS_ABOVE + node - 1}"

    def get(self, node: int, path: str, **headers: str) -> NodeAnswer:
        return request(
            self.url(node),
            "GET",
            path,
            headers={k.replace("_", "-"): v for k, v in headers.items()},
            timeout_s=15,
        )

    def local(self, node: int, path: str) -> NodeAnswer:
        """Reads ``path`` from the node's local state, without a query to its peers."""
        return request(self.url(node), "GET", path, headers=LOCAL, timeout_s=15)

    def post(
        self,
        node: int,
        path: str,
        body: Mapping[str, Any],
        headers: Mapping[str, str] | None = None,
    ) -> NodeAnswer:
        return request(self.url(node), "POST", path, body=body, headers=headers, timeout_s=15)

    def create(self, node: int = 1, label: str = "r") -> str:
        """Creates an empty repository; returns its name."""
        name = f"{label}/{self.broker}-{next(_numbers)}"
        body = {"repo_id": name}
        if OBJECT_FORMAT != "sha1":
            body["object_format"] = OBJECT_FORMAT
        answer = self.post(node, "/repos", body)
        assert answer.status == 201, answer
        return name

    def clone(self, node: int, name: str, path: Path, *options: str) -> Work:
        git("clone", "--quiet", *options, self.url(node, name), str(path), cwd=path.parent)
        return Work(path)

    def ls_remote(self, node: int, name: str) -> dict[str, str]:
        """The refs that a git client sees."""
        return refs_of(git("ls-remote", self.url(node, name), cwd=self.folder).out)

    def refs(self, node: int, name: str) -> dict[str, str]:
        """Returns the refs from this node's local state, as reported by the API."""
        found: dict[str, str] = {}
        path: str | None = f"/repos/{name}/refs?limit=1000"
        while path is not None:
            answer = self.local(node, path)
            assert answer.ok, answer
            found |= {ref["name"]: ref["oid"] for ref in answer.body["refs"]}
            cursor = answer.body["next"]
            path = cursor and f"/repos/{name}/refs?limit=1000&cursor={cursor}"
        return found

    def replicas(self, node: int, name: str) -> dict[int, dict[str, Any]]:
        """Returns each replica's state as ``node`` sees it, without a majority query.
        An unknown repository has no replicas."""
        try:
            answer = self.local(node, f"/repos/{name}/replicas")
        except NodeSilent:
            return {}
        assert answer.status in (200, 404), answer
        return {int(each["node_id"][-1]): each for each in answer.body.get("replicas", [])}

    def history(self, node: int, name: str) -> list[dict[str, Any]]:
        """Every committed change in this node's own journal."""
        changes: list[dict[str, Any]] = []
        while True:
            answer = self.local(node, f"/repos/{name}/history?since={len(changes)}&limit=200")
            assert answer.ok, answer
            changes += answer.body["changes"]
            if answer.body["next"] is None:
                return changes

    def version(self, node: int, name: str) -> int:
        return int(self.local(node, f"/repos/{name}").body["version"])

    def agree(self, name: str, *nodes: int, timeout_s: float = PATIENCE_S) -> int:
        """Waits until the replicas on ``nodes`` are up to date and have equal digests and
        histories. Returns their version."""
        asked = nodes or NODES
        histories: list[list[tuple[int, str, list[str]]]] = []

        def history_of(node: int) -> list[tuple[int, str, list[str]]]:
            changes = self.history(node, name)
            return [(change["version"], change["digest"], txns_of(change)) for change in changes]

        def equal() -> bool:
            seen = self.replicas(asked[0], name)
            if {seen[node]["state"] for node in asked if node in seen} != {"current"}:
                return False
            if len({seen[node]["digest"] for node in asked}) != 1:
                return False
            histories[:] = [history_of(node) for node in asked]
            # A change may be decided between two of these requests.
            longest = max(histories, key=len)
            assert all(history == longest[: len(history)] for history in histories), histories
            return all(history == longest for history in histories)

        wait(equal, timeout_s, f"{name} current and equal on {asked}")
        return len(histories[0])

    def agree_on_absence(self, name: str) -> None:
        """Waits until every node's local state shows that the repository does not exist."""
        for node in NODES:

            def gone(node: int = node) -> bool:
                return self.local(node, f"/repos/{name}").status == 404

            wait(gone, PATIENCE_S, f"node-{node} knows that {name} is gone")

    # ------------------------------------------------------------ the disk

    def bare(self, node: int, name: str) -> Path:
        """Returns the repository's folder.
        First makes the node update the folder, which may otherwise lag by seconds (F2)."""
        if self._tainted.get(node) != "paused":
            with suppress(NodeSilent):
                self.local(node, f"/repos/{name}")
        return self.folder_of(node, name)

    def folder_of(self, node: int, name: str) -> Path:
        """Like ``bare``, but without contacting the node."""
        return self.home / f"node-{node}" / "data" / f"{name}.git"

    def disk_refs(self, node: int, name: str) -> dict[str, str]:
        """The refs that stock git finds in the bare repository."""
        return refs_of(git("show-ref", cwd=self.bare(node, name), ok=False).out)

    def leftovers(self, node: int, *, stage: bool = True) -> set[str]:
        """Returns files that should be gone when the node is idle: quarantines, trash, temporary
        files and downloads. The staged packs of an applied change are deliberately kept for a
        minute (node/storage/git/packs/stage.py)."""
        data = self.home / f"node-{node}" / "data"
        places = {".quarantine", ".trash", *([".stage"] if stage else [])}
        found = set()
        # Not rglob: the node is working, and a folder may vanish meanwhile.
        for folder, folders, files in os.walk(data):
            here = Path(folder).relative_to(data)
            unfinished = [
                name
                for name in (*folders, *files)
                if name.startswith("tmp_") or name.endswith((".lock", ".part"))
            ]
            found |= {str(here / name) for name in unfinished}
            if here.parts and here.parts[0] in places:
                found |= {str(here / name) for name in files}
        return found - {".lock"}

    @contextmanager
    def leaving_nothing(self, *, stage: bool = True, timeout_s: float = 20.0) -> Iterator[None]:
        """Checks that the ``with`` block leaves no stray files outside the repositories. The
        timeout must be under a minute, because a node removes stray staged packs by itself after
        that time."""
        before = {node: self.leftovers(node, stage=stage) for node in NODES}
        yield
        for node in NODES:

            def gone(node: int = node) -> bool:
                return not self.leftovers(node, stage=stage) - before[node]

            wait(
                gone,
                timeout_s,
                f"node-{node} keeps {self.leftovers(node, stage=stage) - before[node]}",
            )

    def _log(self, node: int) -> Path:
        return self.home / f"node-{node}" / "log"

    def log(self, node: int) -> str:
        """The node's log since the test began."""
        with open(self._log(node), "rb") as file:
            file.seek(self._marks.get(node, 0))
            return file.read().decode("utf-8", "replace")

    def logs(self, lines_max: int = 40) -> str:
        """Returns the last log lines of all processes, for a failure report."""
        parts = [f"---- node-{node} ----\n" + tail(self._log(node), lines_max) for node in NODES]
        if self.source and self.source.kind == "docker":
            command = ["docker", "logs", "--tail", "15", self._container.name]
            ran = run(command, os.environ, self.folder, timeout_s=20, ok=False)
            parts.append("---- broker ----\n" + ran.said)
        elif self.broker == "rabbitmq":
            parts.append(
                "---- broker ----\n" + tail(self.home / "broker" / "log" / "broker.log", 15)
            )
        return "\n".join(parts)


def txns_of(change: Mapping[str, Any]) -> list[str]:
    """The transactions in one entry of a history."""
    return [each["transaction_id"] for each in change["requests"]]


def tail(path: Path, lines_max: int) -> str:
    with suppress(FileNotFoundError):
        return "\n".join(path.read_text(errors="replace").splitlines()[-lines_max:])
    return "(no log)"


def free_port_range(count_: int) -> int:
    """Returns the first of ``count_`` consecutive free ports, below the kernel's ephemeral range.

    Node ports have an even thousands digit (as in 20xxx), and metrics ports are 1000 higher, so the
    two kinds never collide. This process locks each port that it hands out, because a node that is
    starting or killed leaves its port unbound."""
    chance = random.SystemRandom()
    while True:
        thousands = chance.randrange(12_000, 30_000, 2 * METRICS_ABOVE)
        first = thousands + chance.randrange(METRICS_ABOVE - SSH_ABOVE - count_)
        ports = [
            first + above + number
            for above in (0, SSH_ABOVE, METRICS_ABOVE)
            for number in range(count_)
        ]
        with suppress(OSError):
            for port in ports:
                with socket.socket() as probe:
                    probe.bind(("127.0.0.1", port))
            for above in (0, SSH_ABOVE):
                fcntl.lockf(_port_locks(), fcntl.LOCK_EX | fcntl.LOCK_NB, count_, first + above)
            return first


@cache
def _port_locks() -> int:
    """Opens the lock file, in which each byte stands for a port."""
    return os.open(f"/tmp/gitquorum-test-ports-{os.getuid()}", os.O_RDWR | os.O_CREAT, 0o600)


@contextmanager
def timed() -> Iterator[Callable[[], float]]:
    """Yields a function that returns the seconds since the block began."""
    began = time.monotonic()
    yield lambda: time.monotonic() - began


def _parent(process: psutil.Process) -> int:
    with suppress(psutil.Error):
        return process.ppid()
    return 0


def _cwd(process: psutil.Process) -> str:
    with suppress(psutil.Error):
        return process.cwd()
    return ""


def _signal(pid: int, number: signal.Signals) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, number)
