"""Tells a peer what this node has recorded: status, summaries, transactions, and pages of history
(R2) or snapshots (K9)."""

import asyncio
from collections.abc import Iterable
from contextlib import suppress

import structlog
from cachetools import FIFOCache
from msgspec import structs

from node.cluster.repair.anti_entropy import AntiEntropy
from node.cluster.replica.parts import ClusterView, Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transactions.lookup import TransactionLookup
from node.common.ports.errors import HistorySkipped, NodeError
from node.common.ports.journal import UnverifiedRow
from node.common.tasks import Tasks
from node.config import Config
from node.protocol.messages import (
    INLINE_TOTAL_BYTES_MAX,
    TINY_PACK_BYTES_MAX,
    History,
    HistoryEntry,
    HistoryPage,
    InlinePack,
    Keepalives,
    KeepalivesSeen,
    Pong,
    PushQuery,
    PushReport,
    Query,
    SnapshotPage,
    SnapshotWanted,
    Status,
    Summary,
    SummaryPage,
    TransactionReport,
    TreeHashes,
    TreePage,
)
from node.protocol.model.change import PackRef
from node.protocol.model.ids import ORIGIN, NodeId, RepoId, TxnId
from node.protocol.model.register import Register
from node.protocol.queries import LockPage, LockQuery, UseQuery, UseReport
from node.protocol.recovery.snapshot import PACKS_MAX, Snapshot, is_shorter
from node.protocol.repack import size_of
from node.protocol.unset import UNSET, Unset
from node.records.access.records import ACCESS_REPOSITORY
from node.service.access.last_uses import LastUses

CATCH_UP_S = 0.5
"""How long a query waits for this node to catch up on a missed handover."""
ABANDONED_S = 60.0
"""How long an abandoned snapshot of the on-disk list is kept.
Meanwhile, it holds every overwritten entry in memory (N7)."""
SNAPSHOTS_MAX = 64
"""The maximum number of multi-page snapshots that are kept for peers to read.
A snapshot shares its replica's tables."""
CHANGES_MAX = 64
"""The maximum number of repository summaries in a heartbeat reply. The peer fetches the rest."""
CHANGES_WAIT_S = 0.05
"""How long a heartbeat reply waits for those summaries, in case the disk is slow."""

log = structlog.get_logger()


class PeerHistory:
    """Serves history and snapshots to peers.
    A replica that is set aside serves neither, since its history may be damaged."""

    def __init__(
        self,
        config: Config,
        storage: Storage,
        cluster: ClusterView,
        replicas: Replicas,
        records: TransactionLookup,
        anti_entropy: AntiEntropy,
        last_uses: LastUses,
        tasks: Tasks,
    ) -> None:
        self._config = config
        self._storage = storage
        self._cluster = cluster
        self._last_uses = last_uses
        self._replicas = replicas
        self._records = records
        self._anti_entropy = anti_entropy
        self._tasks = tasks
        self._being_read = FIFOCache[tuple[NodeId, RepoId], Snapshot](SNAPSHOTS_MAX)
        self._expiries: dict[NodeId, asyncio.TimerHandle] = {}
        self._reading: set[NodeId] = set()
        """The peers whose heartbeat replies are waiting for repository summaries to be read."""

    async def status(self, sender: NodeId, query: Query) -> Status:
        replica = await self._replicas.get(query.repository)
        if committed := query.committed:
            replica.catch_up(committed.version, (sender,), committed)
            await replica.wait_applied(committed.version, CATCH_UP_S)
        return replica.status()

    def keepalives(self, sender: NodeId, message: Keepalives) -> KeepalivesSeen:
        """Passes keepalives to the replicas that are in memory.
        No other replica is waiting for anything (C14)."""
        self._cluster.peers.outbox.on_keepalives(sender, set(message.ballots))
        for repository, ballot in message.ballots:
            if (replica := self._replicas.peek(repository)) is not None:
                replica.keepalive(sender, ballot)
        return KeepalivesSeen()

    async def transaction(self, txn: TxnId) -> TransactionReport:
        self._replicas.check()
        return TransactionReport(txn, await self._records.report(txn))

    async def uses(self, query: UseQuery) -> UseReport:
        return await self._last_uses.report(query)

    async def locks(self, query: LockQuery) -> LockPage:
        return LockPage(tuple(await self._storage.journal.locks(query)))

    async def push(self, query: PushQuery) -> PushReport:
        return await (await self._replicas.get(query.repository)).report(query)

    async def tree(self, sender: NodeId, question: TreeHashes) -> TreePage:
        self._replicas.check()
        return await self._anti_entropy.page(question.prefixes, sender)

    async def with_changes(self, pong: Pong, sender: NodeId, since: int | Unset) -> Pong:
        """Add repository summaries to a heartbeat reply.
        A reply with a node list gets none, as it could become too large."""
        if since is UNSET or since >= pong.sequence or pong.nodes or sender in self._reading:
            return pong

        async def read() -> None:
            nonlocal pong
            try:
                with suppress(NodeError):
                    changes = await self.summaries(sender, since, CHANGES_MAX, flush=False)
                    pong = structs.replace(pong, changes=changes)
            finally:
                self._reading.discard(sender)

        self._reading.add(sender)
        await asyncio.wait([self._tasks.spawn(read())], timeout=CHANGES_WAIT_S)
        return pong

    async def summaries(
        self, sender: NodeId, since: int, limit: int, *, flush: bool = True
    ) -> SummaryPage:
        """Return summaries of the repositories that the sender should store.
        All nodes store ``gitquorum/access``."""
        self._replicas.check()
        journal = self._storage.journal
        sequence, page = await journal.changed(since, limit, flush=flush)
        if self._cluster.nodes.from_list:
            page = [each for each in page if self._follows(sender, each)]
        summaries = tuple(
            Summary(each.repository, each.position) for each in page if each.position.version
        )
        return SummaryPage(journal.identity.journal, sequence, summaries)

    def _follows(self, node: NodeId, held: UnverifiedRow) -> bool:
        if held.repository == ACCESS_REPOSITORY.key or (held.voters and node in held.voters.nodes):
            return True
        voting = held.voters is not None and self._config.me in held.voters.nodes
        return voting and node in self._cluster.catalog.read_replicas(held.repository)

    async def history(self, question: History) -> HistoryPage:
        repository = question.repository
        replica = await self._replicas.get(repository)
        register = replica.register
        if replica.aside:
            return HistoryPage(repository, (), ORIGIN, 0)
        far = (
            question.to_catch_up
            and is_shorter(register, question.since)
            and await self._has_proof(register)
        )
        entries: tuple[HistoryEntry, ...] = ()
        with suppress(HistorySkipped):  # the peer will fetch a snapshot, or ask another node
            entries = await self._storage.journal.history(
                repository, question.since, 1 if far else question.limit
            )
        needed = (
            entry.change
            for entry in entries
            if entry.change.position.version > register.deleted_at_version
        )
        wanted = (
            [pack for change in needed for pack in change.packs]
            if question.with_packs and not far
            else []
        )
        packs = await self._inline_packs(register, wanted)
        if question.to_catch_up and _are_gone(register, wanted, packs):
            entries = entries[:1]
            packs = ()
            far = True
        return HistoryPage(
            repository, entries, register.position, register.deleted_at_version, packs, far
        )

    async def _has_proof(self, register: Register) -> bool:
        """Whether the last change has the ``value`` field needed to verify a snapshot.
        Release c5eb477 omitted that field."""
        entries = await self._storage.journal.history(
            register.repository, register.position.version - 1, 1
        )
        return bool(entries and entries[0].change.value)

    async def snapshot(self, sender: NodeId, question: SnapshotWanted) -> SnapshotPage:
        key = sender, question.repository
        snapshot = self._being_read.pop(key, None)
        if not question.page:
            snapshot = await self._present(question)
        if snapshot is None or (
            question.page and snapshot.register.position.version != question.version
        ):
            return SnapshotPage(0)
        on_disk = snapshot.register.refs.resident is not snapshot.register.refs
        page = (
            await asyncio.to_thread(snapshot.page, question.page)
            if on_disk
            else snapshot.page(question.page)
        )
        if page.more:
            self._being_read[key] = snapshot
            if on_disk:
                if timer := self._expiries.get(sender):
                    timer.cancel()
                self._expiries[sender] = asyncio.get_running_loop().call_later(
                    ABANDONED_S, self._being_read.pop, key, None
                )
        newer = (each.pack for each in page.pack_list if each.version > question.since)
        return structs.replace(page, packs=await self._inline_packs(snapshot.register, newer))

    async def _present(self, question: SnapshotWanted) -> Snapshot | None:
        replica = await self._replicas.get(question.repository)
        register = replica.register
        if replica.aside or register.position.version <= question.since:
            return None
        entries = await self._storage.journal.history(
            question.repository, register.position.version - 1, 1
        )
        return Snapshot(register, entries[0]) if entries and entries[0].change.value else None

    async def _inline_packs(
        self, register: Register, packs: Iterable[PackRef]
    ) -> tuple[InlinePack, ...]:
        """Return the tiny packs to send inline, which saves two requests per pack.
        The peer downloads the remaining packs."""
        chosen: list[PackRef] = []
        left = INLINE_TOTAL_BYTES_MAX
        for pack in packs:
            size = pack.size_bytes + pack.index_size_bytes
            if size <= min(left, TINY_PACK_BYTES_MAX):
                chosen.append(pack)
                left -= size
        try:
            return (
                await self._storage.store.reader.read_small(register.name, chosen) if chosen else ()
            )
        except NodeError as error:
            log.info("small packs not included", repository=register.repository, error=str(error))
            self._storage.damage_signs.add(register, str(error))
            return ()


def _are_gone(register: Register, wanted: Iterable[PackRef], along: Iterable[InlinePack]) -> bool:
    """Whether a requested tiny pack was replaced and deleted.
    No node can supply it then, so the peer needs a snapshot (K9)."""
    here = {pack.sha256 for pack in along}
    replaced = (
        pack
        for pack in wanted
        if pack.name not in register.packs and size_of(pack) <= TINY_PACK_BYTES_MAX
    )
    return len(register.packs) <= PACKS_MAX and any(pack.sha256 not in here for pack in replaced)
