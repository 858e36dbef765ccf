"""The audit log of access rights: pages of the history of ``gitquorum/access``, including the
changed records."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from node.access.log import RecordChange, blobs_of, changes_of, updates_of
from node.access.records import ACCESS_REPOSITORY
from node.ports.errors import HistorySkipped, RepositoryAbsent
from node.ports.journal import Journal
from node.protocol.messages import HistoryEntry
from node.protocol.model.change import Change
from node.protocol.model.ids import Oid
from node.protocol.model.register import Register
from node.replica.replicas import Replicas
from node.service.read.reads import ReadConsistency, Reads

UPDATES_PER_PAGE = 100
"""A page ends once its changes contain this many ref updates in total.
Each update needs two records of up to 48 KiB."""
VERSIONS_PER_PAGE = 128
INLINE_BYTES_MAX = 256 * 1024
"""If a page's records are larger than this in total, they are decoded in a thread."""


@dataclass(frozen=True, slots=True)
class AccessLogPage:
    """Changes of access records, oldest first."""

    changes: Sequence[RecordChange]
    next: int | None
    """The version at which the next page continues, or ``None`` if this is the last page."""


class AccessLogReader:
    def __init__(self, journal: Journal, replicas: Replicas, reads: Reads) -> None:
        self._journal = journal
        self._replicas = replicas
        self._reads = reads

    async def page(
        self, since: int, limit: int, consistency: ReadConsistency, at_least: int = 0
    ) -> AccessLogPage:
        """Returns the changes that ``AccessEdits`` made after version ``since`` of the access
        register, covering at most ``limit`` versions. Nothing is filtered: the caller decides who
        may see what.

        Raises:
            ReadUnavailable, VersionNotReached, Busy.
        """
        try:
            register = await self._reads.read(ACCESS_REPOSITORY, consistency, at_least)
        except RepositoryAbsent:
            return AccessLogPage((), None)
        # In release c5eb477, this could be an ordinary repository.
        since = max(since, register.deleted_at_version)
        changes = []
        updates = 0
        for entry in await self._journal.history(ACCESS_REPOSITORY.key, since, limit):
            if (
                updates >= UPDATES_PER_PAGE
                or entry.change.position.version > register.position.version
            ):
                break
            changes.append(entry.change)
            updates += sum(1 for _ in updates_of(entry.change))
        last = changes[-1].position.version if changes else register.position.version
        return AccessLogPage(
            await self._with_records(register, changes),
            last if last < register.position.version else None,
        )

    async def backward(self, register: Register, until: int) -> AccessLogPage:
        """Like ``page``, but returns the last changes up to version ``until``, which must be in
        this node's history. The page's ``next`` is the ``until`` of the page before it.

        Raises:
            HistorySkipped, Busy.
        """
        skipped = await self._journal.skipped(ACCESS_REPOSITORY.key)
        since = max(
            until - VERSIONS_PER_PAGE,
            register.deleted_at_version,
            skipped[-1] if skipped and skipped[-1] < until else 0,
        )
        entries: Sequence[HistoryEntry] = ()
        while since < until:  # the journal stops early if the changes are large
            entries = await self._journal.history(ACCESS_REPOSITORY.key, since, until - since)
            since = entries[-1].change.position.version if entries else until
        changes = list[Change]()
        updates = 0
        for entry in reversed(entries):
            if updates >= UPDATES_PER_PAGE:
                break
            changes.insert(0, entry.change)
            updates += sum(1 for _ in updates_of(entry.change))
        earlier = changes[0].base.version if changes else 0
        return AccessLogPage(
            await self._with_records(register, changes),
            earlier if earlier > register.deleted_at_version else None,
        )

    async def version_before(self, register: Register, at_ms: int) -> int:
        """Returns the last version that was written before this time, by bisection. Different
        nodes' clocks time the changes, so the result is only as exact as those clocks agree. A
        skipped version counts as earlier."""
        low = register.deleted_at_version
        high = register.position.version
        while low < high:
            middle = (low + high + 1) // 2
            is_earlier = True
            with suppress(HistorySkipped):
                entries = await self._journal.history(ACCESS_REPOSITORY.key, middle - 1, 1)
                is_earlier = any(entry.change.requests[0].at_ms < at_ms for entry in entries)
            low, high = (middle, high) if is_earlier else (low, middle - 1)
        return low

    async def _with_records(
        self, register: Register, changes: Sequence[Change]
    ) -> Sequence[RecordChange]:
        wanted = set().union(*map(blobs_of, changes))
        blobs = await (await self._replicas.get(ACCESS_REPOSITORY.key)).read_blobs(register, wanted)
        large = sum(map(len, blobs.values())) > INLINE_BYTES_MAX
        return (
            await asyncio.to_thread(_decoded, changes, blobs) if large else _decoded(changes, blobs)
        )


def _decoded(changes: Iterable[Change], blobs: Mapping[Oid, bytes]) -> tuple[RecordChange, ...]:
    return tuple(each for change in changes for each in changes_of(change, blobs))
