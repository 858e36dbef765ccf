"""The composition root: builds a node's components, starts them in order (``start``), and ends every task (``stop``).

``serve.py`` supplies the adapters. ``replica/host.py`` performs one repository's effects, ``service/cluster/peer_requests.py``
answers other nodes, and ``facade.py`` lists what the API calls.
"""

import asyncio
from collections.abc import Collection
from contextlib import AsyncExitStack

import structlog

from node.common.fault_points import Faults
from node.common.tasks import Supervisor, Tasks
from node.config import Config
from node.crypto.host_keys import HostKeys
from node.crypto.tls import ServerCertificate
from node.facade import Service
from node.hooks.sender import Sender
from node.maintenance.housekeeping.history_compaction import HistoryCompaction
from node.maintenance.housekeeping.pack_replacement import PackReplacement
from node.maintenance.housekeeping.pack_scheduler import PackScheduler
from node.maintenance.housekeeping.usage import Usage
from node.maintenance.repair.anti_entropy import AntiEntropy
from node.maintenance.repair.backfill import Backfill
from node.maintenance.repair.lag_detector import LagDetector
from node.maintenance.repair.lfs_reconciler import LfsReconciler
from node.maintenance.repair.read_repair import ReadRepair
from node.maintenance.repair.repairer import Repair
from node.maintenance.repair.replica_check import ReplicaChecker
from node.maintenance.repair.scrub import Scrub
from node.membership.addresses import AddressFinder, Probe
from node.membership.membership import Membership
from node.membership.node_list import NodeListKeeper
from node.outposts.carrier import Carrier
from node.outposts.reconciler import ReconcilerServices
from node.outposts.scheduler import Scheduler
from node.outposts.service import OutpostService
from node.peers.catalog import Catalog
from node.peers.clocks import ClusterClock
from node.peers.epochs import SeenEpochs
from node.peers.fencing import Fence
from node.peers.identity import ClusterIdentity
from node.peers.locator import Locator
from node.peers.majority import Majority
from node.peers.nodes import Nodes
from node.peers.outpost_view import OutpostView
from node.peers.peers import Peers
from node.peers.retry_budget import RetryBudget
from node.placement.moves.incoming_copies import IncomingCopies
from node.placement.moves.read_replicas import ReadReplicas
from node.placement.moves.rebalancer import Rebalancer
from node.ports.hooks import HookEdges
from node.ports.identity import ShowVoucher
from node.ports.journal import Journal
from node.ports.large_files import Bucket
from node.ports.list_index import IndexFolder
from node.ports.objects import ObjectStore
from node.ports.system import Clock, Entropy, Signer, StampFile
from node.ports.transport import Direct, Transport
from node.protocol.messages import Ping, Pong
from node.protocol.model.ids import NodeId, RefName
from node.protocol.recovery.epochs import MemberState
from node.recovery.recoverer import RecoveryService
from node.replica.alarms import Alarms
from node.replica.damage_signs import DamageSigns
from node.replica.dirty_set import DirtySet
from node.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.replica.registry import Registry
from node.replica.transactions.lookup import Records
from node.replica.transactions.recorder import Transactions
from node.replica.transactions.report import Report
from node.replica.transfer.distribute import Distributor
from node.replica.transfer.file_copies import FileCopies
from node.replica.transfer.moves import Transfers
from node.replica.transfer.relay import Relays
from node.service.access.authorizer import Access
from node.service.admin.access_edits import AccessEdits
from node.service.admin.access_log import AccessLogReader
from node.service.admin.hooks import HookService
from node.service.admin.lists import ListWriter
from node.service.admin.sign_ins import SignIns
from node.service.cluster.nodes import NodeService
from node.service.cluster.overview import NodeOverview
from node.service.cluster.peer_requests import PeerService
from node.service.cluster.shared_keys import SharedKeyService
from node.service.cluster.status import NodeStatus
from node.service.disk import Disk
from node.service.lfs.archives import LargeFileArchives
from node.service.lfs.files import LargeFileService
from node.service.lfs.in_bucket import BucketUpkeep
from node.service.lfs.locks import LockService
from node.service.lfs.missing import MissingFiles
from node.service.lfs.relatives import Relatives
from node.service.metadata.store import MetadataStore
from node.service.read.bundles import BundleCache
from node.service.read.contents import RepositoryContents
from node.service.read.directory import Directory
from node.service.read.inspector import Inspector
from node.service.read.reads import Reads
from node.service.read.shared_fetches import Fetches
from node.service.read.upload_pack import FetchService
from node.service.repositories.fork import Forks
from node.service.repositories.names import NameService
from node.service.repositories.snapshots import NodeSnapshots
from node.service.routing import NodeRouting
from node.service.write.client_pushes import ClientPushes
from node.service.write.outcomes import Outcomes
from node.service.write.protection import Protector
from node.service.write.push import Pushes
from node.service.write.quotas import QuotaService
from node.service.write.writes import Writes
from node.telemetry.readings import Readings
from node.telemetry.traces import Traces

log = structlog.get_logger()

DISK_WATCH_S, SHORT_WATCH_S = 5.0, 1.0
"""Free space is checked every ``DISK_WATCH_S``, or every ``SHORT_WATCH_S`` while it is low. Each write also checks it."""
JOURNAL_WATCH_S = 2.0
"""The interval between checks that the journal's files still exist. Each transaction also checks this."""


class Runtime:
    """One node. The API calls ``service``, the transports call ``serving``, and the metrics come from ``readings``."""

    def __init__(
        self,
        config: Config,
        *,
        clock: Clock,
        entropy: Entropy,
        signer: Signer,
        journal: Journal,
        store: ObjectStore,
        transport: Transport,
        direct: Direct,
        epochs: SeenEpochs,
        hooks: HookEdges,
        fallback: Transport | None = None,
        budget: RetryBudget | None = None,
        certificate: ServerCertificate | None = None,
        host_keys: HostKeys | None = None,
        bucket: Bucket | None = None,
        nodes: Nodes | None = None,
        probe: Probe | None = None,
        access_stamp: StampFile | None = None,
        index_folder: IndexFolder | None = None,
        identity: ClusterIdentity | None = None,
        show_voucher: ShowVoucher | None = None,
        grace_s: float = 0.0,
    ) -> None:
        """``epochs`` supplies the sender's identity for every envelope, and is shared with the adapters. Pass ``budget`` if an
        adapter retries requests itself and must share the node's retry budget. ``certificate`` is used only for monitoring.
        ``host_keys`` are compared with the peers' keys."""
        self._host_keys = host_keys
        self._bucket = bucket
        self._tasks = tasks = Tasks()
        self._supervisor = supervisor = Supervisor(clock)
        self.journal_abandoned = asyncio.Event()
        """Set once the node has stopped using a journal that vanished. ``serve.py`` then starts over with a new journal."""

        # The lowest layer. It reaches higher layers only through callbacks, and no callback runs before ``start``.
        self.nodes = nodes = nodes or Nodes(config)
        clock = ClusterClock(clock, nodes)
        self.env = env = Environment(config, clock, entropy, signer, Faults(config.fault_points))
        self.storage = storage = Storage(journal, store, Fence(), DamageSigns(), DirtySet(config.join_packs), asyncio.Event())
        self._disk = disk = Disk(config, journal, store)
        budget = budget or RetryBudget(clock)
        peers = Peers(
            config,
            nodes,
            clock,
            direct,
            transport,
            journal,
            epochs,
            budget,
            supervisor,
            fallback,
            identity,
            on_change=self._on_suspicion,
            on_pong=self._on_pong,
            since=lambda peer: self._lag_detector.since(peer),
        )
        catalog = Catalog(nodes, lambda: self.service.access, self._on_lists_changed)
        locator = Locator(config, peers, nodes, catalog, lambda question: self.service.directory.locations(question))
        majority, outposts = Majority(config.me, peers, clock), OutpostView(config, peers, catalog)
        self.cluster = cluster = ClusterView(nodes, peers, majority, catalog, locator, outposts)
        self.traces = traces = Traces(env, journal)
        report = Report(debug=config.log_level == "debug")
        transactions = Transactions(journal, clock, report, traces.add if config.otlp_url else None)
        transfers = Transfers(config.move_bytes_per_s, clock, transactions)
        files = FileCopies(config, peers, store.files, transfers)
        self.activity = activity = NodeActivity(transactions, transfers, files, report, Alarms())

        # Replicas, membership and repair.
        self._registry = registry = Registry(env, storage, cluster, activity)
        records = Records(journal, peers, transactions)
        distributor, relays = Distributor(env, cluster), Relays(config, store, cluster, files)
        self.membership = membership = Membership(env, storage, cluster, activity, registry, tasks, show_voucher, grace_s)
        checker = ReplicaChecker(env, storage, registry)
        repair = Repair(env, storage, cluster, activity.alarms, registry, checker, membership)
        self._reconciler = reconciler = LfsReconciler(env, storage, files)
        self.integrity = scrub = Scrub(env, storage, catalog, activity.alarms, registry, checker, repair, reconciler)
        self.read_repair = read_repair = ReadRepair(clock, storage, registry, checker, scrub)
        self.anti_entropy = anti_entropy = AntiEntropy(env, journal, cluster, registry, membership, tasks)
        self._backfill = backfill = Backfill(env, storage, cluster, transfers, registry)

        # Access rights, webhooks and placement.
        access = Access(env, storage, cluster, registry, read_repair, access_stamp, index_folder)
        self.hooks = sender = Sender(env, storage, cluster, registry, access, access.changed, hooks)
        copies = IncomingCopies(env, storage, activity, registry, sender.copy_marks, tasks)
        read_replicas = ReadReplicas(config, cluster, transfers, registry, copies)
        self.rebalancer = Rebalancer(env, storage, cluster, activity, registry, read_replicas)
        lag_detector = LagDetector(peers, registry, read_replicas, journal.followed, clock, tasks)
        self._lag_detector: LagDetector = lag_detector
        self.status = status = NodeStatus(
            env,
            storage,
            cluster,
            activity,
            membership,
            disk,
            scrub,
            access,
            supervisor,
            certificate,
            sender.delivery,
            host_keys,
            reconciler,
            bucket,
            backfill,
            lag_detector,
        )

        # The services for clients.
        reads = Reads(env, cluster, registry, read_repair)
        fetches = Fetches(config.fetches_max, clock, store, config.free_bytes_min)
        contents = RepositoryContents(env, storage, cluster, registry, read_repair, fetches)
        writes = Writes(env, storage, cluster, transactions, registry, records, disk, read_repair, reads, access)
        quotas = QuotaService(clock, storage, cluster, access)
        relatives = Relatives(journal, catalog, access, reads)
        lfs = LargeFileService(env, storage, files, relays, bucket, disk, writes, access, quotas, relatives)
        pushes = Pushes(env, storage, registry, distributor, disk, read_repair, reads, writes, quotas, lfs)
        protector = Protector(config, registry, access)
        self._list_writer = writer = ListWriter(env, storage, cluster, access, reads, writes, pushes)
        issuers = [issuer.name for issuer in config.issuers]
        edits = AccessEdits(access, reads, writes, writer, issuers, sender.exchange, journal.levels)
        names = NameService(env, cluster, access, reads, writes, edits, writer, quotas)
        carrier = Carrier(env, store, files, registry, distributor, relays, writes, pushes)
        for_outposts = ReconcilerServices(registry, access, reads, carrier, protector, names.transitions)
        self._outpost_scheduler = scheduler = Scheduler(env, storage, cluster, for_outposts)
        self._node_list = node_list = NodeListKeeper(env, storage.fence, cluster, writer)
        self.shared_keys = SharedKeyService(config, nodes, signer, node_list)
        usage = Usage(clock, storage, tasks)
        probe = probe or (lambda node, _: peers.request(node, Ping(), timeout_s=config.suspect_after_s))
        self._addresses = AddressFinder(cluster, node_list, probe)
        self.service: Service
        directory = Directory(env, storage, cluster, registry)
        self.service = service = Service(
            status=status,
            access=access,
            routing=NodeRouting(env, storage.fence, cluster, transfers, registry, writes.limiter, disk),
            reads=reads,
            fetches=FetchService(store, registry, read_repair, fetches),
            bundles=BundleCache(env, store, nodes, registry, contents, read_repair),
            contents=contents,
            directory=directory,
            sign_ins=SignIns(config, journal.levels, access, edits, directory),
            inspector=Inspector(config, storage, cluster, registry, reads),
            writes=writes,
            pushes=ClientPushes(journal, catalog, access, protector, pushes),
            outcomes=Outcomes(env, journal, cluster, registry, records, access, reads.limiter),
            quotas=quotas,
            files=lfs,
            bucket=BucketUpkeep(env, storage, cluster, bucket),
            missing_files=MissingFiles(storage, contents, access),
            archives=LargeFileArchives(access, lfs),
            locks=LockService(env, reads, writes, access),
            metadata=MetadataStore(env, storage, distributor, contents, reads, writes, access, quotas),
            names=names,
            forks=Forks(env, storage, catalog, registry, distributor, reads, writes, access, names, quotas),
            snapshots=NodeSnapshots(env, storage, cluster, transfers, registry, reads, writes),
            edits=edits,
            access_log=AccessLogReader(journal, registry, reads),
            hooks=HookService(clock, cluster, access, edits, sender),
            overview=NodeOverview(env, journal, cluster, activity, registry, records, disk, usage),
            nodes=NodeService(env, storage, cluster, transfers, writer, node_list, disk, status, probe),
            upgrade=membership.upgrade,
            outposts=OutpostService(entropy, cluster, access, writer, names.transitions, scheduler),
            recovery=RecoveryService(env, storage, cluster, transfers, registry, access, reads, writes, writer, carrier),
        )

        # Housekeeping, the service for peers, and the metrics.
        self._old_history = HistoryCompaction(env, journal, report, registry)
        replacing = PackReplacement(env, storage, cluster, registry, distributor)
        self._packing = packing = PackScheduler(env, storage, cluster, report, registry, replacing, writes.limiter, tasks)
        self.serving = PeerService(
            env,
            storage,
            cluster,
            activity,
            disk,
            registry,
            records,
            distributor,
            relays,
            packing,
            membership,
            anti_entropy,
            sender,
            copies,
            read_replicas,
            status,
            access,
            tasks,
            host_keys,
        )
        self.readings = Readings(
            env,
            storage,
            cluster,
            activity,
            status,
            membership,
            registry,
            access,
            service,
            disk,
            scrub,
            usage,
            certificate,
            sender,
            traces,
            reconciler,
            backfill,
        )
        self._subscribe()

    def _subscribe(self) -> None:
        """Subscribes components to changes of the fence and of the node list. They are notified in the order given here."""
        peers, registry, restorer = self.cluster.peers, self._registry, self.membership.restorer
        fenced = registry, restorer, self._reconciler, self.integrity, self, self._backfill, self.rebalancer
        self.storage.fence.subscribe(self.membership, restorer, *fenced)
        self.nodes.subscribe(self.env.clock.on_nodes_changed)
        lists = self._node_list, self._addresses
        for follower in peers, self.membership.upgrade, *lists, self._outpost_scheduler, self.rebalancer:
            self.nodes.subscribe(follower.on_nodes_changed)

    async def start(self) -> None:
        """Replay the journal, remove leftover files, and connect to the peers. Then settle the changes that are in doubt.
        A rejoining node restores its journal before it replays it. Raises ``StorageError``."""
        if self.storage.journal.epochs.member_record.state is not MemberState.REJOINING:
            await self._registry.replay_once()
        peers, spawn, supervisor = self.cluster.peers, self._tasks.spawn, self._supervisor.run
        await peers.outbox.start(self.serving)
        spawn(peers.heartbeats.run())
        spawn(supervisor("the transport monitor", peers.watch_transport))
        spawn(supervisor("the saving of peers' epochs", peers.epochs.run))
        spawn(supervisor("the refresh of access rights", self.service.access.run))
        spawn(supervisor("the list of repositories", self.service.names.transitions.run))
        spawn(supervisor("the disk monitor", self._watch_disk))
        spawn(supervisor("the journal file monitor", self._watch_journal))
        spawn(supervisor("read repair", self.read_repair.run))
        spawn(supervisor("the cluster level", self.membership.upgrade.run))
        spawn(supervisor("the vouchers", self.membership.vouchers.run))
        spawn(supervisor("the list of nodes", self._node_list.run))
        spawn(supervisor("the addresses of peers", self._addresses.run))
        spawn(supervisor("the scrub", self.integrity.run))
        spawn(supervisor("the repairs", self.integrity.run_repairs))
        spawn(supervisor("the download of skipped history", self._backfill.run))
        spawn(supervisor("the compression of old history", self._old_history.run))
        spawn(supervisor("the rebalancer", self.rebalancer.run))
        spawn(supervisor("pack maintenance", self._packing.run))
        spawn(supervisor("the large file check", self._reconciler.compare))
        spawn(supervisor("the download of large files", self._reconciler.fetch))
        spawn(supervisor("the large file scrub", self._reconciler.scrub))
        spawn(supervisor("the bucket monitor", self.service.bucket.watch))
        spawn(supervisor("the outposts", self._outpost_scheduler.run))
        spawn(supervisor("the webhooks", self.hooks.run))
        if self.env.config.otlp_url:
            spawn(supervisor("the traces", self.traces.run))
        await self.membership.start()
        self.status.started = True
        identity = self.storage.journal.identity
        log.info("node started", node=identity.node, transport=peers.transport.name, journal=identity.journal)

    async def stop(self) -> None:
        """Stop accepting requests, end every task, and close the journal last. Every step runs even if an earlier one fails."""
        self.status.started = False
        async with AsyncExitStack() as stack:
            stack.push_async_callback(self.storage.journal.close)
            stack.push_async_callback(self.storage.store.close)
            stack.push_async_callback(self.cluster.peers.stop)
            if self._bucket is not None:
                stack.push_async_callback(self._bucket.close)
            stack.push_async_callback(self.activity.files.close)
            stack.push_async_callback(self._registry.close)
            stack.push_async_callback(self.membership.close)
            stack.push_async_callback(self.read_repair.close)
            stack.push_async_callback(self.service.bundles.close)
            stack.push_async_callback(self.service.missing_files.close)
            stack.push_async_callback(self.service.fetches.shared.close)
            stack.push_async_callback(self.service.access.close)
            stack.push_async_callback(self.cluster.majority.close)
            stack.push_async_callback(self.hooks.close)
            stack.push_async_callback(self._tasks.end)
            await self.cluster.peers.outbox.stop()

    def rejoin(self, reason: str) -> None:
        """Start rejoining, because the journal has lost writes. The node fences itself and restores its state (R4)."""
        self.membership.lose(reason)

    async def leave(self, reason: str) -> None:
        """Clear all alarms, since rejoining restores every replica (R4). A problem that persists raises a new alarm."""
        self.activity.alarms.clear()

    def enter(self) -> None:
        """Do nothing: the runtime has no work to resume when the fence is lifted."""

    # ------------------------------------------------------------ monitoring

    async def _watch_disk(self) -> None:
        """Log when the disk fails, when it runs low on space, and when it has enough space again."""
        told = False
        while not self._disk.failed:
            short = self._disk.short
            if short and not told:
                log.warning("disk low on space", reason=short)
            elif told and not short:
                log.info("disk has space again")
            told = bool(short)
            await asyncio.sleep(SHORT_WATCH_S if short else DISK_WATCH_S)
        log.error("disk failed", reason=self._disk.failed)

    async def _watch_journal(self) -> None:
        journal = self.storage.journal
        while not journal.gone:
            await asyncio.sleep(JOURNAL_WATCH_S)
            await journal.check_gone()
        if await self.membership.abandon_journal():
            self.journal_abandoned.set()

    def _on_lists_changed(self, tags: Collection[RefName]) -> None:
        self._node_list.on_lists_changed()
        self._list_writer.on_lists_changed()
        self._outpost_scheduler.on_lists_changed(tags)
        self.rebalancer.enter()

    def _on_suspicion(self) -> None:
        self._registry.suspect(self.cluster.peers.suspected)

    def _on_pong(self, peer: NodeId, pong: Pong) -> None:
        self.membership.on_heartbeat(peer, pong)
        self._node_list.pongs[peer] = pong
        self.cluster.outposts.heard[peer] = pong.outposts or ()
        self.hooks.exchange.versions[peer] = pong.version
        self.service.overview.free_bytes[peer] = pong.free_bytes
        if self._host_keys is not None:
            self._host_keys.peers[peer] = pong.host_keys
        if pong.access:
            self.service.access.adopt_confirmation(*pong.access, self.cluster.peers.heartbeats.asked_at(peer))
        self._lag_detector.on_pong(peer, pong)
        self.anti_entropy.on_pong(peer, pong)
