"""Describes in one line what is wrong with this node, for /health and ``gitquorum status``."""

from dataclasses import dataclass

from node.cluster.membership.membership import Membership
from node.cluster.replica.parts import ClusterView, NodeActivity, Storage
from node.common.crypto.tls import ServerCertificate
from node.common.jobs import Supervisor
from node.common.ports.large_files import Bucket
from node.protocol.model.reasons import Reason, reworded
from node.records.access.records import ACCESS_REPOSITORY
from node.service.access.authorizer import Access
from node.service.cluster.readiness import NodeReadiness
from node.service.health.disk import Disk


@dataclass(frozen=True, slots=True)
class NodeProblems:
    storage: Storage
    cluster: ClusterView
    activity: NodeActivity
    disk: Disk
    membership: Membership
    access: Access
    readiness: NodeReadiness
    supervisor: Supervisor
    certificate: ServerCertificate | None
    bucket: Bucket | None

    def summary(self, write_ready: bool) -> str:
        copied = ", ".join(self.cluster.peers.copied)
        copies = (
            copied and f"a copy of {copied} runs at another address, and is ignored; switch it off"
        )
        worst = self._problem(write_ready)
        problems = (worst, self._identity_problem(), copies, self.supervisor.problem)
        return reworded(worst, "; ".join(filter(None, problems)))

    def _identity_problem(self) -> str:
        identity = self.cluster.peers.identity
        conflicts = identity.conflicts(self.cluster.peers.clock.now())
        others = ", ".join(f"{peer} to {other}" for peer, other in conflicts.items())
        return (
            f"two clusters were founded: this node belongs to {identity.id}, but {others}"
            if others
            else identity.problem
        )

    def _problem(self, write_ready: bool) -> str:
        """Returns the most serious problem. Any others are caused by it, or are less urgent."""
        # With a code, doctor would overlook a cause that the refusal quotes, such as a full disk.
        refusal = str(self.storage.fence.refusal)
        transport = self.cluster.peers.transport
        if self.storage.journal.gone:
            return refusal
        if self.disk.failed:
            return Reason.DISK_FAILED.worded(self.disk.failed)
        if self.disk.problem:
            return self.disk.problem
        if self.readiness.stopping:
            return "this node is stopping"
        if not self.readiness.started:
            return "starting: replaying the journal"
        if refusal:
            return refusal
        if not self.readiness.lists.is_open:
            waits_for = self.readiness.lists.waits_for
            return f"the list of repositories is not complete: this node waits for {waits_for}"

        broker = "" if transport.up else f"{transport.name} is unreachable: {transport.detail}"
        if not write_ready:
            of = f"of the voters of {ACCESS_REPOSITORY}" if self.readiness.partial else "nodes"
            quorum = (
                f"a write needs {self.readiness.quorum} {of}, "
                f"{self.readiness.in_reach} are reachable"
            )
            return f"{quorum}; {broker}" if broker else quorum
        if self.storage.fence.restoring:
            waits_for = self.membership.view().waits_for
            return Reason.RESTORING.worded(f"this node has rejoined, and waits for {waits_for}")
        if self.readiness.is_being_removed:
            return "this node is being removed"
        if awaited := self.readiness.arrival.awaited:
            return f"this node has started, and waits until {', '.join(awaited)} can reach it"
        if broker and self.cluster.peers.on_fallback:
            broker += "; messages go over HTTP"
        count = self.activity.transfers.progress.without_quorum if self.readiness.partial else 0
        if count:
            return (
                self.activity.alarms.last(self.cluster.catalog.lists)
                or f"no quorum is reachable for {count} of this node's repositories"
            )

        certificate = ""
        if self.certificate:
            certificate = self.certificate.problem(self.cluster.peers.clock.bounds().best)
        bucket = ""
        if self.bucket and self.bucket.problem:
            bucket = f"lfs_store is not used: {self.bucket.problem}"
        return (
            self.activity.alarms.last(self.cluster.catalog.lists)
            or self.readiness.degradation.problem
            or self.access.problem
            or self.readiness.ssh.problem
            or certificate
            or bucket
            or broker
        )
