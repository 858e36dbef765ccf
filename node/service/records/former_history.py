"""Stores and reads the former history of a restored cluster (``catalog/former_history.py``)."""

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial
from hashlib import sha256

import msgspec

from node.cluster.replica.old_records import OldRecords
from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transfer.relay import Relays
from node.common.lru_cache import LruCache
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.features import Feature
from node.protocol.model.change import ChangeKind, Request
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import LargeFile, LfsUpdate
from node.protocol.model.register import Register
from node.records.access.archive import Archives
from node.records.access.records import ACCESS_REPOSITORY, RecordRefused
from node.records.access.rules import Credential, Right
from node.records.catalog.former_history import (
    FORMER,
    PART_BYTES,
    REPLACED,
    Era,
    Index,
    Unreadable,
    decoded,
    indexes_in,
)
from node.records.catalog.repositories import Lists
from node.records.catalog.restoration import awaits_takeover, restoration_of
from node.service.access.authorizer import Access
from node.service.read.eras import BlockCache, EraReader
from node.service.read.reads import Consistency, Reads
from node.service.records.file_drops import FileDrops
from node.service.records.writer import NotWritten, RecordWriter
from node.service.write.push import as_stream
from node.service.write.request import Admit, WriteRequest, new_header
from node.service.write.writes import Writes

CACHE_BYTES_MAX = 3 * PART_BYTES


class FormerClusters:
    """Reads the access history of the clusters that this one descends from.
    Methods raise ``NodeError``. The caller checks rights."""

    def __init__(self, replicas: Replicas, old_records: OldRecords, access: Access) -> None:
        self._replicas = replicas
        self._old_records = old_records
        self._access = access
        self._files = LruCache[str, bytes](CACHE_BYTES_MAX)
        self._blocks = BlockCache()

    @property
    def indexes(self) -> Sequence[Digest]:
        """Oldest first."""
        return indexes_in(self._access.state.lists)

    async def access_era(self, index: Digest) -> EraReader | None:
        """Returns ``None`` if that cluster had no access records.
        Raises ``Unreadable`` if the index is lost."""
        era = (await self._index(index)).access
        if era is None:
            return None
        return EraReader(era, (await self._register()).voters, self._content, self._blocks)

    async def access_era_of(self, era: Era) -> EraReader | None:
        """Returns the access history that goes with a repository's era: that of the same backup, or
        else of another one of its cluster."""
        found = None
        for index in self.indexes:
            try:
                reader = await self.access_era(index)
            except Unreadable:
                continue
            if reader and reader.era.cluster_id == era.cluster_id:
                found = reader
                if reader.era.backup_at >= era.backup_at:
                    break
        return found

    async def files_of(self, indexes: Iterable[Digest]) -> set[Digest]:
        """Returns the indexes and their parts. The parts of a lost index are unknown."""
        files = set[Digest]()
        for name in indexes:
            files.add(name)
            with suppress(Unreadable):
                index = await self._index(name)
                files.update(index.parts, index.access_parts)
        return files

    async def _index(self, name: Digest) -> Index:
        return decoded(await self._content(name) or b"", Index)

    async def _content(self, name: str) -> bytes | None:
        if cached := self._files.get(name):
            return cached
        listed = (await self._register()).files.get(Digest(name))
        content = await self._old_records.content(listed.file) if listed else None
        return content and self._files.put(name, content, len(content))

    async def _register(self) -> Register:
        return (await self._replicas.get(ACCESS_REPOSITORY.key)).register


class FormerHistoryWriter:
    """Methods need a cluster admin. They raise ``NodeError`` and ``RecordRefused``."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        relays: Relays,
        access: Access,
        reads: Reads,
        writes: Writes,
        writer: RecordWriter,
        former: FormerClusters,
    ) -> None:
        self._env = env
        self._files = storage.store.files
        self._relays = relays
        self._access = access
        self._reads = reads
        self._writes = writes
        self._writer = writer
        self._former = former
        self._drops = FileDrops(env, reads, writes)

    async def store(self, content: bytes, *, by: Credential) -> Digest:
        """Puts a part or an index on a quorum, which also replaces lost copies."""
        admit = partial(self._access.require, by, Right.ADMIN)
        who = await admit()
        register = await self._register()
        checksum = await asyncio.to_thread(sha256, content)
        file = LargeFile(Digest(checksum.hexdigest()), len(content))
        with self._files.kept([file]):
            upload = self._env.entropy.txn_id()
            await self._relays.on_quorum(register, file, upload, as_stream(content))
            if file.sha256 not in register.files:
                request = Request(*new_header(self._env, who.name), lfs=LfsUpdate(adds=(file,)))
                write = WriteRequest(ChangeKind.UPLOAD, ACCESS_REPOSITORY, request, admit)
                outcome = await self._writes.submit(write)
                if outcome.kind is not OutcomeKind.COMMITTED:
                    raise NotWritten(outcome)
        return file.sha256

    async def record(self, indexes: tuple[Digest, ...], *, by: Credential) -> None:
        """Names the indexes, and drops the files of those that they replace. After the takeover,
        nobody can replace them. An index before the last may be lost, and then stands for a gap."""
        admit = partial(self._access.require, by, Right.ADMIN)
        who = await admit()
        register = await self._register()
        is_new = indexes and indexes != self._former.indexes
        if is_new and indexes[-1] not in register.files:
            raise RecordRefused("an index of former history has not been stored")

        def edit(lists: Lists) -> dict[str, bytes]:
            present = indexes_in(lists)
            if present == indexes:
                return {}
            if present and not awaits_takeover(lists):
                raise RecordRefused("this cluster has taken over, so its former history is final")
            replaced = {*indexes_in(lists, REPLACED), *present}.difference(indexes)
            return {
                FORMER: msgspec.json.encode(indexes),
                REPLACED: msgspec.json.encode(sorted(replaced)),
            }

        await self._writer.update(who.name, edit)
        await self._drop_replaced(who.name, admit)

    async def _drop_replaced(self, actor: str, admit: Admit) -> None:
        """An index goes after its parts, so that the next call can continue after a failure."""
        replaced = indexes_in(self._access.state.lists, REPLACED)
        if not replaced:
            return
        files = await self._former.files_of(replaced)
        files -= await self._former.files_of(self._former.indexes)
        # An admin can store any index, but must not get rid of an archive in that way.
        register = await self._register()
        files -= {archive.sha256 for archive in Archives(register.refs.resident)}
        await self._drops.drop(files.difference(replaced), actor, admit)
        await self._drops.drop(files.intersection(replaced), actor, admit)

        def forget(lists: Lists) -> dict[str, bytes]:
            left = [each for each in indexes_in(lists, REPLACED) if each not in replaced]
            return {REPLACED: msgspec.json.encode(left)}

        await self._writer.update(actor, forget)

    async def _register(self) -> Register:
        """Raises ``RecordRefused`` unless this cluster may store former history."""
        await self._access.refresh()
        state = self._access.state
        if restoration_of(state.lists) is None:
            raise RecordRefused("only a restored cluster has former history")
        if refusal := Feature.FORMER_HISTORY.refusal("restoring history", state.level):
            raise RecordRefused(refusal)
        return await self._reads.read(ACCESS_REPOSITORY, Consistency.LINEARIZABLE)
