"""The audit log of access rights: pages of the history of ``gitquorum/access``, including the
changed records."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from math import isinf

from node.access.log import RecordChange, blobs_of, changes_of, updates_of
from node.access.records import ACCESS_REPOSITORY
from node.common.bounded_dict import BoundedDict
from node.common.period import ALWAYS, Period, latest_ms, union, with_neighbors
from node.ports.errors import HistorySkipped, RepositoryAbsent
from node.ports.journal import Journal
from node.protocol.messages import HistoryEntry
from node.protocol.model.change import Change
from node.protocol.model.ids import Oid
from node.protocol.model.register import Register
from node.replica.old_records import OldRecords
from node.service.read.reads import ReadConsistency, Reads

UPDATES_PER_PAGE = 100
"""A page ends once its changes contain this many ref updates in total.
Each update needs two records of up to 48 KiB."""
VERSIONS_PER_PAGE = 128
INLINE_BYTES_MAX = 256 * 1024
"""If a page's records are larger than this in total, they are decoded in a thread."""
INDEX_PAGES_MAX = 100
"""How many pages of the index of transactions are searched for one period."""
SEARCHES_MAX = 32
LONG_PERIOD = (
    "only 5 million requests were searched for changes that a wrong clock has put out of order; "
    "to be sure of all changes, ask for a shorter range, or for none"
)
LOST_RECORDS = "some old access records are lost or unreadable, so this log may be incomplete"


@dataclass(frozen=True, slots=True)
class AccessLogPage:
    """Changes of access records, oldest first."""

    changes: Sequence[RecordChange]
    next: int | None
    """The version at which the next page continues, or ``None`` if this is the last page."""
    notes: Sequence[str] = ()
    """Why changes of the requested period may be missing."""


@dataclass(frozen=True, slots=True)
class _Search:
    """The versions of a period, among those up to ``version``."""

    version: int
    spans: Sequence[range]
    notes: Sequence[str]


class AccessLogReader:
    def __init__(self, journal: Journal, old_records: OldRecords, reads: Reads) -> None:
        self._journal = journal
        self._old_records = old_records
        self._reads = reads
        self._searches = BoundedDict[Period, _Search](SEARCHES_MAX)
        """The searches of first pages, which the following pages reuse."""
        self._searching = asyncio.Lock()
        """Leaves the journal's other reader threads to the rest of the node."""

    async def page(
        self,
        since: int,
        limit: int,
        consistency: ReadConsistency,
        at_least: int = 0,
        period: Period = ALWAYS,
        *,
        client: str,
    ) -> AccessLogPage:
        """Returns the changes that ``AccessEdits`` made after version ``since`` of the access
        register, covering at most ``limit`` versions. They are filtered only by ``period``: the
        caller decides who may see what.

        Raises:
            ReadUnavailable, VersionNotReached, Busy.
        """
        try:
            register = await self._reads.read(ACCESS_REPOSITORY, consistency, at_least)
        except RepositoryAbsent:
            return AccessLogPage((), None)
        spans, notes = await self._spans(register, period, anew=not since)
        span = next((each for each in spans if each[-1] > since), None)
        if span is None:
            return AccessLogPage((), None, notes)
        since = max(since, span.start - 1)
        limit = min(limit, span[-1] - since)
        changes = []
        updates = 0
        for entry in await self._journal.history(ACCESS_REPOSITORY.key, since, limit):
            if updates >= UPDATES_PER_PAGE:
                break
            changes.append(entry.change)
            updates += sum(1 for _ in updates_of(entry.change))
        last = changes[-1].position.version if changes else register.position.version
        records = await self._of_period(register, changes, period, client)
        return AccessLogPage(
            records,
            last if last < spans[-1][-1] else None,
            (*notes, *_loss_notes(records), *await self._clock_warnings(changes, span, period)),
        )

    async def backward(
        self, register: Register, until: int, period: Period = ALWAYS, *, client: str
    ) -> AccessLogPage:
        """Like ``page``, but returns the last changes up to version ``until``, which must be in
        this node's history. The page's ``next`` is the ``until`` of the page before it.

        Raises:
            HistorySkipped, ReadUnavailable, Busy.
        """
        spans, notes = await self._spans(register, period, anew=until == register.position.version)
        span = next((each for each in reversed(spans) if each.start <= until), None)
        if span is None:
            return AccessLogPage((), None, notes)
        until = min(until, span[-1])
        skipped = await self._journal.skipped(ACCESS_REPOSITORY.key)
        since = max(
            until - VERSIONS_PER_PAGE,
            span.start - 1,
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
        records = await self._of_period(register, changes, period, client)
        return AccessLogPage(
            records,
            earlier if earlier >= spans[0].start else None,
            (*notes, *_loss_notes(records), *await self._clock_warnings(changes, span, period)),
        )

    async def version_before(self, register: Register, at_ms: float) -> int:
        """Returns the last version that was written before this time, by bisection. Different
        nodes' clocks time the changes, so the result is only as exact as those clocks agree. A
        skipped version counts as earlier."""
        low = register.deleted_at_version
        high = register.position.version
        if isinf(at_ms):
            return high if at_ms > 0 else low
        while low < high:
            middle = (low + high + 1) // 2
            is_earlier = True
            with suppress(HistorySkipped):
                entries = await self._journal.history(ACCESS_REPOSITORY.key, middle - 1, 1)
                is_earlier = any(entry.change.requests[0].at_ms < at_ms for entry in entries)
            low, high = (middle, high) if is_earlier else (low, middle - 1)
        return low

    async def _spans(
        self, register: Register, period: Period, *, anew: bool
    ) -> tuple[list[range], Sequence[str]]:
        """Returns the versions to read for a period, and the notes of the search."""
        # In release c5eb477, this could be an ordinary repository.
        versions = range(register.deleted_at_version + 1, register.position.version + 1)
        if period == ALWAYS:
            return union([versions]), ()
        search = self._searches.get(period)
        if anew or search is None:
            search = await self._search(register, period)
            self._searches[period] = search
        newer = union([range(search.version + 1, versions.stop)])
        return with_neighbors([*search.spans, *newer], versions), search.notes

    async def _search(self, register: Register, period: Period) -> _Search:
        """Combines the two searches of ``period.py``."""
        first = await self.version_before(register, period.since_ms)
        last = await self.version_before(register, period.until_ms)
        after, before = period.txn_bounds
        indexed: list[range] = []
        notes = []
        for _ in range(INDEX_PAGES_MAX):
            async with self._searching:
                page = await self._journal.dated(ACCESS_REPOSITORY.key, after, before)
            indexed = union([*indexed, *(span for _, span in page.spans)])
            if page.next is None:
                break
            after = page.next
        else:
            notes.append(LONG_PERIOD)
        return _Search(register.position.version, [range(first + 1, last + 1), *indexed], notes)

    async def _clock_warnings(
        self, changes: Sequence[Change], span: range, period: Period
    ) -> list[str]:
        if period == ALWAYS or not changes:
            return []
        base = changes[0].base.version
        if base in span:
            with suppress(HistorySkipped):
                entries = await self._journal.history(ACCESS_REPOSITORY.key, base - 1, 1)
                changes = [*(entry.change for entry in entries), *changes]
        warnings = (period.clock_warning(latest_ms(one), other) for one, other in pairwise(changes))
        return list(filter(None, warnings))

    async def _of_period(
        self, register: Register, changes: Sequence[Change], period: Period, client: str
    ) -> Sequence[RecordChange]:
        then = [each for each in changes if any(it.at_ms in period for it in each.requests)]
        records = await self._with_records(register, then, client) if then else ()
        return tuple(each for each in records if each.at_ms in period)

    async def _with_records(
        self, register: Register, changes: Sequence[Change], client: str
    ) -> Sequence[RecordChange]:
        wanted = {oid: change.position.version for change in changes for oid in blobs_of(change)}
        blobs = await self._old_records.blobs(register, wanted, client)
        large = sum(map(len, blobs.values())) > INLINE_BYTES_MAX
        return (
            await asyncio.to_thread(_decoded, changes, blobs) if large else _decoded(changes, blobs)
        )


def _loss_notes(records: Iterable[RecordChange]) -> list[str]:
    """The note names no record, because every reader sees it."""
    is_incomplete = any(each.problem or each.repository_id == "" for each in records)
    return [LOST_RECORDS] if is_incomplete else []


def _decoded(changes: Iterable[Change], blobs: Mapping[Oid, bytes]) -> tuple[RecordChange, ...]:
    return tuple(each for change in changes for each in changes_of(change, blobs))
