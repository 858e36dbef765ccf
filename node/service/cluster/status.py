"""This node's status: for /health and ``gitquorum status``."""

from dataclasses import dataclass
from typing import Literal

from node.cluster.membership.membership import Membership
from node.cluster.peers.heartbeats import PeerState
from node.cluster.repair.backfill import Backfill
from node.cluster.repair.lfs_reconciler import LfsReconciler
from node.cluster.repair.scrub import Scrub
from node.cluster.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.common.answers.nodes import IgnoredSetting
from node.common.crypto.host_keys import HostKeys
from node.common.ports.large_files import Bucket
from node.protocol.levels import FINAL, Levels
from node.protocol.model.ids import NodeId
from node.protocol.model.times import Now
from node.service.cluster.ignored_settings import IgnoredSettings
from node.service.cluster.problems import NodeProblems
from node.service.cluster.readiness import NodeReadiness
from node.service.delivery.sender import Sender
from node.service.health.degradation import Cause
from node.service.health.disk import Disk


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
    """Whether the disk has failed.
    If so, this node neither votes nor catches up until it is restarted."""
    member_state: Literal["member", "new", "starting", "rejoining", "stopped"] = "member"
    """The node's membership state (R4)."""
    member_reason: str = ""
    member_since_ms: int = 0
    """When the node entered this membership state, by its own clock, or 0 if unknown."""
    waits_for: str = ""
    """What the node waits for, if it is not a member."""
    last_repair: str = ""
    """A one-line description of the latest repair, and when it happened."""
    maintenance: str = ""
    """A one-line summary of the repacks since startup, and the space that they saved."""
    hook_key: str = ""
    """The fingerprint of the webhook key. It is empty if no setting needs that key."""
    hook_targets: tuple[str, ...] = ()
    mirror_targets: tuple[str, ...] = ()
    has_mirrors: bool = False
    mail_settings: str = ""
    mail_waited_s: float = 0.0
    mail_problem: str = ""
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
    """The number of large files that are not on this node's disk yet, or ``None`` until it has
    counted them (L6)."""
    lfs_store: str = ""
    """The bucket for large files. It is empty if none is configured."""
    lfs_store_problem: str = ""
    """The problem found by the last check of the bucket, if any."""
    on_fallback: tuple[NodeId, ...] = ()
    """The peers that are reached over HTTP, because either side has lost its connection to the
    broker."""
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
    """Whether the node is shutting down.
    It still votes and answers, but load balancers should stop using it."""
    degraded: Cause | None = None
    cannot_forward: bool = False
    """Whether the node is degraded, and load balancers should use the others."""
    being_removed: bool = False
    uncounted_by: tuple[NodeId, ...] = ()
    """The peers that do not count this node in their quorums yet, since it has started."""
    ignored_settings: tuple[IgnoredSetting, ...] = ()


@dataclass(frozen=True, slots=True)
class DataStatus:
    """The components that know whether the data on this node is intact and complete."""

    disk: Disk
    scrub: Scrub
    backfill: Backfill
    reconciler: LfsReconciler
    bucket: Bucket | None


@dataclass(frozen=True, slots=True)
class NodeStatus:
    """Assembles the ``NodeState``."""

    env: Environment
    storage: Storage
    cluster: ClusterView
    activity: NodeActivity
    membership: Membership
    readiness: NodeReadiness
    problems: NodeProblems
    data: DataStatus
    hooks: Sender
    host_keys: HostKeys | None
    ignored_settings: IgnoredSettings

    def on_probe_passed(self) -> None:
        self.readiness.balancers.on_probe_passed()

    def state(self) -> NodeState:
        config = self.env.config
        identity = self.storage.journal.identity
        peers = self.cluster.peers
        view = self.membership.view()
        progress = self.activity.transfers.progress
        write_ready = self.readiness.ready("write")
        now = self.env.clock.bounds()
        return NodeState(
            node=config.me,
            cluster=config.cluster,
            incarnation=identity.incarnation,
            quorum=self.readiness.quorum,
            voters=self.readiness.voters.nodes,
            peers=peers.states(),
            transport=peers.transport.name,
            transport_up=peers.transport.up,
            transport_detail=peers.transport.detail,
            ready=self.readiness.ready("read"),
            write_ready=write_ready,
            problem=self.problems.summary(write_ready),
            member_state=view.member_state,
            member_reason=view.reason,
            member_since_ms=view.since_ms,
            waits_for=view.waits_for,
            maintenance=self.activity.report.maintenance,
            hook_key=self.hooks.delivery.key_fingerprint,
            hook_targets=config.hook_targets,
            mirror_targets=config.mirror_targets,
            has_mirrors=self.hooks.has_mirrors,
            mail_settings=self.hooks.mailer.settings,
            mail_waited_s=self.hooks.oldest_s("mail") or 0.0,
            mail_problem=self.hooks.mail_trouble(),
            open_to_network=config.access == "open" and not config.is_local,
            ssh=self.readiness.ssh.word,
            host_keys=self.host_keys.public if self.host_keys else (),
            levels=self.storage.journal.levels.current,
            repositories=progress.voting if progress.version else None,
            without_quorum=progress.without_quorum,
            unrestored=self.storage.fence.restoring,
            clock_skew_s=self.env.clock.skew_s,
            clock_offsets_s=tuple(self.env.clock.offsets_s.items()),
            time=now if now.known else None,
            lfs_store=config.lfs_store or "",
            on_fallback=peers.on_fallback,
            region=self.cluster.nodes.region if len(self.cluster.nodes.regions) > 1 else "",
            read_replicas=progress.read_replicas,
            behind_s=self.readiness.behind_s,
            cluster_id=peers.identity.id,
            other_clusters=tuple(peers.identity.conflicts(self.env.clock.now()).items()),
            stopping=self.readiness.stopping,
            degraded=self.readiness.degradation.cause,
            cannot_forward=self.readiness.cannot_forward,
            being_removed=self.readiness.is_being_removed,
            uncounted_by=self.readiness.arrival.awaited,
            ignored_settings=self.ignored_settings.current(),
            failed=bool(self.data.disk.failed),
            last_repair=self.data.scrub.last_repair,
            history_whole=self.data.backfill.complete,
            lfs_missing=self.data.reconciler.missing,
            lfs_store_problem=self.data.bucket.problem if self.data.bucket else "",
        )
