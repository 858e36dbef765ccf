"""A running node: builds its components, starts them in order (``start``), and ends every task (``stop``).

``replica/host.py`` performs one repository's effects, ``service/cluster/peer_requests.py`` answers other nodes, ``services.py``
the API.
"""

import asyncio
from contextlib import AsyncExitStack

import structlog

from node.common.fault_points import Faults
from node.common.tasks import Supervisor, Tasks
from node.config import Config
from node.crypto.host_keys import HostKeys
from node.crypto.tls import ServerCertificate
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
from node.membership.membership import Membership
from node.membership.node_list import NodeListKeeper
from node.peers.catalog import Catalog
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
from node.ports.nodes import Probe
from node.ports.objects import ObjectStore
from node.ports.system import Clock, Entropy, Signer, StampFile
from node.ports.transport import Direct, Transport
from node.protocol.messages import Ping, Pong
from node.protocol.model.ids import NodeId
from node.protocol.recovery.epochs import MemberState
from node.replica.alarms import Alarms
from node.replica.context import Context
from node.replica.damage_signs import DamageSigns
from node.replica.dirty_set import DirtySet
from node.replica.registry import Registry
from node.replica.transactions.lookup import Records
from node.replica.transactions.recorder import Transactions
from node.replica.transactions.report import Report
from node.replica.transfer.distribute import Distributor
from node.replica.transfer.file_copies import FileCopies
from node.replica.transfer.moves import Transfers
from node.replica.transfer.relay import Relays
from node.service.access.authorizer import Access
from node.service.cluster.nodes import NodeService
from node.service.cluster.overview import NodeOverview
from node.service.cluster.peer_requests import PeerService
from node.service.cluster.shared_keys import SharedKeyService
from node.service.cluster.status import NodeStatus
from node.service.disk import Disk
from node.services import ClientService
from node.telemetry.readings import Readings
from node.telemetry.traces import Traces

log = structlog.get_logger()

DISK_WATCH_S, SHORT_WATCH_S = 5.0, 1.0
"""How often free space is checked: normally, and when it is low. Each write also triggers a check."""
JOURNAL_WATCH_S = 2.0
"""Interval between checks that the journal's files are still there; each transaction checks too."""


class Runtime:
    """One node. ``service`` is for the API, ``serving`` for the transports, ``readings`` for the metrics."""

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
        identity: ClusterIdentity | None = None,
        show_voucher: ShowVoucher | None = None,
        grace_s: float = 0.0,
    ) -> None:
        """``epochs`` identifies the sender of every envelope, and adapters read it. Pass ``budget`` if an adapter retries
        requests itself and must share it. The runtime only monitors ``certificate``, and compares ``host_keys`` with peers'."""
        self._host_keys = host_keys
        self._bucket = bucket
        self._tasks = Tasks()
        self._supervisor = supervisor = Supervisor(clock)
        self.journal_abandoned = asyncio.Event()
        """Set when the journal is gone and no longer in use. ``serve.py`` then starts over with a new one."""
        self._disk = disk = Disk(config, journal, store)
        self.nodes = nodes = nodes or Nodes(config)
        peers = Peers(
            config,
            nodes,
            clock,
            direct,
            transport,
            journal,
            epochs,
            budget or RetryBudget(clock),
            supervisor,
            fallback,
            identity,
        )
        report = Report(debug=config.log_level == "debug")
        transfers = Transfers(config.move_bytes_per_s, clock)
        self._context = context = Context(
            config,
            clock,
            entropy,
            signer,
            journal,
            store,
            nodes,
            peers,
            Majority(config.me, peers, clock),
            Fence(),
            Transactions(journal, clock, report),
            Alarms(),
            Faults(config.fault_points),
            DamageSigns(),
            report,
            transfers,
            DirtySet(config.join_packs),
            FileCopies(config, peers, store.files, transfers),
            catalog := Catalog(nodes),
            Locator(config, peers, nodes, catalog),
            OutpostView(config, peers, nodes, catalog),
        )
        self._registry = registry = Registry(context)
        self.membership = Membership(context, registry, self._tasks, show_voucher, grace_s)
        checker = ReplicaChecker(context, registry)
        self._reconciler = reconciler = LfsReconciler(context)
        self.integrity = Scrub(context, registry, checker, Repair(context, registry, checker, self.membership), reconciler)
        context.fence.components.append(self)
        self.read_repair = ReadRepair(context, registry, checker, self.integrity)
        self.anti_entropy = AntiEntropy(context, registry, self.membership, self._tasks)
        self._backfill = backfill = Backfill(context, registry)
        self._old_history = HistoryCompaction(context, registry)
        self._access = access = Access(context, registry, self.read_repair, access_stamp)
        self.hooks = sender = Sender(context, registry, access, access.changed, hooks)
        copies = IncomingCopies(context, registry, sender.copy_marks, self._tasks)
        read_replicas = ReadReplicas(context, registry, copies)
        self._lag_detector = LagDetector(peers, registry, read_replicas, journal.followed, clock, self._tasks)
        self.status = status = NodeStatus(
            context,
            self.membership,
            disk,
            self.integrity,
            access,
            supervisor,
            certificate,
            sender.delivery,
            host_keys,
            reconciler,
            bucket,
            backfill,
            self._lag_detector,
        )
        records, distributor, relays = Records(context), Distributor(context), Relays(context)
        usage = Usage(context, self._tasks)
        self._overview = overview = NodeOverview(context, registry, records, disk, usage)
        self._node_list = NodeListKeeper(context)
        self.shared_keys = SharedKeyService(config, nodes, signer, self._node_list)
        probe = probe or (lambda node, _: peers.request(node, Ping(), timeout_s=config.suspect_after_s))
        self.service = ClientService(
            context,
            registry,
            records,
            distributor,
            disk,
            self.read_repair,
            access,
            status,
            sender,
            overview,
            relays,
            bucket,
            self.membership.upgrade,
            NodeService(context, self._node_list, disk, status, probe),
        )
        replacing = PackReplacement(context, registry, distributor)
        self._packing = packing = PackScheduler(context, registry, replacing, self.service.writes.limiter, self._tasks)
        self.rebalancer = Rebalancer(context, registry, read_replicas)
        transfers.clients_wait = lambda: context.transactions.clients_wait
        self.serving = PeerService(
            context,
            disk,
            registry,
            records,
            distributor,
            relays,
            packing,
            self.membership,
            self.anti_entropy,
            sender,
            copies,
            read_replicas,
            status,
            self._tasks,
            host_keys,
        )
        self.traces = Traces(context)
        if config.otlp_url:
            context.transactions.on_end = self.traces.add
        self.readings = Readings(
            context,
            status,
            self.membership,
            registry,
            access,
            self.service,
            disk,
            self.integrity,
            usage,
            certificate,
            sender,
            self.traces,
            reconciler,
            backfill,
        )
        peers.on_pong = self._on_pong
        peers.heartbeats.since = self._lag_detector.since
        peers.on_change = lambda: registry.suspect(peers.suspected)

    async def start(self) -> None:
        """Replay the journal, remove leftovers, connect, and contact the peers. Earlier doubts are then settled. A rejoining
        node replays its journal only after restoring it. Raises ``StorageError``."""
        if self._context.journal.epochs.member_record.state is not MemberState.REJOINING:
            await self._registry.replay_once()
        peers, spawn, supervisor = self._context.peers, self._tasks.spawn, self._supervisor.run
        await peers.outbox.start(self.serving)
        spawn(peers.heartbeats.run())
        spawn(supervisor("the transport monitor", peers.watch_transport))
        spawn(supervisor("the saving of peers' epochs", peers.epochs.run))
        spawn(supervisor("the refresh of access rights", self._access.run))
        spawn(supervisor("the list of repositories", self.service.names.transitions.run))
        spawn(supervisor("the disk monitor", self._watch_disk))
        spawn(supervisor("the journal file monitor", self._watch_journal))
        spawn(supervisor("read repair", self.read_repair.run))
        spawn(supervisor("the cluster level", self.membership.upgrade.run))
        spawn(supervisor("the vouchers", self.membership.vouchers.run))
        spawn(supervisor("the list of nodes", self._node_list.run))
        spawn(supervisor("the scrub", self.integrity.run))
        spawn(supervisor("the repairs", self.integrity.run_repairs))
        spawn(supervisor("the download of skipped history", self._backfill.run))
        spawn(supervisor("the compression of old history", self._old_history.run))
        spawn(supervisor("the rebalancer", self.rebalancer.run))
        spawn(supervisor("pack maintenance", self._packing.run))
        spawn(supervisor("the large file check", self._reconciler.compare))
        spawn(supervisor("the download of large files", self._reconciler.fetch))
        spawn(supervisor("the large file scrub", self._reconciler.scrub))
        spawn(supervisor("the bucket monitor", self.service.files.check_bucket))
        spawn(supervisor("the outposts", self.service.outposts.run))
        spawn(supervisor("the webhooks", self.hooks.run))
        if self._context.config.otlp_url:
            spawn(supervisor("the traces", self.traces.run))
        await self.membership.start()
        self.status.started = True
        identity = self._context.journal.identity
        log.info("node started", node=identity.node, transport=peers.transport.name, journal=identity.journal)

    async def stop(self) -> None:
        """Stop taking requests, end every task, close the journal last, even if a step fails."""
        self.status.started = False
        context = self._context
        async with AsyncExitStack() as stack:
            stack.push_async_callback(context.journal.close)
            stack.push_async_callback(context.store.close)
            stack.push_async_callback(context.peers.stop)
            if self._bucket is not None:
                stack.push_async_callback(self._bucket.close)
            stack.push_async_callback(context.files.close)
            stack.push_async_callback(self._registry.close)
            stack.push_async_callback(self.membership.close)
            stack.push_async_callback(self.read_repair.close)
            stack.push_async_callback(self.service.close)
            stack.push_async_callback(self._access.close)
            stack.push_async_callback(context.majority.close)
            stack.push_async_callback(self.hooks.close)
            stack.push_async_callback(self._tasks.end)
            await context.peers.outbox.stop()

    def rejoin(self, reason: str) -> None:
        """Start rejoining, because the journal has lost writes. The node fences itself and restores its state (R4)."""
        self.membership.lose(reason)

    async def leave(self, reason: str) -> None:
        """Clear all alarms, since rejoining restores every replica (R4). A problem that persists raises a new alarm."""
        self._context.alarms.clear()

    def enter(self) -> None:
        """Do nothing: the runtime has no work to resume when the fence is lifted."""

    # ------------------------------------------------------------ monitoring

    async def _watch_disk(self) -> None:
        """Log when the disk fails, runs short of space, and has space again."""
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
        journal = self._context.journal
        while not journal.gone:
            await asyncio.sleep(JOURNAL_WATCH_S)
            await journal.check_gone()
        if await self.membership.abandon_journal():
            self.journal_abandoned.set()

    def _on_pong(self, peer: NodeId, pong: Pong) -> None:
        self.membership.on_heartbeat(peer, pong)
        self._node_list.pongs[peer] = pong
        self._context.outposts.heard[peer] = pong.outposts or ()
        self.hooks.exchange.versions[peer] = pong.version
        self._overview.free_bytes[peer] = pong.free_bytes
        if self._host_keys is not None:
            self._host_keys.peers[peer] = pong.host_keys
        self._lag_detector.on_pong(peer, pong)
        self.anti_entropy.on_pong(peer, pong)
