"""Decides whether this node is ready for reads and for writes."""

from dataclasses import dataclass
from typing import Literal

from node.cluster.peers.fencing import Fence
from node.cluster.repair.lag_detector import LagDetector
from node.cluster.replica.parts import ClusterView
from node.cluster.replica.transfer.moves import Transfers
from node.config import Config
from node.protocol.model.quorum import VoterSet
from node.records.access.records import ACCESS_REPOSITORY
from node.service.access.authorizer import Access
from node.service.cluster.arrival import Arrival
from node.service.cluster.balancers import STOP_NOTICE_S, Balancers
from node.service.health.degradation import Degradation
from node.service.health.disk import Disk
from node.service.health.list_gate import ListGate


@dataclass(frozen=True, slots=True)
class SshState:
    word: Literal["off", "open", "closed"] = "off"
    problem: str = ""
    """A problem that an operator has to fix."""


class NodeReadiness:
    """``started`` is set once the journal has been replayed and all components are running."""

    def __init__(
        self,
        config: Config,
        fence: Fence,
        cluster: ClusterView,
        transfers: Transfers,
        disk: Disk,
        access: Access,
        lag: LagDetector,
        degradation: Degradation,
    ) -> None:
        self.started = self.stopping = False
        self.ssh = SshState()
        self.degradation = degradation
        self.arrival = Arrival(config, cluster.peers)
        self.balancers = Balancers(cluster.peers.clock)
        self.lists = ListGate(fence)
        self._config = config
        self._fence = fence
        self._cluster = cluster
        self._transfers = transfers
        self._disk = disk
        self._access = access
        self._lag_detector = lag

    def on_ssh_changed(self, state: SshState) -> None:
        self.ssh = state

    @property
    def _takes_part(self) -> bool:
        return self.started and not self._fence.refusal and not self._disk.failed

    def ready(self, role: str) -> bool:
        """For role ``read``, whether this node is serving.
        For role ``write``, a quorum must also be reachable."""
        serves = self._takes_part and self.lists.is_open
        return serves and (
            role == "read" or (self.in_reach >= self.quorum and not self._disk.short)
        )

    def accepts_clients(self, role: str) -> bool:
        """Like ``ready``, but also requires up-to-date access records.
        Without them, the node refuses every client."""
        return self.ready(role) and self._access.known

    def accepts_ssh(self) -> bool:
        """Whether the SSH port is open (S9). It is open while the lists are being built, so that
        users learn why they are refused. No other node would serve them either."""
        return self._takes_part and self._access.known

    def passes_probe(self, role: str) -> bool:
        """Whether /readyz succeeds. It fails until all repositories are restored and the peers
        count this node, so nodes can safely be restarted or replaced in turn."""
        avoided = (
            self._fence.restoring or self.stopping or self.is_being_removed or self.cannot_forward
        )
        passes = self.accepts_clients(role) and not (avoided or self.arrival.awaited)
        if passes:
            self.balancers.on_probe_passed()
        return passes

    @property
    def is_being_removed(self) -> bool:
        """A removed node is not told so. Its peers only stop answering."""
        balancers = self.balancers
        return (
            balancers.has_left
            and not self.stopping
            and (balancers.leaving or not self._cluster.peers.heartbeats.heard)
        )

    @property
    def is_still_balanced(self) -> bool:
        """Whether load balancers may not have noticed yet that this node is stopping."""
        return self.balancers.remaining_s(STOP_NOTICE_S) > 0

    @property
    def cannot_forward(self) -> bool:
        """Whether this node is degraded, and cannot make up for that by forwarding its clients'
        requests."""
        return self.degradation.should_be_avoided(self.voters.nodes)

    @property
    def behind_s(self) -> float:
        """An upper bound on the age of this node's data, in seconds.
        It is 0 while the node keeps up with its peers."""
        behind_s = (
            self._lag_detector.stale_s(self._transfers.followed_regions)
            if self.ready("read")
            else 0
        )
        return round(behind_s, 3) if behind_s >= self._config.suspect_after_s else 0

    @property
    def in_reach(self) -> int:
        peers = self._cluster.peers
        return len(
            ((peers.others - peers.suspected) | {self._config.me}).intersection(self.voters.nodes)
        )

    @property
    def partial(self) -> bool:
        return self._cluster.nodes.copies < len(self._cluster.nodes.members)

    @property
    def voters(self) -> VoterSet:
        """The voters that determine readiness. If there are more nodes than copies, no single
        quorum covers all repositories. Readiness therefore uses the voters of the access records,
        because every request needs those records."""
        nodes = self._cluster.nodes
        return (
            (self._access.voters or VoterSet.of(nodes.place(ACCESS_REPOSITORY.key)))
            if self.partial
            else VoterSet.of(nodes.members)
        )

    @property
    def quorum(self) -> int:
        return self.voters.majority if self.partial else self.voters.quorum(self._config.quorum)
