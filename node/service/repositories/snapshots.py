"""Serves the data that a backup reads.
It holds no lock or slot while it streams, so no push waits for it."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

import msgspec

from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transfer.moves import Transfers
from node.common.ports.errors import (
    HistorySkipped,
    NodeError,
    ReadUnavailable,
    RepositoryAbsent,
    StorageError,
    TransportError,
)
from node.common.ports.journal import UnverifiedRow
from node.protocol.messages import (
    SUMMARY_PAGE,
    History,
    HistoryEntry,
    InlinePack,
    Summary,
    SummaryPage,
)
from node.protocol.model.change import Change, ChangeKind, PackRef
from node.protocol.model.ids import ORIGIN, NodeId, Oid, Position, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.refs import RefTable
from node.protocol.model.register import Register
from node.protocol.recovery.hash_tree import fingerprint
from node.protocol.recovery.snapshot import Snapshot
from node.protocol.repack import size_of
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.former_history import Block, with_history
from node.records.catalog.repositories import stays_on_disk
from node.service.read.directory import just_before
from node.service.read.reads import Consistency, Reads
from node.service.repositories.snapshot_reports import (
    LISTED,
    BatchWanted,
    Copy,
    CopyPage,
    Signers,
    Small,
)

QUERY_TIMEOUT_S = 2.0
COPIES_PAGE = 1000
READS_AT_ONCE = 16
"""How many repositories of a batch are read at a time. Their queries to peers travel together."""
SMALL_S = 5.0
SMALL_ENTRIES_MAX = 200
"""A small repository has at most this many refs, packs, large files and locks in all."""
SMALL_BYTES_MAX = 64 * 1024
"""The limit on its snapshot, and on the packs that are sent with it."""


class NodeSnapshots:
    """Serves this node's journal and repositories to a backup. The caller checks rights."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        transfers: Transfers,
        replicas: Replicas,
        reads: Reads,
        make_provable: Callable[[Register], Awaitable[bool]],
        tail_of: Callable[[Register], Awaitable[Block | None]],
    ) -> None:
        """``make_provable`` returns true if it has written a new version to that end."""
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._transfers = transfers
        self._replicas = replicas
        self._reads = reads
        self._make_provable = make_provable
        self._tail_of = tail_of

    @property
    def signers(self) -> Signers:
        records = self._cluster.nodes.records
        return Signers(
            self._env.config.cluster,
            {node: (*each.public_keys, *each.retired_keys) for node, each in records.items()},
        )

    async def copies(self, after: str, *, name: str = "", fresh: bool = False) -> CopyPage:
        """Returns a page of copies sorted by ID, or only the copy of ``name``. If ``fresh`` is set,
        the list of repositories is first refreshed from a majority. Raises ``ReadUnavailable``."""
        catalog = self._cluster.catalog
        self._replicas.check()
        await (catalog.refresh() if fresh else catalog.source.load())
        catalog.require_complete()
        own = [ACCESS_REPOSITORY.key] if after < ACCESS_REPOSITORY.key else []
        ids = (
            [catalog.id_of(name)]
            if name
            else sorted(catalog.ids(after, COPIES_PAGE) + own)[:COPIES_PAGE]
        )
        rows = await self._rows(ids)
        aside = set(await self._storage.journal.integrity.aside())
        found = []
        for key in ids:
            listing = catalog.get(key)
            if listing or key == ACCESS_REPOSITORY.key:
                state, first = (
                    (listing.state, listing.voters) if listing else ("live", catalog.founders)
                )
                position, voters = (
                    (rows[key].position, rows[key].voters) if key in rows else (ORIGIN, None)
                )
                gaps = self._storage.fence.unrestored(key), key in self._transfers.unfilled
                is_current = key in rows and key not in aside and self._is_current(rows[key])
                shown = catalog.name_of(key)
                found.append(Copy(key, shown, state, position, voters or first, *gaps, is_current))
        return CopyPage(tuple(found), ids[-1] if len(ids) == COPIES_PAGE else None)

    def _is_current(self, row: UnverifiedRow) -> bool:
        """A replica that lags or has a change in doubt is always in memory."""
        if not row.exists or self._storage.fence.unrestored(row.repository):
            return False
        replica = self._replicas.peek(row.repository)
        return replica is None or not (replica.aside or replica.may_be_outdated)

    async def _rows(self, ids: Sequence[RepoId]) -> dict[RepoId, UnverifiedRow]:
        """Returns the journal rows in the range that ``ids`` spans. ``ids`` must be sorted."""
        rows = dict[RepoId, UnverifiedRow]()
        if not ids:
            return rows
        after = just_before(ids[0])
        while after < ids[-1]:
            page = await self._storage.journal.held(after, COPIES_PAGE)
            if not page:
                break
            rows.update((row.repository, row) for row in page)
            after = page[-1].repository
        return rows

    async def stored(self, repository: RepoId) -> Register:
        """Returns this node's own copy, whether or not the node is a voter."""
        return (await self._replicas.get(repository)).register

    async def known(self, since: int) -> SummaryPage:
        """Returns one page of repository IDs, including those of deleted repositories.
        Raises ``ReadUnavailable``."""
        catalog = self._cluster.catalog
        self._replicas.check()
        await catalog.refresh()
        catalog.require_complete()
        # Ids never leave the list (N1), so paging by offset may repeat an id, but never skips one.
        ids, reached = await catalog.ids_at(since, SUMMARY_PAGE - (not since))
        listed = tuple(
            Summary(each, ORIGIN) for each in (ids if since else (ACCESS_REPOSITORY.key, *ids))
        )
        return SummaryPage(LISTED, reached, listed)

    async def present(self, repository: RepoId, *, local: bool = False) -> Register:
        """Performs a linearizable read, or returns this node's copy if ``local`` is set.
        Raises ``ReadRefused``."""
        return await self._reads.read(
            RepositoryName.parse(repository),
            Consistency.LOCAL if local else Consistency.LINEARIZABLE,
        )

    async def batch(self, wanted: BatchWanted) -> dict[RepoId, Small]:
        """Omits the repositories that are large, slow or not on this node, and those that fail.
        A backup asks for each of those alone, and then gets the reason."""
        found: dict[RepoId, Small] = {}
        waiting = iter(wanted.saved.items())

        async def work() -> None:
            for repository, position in waiting:
                with suppress(NodeError, TimeoutError):
                    async with asyncio.timeout(SMALL_S):
                        confirmed = wanted.confirmed.get(repository)
                        if small := await self._read_small(repository, position, confirmed):
                            found[repository] = small

        async with asyncio.TaskGroup() as group:
            for _ in range(READS_AT_ONCE):
                group.create_task(work())
        return found

    async def _read_small(
        self, repository: RepoId, saved: Position, confirmed: int | None
    ) -> Small | None:
        if confirmed and (snapshot := await self._stored_snapshot(repository, confirmed)):
            return await self._small(snapshot, saved) if _is_small(snapshot.register) else None
        if not (await self._replicas.get(repository)).has_copy:
            return None
        try:
            register = await self.present(repository)
        except RepositoryAbsent:
            return Small(None)
        if register.position == saved:
            return Small(saved, continues=True)
        return await self._small(await self.proof(register), saved) if _is_small(register) else None

    async def _stored_snapshot(self, repository: RepoId, confirmed: int) -> Snapshot | None:
        """Reads only the journal, so that no node has to load a replica."""
        self._replicas.check()
        journal = self._storage.journal
        loaded = await journal.load(repository, self._env.config.voters)
        register = loaded.register
        is_confirmed = fingerprint(repository, register.position) == confirmed
        if loaded.aside or not (is_confirmed and register.exists):
            return None
        for entry in await journal.history(repository, register.position.version - 1, 1):
            if entry.certificate and entry.change.value:
                return Snapshot(register, entry)
        return None

    async def _small(self, snapshot: Snapshot, saved: Position) -> Small | None:
        register = snapshot.register
        page = snapshot.page(0)
        encoded = with_history(msgspec.json.encode(page), await self._tail_of(register))
        if page.more or len(encoded) > SMALL_BYTES_MAX:
            return None
        last = snapshot.entry.change
        was_saved = await self._change(last, saved.version) if saved.version else None
        continues = was_saved is not None and was_saved.position == saved
        first = await self._change(last, register.deleted_at_version + 1)
        return Small(
            position=register.position,
            snapshot=encoded.decode(),
            continues=continues,
            packs=await self._small_packs(register, saved.version if continues else 0),
            creation=first if first and first.kind is ChangeKind.CREATE else None,
        )

    async def _change(self, last: Change, version: int) -> Change | None:
        """Returns a change of the history that ends with ``last``, if this node has it."""
        if version == last.position.version:
            return last
        with suppress(HistorySkipped):
            for entry in await self._storage.journal.history(last.repository, version - 1, 1):
                return entry.change
        return None

    async def _small_packs(self, register: Register, since: int) -> tuple[InlinePack, ...]:
        chosen = []
        left = SMALL_BYTES_MAX
        for pack in register.needs(since).packs:
            if size_of(pack) <= left:
                chosen.append(pack)
                left -= size_of(pack)
        return await self._storage.store.reader.read_small(register.name, chosen)

    async def blobs(self, oids: Collection[Oid]) -> Mapping[Oid, bytes]:
        """Reads blobs of ``gitquorum/access``, and omits those that it lacks."""
        register = await self.present(ACCESS_REPOSITORY.key)
        replica = await self._replicas.get(ACCESS_REPOSITORY.key)
        return await replica.read_blobs(register, oids)

    async def catch_up(self, repository: RepoId) -> None:
        """Waits until this node has all committed changes. Raises ``ReadUnavailable``."""
        with suppress(RepositoryAbsent):  # a repository that was deleted still has a history
            await self.present(repository)

    async def proof(self, register: Register) -> Snapshot:
        """Returns a certified snapshot.
        A missing certificate (V2) is fetched from the node that decided the change."""
        if await self._make_provable(register):
            register = await self.present(register.repository)
        repository = register.repository
        version = register.position.version
        for node in (self._env.config.me, *register.voters.others(self._env.config.me)):
            with suppress(TransportError):
                for entry in await self._entries(node, repository, version):
                    if entry.certificate is not None and entry.change.position == register.position:
                        return Snapshot(register, entry)
        advice = "try again; if it was lost with its node, any push creates a new one"
        raise ReadUnavailable(
            f"no reachable node has the certificate of version {version}; {advice}"
        )

    async def _entries(
        self, node: NodeId, repository: RepoId, version: int
    ) -> tuple[HistoryEntry, ...]:
        if node == self._env.config.me:
            return await self._storage.journal.history(repository, version - 1, 1)
        question = History(repository, version - 1, 1, with_packs=False)
        return (
            await self._cluster.peers.request(node, question, timeout_s=QUERY_TIMEOUT_S)
        ).entries

    async def pack(self, repository: RepoId, name: str) -> AsyncIterator[bytes] | None:
        """Streams the pack, then its index.
        Returns ``None`` if the repository no longer lists the pack."""
        register = (await self._replicas.get(repository)).register
        if register.packs.get(name) is None:  # the snapshot may have come from another voter
            register = await self.present(repository)
        listed = register.packs.get(name)
        return None if listed is None else self._bytes(register, listed.pack)

    async def _bytes(self, register: Register, pack: PackRef) -> AsyncIterator[bytes]:
        """Streams a pack and its index.
        A failure truncates the stream, and the client detects this by size and checksum."""
        store = self._storage.store
        in_memory = next(iter(store.inline([pack])), None)
        inline = in_memory or await self._storage.journal.inline_pack(pack)
        if inline:
            yield inline.pack + inline.index
            return
        try:
            for index in (False, True):
                stream = await store.reader.open_pack(register.name, pack, index, 0)
                if stream is None:
                    return
                try:
                    async for chunk in stream:
                        yield chunk
                finally:
                    if (close := getattr(stream, "aclose", None)) is not None:
                        await close()
        except StorageError as error:
            self._storage.damage_signs.add(register, f"{pack.name} cannot be read: {error}")


def _is_small(register: Register) -> bool:
    tables = register.refs, register.packs, register.files, register.locks
    return sum(table.count for table in tables) <= SMALL_ENTRIES_MAX


def without_tags(snapshot: Snapshot) -> Snapshot:
    """Leaves out the tags of names and rights, whose number grows with the cluster."""
    resident = snapshot.register.refs.resident.items()
    refs = RefTable({name: ref for name, ref in resident if not stays_on_disk(name)})
    return replace(snapshot, register=replace(snapshot.register, refs=refs))
