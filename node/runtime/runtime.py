"""The composition root: builds a node's components, starts them in order (``start``), and ends
every task (``stop``).

``serve.py`` supplies the ``Adapters``. ``Runtime`` comes first, and the layers that it builds
follow from the lowest to the highest. Each layer is built only from lower ones, and is complete
when its constructor returns. The layers exist only in this module: a component is given the
components that it uses. Calls to higher layers are listed in ``Runtime._subscribe``.
"""

import asyncio
from collections.abc import Iterator
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial

import structlog

from node.cluster.housekeeping.certificate_renewal import keep_renewed
from node.cluster.housekeeping.history_compaction import HistoryCompaction
from node.cluster.housekeeping.pack_replacement import PackReplacement
from node.cluster.housekeeping.pack_scheduler import PackScheduler
from node.cluster.housekeeping.usage import Usage
from node.cluster.membership.addresses import AddressFinder, Probe
from node.cluster.membership.membership import Membership
from node.cluster.membership.node_list import NodeListKeeper
from node.cluster.membership.rejoin_source import RejoinSource
from node.cluster.moves.incoming_copies import IncomingCopies
from node.cluster.moves.read_replicas import ReadReplicas
from node.cluster.moves.rebalancer import Rebalancer
from node.cluster.peers.catalog import Catalog
from node.cluster.peers.epochs import SeenEpochs
from node.cluster.peers.fencing import Fence
from node.cluster.peers.identity import ClusterIdentity
from node.cluster.peers.locator import Locator
from node.cluster.peers.majority import Majority
from node.cluster.peers.nodes import Nodes
from node.cluster.peers.outpost_view import OutpostView
from node.cluster.peers.peers import Peers
from node.cluster.peers.retry_budget import RetryBudget
from node.cluster.peers.router import Router
from node.cluster.repair.anti_entropy import AntiEntropy
from node.cluster.repair.backfill import Backfill
from node.cluster.repair.history_rotation import HistoryRotation
from node.cluster.repair.lag_detector import LagDetector
from node.cluster.repair.lfs_reconciler import LfsReconciler
from node.cluster.repair.read_repair import ReadRepair
from node.cluster.repair.repairer import Repair
from node.cluster.repair.replica_check import ReplicaChecker
from node.cluster.repair.scrub import Scrub
from node.cluster.replica.alarms import Alarms
from node.cluster.replica.damage_signs import DamageSigns
from node.cluster.replica.dirty_set import DirtySet
from node.cluster.replica.history import HistoryReader
from node.cluster.replica.old_records import OldRecords
from node.cluster.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transactions.lookup import Records
from node.cluster.replica.transactions.recorder import Transactions
from node.cluster.replica.transactions.report import Report
from node.cluster.replica.transfer.availability import FileAvailability
from node.cluster.replica.transfer.bucket_copies import BucketCopies
from node.cluster.replica.transfer.distribute import Distributor
from node.cluster.replica.transfer.file_copies import FileCopies
from node.cluster.replica.transfer.moves import Transfers
from node.cluster.replica.transfer.relay import Relays
from node.common.crypto.host_keys import HostKeys
from node.common.crypto.tls import ServerCertificate
from node.common.fault_points import Faults
from node.common.platform.capacity import Capacity
from node.common.ports.backups import BackupRunner
from node.common.ports.hooks import HookEdges
from node.common.ports.identity import ShowVoucher
from node.common.ports.journal import Journal
from node.common.ports.large_files import Bucket
from node.common.ports.list_index import IndexFolder
from node.common.ports.objects import ObjectStore
from node.common.ports.sockets import Sockets
from node.common.ports.system import Clock, Entropy, Signer, StampFile
from node.common.ports.transport import Direct, Transport
from node.common.ports.uses import UseFile
from node.common.tasks import Supervisor, Tasks
from node.config import Config
from node.migrations.first_changes import add_value
from node.migrations.hooks import migrated
from node.migrations.lists import ListBuilder
from node.migrations.trash import replace_old_default
from node.protocol.messages import Ping
from node.protocol.recovery.epochs import MemberState
from node.records.catalog.restoration import has_taken_over
from node.runtime.telemetry import readings
from node.runtime.telemetry.text import Reading
from node.runtime.telemetry.traces import Traces
from node.service.access.authorizer import Access
from node.service.access.expiries import Expiries
from node.service.access.last_uses import LastUses
from node.service.archives.archiver import Archiver
from node.service.archives.repair import ArchiveRepair
from node.service.backups.scheduler import BackupScheduler
from node.service.backups.schedules import BackupSchedules
from node.service.backups.trials import BackupTrials
from node.service.cluster.delegated import DelegatedWrites
from node.service.cluster.ignored_settings import IgnoredSettings
from node.service.cluster.link_survey import LinkSurvey
from node.service.cluster.nodes import NodeService
from node.service.cluster.overview import NodeOverview
from node.service.cluster.peer_heartbeats import PeerHeartbeats
from node.service.cluster.peer_history import PeerHistory
from node.service.cluster.peer_messages import PeerMessages
from node.service.cluster.peer_requests import PeerService
from node.service.cluster.peer_transfers import PeerTransfers
from node.service.cluster.problems import NodeProblems
from node.service.cluster.readiness import NodeReadiness
from node.service.cluster.shared_keys import SharedKeyService
from node.service.cluster.status import DataStatus, NodeStatus
from node.service.degradation import Degradation
from node.service.delivery.sender import Sender
from node.service.disk import Disk
from node.service.facade import Service
from node.service.hooks.mail_switch import MailSwitch
from node.service.hooks.mirror_rollbacks import MirrorRollbacks
from node.service.hooks.mirrors import MirrorService
from node.service.hooks.upkeep import HookUpkeep
from node.service.hooks.webhooks import HookService
from node.service.lfs.archives import LargeFileArchives
from node.service.lfs.borrowed import BorrowedFiles
from node.service.lfs.files import LargeFileService
from node.service.lfs.in_bucket import BucketUpkeep
from node.service.lfs.locks import LockService
from node.service.lfs.missing import MissingFiles
from node.service.lfs.relatives import Relatives
from node.service.mail_choices import MailChoices
from node.service.metadata.required import RequiredStatuses
from node.service.metadata.store import MetadataStore
from node.service.offboarding.cleanup import Cleanup
from node.service.offboarding.offboarding import Offboarding
from node.service.outposts.carrier import Carrier
from node.service.outposts.reconciler import ReconcilerServices
from node.service.outposts.scheduler import Scheduler
from node.service.outposts.service import OutpostService
from node.service.pulls.approvals.reviewed_merges import ReviewedMerges
from node.service.pulls.attention.announcements import AnnouncedPulls
from node.service.pulls.attention.news import PullNewsReader
from node.service.pulls.attention.open_pulls import OpenPulls
from node.service.pulls.keeper import CommitKeeper
from node.service.pulls.published_records import PublishedRecords
from node.service.pulls.service import CommitsAdapter, pull_service, without_workers
from node.service.pulls.store import PullStore
from node.service.quorum_loss.recoverer import RecoveryService
from node.service.read.bundles import BundleCache
from node.service.read.contents import RepositoryContents
from node.service.read.directory import Directory
from node.service.read.inspector import Inspector
from node.service.read.published import PublishedObjects
from node.service.read.reads import Reads
from node.service.read.shared_fetches import Fetches
from node.service.read.upload_pack import FetchService
from node.service.records.access_edits import AccessEdits
from node.service.records.access_log import AccessLogReader
from node.service.records.part_removal import PartRemoval
from node.service.records.restorations import Restorations
from node.service.records.token_removal import TokenRemoval
from node.service.records.writer import RecordWriter
from node.service.repositories.fork import Forks
from node.service.repositories.names import NameService
from node.service.repositories.owner_renames import OwnerRenames
from node.service.repositories.snapshots import NodeSnapshots
from node.service.routing import NodeRouting
from node.service.sick_network import SickNetwork
from node.service.sign_in.sign_ins import SignIns
from node.service.slow_disk import SlowDisk
from node.service.sweeps import Sweeps
from node.service.write.client_pushes import ClientPushes
from node.service.write.locked_files import LockedFiles
from node.service.write.outcomes import Outcomes
from node.service.write.protection import Protector
from node.service.write.push import Pushes
from node.service.write.quotas import QuotaService
from node.service.write.writes import Writes

log = structlog.get_logger()

JOURNAL_WATCH_S = 2.0
"""The interval between checks that the journal's files still exist.
Each transaction also checks this."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Adapters:
    """What connects a node to its machine and its network, and the state that the node shares with
    those adapters."""

    clock: Clock
    entropy: Entropy
    signer: Signer
    journal: Journal
    store: ObjectStore
    transport: Transport
    direct: Direct
    epochs: SeenEpochs
    """Supplies the sender's identity for every envelope."""
    hooks: HookEdges
    index_folder: IndexFolder
    fallback: Transport | None = None
    budget: RetryBudget | None = None
    """Needed if an adapter retries requests itself, and must share the node's retry budget."""
    certificate: ServerCertificate | None = None
    """The node renews and monitors it."""
    host_keys: HostKeys | None = None
    bucket: Bucket | None = None
    nodes: Nodes | None = None
    probe: Probe | None = None
    access_stamp: StampFile | None = None
    uses: UseFile | None = None
    identity: ClusterIdentity | None = None
    show_voucher: ShowVoucher | None = None
    sockets: Sockets | None = None
    backups: BackupRunner | None = None
    commits: CommitsAdapter = without_workers


class Runtime:
    """One node. The API calls ``service``, the transports call ``messages`` and ``serving``, and
    scrapes call ``readings``."""

    def __init__(self, config: Config, adapters: Adapters, grace_s: float = 0.0) -> None:
        self.adapters = adapters
        self.base = base = Base(config, adapters)
        self.env, self.storage, self.cluster, self.activity = base.parts
        self.replication = replication = Replication(base, adapters.show_voucher, grace_s)
        self.repairs = repairs = Repairs(base, replication)
        self.placement = placement = Placement(base, replication, repairs, adapters)
        self.health = health = Health(base, replication, repairs, placement, adapters)
        self.git = git = GitServices(base, replication, repairs, placement.access, adapters.bucket)
        self.admin = admin = Administration(base, replication, placement, git, adapters.probe)
        self.housekeeping = housekeeping = Housekeeping(
            base, replication, git, placement.access, admin.writer
        )

        self.list_builder = ListBuilder(
            env=self.env,
            storage=self.storage,
            cluster=self.cluster,
            replicas=replication.replicas,
            reads=git.reads,
            writer=admin.writer,
            gate=health.readiness.lists,
        )

        self.service = _client_service(
            base=base,
            replication=replication,
            repairs=repairs,
            placement=placement,
            health=health,
            git=git,
            admin=admin,
            housekeeping=housekeeping,
            backup_runner=adapters.backups,
            commits=adapters.commits,
        )
        self.serving = _peer_service(
            base=base,
            replication=replication,
            repairs=repairs,
            placement=placement,
            health=health,
            git=git,
            housekeeping=housekeeping,
            host_keys=adapters.host_keys,
            open_pulls=self.service.pulls.inbox.local,
        )
        self.messages = PeerMessages(
            self.cluster.peers.outbox,
            self.storage.fence,
            base.disk,
            replication.replicas,
            placement.read_replicas,
            base.tasks,
        )

        self.nodes = self.cluster.nodes
        self.membership = replication.membership
        self.readiness = health.readiness
        self.integrity = repairs.scrub
        self.hooks = placement.hooks
        self.journal_abandoned = asyncio.Event()
        """Set once the node has stopped using a journal that vanished.
        ``serve.py`` then starts over with a new journal."""
        self._subscribe()

    def _subscribe(self) -> None:
        """Connects lower layers to higher ones.
        Subscribers are notified in the order given here, and not before ``start``."""
        repairs = self.repairs
        placement = self.placement
        admin = self.admin
        peers = self.cluster.peers
        replicas = self.replication.replicas
        restorer = self.membership.restorer
        rebalancer = placement.rebalancer

        fenced = (
            replicas,
            restorer,
            repairs.large_files,
            repairs.scrub,
            self.activity.alarms,
            repairs.backfill,
            rebalancer,
            self.list_builder,
        )
        self.storage.fence.subscribe(self.membership, restorer, self.readiness.arrival, *fenced)

        node_followers = (
            peers,
            self.membership.upgrade,
            admin.node_list,
            admin.addresses,
            admin.outposts,
            rebalancer,
            placement.last_uses,
        )
        for follower in node_followers:
            self.nodes.subscribe(follower.on_nodes_changed)
        ignored_settings = self.service.status.ignored_settings
        self.nodes.subscribe(ignored_settings.log_new)

        self.cluster.catalog.subscribe(
            placement.access,
            lambda tags: admin.node_list.on_lists_changed(),
            lambda tags: self.list_builder.on_lists_changed(),
            lambda tags: admin.mirror_rollbacks.on_lists_changed(),
            lambda tags: admin.mail_switch.on_lists_changed(),
            admin.outposts.on_lists_changed,
            lambda tags: rebalancer.enter(),
            lambda tags: ignored_settings.log_new(),
        )
        pulls = self.service.pulls
        announced = AnnouncedPulls(pulls.reader)
        placement.hooks.delivery.subscribe_to_pulls(announced)
        news = PullNewsReader(pulls.reader, pulls.attention, pulls.auto_merges, self.git.metadata)
        placement.hooks.mail.subscribe_to_pulls(announced, news)
        keeper = self.service.pulls.keeper
        self.git.pushes.subscribe(keeper.before_push)
        queue = self.service.pulls.queue
        self.activity.commit_subscribers.append(lambda effect: queue.on_commit(effect.register))
        self.activity.commit_subscribers.append(self.service.pulls.owners.on_commit)
        self.housekeeping.packing.collector.subscribe(keeper.before_collection)
        admin.edits.subscribe_to_removals(admin.cleanup.on_removal)
        placement.hooks.mirrors.read_files_with(self.git.lfs.download)
        self.membership.subscribe_to_losses(admin.mirror_rollbacks.on_loss_accepted)
        self.cluster.locator.subscribe(self.git.directory.locations)

        peers.heartbeats.subscribe(placement.lag_detector.since)
        peers.heartbeats.subscribe_to_stalls(self.health.network.suspect, self.health.network.state)
        peers.subscribe_to_suspicion(replicas.suspect)
        peers.subscribe_to_pongs(self.membership.on_heartbeat)
        peers.subscribe_to_pongs(self.health.slow_disk.on_pong)
        peers.subscribe_to_pongs(self.health.network.on_pong)
        peers.subscribe_to_pongs(self.readiness.arrival.on_pong)
        if self.adapters.host_keys is not None:
            peers.subscribe_to_pongs(self.adapters.host_keys.on_pong)
        peers.subscribe_to_pongs(placement.access.on_pong)
        peers.subscribe_to_pongs(placement.lag_detector.on_pong)
        peers.subscribe_to_pongs(repairs.anti_entropy.on_pong)

    async def start(self) -> None:
        """Replay the journal, remove leftover files, and connect to the peers. Then settle the
        changes that are in doubt. A rejoining node restores its journal before it replays it.
        Raises ``StorageError``."""
        if self.storage.journal.epochs.member_record.state is not MemberState.REJOINING:
            await self.replication.replicas.replay_once()
        peers = self.cluster.peers
        await self.placement.last_uses.resume()
        await peers.outbox.start(self.messages)
        self._start_background_tasks()
        await self.membership.start()
        self.readiness.started = True

        identity = self.storage.journal.identity
        self.service.status.ignored_settings.log_new()
        log.info(
            "node started",
            node=identity.node,
            transport=peers.transport.name,
            journal=identity.journal,
        )

    def _start_background_tasks(self) -> None:
        peers = self.cluster.peers
        spawn = self.base.tasks.spawn
        supervisor = self.base.supervisor.run
        spawn(peers.heartbeats.run())
        spawn(supervisor("the transport monitor", peers.watch_transport))
        spawn(supervisor("the saving of peers' epochs", peers.epochs.run))
        spawn(supervisor("the refresh of access rights", self.service.access.run))
        spawn(supervisor("the saving of last uses", self.placement.last_uses.run))
        spawn(supervisor("the search for expiring tokens", self.placement.expiries.run))
        spawn(supervisor("the cleanup of removed names", self.admin.cleanup.run))
        spawn(supervisor("the building of the lists", self.list_builder.run))
        trash = partial(
            replace_old_default, self.env.config, self.cluster.catalog, self.admin.writer
        )
        spawn(supervisor("the conversion of the trash", trash))
        spawn(supervisor("the list of repositories", self.service.names.transitions.run))
        spawn(supervisor("the removal of dropped entries", self.admin.part_removal.run))
        spawn(supervisor("the removal of expired tokens", self.admin.token_removal.run))
        spawn(supervisor("the archiving of access records", self.housekeeping.archiver.run))
        spawn(supervisor("the repair of archives", self.housekeeping.archive_repair.run))
        spawn(supervisor("the disk monitor", self.base.disk.watch))
        spawn(supervisor("the comparison of write delays", self.health.slow_disk.watch))
        spawn(supervisor("the comparison of links", self.health.network.watch))
        spawn(supervisor("the journal file monitor", self._watch_journal))
        spawn(supervisor("read repair", self.repairs.read_repair.run))
        spawn(supervisor("the cluster level", self.membership.upgrade.run))
        spawn(supervisor("the vouchers", self.membership.vouchers.run))
        spawn(supervisor("the list of nodes", self.admin.node_list.run))
        spawn(supervisor("the addresses of peers", self.admin.addresses.run))
        spawn(supervisor("the scrub", self.integrity.run))
        spawn(supervisor("the scrub of old history", self.repairs.history_rotation.run))
        spawn(supervisor("the repairs", self.integrity.run_repairs))
        spawn(supervisor("the download of skipped history", self.repairs.backfill.run))
        spawn(supervisor("the compression of old history", self.housekeeping.old_history.run))
        spawn(supervisor("the rebalancer", self.placement.rebalancer.run))
        spawn(supervisor("pack maintenance", self.housekeeping.packing.run))
        spawn(supervisor("the large file check", self.repairs.large_files.compare))
        spawn(supervisor("the download of large files", self.repairs.large_files.fetch))
        spawn(supervisor("the large file scrub", self.repairs.large_files.scrub))
        spawn(supervisor("the bucket monitor", self.service.bucket.watch))
        spawn(supervisor("the outposts", self.admin.outposts.run))
        spawn(supervisor("the automatic merges", self.service.pulls.queue.run))
        spawn(supervisor("the webhooks", self.hooks.run))
        spawn(supervisor("the upkeep of webhooks", self.admin.hook_upkeep.run))
        spawn(supervisor("the switch for mail", self.admin.mail_switch.run))
        spawn(supervisor("the check for a rollback", self.admin.mirror_rollbacks.run))
        if runner := self.adapters.backups:
            schedules = self.admin.backups
            scheduler = BackupScheduler(self.env, self.cluster, self.readiness, schedules, runner)
            spawn(supervisor("the scheduled backups", scheduler.run))
        if certificate := self.adapters.certificate:
            renew = partial(keep_renewed, certificate, self.env.clock)
            spawn(supervisor("the renewal of the certificate", renew))
        if self.env.config.otlp_url:
            spawn(supervisor("the traces", self.base.traces.run))

    def drain(self) -> None:
        """Fail the readiness probe, and forward new requests to other voters.
        The node keeps voting until ``stop``."""
        self.readiness.stopping = True
        self.service.routing.stopping = True
        self.readiness.balancers.leave()

    async def stop(self) -> None:
        """Stop accepting requests, end every task, and close the journal last.
        Every step runs even if an earlier one fails."""
        self.readiness.started = False
        service = self.service
        cluster = self.cluster
        bucket = self.adapters.bucket
        steps = (
            cluster.peers.outbox.stop,
            self.base.tasks.end,
            self.hooks.close,
            service.last_uses.close,
            cluster.majority.close,
            service.access.close,
            service.files.ranges.close,
            service.fetches.shared.close,
            service.missing_files.close,
            service.files.losses.close,
            service.bundles.close,
            self.repairs.read_repair.close,
            self.membership.close,
            self.replication.replicas.close,
            self.activity.files.close,
            *([] if bucket is None else [bucket.close]),
            cluster.peers.stop,
            self.storage.store.close,
            self.storage.journal.close,
        )
        async with AsyncExitStack() as stack:
            for step in reversed(steps):
                stack.push_async_callback(step)

    def readings(self) -> Iterator[Reading]:
        config = self.env.config
        report = self.activity.report
        access = self.placement.access
        yield from readings.of_requests(report, self.service)
        yield from readings.of_state(
            self.env, self.storage, self.readiness, self.membership, self.replication.replicas
        )
        yield from readings.of_credentials(
            access, self.placement.expiries, self.adapters.certificate
        )
        yield from readings.of_peers(report, self.cluster.peers)
        yield from readings.of_trouble(
            self.activity.alarms, access, self.readiness.ssh, self.base.traces
        )
        yield from readings.of_data(config, report, self.health.data)
        yield from readings.of_sizes(config, self.housekeeping.usage)
        yield from readings.of_moves(self.activity.transfers)
        yield from readings.of_outposts(self.cluster.outposts, self.env.clock.wall_ms())
        yield from readings.of_hooks(self.hooks)
        yield from readings.of_mirrors(self.hooks)
        yield from readings.of_backups(self.admin.backups.reports())

    async def _watch_journal(self) -> None:
        journal = self.storage.journal
        while not journal.gone:
            await asyncio.sleep(JOURNAL_WATCH_S)
            await journal.check_gone()
        if await self.membership.abandon_journal():
            self.journal_abandoned.set()


# ------------------------------------------------------- the layers, from the lowest to the highest


class Base:
    """The four groups of ``replica/parts.py``, the disk, and the owner of the background tasks."""

    def __init__(self, config: Config, adapters: Adapters) -> None:
        journal = adapters.journal
        store = adapters.store
        self.tasks = Tasks()
        self.supervisor = Supervisor(adapters.clock)
        cluster = _cluster_view(config, adapters, self.supervisor)
        clock = cluster.peers.clock
        faults = Faults(config.fault_points)
        env = Environment(config, clock, adapters.entropy, adapters.signer, faults)
        storage = Storage(
            journal, store, Fence(), DamageSigns(), DirtySet(config.join_packs), asyncio.Event()
        )
        self.disk = Disk(config, journal, store)

        self.traces = Traces(env, journal)
        report = Report(debug=config.log_level == "debug")
        add_trace = self.traces.add if config.otlp_url else None
        transactions = Transactions(journal, clock, report, add_trace)
        transfers = Transfers(config.move_bytes_per_s, clock, transactions)
        files = FileCopies(config, cluster.peers, store.files, transfers)
        in_bucket = BucketCopies(adapters.bucket, files)
        self.availability = FileAvailability(env, storage, cluster.peers, files, in_bucket)
        activity = NodeActivity(transactions, transfers, files, report, Alarms())
        self.parts = (env, storage, cluster, activity)


def _cluster_view(config: Config, adapters: Adapters, supervisor: Supervisor) -> ClusterView:
    clock = adapters.clock
    journal = adapters.journal
    nodes = adapters.nodes or Nodes(config)
    budget = adapters.budget or RetryBudget(clock)
    identity = adapters.identity or ClusterIdentity(journal.epochs)
    router = Router(clock, sorted(nodes.others), adapters.transport, adapters.fallback)
    peers = Peers(
        config=config,
        nodes=nodes,
        local_clock=clock,
        direct=adapters.direct,
        router=router,
        journal=journal,
        epochs=adapters.epochs,
        budget=budget,
        supervisor=supervisor,
        identity=identity,
    )
    majority = Majority(config.me, peers, peers.clock)
    catalog = Catalog(nodes)
    if config.original_urls:
        config.follow_takeover(lambda: catalog.loaded and has_taken_over(catalog.lists))
    locator = Locator(config, peers, nodes, catalog)
    outposts = OutpostView(config, peers, catalog)
    return ClusterView(nodes, peers, majority, catalog, locator, outposts)


class Replication:
    """The replicas, the transfers between them, and the membership that allows them to vote."""

    def __init__(self, base: Base, show_voucher: ShowVoucher | None, grace_s: float) -> None:
        env, storage, cluster, activity = base.parts
        self.replicas = Replicas(env, storage, cluster, activity)
        self.records = Records(storage.journal, cluster.peers, activity.transactions)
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
            show=show_voucher,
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
        self.read_repair = ReadRepair(env.clock, storage, replicas, checker, self.scrub)
        self.anti_entropy = AntiEntropy(
            env, storage.journal, cluster, replicas, membership, base.tasks
        )
        self.backfill = Backfill(env, storage, cluster, activity.transfers, replicas)


class Placement:
    """The components that move repositories between nodes, after the access rights and webhooks
    that a move depends on."""

    def __init__(
        self, base: Base, replication: Replication, repairs: Repairs, adapters: Adapters
    ) -> None:
        env, storage, cluster, activity = base.parts
        replicas = replication.replicas
        followed = storage.journal.followed
        self.access = Access(
            env=env,
            storage=storage,
            cluster=cluster,
            replicas=replicas,
            read_repair=repairs.read_repair,
            stamp=adapters.access_stamp,
            index_folder=adapters.index_folder,
        )
        self.last_uses = LastUses(self.access, cluster.peers, storage.journal, adapters.uses)
        self.expiries = Expiries(self.access, self.last_uses)
        self.hooks = Sender(
            env=env,
            storage=storage,
            cluster=cluster,
            replicas=replicas,
            access=self.access,
            records_changed=self.access.changed,
            edges=adapters.hooks,
        )
        self.data_stamp = adapters.hooks.mirrors.stamp
        self.copies = IncomingCopies(
            env, storage, activity, replicas, self.hooks.copy_cursors, base.tasks
        )
        self.read_replicas = ReadReplicas(
            env.config, cluster, activity.transfers, replicas, self.copies
        )
        self.rebalancer = Rebalancer(env, storage, cluster, activity, replicas, self.read_replicas)
        self.lag_detector = LagDetector(
            cluster.peers, replicas, self.read_replicas, followed, env.clock, base.tasks
        )


class Health:
    """What the node reports about itself."""

    def __init__(
        self,
        base: Base,
        replication: Replication,
        repairs: Repairs,
        placement: Placement,
        adapters: Adapters,
    ) -> None:
        env, storage, cluster, activity = base.parts
        disk = base.disk
        membership = replication.membership
        access = placement.access
        bucket = adapters.bucket
        self.slow_disk = SlowDisk(env.clock, storage.journal, cluster.peers, base.tasks)
        self.links = LinkSurvey(cluster.peers, adapters.direct, adapters.sockets)
        self.network = SickNetwork(env.config.me, cluster.peers, adapters.direct, base.tasks)
        lag_detector = placement.lag_detector
        self.degradation = degradation = Degradation(
            cluster.peers, disk, self.slow_disk, self.network, access, lag_detector
        )
        readiness = NodeReadiness(
            config=env.config,
            fence=storage.fence,
            cluster=cluster,
            transfers=activity.transfers,
            disk=disk,
            access=access,
            lag=lag_detector,
            degradation=degradation,
        )
        problems = NodeProblems(
            storage=storage,
            cluster=cluster,
            activity=activity,
            disk=disk,
            membership=membership,
            access=access,
            readiness=readiness,
            supervisor=base.supervisor,
            certificate=adapters.certificate,
            bucket=bucket,
        )

        self.readiness = readiness
        self.data = DataStatus(disk, repairs.scrub, repairs.backfill, repairs.large_files, bucket)
        self.status = NodeStatus(
            env=env,
            storage=storage,
            cluster=cluster,
            activity=activity,
            membership=membership,
            readiness=readiness,
            problems=problems,
            data=self.data,
            hooks=placement.hooks,
            host_keys=adapters.host_keys,
            ignored_settings=IgnoredSettings(env.config, cluster),
        )


class GitServices:
    """The reads and writes of repositories, on which all other services are built."""

    def __init__(
        self,
        base: Base,
        replication: Replication,
        repairs: Repairs,
        access: Access,
        bucket: Bucket | None,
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
        records = PublishedRecords(self.metadata, self.pulls, access)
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
            bucket=bucket,
            disk=disk,
            writes=writes,
            access=access,
            quotas=quotas,
            relatives=relatives,
            availability=base.availability,
        )
        self.bucket = BucketUpkeep(env, storage, cluster, bucket)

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
        statuses = RequiredStatuses(reads, self.metadata, access)
        merges = ReviewedMerges(reads, self.pulls)
        self.protector = Protector(env.config, storage.journal, replicas, access, statuses, merges)


class Administration:
    """The components that write ``gitquorum/access``: rights, names, outposts and nodes."""

    def __init__(
        self,
        base: Base,
        replication: Replication,
        placement: Placement,
        git: GitServices,
        probe: Probe | None,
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
        self.part_removal = PartRemoval(config.me, cluster, access, writer)
        self.token_removal = TokenRemoval(env, cluster, access, writer)
        self.cleanup = Cleanup(access, self.edits, cluster.peers)
        self.names = NameService(
            env=env,
            cluster=cluster,
            history=HistoryReader(storage.journal, cluster.peers),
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
        )
        self.outposts = Scheduler(env, storage, cluster, for_outposts)

        self.hook_upkeep = HookUpkeep(
            config.me, env.clock, cluster.peers, access, writer, migrate=migrated
        )

        self.mail_switch = MailSwitch(cluster, access, writer, placement.hooks)

        self.mirror_rollbacks = MirrorRollbacks(
            journal=storage.journal,
            peers=cluster.peers,
            access=access,
            writer=writer,
            delivery=placement.hooks.mirrors,
            file=placement.data_stamp,
        )

        self.backups = BackupSchedules(env, levels, cluster, writer)

        self.node_list = NodeListKeeper(env, storage.fence, cluster, writer)
        self.shared_keys = SharedKeyService(config, cluster.nodes, env.signer, self.node_list)
        self.probe = probe or (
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


class ReadServices:
    """The services of ``node/service/read`` that only the API calls."""

    def __init__(
        self, base: Base, replication: Replication, repairs: Repairs, git: GitServices
    ) -> None:
        env, storage, cluster, _ = base.parts
        replicas = replication.replicas
        self.fetches = FetchService(storage.store, replicas, repairs.read_repair, git.fetches)
        self.bundles = BundleCache(
            env, storage.store, cluster.nodes, replicas, git.contents, repairs.read_repair
        )
        self.inspector = Inspector(
            env.config, storage, cluster, replicas, git.reads, repairs.read_repair
        )


class WriteServices:
    """The services that take clients' pushes, merges and locks, and report their outcomes."""

    def __init__(
        self,
        base: Base,
        replication: Replication,
        git: GitServices,
        access: Access,
        commits: CommitsAdapter,
    ) -> None:
        env, storage, cluster, _ = base.parts
        self.locks = LockService(env, git.reads, git.writes, access, git.contents)
        self.pushes = ClientPushes(
            journal=storage.journal,
            catalog=cluster.catalog,
            access=access,
            protector=git.protector,
            pushes=git.pushes,
            reads=git.reads,
            writes=git.writes,
        )
        self.pulls = pull_service(
            env=env,
            storage=storage,
            cluster=cluster,
            replicas=replication.replicas,
            tasks=base.tasks,
            history=replication.history,
            old_records=replication.old_records,
            reads=git.reads,
            contents=git.contents,
            metadata=git.metadata,
            store=git.pulls,
            pushes=self.pushes,
            own_pushes=git.pushes,
            protector=git.protector,
            locks=git.locked_files,
            access=access,
            quotas=git.quotas,
            commits_for=partial(commits, git.contents, git.published),
        )
        self.outcomes = Outcomes(
            env=env,
            journal=storage.journal,
            cluster=cluster,
            replicas=replication.replicas,
            records=replication.records,
            access=access,
            limiter=git.reads.limiter,
        )


class RepositoryServices:
    """The services of ``node/service/repositories`` that only the API calls."""

    def __init__(
        self,
        base: Base,
        replication: Replication,
        git: GitServices,
        admin: Administration,
        housekeeping: Housekeeping,
        keeper: CommitKeeper,
        access: Access,
    ) -> None:
        env, storage, cluster, activity = base.parts
        names = admin.names
        self.owners = OwnerRenames(env, cluster.catalog, access, admin.writer, names.transitions)
        self.forks = Forks(
            env=env,
            storage=storage,
            catalog=cluster.catalog,
            replicas=replication.replicas,
            distributor=replication.distributor,
            reads=git.reads,
            contents=git.contents,
            writes=git.writes,
            access=access,
            names=names,
            quotas=git.quotas,
        )
        self.sweeps = Sweeps(
            env=env,
            storage=storage,
            peers=cluster.peers,
            reads=git.reads,
            writes=git.writes,
            contents=git.contents,
            replacing=housekeeping.replacing,
            borrowed=git.borrowed.among,
            keeper=keeper,
            access=access,
        )
        self.snapshots = NodeSnapshots(
            env=env,
            storage=storage,
            cluster=cluster,
            transfers=activity.transfers,
            replicas=replication.replicas,
            reads=git.reads,
            make_provable=partial(add_value, env, storage.journal, git.writes),
        )


class AdminServices:
    """The services that only the API calls to manage accounts, hooks and restores."""

    def __init__(
        self,
        base: Base,
        replication: Replication,
        placement: Placement,
        git: GitServices,
        admin: Administration,
        locks: LockService,
    ) -> None:
        env, storage, cluster, _ = base.parts
        access = placement.access
        edits = admin.edits
        self.hooks = HookService(env.clock, access, edits, placement.hooks)
        self.mirrors = MirrorService(cluster, access, self.hooks, placement.hooks)
        self.sign_ins = SignIns(env.config, access, edits, git.directory, admin.writer)
        self.mail_choices = MailChoices(env.config, access, edits, self.hooks.mailer)
        self.restorations = Restorations(env, access, admin.writer)
        self.access_log = AccessLogReader(replication.history, replication.old_records, git.reads)
        self.offboarding = Offboarding(
            config=env.config,
            journal=storage.journal,
            cluster=cluster,
            access=access,
            edits=edits,
            writer=admin.writer,
            directory=git.directory,
            locks=locks,
            cleanup=admin.cleanup,
        )


class ClusterServices:
    """The services that only the API calls to route requests, and to show and change the nodes."""

    def __init__(
        self,
        base: Base,
        replication: Replication,
        health: Health,
        git: GitServices,
        admin: Administration,
        housekeeping: Housekeeping,
        access: Access,
    ) -> None:
        env, storage, cluster, activity = base.parts
        replicas = replication.replicas
        transfers = activity.transfers
        self.routing = NodeRouting(
            env=env,
            fence=storage.fence,
            cluster=cluster,
            transfers=transfers,
            replicas=replicas,
            writes=git.writes.limiter,
            disk=base.disk,
            degradation=health.degradation,
        )
        self.overview = NodeOverview(
            env=env,
            journal=storage.journal,
            cluster=cluster,
            activity=activity,
            replicas=replicas,
            records=replication.records,
            disk=base.disk,
            usage=housekeeping.usage,
        )
        self.nodes = NodeService(
            env=env,
            storage=storage,
            cluster=cluster,
            transfers=transfers,
            keeper=admin.node_list,
            disk=base.disk,
            readiness=health.readiness,
            probe=admin.probe,
        )
        self.outposts = OutpostService(
            env.entropy, cluster, access, admin.names.transitions, admin.outposts
        )
        self.recovery = RecoveryService(
            env=env,
            storage=storage,
            cluster=cluster,
            transfers=transfers,
            replicas=replicas,
            access=access,
            reads=git.reads,
            writes=git.writes,
            writer=admin.writer,
            carrier=admin.carrier,
        )


def _client_service(
    base: Base,
    replication: Replication,
    repairs: Repairs,
    placement: Placement,
    health: Health,
    git: GitServices,
    admin: Administration,
    housekeeping: Housekeeping,
    backup_runner: BackupRunner | None,
    commits: CommitsAdapter,
) -> Service:
    """Lists everything that the API calls."""
    env, _, _, _ = base.parts
    access = placement.access
    reading = ReadServices(base, replication, repairs, git)
    writing = WriteServices(base, replication, git, access, commits)
    repositories = RepositoryServices(
        base, replication, git, admin, housekeeping, writing.pulls.keeper, access
    )
    managing = AdminServices(base, replication, placement, git, admin, writing.locks)
    cluster = ClusterServices(base, replication, health, git, admin, housekeeping, access)
    return Service(
        status=health.status,
        links=health.links,
        access=access,
        expiries=placement.expiries,
        last_uses=placement.last_uses,
        reads=git.reads,
        contents=git.contents,
        published=git.published,
        directory=git.directory,
        fetches=reading.fetches,
        bundles=reading.bundles,
        inspector=reading.inspector,
        writes=git.writes,
        quotas=git.quotas,
        metadata=git.metadata,
        pushes=writing.pushes,
        pulls=writing.pulls,
        outcomes=writing.outcomes,
        locks=writing.locks,
        files=git.lfs,
        bucket=git.bucket,
        missing_files=git.missing_files,
        archives=LargeFileArchives(access, git.lfs),
        names=admin.names,
        owners=repositories.owners,
        forks=repositories.forks,
        sweeps=repositories.sweeps,
        snapshots=repositories.snapshots,
        edits=admin.edits,
        sign_ins=managing.sign_ins,
        mail_choices=managing.mail_choices,
        offboarding=managing.offboarding,
        access_log=managing.access_log,
        hooks=managing.hooks,
        mirrors=managing.mirrors,
        restorations=managing.restorations,
        archive_repair=housekeeping.archive_repair,
        backups=admin.backups,
        backup_trials=BackupTrials(env.config.me, backup_runner),
        routing=cluster.routing,
        overview=cluster.overview,
        nodes=cluster.nodes,
        outposts=cluster.outposts,
        recovery=cluster.recovery,
        upgrade=replication.membership.upgrade,
    )


def _peer_service(
    base: Base,
    replication: Replication,
    repairs: Repairs,
    placement: Placement,
    health: Health,
    git: GitServices,
    housekeeping: Housekeeping,
    host_keys: HostKeys | None,
    open_pulls: OpenPulls,
) -> PeerService:
    env, storage, cluster, activity = base.parts
    replicas = replication.replicas
    membership = replication.membership
    heartbeats = PeerHeartbeats(
        journal=storage.journal,
        cluster=cluster,
        transfers=activity.transfers,
        disk=base.disk,
        replicas=replicas,
        membership=membership,
        anti_entropy=repairs.anti_entropy,
        access=placement.access,
        readiness=health.readiness,
        degradation=health.degradation,
        host_keys=host_keys,
    )
    history = PeerHistory(
        config=env.config,
        storage=storage,
        cluster=cluster,
        replicas=replicas,
        records=replication.records,
        anti_entropy=repairs.anti_entropy,
        last_uses=placement.last_uses,
        tasks=base.tasks,
    )
    transfers = PeerTransfers(
        config=env.config,
        storage=storage,
        nodes=cluster.nodes,
        files=activity.files,
        disk=base.disk,
        replicas=replicas,
        distributor=replication.distributor,
        relays=replication.relays,
        packing=housekeeping.packing,
    )
    return PeerService(
        fence=storage.fence,
        peers=cluster.peers,
        heartbeats=heartbeats,
        network=health.network,
        history=history,
        transfers=transfers,
        borrowed=git.borrowed,
        copies=placement.copies,
        delegated=DelegatedWrites(env, storage, activity.files, replicas, base.disk, base.tasks),
        directory=git.directory,
        open_pulls=open_pulls,
        rejoins=RejoinSource(storage, cluster, replicas),
        vouchers=membership.vouchers,
        hooks=placement.hooks,
    )
