"""Starts and stops the cluster's processes. A pid is never signalled if another process has reused
it.

A node runs detached: it has its own session and no terminal, and it writes to a log file.
``process.json`` stores its pid and start time. The kernel reuses pids, so the start time *and* the
command line (which names the node's configuration file) must both match. A zombie counts as dead,
because a container may have no process that reaps it.

While a node is starting, ``process.json`` stores the node's full command line instead. If the
starting command is killed at that point, later commands find the node by its command line.
"""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path

import psutil

from node.cli.client.errors import CommandError
from node.cli.deploy.local.home import ClusterNode
from node.cli.deploy.local.sockets import wait_for
from node.storage.files import write_private_text

START_TIME_TOLERANCE_S = 2.0
"""The kernel reports start times relative to boot.
They are converted with the wall clock, which may have been adjusted."""

EXEC_TIMEOUT_S = 5.0

_PER_NODE = (
    "NODE_ID",
    "CLUSTER",
    "MEMBERS",
    "DATA_DIR",
    "PRIVATE_KEY",
    "HOST",
    "PORT",
    "METRICS_PORT",
    "SSH_PORT",
    "TRANSPORT",
    "AMQP_URL",
    "ACCESS",
)
"""Per-node settings. They belong in each node's file, because an environment variable would apply
to all started nodes."""
_SECRET = ("TOKEN",)
"""The current user's secrets. Nodes do not need them."""


def node_command(node: ClusterNode) -> list[str]:
    """Returns the command that runs a node.
    ``-P`` stops Python from importing a ``node`` folder in the current directory."""
    return [sys.executable, "-P", "-m", "node", "serve", "--config", str(node.config)]


def node_environment(environ: Mapping[str, str]) -> dict[str, str]:
    dropped = {f"GITQUORUM_{name}" for name in (*_PER_NODE, *_SECRET)}
    return {name: value for name, value in environ.items() if name not in dropped}


def running(node: ClusterNode) -> psutil.Process | None:
    try:
        remembered = json.loads(node.process.read_text())
        if "command" in remembered:
            return _find(remembered["command"])
        pid = int(remembered["pid"])
        created_at = float(remembered["created_at"])
    except FileNotFoundError, ValueError, KeyError, TypeError:
        return None
    return identify(pid, created_at, str(node.config))


def _find(command: list[str]) -> psutil.Process | None:
    """Finds the oldest process with this command line.
    Newer matches may be its children that have not called exec yet."""
    found = (each for each in psutil.process_iter(["cmdline"]) if each.info["cmdline"] == command)
    return min(found, key=psutil.Process.create_time, default=None)


def identify(pid: int, created_at: float, argument: str) -> psutil.Process | None:
    """Returns the process with this pid if its start time matches and its command line contains
    ``argument``."""
    try:
        process = psutil.Process(pid)
        ours = (
            abs(process.create_time() - created_at) <= START_TIME_TOLERANCE_S
            and argument in process.cmdline()
            and process.status() != psutil.STATUS_ZOMBIE
        )
    except psutil.Error:
        return None
    return process if ours else None


def start(
    node: ClusterNode,
    command: Sequence[str] | None = None,
    environ: Mapping[str, str] | None = None,
) -> psutil.Process:
    """Starts the node if needed, without waiting until it is ready.
    ``environ`` replaces this command's own environment."""
    alive = running(node)
    if alive is not None:
        return alive
    command = command or [*node_command(node), "--log", str(node.log)]
    write_private_text(node.process, json.dumps({"command": command}) + "\n")
    with open(node.log, "ab") as log:
        child = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=subprocess.STDOUT,
            cwd=node.folder,
            env=node_environment(os.environ if environ is None else environ),
            start_new_session=True,
        )
    # The node is meant to outlive this command, so suppress the warning emitted when the Popen
    # object is garbage-collected.
    child.returncode = 0
    # The child has not been reaped, so its pid exists, at least as a zombie.
    process = psutil.Process(child.pid)
    created_at = process.create_time()
    write_private_text(
        node.process, json.dumps({"pid": child.pid, "created_at": created_at}) + "\n"
    )
    # Popen returns in the middle of exec. The process briefly has no command line, and cannot be
    # recognised yet.
    wait_for(
        lambda: identify(child.pid, created_at, str(node.config)) is not None or _is_gone(process),
        EXEC_TIMEOUT_S,
        0.002,
    )
    return process


def kill(node: ClusterNode) -> int | None:
    """Sends SIGKILL, to simulate a power cut.
    Returns the pid, or ``None`` if the node was not running."""
    process = running(node)
    if process is None:
        return None
    _signal(process, signal.SIGKILL)
    wait_gone([process], timeout_s=10)
    return process.pid


def stop(nodes: Sequence[ClusterNode], timeout_s: float) -> dict[str, str]:
    """Sends SIGTERM to all nodes, and SIGKILL to those still running after ``timeout_s``.
    Returns how each one ended."""
    alive = {node.id: process for node in nodes if (process := running(node)) is not None}
    how = {node.id: "stopped" if node.id in alive else "was not running" for node in nodes}
    for process in alive.values():
        _signal(process, signal.SIGTERM)
    stubborn = wait_gone(list(alive.values()), timeout_s)
    for process in stubborn:
        _signal(process, signal.SIGKILL)
    wait_gone(stubborn, timeout_s=10)
    for name, process in alive.items():
        if process in stubborn:
            how[name] = "killed: it did not stop in time"
    for node in nodes:
        node.process.unlink(missing_ok=True)
    return how


def wait_gone(processes: Sequence[psutil.Process], timeout_s: float) -> list[psutil.Process]:
    """Waits up to ``timeout_s``, and returns the processes still running.
    Unlike ``psutil.wait_procs``, it ignores zombies."""
    wait_for(lambda: all(map(_is_gone, processes)), timeout_s, 0.02)
    return [process for process in processes if not _is_gone(process)]


def _is_gone(process: psutil.Process) -> bool:
    """Whether the process has fully exited.
    A killed process can be a zombie while a thread still holds its ports and locks."""
    try:
        return not process.is_running() or (
            process.status() == psutil.STATUS_ZOMBIE and process.num_threads() <= 1
        )
    except psutil.NoSuchProcess:
        return True


def _signal(process: psutil.Process, number: signal.Signals) -> None:
    """Sends a signal. psutil checks once more that the pid was not reused."""
    try:
        process.send_signal(number)
    except psutil.NoSuchProcess:
        return
    except psutil.AccessDenied as error:
        raise CommandError(
            f"pid {process.pid} belongs to another user; run the command as that user"
        ) from error


def last_lines(log: Path, count: int = 5, bytes_max: int = 4096) -> list[str]:
    """The end of a log, for an error message."""
    try:
        with open(log, "rb") as file:
            file.seek(0, os.SEEK_END)
            file.seek(max(0, file.tell() - bytes_max))
            return file.read().decode("utf-8", "replace").splitlines()[-count:]
    except FileNotFoundError:
        return []
