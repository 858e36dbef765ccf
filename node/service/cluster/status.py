"""This node's status: for /health, ``gitquorum status``, and readiness checks."""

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
from node.peers.clocks import clock_skew_s
from node.ports.large_files import Bucket
from node.ports.service import NodeState, SshState
from node.protocol.model.quorum import VoterSet
from node.replica.context import Context
from node.service.access.authorizer import Access
from node.service.disk import Disk


class NodeStatus:
    """Reports this node's health. ``started`` is set once the journal is replayed and every part runs."""

    def __init__(
        self,
        context: Context,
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
        """The state of the SSH port, which its listener sets."""
        self._host_keys = host_keys
        self._delivery = delivery
        self._reconciler = reconciler
        self._bucket = bucket
        self._backfill = backfill
        self._lag_detector = lag_detector
        self._context = context
        self._membership = membership
        self._disk = disk
        self._scrub = scrub
        self._access = access
        self._supervisor = supervisor
        self._certificate = certificate

    def ready(self, role: str) -> bool:
        """Whether this node serves (``read``), or has a reachable quorum as well (``write``)."""
        serves = self.started and not self._context.fence.refusal and not self._disk.failed
        return serves and (role == "read" or (self._in_reach >= self._quorum and not self._disk.short))

    def accepts_clients(self, role: str) -> bool:
        """Like ``ready``, but also requires current access records, without which the node refuses every client."""
        return self.ready(role) and self._access.known

    def passes_probe(self, role: str) -> bool:
        """The result for /readyz. Rolling disk replacements wait for it, so every repository must also be restored."""
        return self.accepts_clients(role) and not self._context.fence.restoring and not self.stopping

    @property
    def behind_s(self) -> float:
        """An upper bound on the age of this node's data, in seconds. It is 0 while the node keeps up with its peers."""
        behind_s = self._lag_detector.stale_s(self._context.transfers.followed_regions) if self.ready("read") else 0
        return round(behind_s, 3) if behind_s >= self._context.config.suspect_after_s else 0

    @property
    def _in_reach(self) -> int:
        context = self._context
        return len(((context.peers.others - context.peers.suspected) | {context.config.me}).intersection(self._voters.nodes))

    @property
    def _partial(self) -> bool:
        return self._context.nodes.copies < len(self._context.nodes.members)

    @property
    def _voters(self) -> VoterSet:
        """The voters that determine readiness. With more nodes than copies, no quorum covers all repositories, so it uses the
        voters of the access records, which every request needs."""
        nodes = self._context.nodes
        return (self._access.voters or VoterSet.of(nodes.place(REGISTER.key))) if self._partial else VoterSet.of(nodes.members)

    @property
    def _quorum(self) -> int:
        return self._voters.majority if self._partial else self._voters.quorum(self._context.config.quorum)

    def state(self) -> NodeState:
        context, disk = self._context, self._disk
        config, identity, peers = context.config, context.journal.identity, context.peers
        view, progress = self._membership.view(), context.transfers.progress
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
            maintenance=context.report.maintenance,
            hook_key=self._delivery.key_fingerprint,
            hook_targets=config.hook_targets,
            open_to_network=config.access == "open" and not config.is_local,
            ssh=self.ssh.word,
            host_keys=self._host_keys.public if self._host_keys else (),
            levels=context.journal.levels.current,
            repositories=progress.voting if progress.version else None,
            without_quorum=progress.without_quorum,
            unrestored=context.fence.restoring,
            history_whole=self._backfill.complete,
            clock_skew_s=clock_skew_s(peers, context.clock),
            lfs_missing=self._reconciler.missing,
            lfs_store=config.lfs_store or "",
            lfs_store_problem=self._bucket.problem if self._bucket else "",
            on_fallback=peers.on_fallback,
            region=context.nodes.region if len(context.nodes.regions) > 1 else "",
            read_replicas=progress.read_replicas,
            behind_s=self.behind_s,
            cluster_id=peers.identity.id,
            other_clusters=tuple(peers.identity.conflicts(context.clock.now()).items()),
            stopping=self.stopping,
        )

    def _identity_problem(self) -> str:
        identity = self._context.peers.identity
        conflicts = identity.conflicts(self._context.clock.now())
        others = ", ".join(f"{peer} to {other}" for peer, other in conflicts.items())
        return f"two clusters were founded: this node belongs to {identity.id}, but {others}" if others else identity.problem

    def _problem(self, write_ready: bool) -> str:
        """Returns the worst problem. The others follow from it, or can wait."""
        context, refusal = self._context, self._context.fence.refusal
        transport = context.peers.transport
        if context.journal.gone:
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
        if context.fence.restoring:
            return f"this node has rejoined, and waits for {self._membership.view().waits_for}"
        if broker and context.peers.on_fallback:
            broker += "; messages go over HTTP"
        if self._partial and (count := context.transfers.progress.without_quorum):
            return (
                context.alarms.last(context.catalog.lists) or f"no quorum is reachable for {count} of this node's repositories"
            )
        certificate = self._certificate.problem if self._certificate else ""
        bucket = f"lfs_store is not used: {self._bucket.problem}" if self._bucket and self._bucket.problem else ""
        return (
            context.alarms.last(context.catalog.lists)
            or self._access.problem
            or self.ssh.problem
            or certificate
            or bucket
            or broker
        )
