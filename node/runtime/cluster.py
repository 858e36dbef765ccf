"""Builds the components that keep the copies equal, and those that judge the health of the node."""

from node.cluster.membership.membership import Membership
from node.cluster.moves.incoming_copies import IncomingCopies
from node.cluster.moves.read_replicas import ReadReplicas
from node.cluster.moves.rebalancer import Rebalancer
from node.cluster.repair.anti_entropy import AntiEntropy
from node.cluster.repair.backfill import Backfill
from node.cluster.repair.history_rotation import HistoryRotation
from node.cluster.repair.lag_detector import LagDetector
from node.cluster.repair.lfs_reconciler import LfsReconciler
from node.cluster.repair.read_repair import ReadRepair
from node.cluster.repair.repairer import Repair
from node.cluster.repair.replica_check import ReplicaChecker
from node.cluster.repair.scrub import Scrub
from node.cluster.replica.history import HistoryReader
from node.cluster.replica.old_records import OldRecords
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transactions.lookup import TransactionLookup
from node.cluster.replica.transfer.distribute import Distributor
from node.cluster.replica.transfer.relay import Relays
from node.runtime.base import Base
from node.service.access.authorizer import Access
from node.service.access.expiries import Expiries
from node.service.access.last_uses import LastUses
from node.service.cluster.ignored_settings import IgnoredSettings
from node.service.cluster.link_survey import LinkSurvey
from node.service.cluster.problems import NodeProblems
from node.service.cluster.readiness import NodeReadiness
from node.service.cluster.status import DataStatus, NodeStatus
from node.service.delivery.sender import Sender
from node.service.health.degradation import Degradation
from node.service.health.sick_network import SickNetwork
from node.service.health.slow_disk import SlowDisk


class Replication:
    """The replicas, the transfers between them, and the membership that allows them to vote."""

    def __init__(self, base: Base, grace_s: float) -> None:
        env, storage, cluster, activity = base.parts
        self.replicas = Replicas(env, storage, cluster, activity)
        self.records = TransactionLookup(
            storage.journal, cluster.peers, cluster.catalog, activity.transactions
        )
        self.distributor = Distributor(env, cluster)
        self.history = HistoryReader(storage.journal, cluster.peers)
        self.old_records = OldRecords(self.replicas, activity.files, storage.store.files)
        self.relays = Relays(env.config, storage.store, cluster, activity.files)
        self.membership = Membership(
            env=env,
            storage=storage,
            cluster=cluster,
            activity=activity,
            replicas=self.replicas,
            tasks=base.tasks,
            show=base.adapters.show_voucher,
            grace_s=grace_s,
        )


class Repairs:
    """The components that find damaged or missing data, and fetch it from peers."""

    def __init__(self, base: Base, replication: Replication) -> None:
        env, storage, cluster, activity = base.parts
        replicas = replication.replicas
        membership = replication.membership
        checker = ReplicaChecker(env, storage, replicas)
        repair = Repair(
            env=env,
            storage=storage,
            cluster=cluster,
            alarms=activity.alarms,
            replicas=replicas,
            checker=checker,
            membership=membership,
        )
        self.large_files = LfsReconciler(env, storage, activity.files, base.availability)
        self.scrub = Scrub(
            env=env,
            storage=storage,
            catalog=cluster.catalog,
            alarms=activity.alarms,
            replicas=replicas,
            checker=checker,
            repair=repair,
            files=self.large_files,
        )
        self.history_rotation = HistoryRotation(env, storage.journal.integrity, replicas)
        self.read_repair = ReadRepair(env.clock, storage, replicas, checker, self.scrub, repair)
        self.anti_entropy = AntiEntropy(
            env, storage.journal, cluster, replicas, membership, base.tasks
        )
        self.backfill = Backfill(env, storage, cluster, activity.transfers, replicas)


class Placement:
    """The components that move repositories between nodes, after the access rights and webhooks
    that a move depends on."""

    def __init__(self, base: Base, replication: Replication, repairs: Repairs) -> None:
        env, storage, cluster, activity = base.parts
        replicas = replication.replicas
        followed = storage.journal.followed
        self.access = Access(
            env=env,
            storage=storage,
            cluster=cluster,
            replicas=replicas,
            read_repair=repairs.read_repair,
            stamp=base.adapters.access_stamp,
            index_folder=base.adapters.index_folder,
        )
        self.last_uses = LastUses(self.access, cluster.peers, storage.journal, base.adapters.uses)
        self.expiries = Expiries(self.access, self.last_uses)
        self.hooks = Sender(
            env=env,
            storage=storage,
            cluster=cluster,
            replicas=replicas,
            access=self.access,
            records_changed=self.access.changed,
            edges=base.adapters.hooks,
        )
        self.copies = IncomingCopies(
            env, storage, activity, replicas, self.hooks.copy_cursors, base.tasks
        )
        self.read_replicas = ReadReplicas(
            env.config, cluster, activity.transfers, replicas, self.copies, base.tasks
        )
        self.rebalancer = Rebalancer(
            env, storage, cluster, activity, replicas, self.read_replicas, base.tasks
        )
        self.lag_detector = LagDetector(
            cluster.peers, replicas, self.read_replicas, followed, env.clock, base.tasks
        )


class Health:
    """What the node reports about itself."""

    def __init__(
        self, base: Base, replication: Replication, repairs: Repairs, placement: Placement
    ) -> None:
        env, storage, cluster, activity = base.parts
        disk = base.disk
        membership = replication.membership
        access = placement.access
        bucket = base.adapters.bucket
        self.slow_disk = SlowDisk(env.clock, storage.journal, cluster.peers, base.tasks)
        self.links = LinkSurvey(cluster.peers, base.adapters.direct, base.adapters.sockets)
        self.network = SickNetwork(env.config.me, cluster.peers, base.adapters.direct, base.tasks)
        lag_detector = placement.lag_detector
        self.degradation = Degradation(
            cluster.peers, disk, self.slow_disk, self.network, access, lag_detector
        )
        self.readiness = NodeReadiness(
            config=env.config,
            fence=storage.fence,
            cluster=cluster,
            transfers=activity.transfers,
            disk=disk,
            access=access,
            lag=lag_detector,
            degradation=self.degradation,
        )
        problems = NodeProblems(
            storage=storage,
            cluster=cluster,
            activity=activity,
            disk=disk,
            membership=membership,
            access=access,
            readiness=self.readiness,
            supervisor=base.supervisor,
            certificate=base.adapters.certificate,
            bucket=bucket,
        )

        self.data = DataStatus(disk, repairs.scrub, repairs.backfill, repairs.large_files, bucket)
        self.status = NodeStatus(
            env=env,
            storage=storage,
            cluster=cluster,
            activity=activity,
            membership=membership,
            readiness=self.readiness,
            problems=problems,
            data=self.data,
            hooks=placement.hooks,
            host_keys=base.adapters.host_keys,
            ignored_settings=IgnoredSettings(env.config, cluster),
        )
