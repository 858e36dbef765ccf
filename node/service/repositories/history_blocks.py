"""Packs a repository's history for a backup (``catalog/former_history.py``)."""

import asyncio
from collections.abc import Iterable, Sequence
from contextlib import suppress
from functools import partial

import msgspec

from node.cluster.replica.old_records import OldRecords
from node.common.ports.errors import HistorySkipped, JournalDamaged, ReadUnavailable
from node.common.ports.journal import Journal
from node.protocol.features import Feature
from node.protocol.messages import HistoryEntry
from node.protocol.model.change import Change
from node.protocol.model.ids import Oid
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.records.access.archive import tags_by_blob
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.former_history import Block, block_of, ranges_of
from node.service.access.authorizer import Access
from node.service.read.inspector import Inspector
from node.service.read.reads import Consistency, Reads

CHANGES_MAX = 256
UPDATES_MAX = 1024
"""A block ends at the first of these two limits. It always has whole changes."""
TAIL_ITEMS_MAX = 128
"""A tail with more refs, packs and files is left out of the snapshot, and asked for separately."""


class HistoryBlocks:
    """The caller checks rights."""

    def __init__(
        self,
        journal: Journal,
        inspector: Inspector,
        old_records: OldRecords,
        reads: Reads,
        access: Access,
    ) -> None:
        self._journal = journal
        self._inspector = inspector
        self._old_records = old_records
        self._reads = reads
        self._access = access

    async def tail(self, register: Register) -> Block | None:
        """Returns the newest changes, if they are small and in this node's journal."""
        _, versions = ranges_of(register)
        is_allowed = Feature.FORMER_HISTORY.allowed_at(self._access.state.level)
        if not (versions and is_allowed) or register.repository == ACCESS_REPOSITORY.key:
            return None
        entries: Sequence[HistoryEntry] = ()
        with suppress(HistorySkipped, JournalDamaged):
            entries = await self._journal.history(
                register.repository, versions.start - 1, len(versions)
            )
        changes = [entry.change for entry in entries]
        if len(changes) < len(versions) or sum(map(_items, changes)) > TAIL_ITEMS_MAX:
            return None
        return _packed(changes, {})

    async def first_of(self, name: RepositoryName, versions: range, *, local: bool) -> Block | None:
        """Returns a block that begins with these versions, or ``None`` if no reachable node has the
        first of them. With ``local``, it needs no majority. Raises ``NodeError``."""
        if not versions:
            return None
        try:
            entries = await self._entries(name, versions[:CHANGES_MAX], local=local)
        except HistorySkipped:
            return None
        changes = _limited(entry.change for entry in entries)
        if not changes:
            return None
        blobs = await self._records(changes) if name.key == ACCESS_REPOSITORY.key else {}
        return None if blobs is None else await asyncio.to_thread(_packed, changes, blobs)

    async def _entries(
        self, name: RepositoryName, versions: range, *, local: bool
    ) -> Sequence[HistoryEntry]:
        since = versions.start - 1
        read = partial(
            self._inspector.history, name, since, len(versions), earlier=True, local=local
        )
        entries = await read()
        if entries or local:
            return entries
        # Another voter may have served the snapshot.
        await self._reads.read(name, Consistency.LINEARIZABLE)
        return await read()

    async def _records(self, changes: Sequence[Change]) -> dict[Oid, bytes] | None:
        """Returns ``None`` if an archive is out of reach, so that the next backup asks again."""
        register = await self._reads.read(ACCESS_REPOSITORY, Consistency.LOCAL)
        wanted = {oid: each.base.version + 1 for each in changes for oid in tags_by_blob(each)}
        with suppress(ReadUnavailable):
            return await self._old_records.blobs(register, wanted, "backups")
        return None


def _limited(changes: Iterable[Change]) -> list[Change]:
    taken = []
    items = 0
    for change in changes:
        taken.append(change)
        items += _items(change)
        if items >= UPDATES_MAX:
            break
    return taken


def _items(change: Change) -> int:
    updates = [request.lfs for request in change.requests if request.lfs]
    files = sum(len(each.adds) + len(each.drops) for each in updates)
    replaced = sum(len(request.replaces) for request in change.requests)
    return change.update_count + len(change.packs) + replaced + files


def _packed(changes: Sequence[Change], blobs: dict[Oid, bytes]) -> Block:
    return block_of(changes, [msgspec.json.encode(change) for change in changes], blobs)
