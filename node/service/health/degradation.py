"""Decides whether this node is degraded, and which peers are in a better condition. ``routing.py``
forwards requests to those.

Heartbeats carry each node's cause. A request only ever goes to a node with a less severe cause, so
nodes that are equally degraded all keep their requests. These verdicts are hints: safety never
depends on them.
"""

from collections.abc import Iterable
from enum import Enum
from typing import Protocol

from node.cluster.peers.peers import Peers
from node.cluster.repair.lag_detector import LagDetector
from node.cluster.replica.host import ReplicaHost
from node.protocol.messages import Condition
from node.protocol.model.ids import NodeId
from node.protocol.model.reasons import Reason
from node.service.health.disk import Disk
from node.service.health.sick_network import SickNetwork
from node.service.health.slow_disk import SlowDisk

NODE_BEHIND_S = 10.0
"""A node is behind once it has lacked a committed change for this long."""
REPLICA_BEHIND_S = 1.0
"""A single replica is behind once it has lacked a committed change for this long."""
CATCH_UP_WRITES = 4
"""Catching up may take this many writes longer, so that equally slow nodes are not behind."""


class Cause(Enum):
    """Why a node is degraded. Heartbeats, /health and metrics use the values."""

    DISK_FAILED = "disk_failed"
    BUILDING_INDEX = "building_index"
    NETWORK = "network"
    DISK_FULL = "disk_full"
    PYTHON = "python"
    DISK_SLOW = "disk_slow"
    BEHIND = "behind"


_SEVERITY = {
    "": 0,
    Cause.BEHIND.value: 1,
    Cause.DISK_SLOW.value: 1,
    Cause.PYTHON.value: 2,
    Cause.DISK_FULL.value: 3,
    Cause.NETWORK.value: 4,
    Cause.BUILDING_INDEX.value: 4,
    Cause.DISK_FAILED.value: 4,
}
"""A node at 1 serves every request, but late.
At 2 it fails to render pages, at 3 it refuses pushes, and at 4 it may refuse anything."""


class Rights(Protocol):
    """What this module needs of ``Access``."""

    @property
    def builds_index(self) -> bool: ...


class Degradation:
    """This node's condition, compared with its peers'."""

    def __init__(
        self,
        peers: Peers,
        disk: Disk,
        slow_disk: SlowDisk,
        network: SickNetwork,
        rights: Rights,
        lag_detector: LagDetector,
    ) -> None:
        self.slow_disk = slow_disk
        self.network = network
        self._peers = peers
        self._disk = disk
        self._rights = rights
        self._lag_detector = lag_detector
        self._python_problem = ""

    def on_python_changed(self, problem: str) -> None:
        self._python_problem = problem

    @property
    def cause(self) -> Cause | None:
        """The most severe cause, or ``None`` if the node is healthy."""
        if self._disk.failed:
            return Cause.DISK_FAILED
        if self._rights.builds_index:
            return Cause.BUILDING_INDEX
        if self.network.sick:
            return Cause.NETWORK
        if self._disk.short:
            return Cause.DISK_FULL
        if self._python_problem:
            return Cause.PYTHON
        if self.slow_disk.slow:
            return Cause.DISK_SLOW
        return Cause.BEHIND if self._exceeds(self._lag_detector.behind_s, NODE_BEHIND_S) else None

    def cause_for(self, replica: ReplicaHost | None, waited_s: float = 0.0) -> Cause | None:
        """Like ``cause``, but also considers the replica's own lag, and how long a request has
        already waited for it."""
        lags = (
            replica is not None
            and replica.lags
            and self._exceeds(max(replica.catching_up_s, waited_s), REPLICA_BEHIND_S)
        )
        return self.cause or (Cause.BEHIND if lags else None)

    def _exceeds(self, lag_s: float, limit_s: float) -> bool:
        return lag_s >= limit_s + CATCH_UP_WRITES * self.slow_disk.delay_s

    @property
    def condition(self) -> Condition:
        """The value for ``Pong.condition``."""
        cause = self.cause
        return Condition(
            cause.value if cause else "",
            round(self.slow_disk.delay_s, 4),
            self.slow_disk.is_measured,
        )

    @property
    def problem(self) -> str:
        """Describes the cause for /health. ``Disk`` describes a full or failed disk."""
        match self.cause:
            case Cause.DISK_SLOW:
                return (
                    f"disk slow: a write takes {self.slow_disk.delay_s:.1f} s, "
                    "much longer than on another node"
                )
            case Cause.PYTHON:
                return Reason.PYTHON_REPLACED.worded(self._python_problem)
            case Cause.NETWORK:
                return (
                    "network faulty: this node cannot exchange data with a majority "
                    "in both directions, but another node can"
                )
            case Cause.BUILDING_INDEX:
                return "this node is building its index of names and rights"
            case Cause.BEHIND:
                return (
                    "this node has lacked committed changes for "
                    f"{self._lag_detector.behind_s:.0f} s"
                )
        return ""

    def severity(self, peer: NodeId) -> int:
        """Returns a sort key.
        A peer that reports no condition counts as healthy, and an unknown cause as the worst."""
        pong = self._peers.pongs.get(peer)
        if not (pong and pong.condition):
            return 0
        return _SEVERITY.get(pong.condition.cause, max(_SEVERITY.values()))

    def better(self, cause: Cause, nodes: Iterable[NodeId]) -> list[NodeId]:
        """Returns those nodes that are alive, can be sent data, and report a less severe cause or
        none at all."""
        reporting = self._peers.conditions
        return [
            node
            for node in nodes
            if node in reporting
            and self.severity(node) < _SEVERITY[cause.value]
            and self.network.can_send_to(node)
        ]

    def should_be_avoided(self, voters: Iterable[NodeId]) -> bool:
        """Whether load balancers should avoid this node, because it is degraded and cannot forward
        all requests. That is so if no other voter reports, or if a better one does but SSH or
        pages fail here. Equally degraded nodes stay, and so does a node that is only slow
        or behind, because it can still serve every request. A node with a faulty network never
        stays: a peer has confirmed that it is better off."""
        if self.network.sick:
            return True
        cause = self.cause
        others = self._peers.others.intersection(voters)
        if cause is None or cause in (Cause.BEHIND, Cause.DISK_SLOW) or not others:
            return False
        if cause is Cause.PYTHON:
            return bool(self.better(cause, others))
        if others.isdisjoint(self._peers.conditions):
            return True
        return cause is Cause.BUILDING_INDEX and bool(self.better(cause, others))
