"""Implements ``ports.Service``, the node's interface for the API. Fetches and repository status are handled here, and most of
the rest in ``node/service``."""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from contextlib import aclosing, suppress

from node.common.counts import Load
from node.hooks.sender import Sender
from node.maintenance.repair.read_repair import HEAL_S, ReadRepair
from node.outposts.carrier import Carrier
from node.outposts.service import OutpostService
from node.ports.errors import FetchFailed, ReadUnavailable, RepositoryAbsent, TransportError
from node.ports.large_files import Bucket
from node.ports.levels import Upgrades
from node.ports.nodes import NodeAdministration
from node.ports.objects import Stored
from node.ports.service import ReplicaView, UploadPackRequest, Waiting
from node.protocol.messages import History, HistoryEntry, Query, Status
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.recovery.recoverer import RecoveryService
from node.replica.context import Context
from node.replica.registry import Registry
from node.replica.transactions.lookup import Records
from node.replica.transfer.distribute import Distributor
from node.replica.transfer.relay import Relays
from node.service.access.authorizer import Access
from node.service.admin.access_edits import AccessEdits
from node.service.admin.access_log import AccessLogReader
from node.service.admin.hooks import HookService
from node.service.admin.lists import ListWriter
from node.service.cluster.overview import NodeOverview
from node.service.cluster.routing import NodeRouting
from node.service.cluster.status import NodeStatus
from node.service.disk import Disk
from node.service.lfs.files import LargeFileService
from node.service.lfs.locks import LockService
from node.service.read.bundles import BundleCache
from node.service.read.contents import RepositoryContents
from node.service.read.directory import Directory
from node.service.read.reads import Reads
from node.service.read.shared_fetches import Fetches
from node.service.repositories.fork import Forks
from node.service.repositories.names import NameService
from node.service.repositories.snapshots import NodeSnapshots
from node.service.write.outcomes import Outcomes
from node.service.write.push import Pushes
from node.service.write.quotas import QuotaService
from node.service.write.writes import Writes

RUNS_MAX = 8
"""The most git runs for one fetch. Damage can recur: an ``rm -r`` may still be running when the first repair ends."""


class ClientService:
    """Implements ``ports.Service`` for one node."""

    def __init__(
        self,
        context: Context,
        registry: Registry,
        records: Records,
        distributor: Distributor,
        disk: Disk,
        read_repair: ReadRepair,
        access: Access,
        status: NodeStatus,
        sender: Sender,
        overview: NodeOverview,
        relays: Relays,
        bucket: Bucket | None,
        upgrade: Upgrades,
        nodes: NodeAdministration,
    ) -> None:
        config, store = context.config, context.store
        self._context = context
        self._registry = registry
        self._read_repair = read_repair
        self._fetches = Fetches(config.fetches_max, context.clock, store, config.free_bytes_min)
        self.contents = RepositoryContents(context, registry, read_repair, self._fetches)
        self.bundles = BundleCache(context, registry, self.contents, read_repair)
        self.state = status.state
        self.overview = overview
        self.upgrade = upgrade
        self.nodes = nodes
        self.reads = reads = Reads(context, registry, read_repair)
        self.read, self.require_exists = reads.read, reads.require_exists
        self.writes = writes = Writes(context, registry, records, disk, read_repair, reads, access)
        self.routing = NodeRouting(context, registry, writes.limiter, disk)
        directory = Directory(context, registry)
        self.repositories, self.where, context.locator.answer = directory.repositories, directory.where, directory.locations
        self.snapshots = NodeSnapshots(context, registry, reads, writes)
        self.set_head, self.mark, self.check_push = writes.set_head, writes.mark, writes.check
        self.quotas = quotas = QuotaService(context, access)
        pushes = Pushes(context, registry, distributor, disk, read_repair, reads, writes, access, quotas)
        self.push, self.pushed_with = pushes.push, writes.pushed_with
        self.access = access
        writer = ListWriter(context, access, reads, writes, pushes)
        edits = AccessEdits(
            access, reads, writes, writer, [issuer.name for issuer in config.issuers], sender.exchange, context.journal.levels
        )
        outcomes = Outcomes(context, registry, records, access, reads.limiter)
        self.transaction, self.outcome_at = outcomes.transaction, outcomes.at
        self.names = names = NameService(context, access, reads, writes, edits, writer, quotas)
        self.create, self.delete = names.create, names.delete
        self.edit_access, self.create_token = edits.edit, edits.create_token
        self.files = LargeFileService(context, relays, bucket, disk, writes, access, quotas)
        self.locks = LockService(context, reads, writes, access)
        self.fork = Forks(context, registry, distributor, reads, writes, access, names, quotas).fork
        carrier = Carrier(context, registry, distributor, relays, writes, pushes)
        self.outposts = OutpostService(context, registry, access, reads, carrier, pushes.protector, names.transitions)
        self.recovery = RecoveryService(context, registry, access, reads, writes, writer, carrier)
        self.hooks = HookService(context, access, edits, sender)
        self.access_log = AccessLogReader(context, registry, reads).page

    @property
    def loads(self) -> Mapping[str, Load]:
        return {
            "writes": self.writes.limiter.load,
            "reads": self.reads.limiter.load,
            "fetches": self._fetches.load,
            "lfs": self.files.limiter.load,
        }

    async def close(self) -> None:
        """Releases fetches and bundles. Call it after the front end has stopped, when no fetch is in use."""
        await self._fetches.close()
        await self.bundles.close()

    async def replicas(self, name: RepositoryName) -> Sequence[ReplicaView]:
        """Returns the state of every voter's copy, compared with the highest committed version that any voter reports."""
        replica = await self._registry.get(name.key)
        own = replica.status()
        peers = [node for node in replica.register.voters.nodes if node != self._context.config.me]
        async with self.reads.limiter.turn(name.key):
            answers = await asyncio.gather(*(self._status_of(peer, name.key) for peer in peers))
        statuses: dict[NodeId, Status | None] = {self._context.config.me: own, **dict(zip(peers, answers, strict=True))}
        known = [status.committed for status in statuses.values() if status is not None]
        top = max(known, key=lambda position: position.version)
        views = []
        for node in replica.register.voters.nodes:
            status = statuses[node]
            if status is None:
                views.append(ReplicaView(node, "offline", None))
                continue
            doubt = status.accepted_change and status.accepted_base == status.committed
            state = "current" if status.committed == top and status.applied == top.version else "lagging"
            if status.committed.version == top.version and status.committed != top:
                state = "divergent"
            elif status.set_aside:
                state = "set aside"
            elif state == "current" and doubt:
                state = "in doubt"
            views.append(ReplicaView(node, state, status.committed, status.applied))
        return views

    async def _status_of(self, peer: NodeId, repository: RepoId) -> Status | None:
        if peer in self._context.peers.silent:
            return None
        with suppress(TransportError):
            return await self._context.peers.request(peer, Query(repository), timeout_s=1.0)
        return None

    async def history(self, name: RepositoryName, since: int, limit: int, *, earlier: bool = False) -> Sequence[HistoryEntry]:
        replica = await self._registry.get(name.key)
        if not (replica.has_copy or replica.votes):
            return await self._history_of_voter(name.key, since, limit, earlier)
        since = since if earlier else max(since, await self._deleted_at(name.key))
        return await self._context.journal.history(name.key, since, limit)

    async def _history_of_voter(self, repository: RepoId, since: int, limit: int, earlier: bool) -> Sequence[HistoryEntry]:
        """Reads history from a voter. Used for requests about several repositories, which cannot be forwarded."""
        locator = self._context.locator
        found = await locator.find(repository)
        question = History(repository, since if earlier else max(since, found.deleted_at_version), limit, with_packs=False)
        for voter in locator.ranked(repository, found.voters.others(self._context.config.me)):
            with suppress(TransportError):
                return (await self._context.peers.request(voter, question, timeout_s=2.0)).entries
        raise ReadUnavailable("no node that stores this repository is reachable; try again")

    async def _deleted_at(self, repository: RepoId) -> int:
        """Returns the version of the last deletion. Earlier history belongs to another repository."""
        return (await self._registry.get(repository)).register.deleted_at_version

    def expect_fetch(self, register: Register) -> None:
        if (replica := self._registry.peek(register.repository)) is not None:
            replica.write_out_soon()

    def upload_pack(
        self, register: Register, wanted: UploadPackRequest, *, client: str = ""
    ) -> AsyncIterator[bytes | Stored | Waiting]:
        repository = register.repository
        key = repository, register.position, self._read_repair.repair_number(repository), wanted.protocol, wanted.same
        return self._fetches.fetch(
            key,
            lambda: self._pieces(register, wanted),
            lambda sign: self._read_repair.doubt(register, sign),
            client,
            lambda: self._read_repair.settled(repository),
        )

    async def _pieces(self, register: Register, wanted: UploadPackRequest) -> AsyncGenerator[bytes, None]:
        """Yields git's output. If damage is found before anything has been sent, git runs again after the repair."""
        replica = await self._registry.get(register.repository)
        if not await replica.write_out(register.position.version, HEAL_S, patient=True):
            raise ReadUnavailable(f"this node cannot write the files of {register.name} now; try again, or ask another node")
        await self._read_repair.ensure_intact(register)
        for run in range(1, RUNS_MAX + 1):
            if await self._deleted_at(register.repository) > register.position.version:
                raise RepositoryAbsent(f"repository {register.name} was deleted while this fetch waited")
            begun, repairs = False, self._read_repair.repair_number(register.repository)
            try:
                git = self._context.store.reader.upload_pack(register.name, protocol=wanted.protocol, request=wanted.body)
                async with aclosing(git) as pieces:
                    piece = await anext(pieces, b"")
                    await self._read_repair.ensure_intact(register)  # git silently copies bytes that were corrupted meanwhile
                    if run == RUNS_MAX or self._read_repair.repair_number(register.repository) == repairs:
                        begun = True
                        while piece:
                            yield piece
                            piece = await anext(pieces, b"")
                        return
            except RepositoryAbsent as absent:  # its folder was removed a moment ago; or it was deleted
                if run == RUNS_MAX or not await self._read_repair.failed(register, f"not a git repository: {absent}", repairs):
                    raise
            except FetchFailed as broke:
                if begun:
                    self._read_repair.doubt(register, str(broke))
                    raise
                if run == RUNS_MAX:  # each run showed damage, so the request is not the cause
                    raise FetchFailed(str(broke), broke.answer) from broke
                if not await self._read_repair.failed(register, str(broke), repairs):
                    raise

    async def size_bytes(self, name: RepositoryName) -> int:
        replica = await self._registry.get(name.key)
        await replica.write_out()
        return await self._context.store.reader.size_bytes(replica.applied_register.name or str(name))
