"""Reads the cluster's state from ``gitquorum status --json``, which every release keeps compatible,
and waits on it.

Two operators could each find all nodes up, and then restart two nodes together. The nodes therefore
take turns: time is divided into slots, and a machine checks the others and stops its node within a
slot of its own. A stopping node fails its readiness check at once, so the next machine sees it.
This needs nothing from the nodes, which may run an old release, and leaves no lock behind. Wrong
clocks can defeat it, which interrupts pushes but loses none.
"""

import json
import math
import os
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from tools.installer.output import UNAVAILABLE, InstallError, say
from tools.installer.releases import Release
from tools.installer.service import Service

SLOT_S = 8.0
STOP_S = 2.0
"""The end of a slot is reserved for the switch, and for the signal to reach the node."""
TURNS_MAX = 5
POLL_S = 1.0
PROGRESS_S = 15.0
NO_QUORUM_S = 30.0
"""How long to wait for a node that cannot write while other nodes are down."""
TRUST = ("SSL_CERT_FILE", "SSL_CERT_DIR")


@dataclass(frozen=True, slots=True)
class Status:
    """One result of ``gitquorum status``."""

    state: Mapping[str, Any]

    @classmethod
    def read(cls, release: Release, service: Service) -> Status:
        variables = {**service.environment, **os.environ}
        trust = {name: value for name, value in variables.items() if name in TRUST}
        command = release.program, "-C", service.config.parent, "status", "--json"
        printed = service.run("cannot read the cluster's status", command, trust)
        return cls(json.loads(printed))

    @property
    def nodes(self) -> dict[str, Mapping[str, Any]]:
        return {node["id"]: node for node in self.state["nodes"]}

    def health(self, node: str) -> Mapping[str, Any]:
        return self.nodes.get(node, {}).get("health") or {}

    def is_ready(self, node: str) -> bool:
        return bool(self.nodes.get(node, {}).get("ready"))

    @property
    def prepared_level(self) -> int:
        """The highest level that any node is prepared for. One such node raises the others."""
        levels = (int(self.health(node).get("prepared_level") or 1) for node in self.nodes)
        return max(levels, default=1)

    def others_down(self, me: str) -> str:
        """Names the other nodes that are not ready, with their reasons."""
        return "; ".join(
            f"{name} ({node['reason']})"
            for name, node in self.nodes.items()
            if name != me and not (node["ready"] or self._only_lacks_python(name))
        )

    def _only_lacks_python(self, node: str) -> bool:
        """Such a node still votes. After an upgrade of all machines, each needs make install."""
        health = self.health(node)
        return health.get("problem_code") == "python-replaced" and bool(health.get("write_ready"))

    def uncounted_by(self, node: str) -> list[str]:
        """Names the nodes of its region that do not count this node in their quorums, although it
        may be ready."""
        region = self.health(node).get("region")
        near = (name for name in self.nodes if self.health(name).get("region") == region)
        views = ((name, peer) for name in near for peer in self.health(name).get("peers") or ())
        return [
            name for name, peer in views if peer["node_id"] == node and peer["state"] != "alive"
        ]


def await_turn(read: Callable[[], Status], me: str) -> None:
    """Returns when this node may be stopped at once.
    Raises ``InstallError`` if another node is down or behind."""
    status = _all_up(read(), me)
    names = sorted({me, *status.nodes})
    if len(names) == 1:
        return

    # All nodes use the first node's clock.
    offsets_s = status.health(me).get("clock_offsets_s") or {}
    offset_s = offsets_s.get(names[0]) or 0.0
    cycle_s = SLOT_S * len(names)
    for _ in range(TURNS_MAX):
        into_slot_s = (time.time() + offset_s - names.index(me) * SLOT_S) % cycle_s
        if into_slot_s >= SLOT_S / 2:
            say(
                f"waiting {cycle_s - into_slot_s:.0f} s for the turn of {me}, "
                "so that no two nodes restart together …"
            )
            time.sleep(cycle_s - into_slot_s)
            into_slot_s = 0.0
        stop_by = time.monotonic() + SLOT_S - STOP_S - into_slot_s
        _all_up(read(), me)
        if time.monotonic() <= stop_by:
            return
    raise InstallError(
        f"gitquorum status takes more than {SLOT_S - STOP_S:.0f} s, so the nodes cannot take turns",
        UNAVAILABLE,
    )


def _all_up(status: Status, me: str) -> Status:
    down = status.others_down(me)
    if down:
        raise InstallError(
            f"restarting {me} could stop all pushes, because another node is down: {down}",
            UNAVAILABLE,
        )
    for node in sorted(status.nodes.keys() - {me}):
        behind_s = status.health(node).get("behind_s")
        if behind_s:
            raise InstallError(
                f"{me} is not restarted until all nodes are current, and {node} is "
                f"{behind_s:.0f} s behind",
                UNAVAILABLE,
            )
        others = ", ".join(name for name in status.uncounted_by(node) if name != me)
        if others:
            raise InstallError(
                f"restarting {me} could stop all pushes, because {others} cannot reach {node}",
                UNAVAILABLE,
            )
    return status


def await_current(
    read: Callable[[], Status],
    me: str,
    has_exited: Callable[[], bool],
    wait_s: float,
    unreported_s: float = 0.0,
) -> None:
    """Returns when the node accepts pushes, its peers count it and its replicas have caught up.
    Raises ``InstallError``.

    A node does not report a lag of less than ``unreported_s``, so its report counts only once it
    has been ready for longer.
    """
    began_at = reported_at = time.monotonic()
    ready_at = math.inf
    targets: dict[str, int] = {}
    while True:
        try:
            ready_s = time.monotonic() - ready_at
            status = read()
            ready_at = min(ready_at, time.monotonic()) if status.is_ready(me) else math.inf
            reason = _why_not_current(status, me, targets)
            if not reason:
                reason = _why_behind_elsewhere(status, me, would_report=ready_s > unreported_s)
            cannot_write = status.health(me).get("ready") and not status.is_ready(me)
            down = status.others_down(me) if cannot_write else ""
        except InstallError as error:
            reason = str(error)
            down = ""
        if has_exited():
            raise InstallError(f"{me} exited")
        if not reason:
            return

        now = time.monotonic()
        waited_s = now - began_at
        if down and waited_s >= NO_QUORUM_S:
            raise InstallError(
                f"{me} is running, but cannot accept pushes while other nodes are down: {down}",
                UNAVAILABLE,
            )
        if waited_s >= wait_s:
            raise InstallError(f"{me} is not current after {waited_s:.0f} s: {reason}", UNAVAILABLE)
        if now >= reported_at + PROGRESS_S:
            say(f"{me} is not current yet: {reason}")
            reported_at = now
        time.sleep(POLL_S)


def _why_not_current(status: Status, me: str, targets: dict[str, int]) -> str:
    """Busy repositories are never all current at one moment, so ``targets`` keeps the first version
    seen of each."""
    if not status.is_ready(me):
        return str(status.nodes.get(me, {}).get("reason") or "it is not among the cluster's nodes")
    others = status.uncounted_by(me)
    if others:
        return f"{', '.join(others)} cannot reach it yet"
    if status.state["more_repositories"] and not status.state["repositories"]:
        return "the repositories cannot be listed"
    behind = [
        each["repo_id"]
        for each in status.state["repositories"]
        if not _has_caught_up(each, me, targets)
    ]
    if not behind:
        return ""
    more = " and others" if behind[3:] else ""
    return f"it is behind in {', '.join(behind[:3])}{more}"


def _why_behind_elsewhere(status: Status, me: str, would_report: bool) -> str:
    """Covers the repositories that the status does not list.
    ``behind_s`` is the age of the oldest change that a node lacks."""
    if not status.state["more_repositories"]:
        return ""
    behind_s = status.health(me).get("behind_s")
    if behind_s:
        return f"it has been catching up for {behind_s:.0f} s"
    return "" if would_report else "it is comparing its repositories with those of the other nodes"


def _has_caught_up(repository: Mapping[str, Any], me: str, targets: dict[str, int]) -> bool:
    replicas = {each["node_id"]: each for each in repository["replicas"]}
    if me not in replicas:
        return bool(replicas)  # the list is empty if no node has answered
    newest = max(each.get("version") or 0 for each in replicas.values())
    target = targets.setdefault(repository["repo_id"], newest)
    state = replicas[me]["state"]
    version = replicas[me].get("version") or 0
    return state in ("current", "in doubt") or (state == "lagging" and version >= target)
