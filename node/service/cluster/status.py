"""This node's status: for /health, ``gitquorum status``, and readiness checks."""

from dataclasses import dataclass
from typing import Literal

from node.access.records import REGISTER
from node.common.tasks import Supervisor
from node.crypto.host_keys import HostKeys
from node.crypto.tls import ServerCertificate
from node.hooks.delivery import Delivery
from node.maintenance.repair.backfill import Backfill
from node.maintenance.repair.lag_detector import LagDetector
from node.maintenance.repair.lfs_reconciler import LfsReconciler
from node.maintenance.repair.scrub import Scrub
from node.membership.membership import Membership
from node.peers.heartbeats import PeerState
from node.ports.large_files import Bucket
from node.protocol.levels import FINAL, Levels
from node.protocol.model.ids import NodeId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.times import Now
from node.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.service.access.authorizer import Access
from node.service.disk import Disk


@dataclass(frozen=True, slots=True)
class NodeState:
    """The node's state, as /health and ``status`` show it."""

    node: NodeId
    cluster: str
    incarnation: int
    quorum: int
    voters: tuple[NodeId, ...]
    peers: tuple[PeerState, ...]
    transport: str
    transport_up: bool
    transport_detail: str
    ready: bool
    """Whether the node has replayed its journal, removed leftovers, and is serving."""
    write_ready: bool
    """Whether a quorum is reachable."""
    problem: str = ""
    """Why the node is not ready, in one line."""
    failed: bool = False
    """Whether the disk has failed. If so, this node neither votes nor catches up until it is restarted."""
    standing: Literal["member", "new", "starting", "rejoining", "stopped"] = "member"
    """The node's membership state (R4)."""
    standing_reason: str = ""
    standing_since_ms: int = 0
    """When the node entered this membership state, by its own clock, or 0 if unknown."""
    waits_for: str = ""
    """What the node waits for, if it is not a member."""
    last_repair: str = ""
    """A one-line description of the latest repair, and when it happened."""
    maintenance: str = ""
    """A one-line summary of the repacks since startup, and the space that they saved."""
    hook_key: str = ""
    """The fingerprint of the webhook key. It is empty if ``hook_targets`` is not set."""
    hook_targets: tuple[str, ...] = ()
    open_to_network: bool = False
    ssh: Literal["off", "open", "closed"] = "off"
    host_keys: tuple[str, ...] = ()
    """The public SSH host keys, in the format of ``known_hosts``."""
    clock_skew_s: float = 0.0
    clock_offsets_s: tuple[tuple[NodeId, float | None], ...] = ()
    time: Now | None = None
    """The bounds on the current time, or ``None`` if too few clocks are known."""
    history_whole: bool = True
    """Whether this node has downloaded all the history that snapshots skipped (K10)."""
    repositories: int | None = None
    """The number of repositories that this node votes on, or ``None`` if they are not counted."""
    without_quorum: int = 0
    unrestored: int = 0
    """The number of repositories that this node must still restore after rejoining."""
    lfs_missing: int | None = 0
    """The number of large files that are not on this node's disk yet, or ``None`` until it has counted them (L6)."""
    lfs_store: str = ""
    """The bucket for large files. It is empty if none is configured."""
    lfs_store_problem: str = ""
    """The problem found by the last check of the bucket, if any."""
    on_fallback: tuple[NodeId, ...] = ()
    """The peers that are reached over HTTP, because either side has lost its connection to the broker."""
    levels: Levels = FINAL
    region: str = ""
    """The node's region. It is empty if the cluster has only one region."""
    read_replicas: int = 0
    behind_s: float = 0.0
    cluster_id: str = ""
    """The cluster ID, which is empty until the node belongs to a cluster."""
    other_clusters: tuple[tuple[NodeId, str], ...] = ()
    """The peers that belong to another cluster, with that cluster's ID."""
    stopping: bool = False
    """Whether the node is shutting down. It still votes and answers, but load balancers should stop using it."""


@dataclass(frozen=True, slots=True)
class SshState:
    word: Literal["off", "open", "closed"] = "off"
    problem: str = ""
    """A problem that an operator has to fix."""


class NodeStatus:
    """Reports this node's health. ``started`` is set once the journal has been replayed and all components are running."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        activity: NodeActivity,
        membership: Membership,
        disk: Disk,
        scrub: Scrub,
        access: Access,
        supervisor: Supervisor,
        certificate: ServerCertificate | None,
        delivery: Delivery,
        host_keys: HostKeys | None,
        reconciler: LfsReconciler,
        bucket: Bucket | None,
        backfill: Backfill,
        lag_detector: LagDetector,
    ) -> None:
        self.started = False
        self.stopping = False
        self.ssh = SshState()
        """The state of the SSH port, as reported by its listener."""
        self._host_keys = host_keys
        self._delivery = delivery
        self._reconciler = reconciler
        self._bucket = bucket
        self._backfill = backfill
        self._lag_detector = lag_detector
        self._env, self._storage, self._cluster, self._activity = env, storage, cluster, activity
        self._membership = membership
        self._disk = disk
        self._scrub = scrub
        self._access = access
        self._supervisor = supervisor
        self._certificate = certificate

    def ready(self, role: str) -> bool:
        """For role ``read``, whether this node is serving. For role ``write``, a quorum must also be reachable."""
        serves = self.started and not self._storage.fence.refusal and not self._disk.failed
        return serves and (role == "read" or (self._in_reach >= self._quorum and not self._disk.short))

    def accepts_clients(self, role: str) -> bool:
        """Like ``ready``, but also requires up-to-date access records. Without them, the node refuses every client."""
        return self.ready(role) and self._access.known

    def passes_probe(self, role: str) -> bool:
        """Whether /readyz succeeds. It fails until all repositories are restored, so nodes can safely be replaced in turn."""
        return self.accepts_clients(role) and not self._storage.fence.restoring and not self.stopping

    @property
    def behind_s(self) -> float:
        """An upper bound on the age of this node's data, in seconds. It is 0 while the node keeps up with its peers."""
        behind_s = self._lag_detector.stale_s(self._activity.transfers.followed_regions) if self.ready("read") else 0
        return round(behind_s, 3) if behind_s >= self._env.config.suspect_after_s else 0

    @property
    def _in_reach(self) -> int:
        return len(
            ((self._cluster.peers.others - self._cluster.peers.suspected) | {self._env.config.me}).intersection(
                self._voters.nodes
            )
        )

    @property
    def _partial(self) -> bool:
        return self._cluster.nodes.copies < len(self._cluster.nodes.members)

    @property
    def _voters(self) -> VoterSet:
        """The voters that determine readiness. If there are more nodes than copies, no single quorum covers all repositories.
        Readiness therefore uses the voters of the access records, because every request needs those records."""
        nodes = self._cluster.nodes
        return (self._access.voters or VoterSet.of(nodes.place(REGISTER.key))) if self._partial else VoterSet.of(nodes.members)

    @property
    def _quorum(self) -> int:
        return self._voters.majority if self._partial else self._voters.quorum(self._env.config.quorum)

    def state(self) -> NodeState:
        disk = self._disk
        config, identity, peers = self._env.config, self._storage.journal.identity, self._cluster.peers
        view, progress = self._membership.view(), self._activity.transfers.progress
        write_ready = self.ready("write")
        return NodeState(
            config.me,
            config.cluster,
            identity.incarnation,
            self._quorum,
            self._voters.nodes,
            peers.states(),
            peers.transport.name,
            peers.transport.up,
            peers.transport.detail,
            self.ready("read"),
            write_ready,
            "; ".join(filter(None, (self._problem(write_ready), self._identity_problem(), self._supervisor.problem))),
            bool(disk.failed),
            view.standing,
            view.reason,
            view.since_ms,
            view.waits_for,
            self._scrub.last_repair,
            maintenance=self._activity.report.maintenance,
            hook_key=self._delivery.key_fingerprint,
            hook_targets=config.hook_targets,
            open_to_network=config.access == "open" and not config.is_local,
            ssh=self.ssh.word,
            host_keys=self._host_keys.public if self._host_keys else (),
            levels=self._storage.journal.levels.current,
            repositories=progress.voting if progress.version else None,
            without_quorum=progress.without_quorum,
            unrestored=self._storage.fence.restoring,
            history_whole=self._backfill.complete,
            clock_skew_s=self._env.clock.skew_s,
            clock_offsets_s=tuple(self._env.clock.offsets_s.items()),
            time=now if (now := self._env.clock.bounds()).known else None,
            lfs_missing=self._reconciler.missing,
            lfs_store=config.lfs_store or "",
            lfs_store_problem=self._bucket.problem if self._bucket else "",
            on_fallback=peers.on_fallback,
            region=self._cluster.nodes.region if len(self._cluster.nodes.regions) > 1 else "",
            read_replicas=progress.read_replicas,
            behind_s=self.behind_s,
            cluster_id=peers.identity.id,
            other_clusters=tuple(peers.identity.conflicts(self._env.clock.now()).items()),
            stopping=self.stopping,
        )

    def _identity_problem(self) -> str:
        identity = self._cluster.peers.identity
        conflicts = identity.conflicts(self._env.clock.now())
        others = ", ".join(f"{peer} to {other}" for peer, other in conflicts.items())
        return f"two clusters were founded: this node belongs to {identity.id}, but {others}" if others else identity.problem

    def _problem(self, write_ready: bool) -> str:
        """Returns the most serious problem. Any others are caused by it, or are less urgent."""
        refusal = self._storage.fence.refusal
        transport = self._cluster.peers.transport
        if self._storage.journal.gone:
            return refusal
        if self._disk.problem:
            return self._disk.problem
        if self.stopping:
            return "this node is stopping"
        if not self.started:
            return "starting: replaying the journal"
        if refusal:
            return refusal
        broker = "" if transport.up else f"{transport.name} is unreachable: {transport.detail}"
        if not write_ready:
            of = f"of the voters of {REGISTER}" if self._partial else "nodes"
            quorum = f"a write needs {self._quorum} {of}, {self._in_reach} are reachable"
            return f"{quorum}; {broker}" if broker else quorum
        if self._storage.fence.restoring:
            return f"this node has rejoined, and waits for {self._membership.view().waits_for}"
        if broker and self._cluster.peers.on_fallback:
            broker += "; messages go over HTTP"
        if self._partial and (count := self._activity.transfers.progress.without_quorum):
            return (
                self._activity.alarms.last(self._cluster.catalog.lists)
                or f"no quorum is reachable for {count} of this node's repositories"
            )
        certificate = self._certificate.problem if self._certificate else ""
        bucket = f"lfs_store is not used: {self._bucket.problem}" if self._bucket and self._bucket.problem else ""
        return (
            self._activity.alarms.last(self._cluster.catalog.lists)
            or self._access.problem
            or self.ssh.problem
            or certificate
            or bucket
            or broker
        )
