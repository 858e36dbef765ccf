"""Builds the services that the API, the peers and the background jobs share."""

from node.cluster.housekeeping.history_compaction import HistoryCompaction
from node.cluster.housekeeping.pack_replacement import PackReplacement
from node.cluster.housekeeping.pack_scheduler import PackScheduler
from node.cluster.housekeeping.usage import Usage
from node.cluster.membership.addresses import AddressFinder
from node.cluster.membership.node_list import NodeListKeeper
from node.config.capacity import Capacity
from node.migrations.hooks import migrated
from node.protocol.messages import Ping
from node.runtime.base import Base
from node.runtime.cluster import Placement, Repairs, Replication
from node.service.access.authorizer import Access
from node.service.archives.archiver import Archiver
from node.service.archives.repair import ArchiveRepair
from node.service.backups.schedules import BackupSchedules
from node.service.cluster.shared_keys import SharedKeyService
from node.service.hooks.mail_switch import MailSwitch
from node.service.hooks.mirror_rollbacks import MirrorRollbacks
from node.service.hooks.upkeep import HookUpkeep
from node.service.lfs.borrowed import BorrowedFiles
from node.service.lfs.files import LargeFileService
from node.service.lfs.missing import MissingFiles
from node.service.lfs.relatives import Relatives
from node.service.metadata.required import RequiredStatuses
from node.service.metadata.store import MetadataStore
from node.service.offboarding.cleanup import Cleanup
from node.service.outposts.carrier import Carrier
from node.service.outposts.reconciler import ReconcilerServices
from node.service.outposts.scheduler import Scheduler
from node.service.pulls.approvals.reviewed_merges import ReviewedMerges
from node.service.pulls.published_records import PublishedRecords
from node.service.pulls.store import PullStore
from node.service.read.contents import RepositoryContents
from node.service.read.directory import Directory
from node.service.read.published import PublishedObjects
from node.service.read.reads import Reads
from node.service.read.shared_fetches import Fetches
from node.service.records.access_edits import AccessEdits
from node.service.records.part_removal import PartRemoval
from node.service.records.token_removal import TokenRemoval
from node.service.records.writer import RecordWriter
from node.service.repositories.names import NameService
from node.service.write.locked_files import LockedFiles
from node.service.write.protection import Protector
from node.service.write.push import Pushes
from node.service.write.quotas import QuotaService
from node.service.write.writes import Writes


class GitServices:
    """The reads and writes of repositories, on which all other services are built."""

    def __init__(
        self, base: Base, replication: Replication, repairs: Repairs, access: Access
    ) -> None:
        env, storage, cluster, activity = base.parts
        disk = base.disk
        replicas = replication.replicas
        read_repair = repairs.read_repair
        self.directory = Directory(env, storage, cluster, replicas)
        self.reads = reads = Reads(env, cluster, replicas, read_repair)
        fetches_max = env.config.fetches_max or Capacity.of(env.config).fetches
        self.fetches = Fetches(fetches_max, env.clock, storage.store, env.config.free_bytes_min)
        self.contents = RepositoryContents(
            env, storage, cluster, replicas, read_repair, self.fetches
        )

        self.writes = writes = Writes(
            env=env,
            storage=storage,
            cluster=cluster,
            transactions=activity.transactions,
            replicas=replicas,
            records=replication.records,
            disk=disk,
            read_repair=read_repair,
            reads=reads,
            access=access,
        )

        self.quotas = quotas = QuotaService(env.clock, storage, cluster, access)
        distributor = replication.distributor
        self.metadata = MetadataStore(
            env=env,
            storage=storage,
            distributor=distributor,
            contents=self.contents,
            reads=reads,
            writes=writes,
            access=access,
            quotas=quotas,
        )
        self.pulls = PullStore(self.metadata.loader, access)
        self.published_records = records = PublishedRecords(self.metadata, self.pulls, access)
        self.published = PublishedObjects(storage.store.reader, self.contents, access, records)

        self.missing_files = MissingFiles(storage, self.contents, access)
        self.borrowed = BorrowedFiles(
            env, storage, cluster, replicas, self.missing_files, base.tasks
        )
        relatives = Relatives(storage.journal, cluster.catalog, access, reads, self.published)
        self.lfs = LargeFileService(
            env=env,
            storage=storage,
            files=activity.files,
            relays=replication.relays,
            bucket=base.adapters.bucket,
            disk=disk,
            writes=writes,
            access=access,
            quotas=quotas,
            relatives=relatives,
            availability=base.availability,
        )

        self.locked_files = LockedFiles(storage.store, replicas, access, replication.history)
        self.pushes = Pushes(
            env=env,
            storage=storage,
            replicas=replicas,
            distributor=distributor,
            disk=disk,
            read_repair=read_repair,
            reads=reads,
            writes=writes,
            quotas=quotas,
            files=self.lfs,
            locks=self.locked_files,
        )
        self.statuses = RequiredStatuses(reads, self.metadata, access)
        merges = ReviewedMerges(reads, self.pulls)
        self.protector = Protector(
            env.config, storage.journal, replicas, access, self.statuses, merges
        )


class Administration:
    """The components that write ``gitquorum/access``: rights, names, outposts and nodes."""

    def __init__(
        self, base: Base, replication: Replication, placement: Placement, git: GitServices
    ) -> None:
        env, storage, cluster, activity = base.parts
        config = env.config
        replicas = replication.replicas
        access = placement.access
        reads = git.reads
        writes = git.writes

        self.writer = writer = RecordWriter(
            env=env,
            storage=storage,
            replicas=replicas,
            access=access,
            writes=writes,
            pushes=git.pushes,
        )
        issuers = [issuer.name for issuer in config.issuers]
        levels = storage.journal.levels
        self.edits = AccessEdits(
            access=access,
            catalog=cluster.catalog,
            reads=reads,
            writer=writer,
            issuers=issuers,
            levels=levels,
            tasks=base.tasks,
        )
        self.part_removal = PartRemoval(cluster, access, writer)
        self.token_removal = TokenRemoval(env, cluster, access, writer)
        self.cleanup = Cleanup(access, self.edits, cluster.peers)
        self.names = NameService(
            env=env,
            cluster=cluster,
            history=replication.history,
            access=access,
            reads=reads,
            writes=writes,
            writer=writer,
            quotas=git.quotas,
            tasks=base.tasks,
        )

        self.carrier = Carrier(
            env=env,
            store=storage.store,
            files=activity.files,
            replicas=replicas,
            distributor=replication.distributor,
            relays=replication.relays,
            writes=writes,
            pushes=git.pushes,
        )
        for_outposts = ReconcilerServices(
            replicas=replicas,
            old_records=replication.old_records,
            access=access,
            reads=reads,
            carrier=self.carrier,
            protector=git.protector,
            locks=git.locked_files,
            transitions=self.names.transitions,
            published=git.published_records,
        )
        self.outposts = Scheduler(env, storage, cluster, for_outposts)

        self.hook_upkeep = HookUpkeep(env.clock, cluster.peers, access, writer, migrate=migrated)

        self.mail_switch = MailSwitch(cluster, access, writer, placement.hooks)

        self.mirror_rollbacks = MirrorRollbacks(
            journal=storage.journal,
            peers=cluster.peers,
            access=access,
            writer=writer,
            delivery=placement.hooks.mirrors,
            file=base.adapters.hooks.mirrors.stamp,
        )

        self.backups = BackupSchedules(env, levels, cluster, writer)

        self.node_list = NodeListKeeper(env, storage, cluster, activity.transfers, writer)
        self.shared_keys = SharedKeyService(config, cluster.nodes, env.signer, self.node_list)
        self.probe = base.adapters.probe or (
            lambda node, _: cluster.peers.request(node, Ping(), timeout_s=config.suspect_after_s)
        )
        self.addresses = AddressFinder(cluster, self.node_list, self.probe)


class Housekeeping:
    """The components that measure the stored data and keep it small."""

    def __init__(
        self,
        base: Base,
        replication: Replication,
        git: GitServices,
        access: Access,
        writer: RecordWriter,
    ) -> None:
        env, storage, cluster, activity = base.parts
        replicas = replication.replicas
        report = activity.report
        self.usage = Usage(env.clock, storage, base.tasks)
        self.old_history = HistoryCompaction(env, storage.journal, report, replicas)
        self.replacing = replacing = PackReplacement(
            env, storage, cluster, replicas, replication.distributor
        )
        self.archiver = Archiver(
            env=env,
            storage=storage,
            cluster=cluster,
            replicas=replicas,
            relays=replication.relays,
            replacing=replacing,
            writer=writer,
        )
        self.archive_repair = ArchiveRepair(
            env=env,
            storage=storage,
            replicas=replicas,
            old_records=replication.old_records,
            archiver=self.archiver,
            access=access,
            reads=git.reads,
            writes=git.writes,
        )
        self.packing = PackScheduler(
            env=env,
            storage=storage,
            cluster=cluster,
            report=report,
            replicas=replicas,
            replacing=replacing,
            pushes=git.writes.limiter,
            tasks=base.tasks,
        )
        self.packing.collector.find_borrowed_files_with(git.borrowed.among)
