"""Serves this node's peers: protocol requests, direct HTTP queries, and pack downloads."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import replace
from hashlib import sha256
from typing import assert_never

import structlog

from node.common.platform.system import VERSION
from node.common.tasks import Tasks
from node.crypto.host_keys import HostKeys
from node.hooks.sender import Sender
from node.maintenance.housekeeping.pack_scheduler import PackScheduler
from node.maintenance.repair.anti_entropy import AntiEntropy
from node.membership.membership import Membership
from node.membership.rejoin_source import RejoinSource
from node.peers.fencing import UNRESTORED
from node.placement.moves.incoming_copies import IncomingCopies
from node.placement.moves.read_replicas import ReadReplicas
from node.ports.errors import NodeError, StorageError
from node.ports.large_files import truncated_on_error
from node.protocol.location_queries import Latest, Locate
from node.protocol.messages import (
    SUMMARY_PAGE,
    AcceptorRecords,
    AnyDownload,
    CheckCopy,
    Commit,
    Delegate,
    DirectReply,
    DirectRequest,
    Download,
    DownloadFile,
    Enrol,
    History,
    HookMarks,
    MakeCopy,
    Ping,
    Pong,
    Prepare,
    PushQuery,
    Query,
    SnapshotWanted,
    Stage,
    Staged,
    StageFile,
    Summaries,
    Transaction,
    TransactionReport,
    TransportReply,
    TransportRequest,
    TreeHashes,
    Uploads,
)
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.register import Register
from node.protocol.repack import size_of
from node.protocol.unset import UNSET, Unset
from node.replica.host import ReplicaHost
from node.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.replica.registry import Registry
from node.replica.transactions.lookup import Records
from node.replica.transfer.distribute import Distributor
from node.replica.transfer.relay import Relays
from node.service.access.authorizer import Access
from node.service.cluster.delegated import DelegatedWrites
from node.service.cluster.peer_history import PeerHistory
from node.service.cluster.status import NodeStatus
from node.service.disk import Disk
from node.service.lfs import in_bucket
from node.service.read.directory import Directory

CHANGES_MAX, CHANGES_WAIT_S = 64, 0.05
"""A heartbeat reply reads repository summaries within these limits, in case the disk is slow. The peer fetches the rest."""

log = structlog.get_logger()


class PeerService:
    """Handles incoming protocol messages (``peers/outbox.py``), and implements ``ports.Respondent`` for this node."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        activity: NodeActivity,
        disk: Disk,
        registry: Registry,
        records: Records,
        distributor: Distributor,
        relays: Relays,
        packing: PackScheduler,
        membership: Membership,
        anti_entropy: AntiEntropy,
        hooks: Sender,
        copies: IncomingCopies,
        read_replicas: ReadReplicas,
        status: NodeStatus,
        access: Access,
        tasks: Tasks,
        host_keys: HostKeys | None,
    ) -> None:
        self._host_keys = host_keys
        self._config = env.config
        self._clock = env.clock
        self._journal = storage.journal
        self._store = storage.store
        self._peers = cluster.peers
        self._damage_signs = storage.damage_signs
        self._disk = disk
        self._registry = registry
        self._records = records
        self._directory = Directory(env, storage, cluster, registry)
        self._history = PeerHistory(env.config, storage, cluster, registry)
        self._copies = copies
        self._read_replicas = read_replicas
        self._status = status
        self._access = access
        self._delegated = DelegatedWrites(env, storage, activity.files, registry, disk, tasks)
        self._distributor = distributor
        self._relays = relays
        self._storage, self._cluster, self._activity = storage, cluster, activity
        self._packing = packing
        self._membership = membership
        self._rejoins = RejoinSource(storage, cluster, registry)
        self._anti_entropy = anti_entropy
        self._hooks = hooks
        self._tasks = tasks
        self._reading: set[NodeId] = set()
        """The peers whose heartbeat replies are waiting for repository summaries to be read."""

    def on_request(self, sender: NodeId, number: str, message: TransportRequest) -> None:
        """Handle a claim, prepare, abort or commit. A task is spawned only if the repository must be loaded first."""
        if (replica := self._registry.at_hand(message.repository)) is not None:
            self._pass_on(replica, sender, number, message)
        elif self._storage.fence.unrestored(message.repository):
            self._storage.fence.hasten(message.repository)
            self._peers.outbox.refuse(sender, number, message, UNRESTORED)
        else:
            self._tasks.spawn(self._load_for(sender, number, message))

    async def _load_for(self, sender: NodeId, number: str, message: TransportRequest) -> None:
        try:
            replica = await self._registry.get(message.repository)
        except Exception as error:
            ours = not isinstance(error, NodeError)
            log.error("request failed", sender=sender, kind=type(message).__name__, error=str(error), exc_info=ours)
            self._peers.outbox.refuse(sender, number, message, str(error) or type(error).__name__)
        else:
            self._pass_on(replica, sender, number, message)

    def _pass_on(self, replica: ReplicaHost, sender: NodeId, number: str, message: TransportRequest) -> None:
        """Pass a request to its replica. Only the commit of version 1 starts a read replica; later copying is rate-limited."""
        if not (type(message) is Commit and message.position.version > 1 and self._read_replicas.defers(replica)):
            replica.request(sender, number, message, self._obstacle(message))

    def on_reply(self, sender: NodeId, message: TransportReply) -> None:
        """Pass a reply to the replica that sent the request. A replica stays in memory while it is waiting for replies."""
        if (replica := self._registry.peek(message.repository)) is not None:
            replica.reply(sender, message)

    def _obstacle(self, message: TransportRequest) -> str:
        """Return why the disk state forbids this request, or "". The text is brief, because it is shown to clients."""
        refuses = isinstance(message, Prepare) and self._disk.refuses(message.repository, message.change.kind)
        return self._disk.failed or ("disk full" if refuses else "")

    async def on_question(self, sender: NodeId, message: DirectRequest) -> DirectReply:
        """Handles every direct HTTP request whose reply is a message."""
        match message:
            case Ping():
                return await self._with_changes(await self._pong(sender, message), sender, message.since)
            case Query(repository) if self._storage.fence.unrestored(repository):
                return await self._rejoins.abstain(repository)
            case Query():
                return await self._history.status(sender, message)
            case MakeCopy():
                return await self._copies.make(message)
            case CheckCopy():
                return await self._copies.check(sender, message)
            case Delegate():
                return await self._delegated.coordinate(sender, message)
            case History():
                return await self._history.history(message)
            case SnapshotWanted():
                return await self._history.snapshot(sender, message)
            case Summaries(since):
                return await self._history.summaries(sender, since, SUMMARY_PAGE)
            case TreeHashes(prefixes):
                self._registry.check()
                return await self._anti_entropy.page(prefixes, sender)
            case Stage():
                return await self._stage(sender, message)
            case StageFile(repository):
                self._registry.check()
                problem = self._disk.failed or await self._activity.files.follow(sender, message)
                return Staged(repository, not problem, problem)
            case Uploads(prefix):
                return await in_bucket.named(self._config, self._storage, self._cluster.nodes, prefix)
            case Locate() | Latest():
                return await self._directory.answer(message)
            case Transaction(txn):
                self._registry.check()
                return TransactionReport(txn, await self._records.report(txn))
            case PushQuery(repository):
                return (await self._registry.get(repository)).report(message)
            case Enrol(incarnation, epoch):
                return await self._rejoins.enrol(sender, incarnation, epoch)
            case AcceptorRecords():
                return await self._rejoins.records(sender, message)
            case HookMarks():
                return self._hooks.page(message)
            case Download() | DownloadFile():
                raise TypeError("a download is answered by on_download")
        assert_never(message)

    async def _stage(self, sender: NodeId, message: Stage) -> Staged:
        packs, wanted = (await self._registry.get(message.repository)).packs, message.packs
        if message.parent:
            await (await self._registry.get(RepoId(message.parent))).write_out()
            wanted = await packs.link(wanted, RepoId(message.parent))
        problem = await packs.stage(wanted, (*message.holders, sender))
        if message.replaces and not problem:
            problem = await self._packing.check(sender, message)
        return Staged(message.repository, not problem, problem, sum(map(size_of, wanted)) if message.parent else 0)

    async def _pong(self, sender: NodeId, message: Ping) -> Pong:
        """Build the reply to a heartbeat. The node answers in any state, and the reply reports that state."""
        if await self._peers.observe(sender, message):
            return self._pong_to_stranger(sender)
        if message.unreached:
            await self._membership.query_on_behalf(sender, message.unreached)
        mine = self._peers.heartbeats.ping(sender)
        self._membership.on_heartbeat(sender, message)
        self._peers.heartbeats.on_ping(sender, message)
        identity = self._journal.identity
        return Pong(
            identity.journal,
            identity.incarnation,
            self._journal.sequence,
            self._peers.transport.up,
            mine.life,
            mine.seen,
            mine.member_record,
            root=self._anti_entropy.root(sender) if self._registry.open else "",
            granted=mine.granted,
            others=self._membership.seen_of_others(message),
            levels=mine.levels,
            members=mine.members,
            nodes_version=mine.nodes_version,
            nodes=self._cluster.nodes.encoded if message.life is None else mine.nodes,  # a probe always gets the list
            progress=self._activity.transfers.progress if mine.nodes_version else None,
            unheard=tuple(sorted(self._peers.others.difference(self._peers.heartbeats.heard))),
            outposts=self._cluster.outposts.outgoing_reports or UNSET,
            at_ms=self._clock.own_ms(),
            time=self._clock.shared(mine.levels.active),
            version=VERSION,
            http_fallback=self._peers.router.has_fallback,
            free_bytes=self._disk.free_bytes,
            behind_s=self._status.behind_s if len(self._cluster.nodes.regions) > 1 else UNSET,
            host_keys=self._host_keys.fingerprints if self._host_keys else (),
            voucher=self._membership.vouchers.issue(sender),
            access=self._access.confirmation if mine.nodes_version and self._peers.heartbeats.large else UNSET,
        )

    def _pong_to_stranger(self, sender: NodeId) -> Pong:
        """Build a heartbeat reply for a node of another cluster. The reply only identifies this cluster (I1)."""
        mine, identity = self._peers.heartbeats.ping(sender), self._journal.identity
        return Pong(identity.journal, identity.incarnation, 0, False, mine.life, member_record=mine.member_record)

    async def on_voucher(self, voucher: bytes) -> bytes | None:
        return await self._membership.vouchers.check(voucher)

    async def _with_changes(self, pong: Pong, sender: NodeId, since: int | Unset) -> Pong:
        """Add repository summaries to a heartbeat reply. A reply with a node list gets none, as it could become too large."""
        if since is UNSET or since >= pong.sequence or pong.nodes or sender in self._reading:
            return pong

        async def read() -> None:
            nonlocal pong
            try:
                with suppress(NodeError):
                    changes = await self._history.summaries(sender, since, CHANGES_MAX)
                    pong = replace(pong, changes=changes)
            finally:
                self._reading.discard(sender)

        self._reading.add(sender)
        await asyncio.wait([self._tasks.spawn(read())], timeout=CHANGES_WAIT_S)
        return pong

    async def on_download(self, sender: NodeId, message: AnyDownload) -> AsyncIterator[bytes] | None:
        """Stream a large file, or a pack from memory, the journal, the stage or the repository."""
        if isinstance(message, DownloadFile):
            pieces = await self._relays.serve(sender, message)
            return pieces and truncated_on_error(pieces)
        replica = await self._registry.get(message.repository)
        inline = next(iter(self._store.inline([message.pack])), None) or await self._journal.inline_pack(message.pack)
        if inline is not None:
            return _once((inline.index if message.index else inline.pack)[message.offset :])
        stream = await self._store.reader.open_pack(replica.register.name, message.pack, message.index, message.offset)
        return None if stream is None else self._watched(stream, sender, message, replica.applied_register)

    async def _watched(
        self, stream: AsyncIterator[bytes], sender: NodeId, message: Download, register: Register
    ) -> AsyncIterator[bytes]:
        """Stream a pack, and report progress to any push waiting for it (O3). If no push is waiting, the pack is old and may be
        corrupt, so this node verifies its hash while sending. A peer that receives a corrupt pack tries another node."""
        pack, sent, old = message.pack, sha256(), message.offset == 0
        try:
            async for chunk in stream:
                old = not self._distributor.moved(sender, pack.sha256) and old
                if old:
                    sent.update(chunk)
                yield chunk
            if old and sent.hexdigest() != (pack.index_sha256 if message.index else pack.sha256):
                self._damage_signs.add(register, f"{pack.name} is corrupt")
        except StorageError as error:
            self._damage_signs.add(register, f"{pack.name} cannot be read: {error}")
            raise
        finally:
            if (close := getattr(stream, "aclose", None)) is not None:
                await close()


async def _once(data: bytes) -> AsyncIterator[bytes]:
    yield data
