"""Passes a committed change on to the node, and compares repeated commits with history."""

from contextlib import suppress
from typing import Protocol

from node.cluster.replica.applier import Applier
from node.cluster.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.cluster.replica.stamps import Stamps
from node.cluster.replica.waiting_clients import WaitingClients
from node.common.fault_points import FaultPoint
from node.common.ports.errors import HistorySkipped, ListUnreadable, NodeError
from node.common.tasks import Tasks
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.effects import Apply
from node.protocol.messages import Commit
from node.protocol.model.certificate import Certificate
from node.protocol.model.change import REPLACING, Change, ChangeKind
from node.protocol.model.ids import NodeId, Position, RepoId
from node.protocol.model.quorum import VoterSet
from node.records.access.records import ACCESS_REPOSITORY

_AFFECTS_PLACEMENT = (ChangeKind.CREATE, ChangeKind.DELETE, ChangeKind.HANDOVER)


class Host(Protocol):
    """What this module needs of ``ReplicaHost``."""

    repository: RepoId

    def alarm(self, reason: str, *, set_aside: bool) -> None: ...


class Commits:
    """Notifies the rest of the node of one repository's commits."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        activity: NodeActivity,
        host: Host,
        applier: Applier,
        answers: WaitingClients,
        tasks: Tasks,
    ) -> None:
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._activity = activity
        self._host = host
        self._applier = applier
        self._answers = answers
        self._tasks = tasks
        self.stamps = Stamps()
        self.certified: Position | None = None
        """The position of the last certified commit, cached to check duplicate commits without
        reading history."""

    def apply(self, effect: Apply) -> None:
        me = self._env.config.me
        change = effect.change
        certificate = effect.certificate
        self._activity.transactions.committed(change.requests)
        if change.kind in REPLACING and not effect.snapshot:
            self._activity.report.replaced(change, self._applier.register)

        if certificate is not None:
            self.certified = certificate.position
            if certificate.ballot.node == me:
                self._env.faults.hit(FaultPoint.BEFORE_COMMIT_SENT)
                voters = effect.register.voters
                if change.repository == ACCESS_REPOSITORY.key:
                    self._send_to_followers(self._cluster.peers.others, certificate, voters)
                elif read_replicas := self._read_replicas(change.repository):
                    followers = self._cluster.peers.others.intersection(read_replicas)
                    self._send_to_followers(followers, certificate, voters)

        if effect.snapshot or change.kind is not ChangeKind.UPDATE:
            self._update_large_files(effect)
            if effect.snapshot or change.kind in _AFFECTS_PLACEMENT or not change.base.version:
                self._activity.transfers.reconsider(change.repository)
            if change.kind is ChangeKind.HANDOVER:
                self._activity.transfers.touch(change.repository)

        if effect.snapshot:
            self.stamps.clear()
            self._applier.skip_to(effect.register)
            self._storage.skipped.set()
        else:
            self.stamps.add(change)
            self._applier.add(change, effect.register)
        self._storage.changes.announce(effect)

        for request in change.requests:
            if request.node == me and request.txn not in self._answers:
                self._tasks.spawn(self._settle_records(change, certificate))
                break

    async def check_history(self, certificate: Certificate) -> None:
        """Compare an old commit with this node's history. Raise an alarm if they differ (V3).
        Store a missing certificate."""
        version = certificate.position.version
        try:
            entries = await self._storage.journal.history(self._host.repository, version - 1, 1)
        except HistorySkipped:
            return  # backfill will check this version after fetching it (K10)
        if not entries:
            return
        if entries[0].change.position != certificate.position:
            self._host.alarm(
                f"version {version} is {entries[0].change.position} here and "
                f"{certificate.position} elsewhere",
                set_aside=True,
            )
        elif entries[0].certificate is None:
            await self._storage.journal.add_certificate(certificate)

    async def check_handover(self, certificate: Certificate) -> None:
        """Store a handover's missing certificate.
        It is missing if a new voter's claim told this node of the handover (P12)."""
        with suppress(NodeError):
            base = certificate.position.version - 1
            entries = await self._storage.journal.history(self._host.repository, base, 1)
            for entry in entries:
                handover = entry.change.handover if entry.certificate is None else None
                if handover and not certificate.flaw(handover.old, self._env.signer.verify_history):
                    await self.check_history(certificate)

    def _read_replicas(self, repository: RepoId) -> tuple[NodeId, ...]:
        try:
            return self._cluster.catalog.read_replicas(repository)
        except ListUnreadable:
            return ()  # this must not block the commit; a heartbeat will inform the read replicas

    def _send_to_followers(
        self, followers: frozenset[NodeId], certificate: Certificate, voters: VoterSet
    ) -> None:
        """Send the commit to non-voters, so they need not wait for a heartbeat.
        All nodes follow ``gitquorum/access``."""
        peers = self._cluster.peers
        for node in sorted(followers.difference(voters.nodes, peers.silent)):
            commit = Commit(
                self._host.repository, certificate.voters, certificate.position, certificate
            )
            peers.outbox.send_commit(node, commit)

    def _update_large_files(self, effect: Apply) -> None:
        before = self._applier.register.files
        after = effect.register.files
        if effect.change.kind is ChangeKind.UPLOAD and not effect.snapshot:
            self._activity.files.committed(effect.change)
        elif before.sum != after.sum:
            self._tasks.spawn(self._wake_reconciler())

    async def _wake_reconciler(self) -> None:
        """Wake the large file reconciler.
        Flush the journal first, because the reconciler must see the queued commit (J1)."""
        with suppress(NodeError):
            await self._storage.journal.flush()
        self._activity.files.activity.set()

    async def _settle_records(self, change: Change, certificate: Certificate | None) -> None:
        if certificate:
            by = f"decided by {certificate.ballot.node} at ballot {certificate.ballot}"
        else:
            by = "found in history"
        await self._activity.transactions.settle(change, OutcomeKind.COMMITTED, by, certificate)
