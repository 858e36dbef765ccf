"""The target nodes of a drill, and the faults to inject. Every injected fault is undone, even after
an error.

    kill        SIGKILL, then a restart with the same environment
    pause       SIGSTOP, then SIGCONT
    partition   ``PUT /drill/isolation`` on the node, which ends by itself

The first two need nodes of ``gitquorum up`` on this machine. A partition works on any node that was
started with ``drills = true``.

Only one node is broken at a time, because a cluster of three survives only one failure.
"""

import os
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Protocol

import psutil

from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.rest import NodeSilent, request
from node.cli.deploy.local import processes
from node.cli.deploy.local.faults import kill_node, start_node
from node.cli.deploy.local.home import ClusterNode, Home
from node.common.text.files import read_toml

KINDS = ("kill", "pause", "partition")
HOW_TO_ALLOW = "start its cluster with GITQUORUM_DRILLS=true"
REQUEST_TIMEOUT_S = 5.0
ISOLATION_SPARE_S = 10.0
"""If the drill fails to end a partition, the partition ends by itself this many seconds later than
planned."""


@dataclass(frozen=True, slots=True)
class Target:
    """A node under test.
    ``place`` is set if the node runs on this machine and the drill may send signals to it."""

    id: str
    url: str
    place: ClusterNode | None = None
    token: str = ""
    """The node's ``drill_token``, if it has one."""


class Fault(Protocol):
    """A fault on one node.
    It is always safe to call ``end``, even repeatedly or after ``begin`` has failed half-way."""

    kind: str
    target: Target

    def begin(self) -> None:
        """Raises ``CommandError``."""
        ...

    def end(self) -> None:
        """Raises ``CommandError``, whose message includes the command that ends the fault
        manually."""
        ...


class Kill:
    """Kills the node with SIGKILL, and then restarts it."""

    kind = "kill"

    def __init__(self, home: Home, target: Target, reporter: Reporter) -> None:
        self.target = target
        self._home = home
        self._reporter = reporter
        self._environ: Mapping[str, str] | None = None

    def begin(self) -> None:
        self._environ = environment(_process(self.target))
        kill_node(self._home, self.target.id, self._reporter)

    def end(self) -> None:
        if self._environ is not None:
            start_node(self._home, self.target.id, self._reporter, self._environ)


class Pause:
    """Pauses the node with SIGSTOP, and resumes the same process with SIGCONT."""

    kind = "pause"

    def __init__(self, target: Target) -> None:
        self.target = target
        self._process: psutil.Process | None = None

    def begin(self) -> None:
        self._process = _process(self.target)
        self._process.suspend()

    def end(self) -> None:
        try:
            if self._process is not None:
                self._process.resume()
        except psutil.NoSuchProcess as error:
            raise CommandError(
                f"{self.target.id} exited while it was paused; start it: "
                f"gitquorum start {self.target.id}"
            ) from error


class Partition:
    """Makes the node isolate itself from its peers for a limited time."""

    kind = "partition"

    def __init__(self, target: Target, hold_s: float) -> None:
        self.target = target
        self._seconds = min(hold_s + ISOLATION_SPARE_S, 60.0)

    def begin(self) -> None:
        reason = _isolation(self.target, "PUT", {"seconds": self._seconds})
        if reason:
            raise CommandError(f"{self.target.id} cannot be cut off: {reason}", Exit.UNAVAILABLE)

    def end(self) -> None:
        reason = _isolation(self.target, "DELETE")
        if reason:
            raise CommandError(
                f"{self.target.id}: {reason}; "
                f"its partition ends automatically within {self._seconds:.0f} s"
            )


def why_not(kind: str, target: Target) -> str:
    """Returns why this fault is not possible on the target, or an empty string."""
    if kind == "partition":
        return _isolation(target, "GET")
    if target.place is None:
        return f"{target.id} is given by URL, so this command cannot signal its process"
    return "" if processes.running(target.place) is not None else f"{target.id} does not run"


def environment(process: psutil.Process) -> dict[str, str]:
    """Returns the environment of the node's process, so that a restart preserves the node's
    settings."""
    try:
        return dict(process.environ())
    except psutil.Error:
        return dict(os.environ)


def token_of(place: ClusterNode) -> str:
    """Returns the ``drill_token`` of a local node, from its environment or its settings."""
    process = processes.running(place)
    token = None if process is None else environment(process).get("GITQUORUM_DRILL_TOKEN")
    if token:
        return token
    try:
        return str(read_toml(place.config).get("drill_token", ""))
    except OSError, ValueError:
        return ""


def _process(target: Target) -> psutil.Process:
    process = processes.running(target.place) if target.place is not None else None
    if process is None:
        raise CommandError(
            f"{target.id} is not running; start it: gitquorum start {target.id}", Exit.UNAVAILABLE
        )
    return process


def _isolation(target: Target, method: str, body: Mapping[str, float] | None = None) -> str:
    """Sends a request to ``/drill/isolation``. Returns why it failed, or an empty string."""
    headers = {"X-Gitquorum-Drill": target.token} if target.token else {}
    try:
        answer = request(
            target.url,
            method,
            "/drill/isolation",
            body=body,
            headers=headers,
            timeout_s=REQUEST_TIMEOUT_S,
        )
    except NodeSilent as error:
        return str(error)
    if answer.status == 404:
        return (
            f"{target.id} runs without drills = true ({HOW_TO_ALLOW}), "
            "or --token is not its drill_token"
        )
    return "" if answer.ok else answer.reason
