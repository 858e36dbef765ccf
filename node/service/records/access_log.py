"""The audit log of access rights: pages of the history of ``gitquorum/access``, including the
changed records."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass
from itertools import pairwise

from cachetools import FIFOCache

from node.cluster.replica.history import History, PeriodSearch
from node.cluster.replica.old_records import OldRecords
from node.common.period import ALWAYS, Period, latest_ms, union, with_neighbors
from node.common.ports.errors import HistorySkipped, RepositoryAbsent
from node.protocol.model.change import Change
from node.protocol.model.ids import Oid
from node.protocol.model.register import Register
from node.records.access.log import RecordChange, blobs_of, changes_of, updates_of
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.former_history import Unreadable
from node.service.read.eras import EraReader
from node.service.read.reads import ReadConsistency, Reads
from node.service.records.former_history import FormerClusters

UPDATES_PER_PAGE = 100
"""A page ends once its changes contain this many ref updates in total.
Each update needs two records of up to 48 KiB."""
VERSIONS_PER_PAGE = 128
INLINE_BYTES_MAX = 256 * 1024
"""If a page's records are larger than this in total, they are decoded in a thread."""
SEARCHES_MAX = 32
LOST_RECORDS = "some old access records are lost or unreadable, so this log may be incomplete"


@dataclass(frozen=True, slots=True)
class AccessLogPage:
    """Changes of access records, oldest first."""

    changes: Sequence[RecordChange]
    next: int | None
    """The version at which the next page continues, or ``None`` if this is the last page."""
    notes: Sequence[str] = ()
    """Why changes of the requested period may be missing."""
    is_complete: bool = True
    """False if some of the page's records are lost or unreadable."""


class AccessLogReader:
    """The caller decides who may see what. Methods raise ``NodeError``."""

    def __init__(
        self, history: History, old_records: OldRecords, reads: Reads, former: FormerClusters
    ) -> None:
        self._own = _Log(history, old_records)
        self._reads = reads
        self._former = former

    @property
    def former_count(self) -> int:
        """How many restores have brought back a former log. The latest has the number 1."""
        return len(self._former.indexes)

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
        register, covering at most ``limit`` versions. They are filtered only by ``period``."""
        try:
            register = await self._reads.read(ACCESS_REPOSITORY, consistency, at_least)
        except RepositoryAbsent:
            return AccessLogPage((), None)
        return await self._own.forward(register, since, limit, period, client)

    async def backward(
        self, register: Register, until: int, period: Period = ALWAYS, *, client: str
    ) -> AccessLogPage:
        """Like ``page``, but returns the last changes up to version ``until``.
        The page's ``next`` is the ``until`` of the page before it."""
        return await self._own.backward(register, until, period, client)

    async def former_page(
        self, number: int, since: int, limit: int, period: Period, *, client: str
    ) -> AccessLogPage:
        """Like ``page``, for a former log."""
        era = await self._era(number)
        if isinstance(era, AccessLogPage):
            return era
        since = max(since, era.register.deleted_at_version)
        try:
            return await _Log(era, era).forward(era.register, since, limit, period, client)
        except HistorySkipped as gap:
            last = era.after_gap(gap.version) - 1
            return _gap(last if last < era.register.position.version else None)

    async def former_backward(
        self, number: int, until: int, period: Period, *, client: str
    ) -> AccessLogPage:
        """Like ``backward``, for a former log. ``until`` may be 0 for its last version."""
        era = await self._era(number)
        if isinstance(era, AccessLogPage):
            return era
        try:
            until = until or era.register.position.version
            return await _Log(era, era).backward(era.register, until, period, client)
        except HistorySkipped as gap:
            last = era.before_gap(gap.version)
            return _gap(last if last > era.register.deleted_at_version else None)

    async def _era(self, number: int) -> EraReader | AccessLogPage:
        """Returns the only page instead if the log is absent or lost."""
        indexes = self._former.indexes
        try:
            era = number <= len(indexes) and await self._former.access_era(indexes[-number])
        except Unreadable:
            return _gap(None)
        return era or AccessLogPage((), None)


class _Log:
    """Pages of one history of the access records."""

    def __init__(self, history: History, old_records: OldRecords | EraReader) -> None:
        self._history = history
        self._old_records = old_records
        self._searches = FIFOCache[Period, PeriodSearch](SEARCHES_MAX)
        """The searches of first pages, which the following pages reuse."""

    async def forward(
        self, register: Register, since: int, limit: int, period: Period, client: str
    ) -> AccessLogPage:
        spans, notes = await self._spans(register, period, anew=not since)
        span = next((each for each in spans if each[-1] > since), None)
        if span is None:
            return AccessLogPage((), None, notes)
        since = max(since, span.start - 1)
        versions = range(since + 1, span.stop)[:limit]
        changes = []
        updates = 0
        for entry in await self._history.page(register.repository, register.voters, versions):
            if updates >= UPDATES_PER_PAGE:
                break
            changes.append(entry.change)
            updates += sum(1 for _ in updates_of(entry.change))
        last = changes[-1].position.version
        records = await self._of_period(register, changes, period, client)
        warnings = await self._clock_warnings(register, changes, span, period)
        return _page(records, last if last < spans[-1][-1] else None, [*notes, *warnings])

    async def backward(
        self, register: Register, until: int, period: Period, client: str
    ) -> AccessLogPage:
        spans, notes = await self._spans(register, period, anew=until == register.position.version)
        span = next((each for each in reversed(spans) if each.start <= until), None)
        if span is None:
            return AccessLogPage((), None, notes)
        versions = range(span.start, min(until + 1, span.stop))[-VERSIONS_PER_PAGE:]
        changes = await self._last_changes(register, versions)
        earlier = changes[0].base.version
        records = await self._of_period(register, changes, period, client)
        warnings = await self._clock_warnings(register, changes, span, period)
        return _page(records, earlier if earlier >= spans[0].start else None, [*notes, *warnings])

    async def _last_changes(self, register: Register, versions: range) -> list[Change]:
        """Returns at least one change, oldest first. A gap ends this page, and fails the next."""
        changes = list[Change]()
        updates = 0
        try:
            async with aclosing(self._history.backward(register, versions, len(versions))) as found:
                async for entry in found:
                    changes.insert(0, entry.change)
                    updates += sum(1 for _ in updates_of(entry.change))
                    if updates >= UPDATES_PER_PAGE:
                        break
        except HistorySkipped:
            if not changes:
                raise
        return changes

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
            search = await self._history.search(register, period)
            self._searches.pop(period, None)
            if search.is_final:
                self._searches[period] = search
        newer = union([range(search.version + 1, versions.stop)])
        return with_neighbors([*search.spans, *newer], versions), search.notes

    async def _clock_warnings(
        self, register: Register, changes: Sequence[Change], span: range, period: Period
    ) -> list[str]:
        if period == ALWAYS:
            return []
        base = changes[0].base.version
        if base in span:
            with suppress(HistorySkipped):  # the page with that version fails
                entry = await self._history.at(register, base)
                changes = [entry.change, *changes]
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


def _page(
    records: Sequence[RecordChange], following: int | None, notes: Sequence[str]
) -> AccessLogPage:
    """The note on lost records names none of them, because every reader sees it."""
    if any(each.problem or each.repository_id == "" for each in records):
        return AccessLogPage(records, following, (*notes, LOST_RECORDS), is_complete=False)
    return AccessLogPage(records, following, tuple(notes))


def _gap(following: int | None) -> AccessLogPage:
    return AccessLogPage((), following, (LOST_RECORDS,), is_complete=False)


def _decoded(changes: Iterable[Change], blobs: Mapping[Oid, bytes]) -> tuple[RecordChange, ...]:
    return tuple(each for change in changes for each in changes_of(change, blobs))
