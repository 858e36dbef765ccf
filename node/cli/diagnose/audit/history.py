"""Streams the history of a journal that a node may be writing to.

The versions to read are chosen first, so the audit ends however busy the node is. Committed changes
never change, so they can then be read in many short transactions. Nothing here is verified.

This is the audit's counterpart of ``replica/history.py``. It cannot ask another node, so it selects
every version that a gap may hide, and ``gaps`` names those that are still missing when it is read.
"""

import sqlite3
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from math import inf

from node.cli.client.disk_map import DiskMap, TemporaryFileFailed
from node.cli.diagnose.journals import JournalReader
from node.common.period import ALWAYS, Period, union, with_neighbors
from node.common.ports.errors import JournalRefused
from node.protocol.model.ids import RepoId
from node.records.access.records import ACCESS_REPOSITORY
from node.storage.journal import inspection
from node.storage.journal.codec import read_change
from node.storage.journal.inspection import ChangeRow
from node.storage.journal.tables.dated import dated
from node.storage.journal.tables.skipped import skipped, with_skipped
from node.storage.journal.tables.versions import HIGHEST

Spans = list[tuple[int, int]]
"""The ``start`` and ``stop`` of some ranges of versions."""


class AuditedHistory:
    """The changes of a period, and their neighbors."""

    def __init__(self, journal: JournalReader, period: Period = ALWAYS) -> None:
        self.journal = journal
        self.period = period
        self._spans: DiskMap[str, Spans] = DiskMap(Spans)
        self._newest: DiskMap[str, int] = DiskMap(int)
        self._found: DiskMap[str, int] = DiskMap(int)

        self.is_restoring = journal.read(inspection.is_restoring)
        """Whether whole repositories, or their newest changes, may be missing."""
        after = ""
        while page := journal.read(inspection.newest_versions, after):
            self._newest.update(page)
            after = page[-1][0]
        # The lists must be no older than the repositories that they name.
        access = ACCESS_REPOSITORY.key
        self._newest[access] = journal.read(inspection.newest_version, access)

        if period != ALWAYS:
            self._select_skipped()
            self._search_index()
        for repository, newest in self._newest.items():
            found = [self._bisected(repository, newest), *self.spans(repository)]
            spans = with_neighbors(found, range(1, newest + 1))
            self._spans[repository] = [(each.start, each.stop) for each in spans]

    def spans(self, repository: str) -> list[range]:
        return [range(*each) for each in self._spans.get(repository, ())]

    def covers(self, repository: str) -> bool:
        """Whether all of the repository's versions are read."""
        return sum(map(len, self.spans(repository))) == self._newest[repository]

    def cover(self, repository: str) -> None:
        self._spans[repository] = [(1, self._newest[repository] + 1)]

    @property
    def total(self) -> int:
        """How many changes the journal should have, in and outside the period."""
        return sum(newest for _, newest in self._newest.items())

    @property
    def selected(self) -> int:
        return sum(len(span) for repository in self._newest for span in self.spans(repository))

    def at(self, repository: str, version: int) -> ChangeRow | None:
        return next(self.rows(repository, [range(version, version + 1)]), None)

    def rows(self, repository: str, spans: Sequence[range]) -> Iterator[ChangeRow]:
        after = 0
        while page := self._page(repository, spans, after):
            yield from page
            after = page[-1].version

    def merged(self) -> Iterator[ChangeRow]:
        """Yields the changes in order of arrival, except that a change always follows its base.
        The next page of each repository waits in a temporary file."""
        self._found.clear()
        with closing(sqlite3.connect("", isolation_level=None)) as queue:
            queue.executescript(_QUEUE)
            for repository in self._newest:
                self._enqueue(queue, repository, 0, -HIGHEST)
            while taken := queue.execute(_TAKE).fetchone():
                sequence, repository, version, change, certificate, ends_page = taken
                yield ChangeRow(sequence, repository, version, change, certificate)
                if ends_page:
                    self._enqueue(queue, repository, version, sequence)

    def gaps(self) -> Iterator[tuple[str, int, int, int]]:
        """Yields each repository of which ``merged`` found too few changes, with its newest
        version and the numbers of missing and of expected changes."""
        for repository, newest in self._newest.items():
            expected = sum(map(len, self.spans(repository)))
            missing = expected - self._found.get(repository, 0)
            if missing:
                yield repository, newest, missing, expected

    def _enqueue(
        self, queue: sqlite3.Connection, repository: str, after: int, sequence: int
    ) -> None:
        page = self._page(repository, self.spans(repository), after)
        count = len({row.version for row in page})
        self._found[repository] = self._found.get(repository, 0) + count
        for row in page:
            # A change that was downloaded late can have a lower sequence than its base.
            sequence = max(sequence, row.sequence)
            try:
                queue.execute(_PUT, (*row._replace(sequence=sequence), row is page[-1]))
            except sqlite3.Error as error:
                raise TemporaryFileFailed(error) from error

    def _page(self, repository: str, spans: Sequence[range], after: int) -> list[ChangeRow]:
        for span in spans:
            rest = range(max(span.start, after + 1), span.stop)
            page = self.journal.read(inspection.changes, repository, rest) if rest else []
            if page:
                return page
        return []

    def _select_skipped(self) -> None:
        """Neither search finds skipped versions, and a bisection that meets them misses earlier
        ones too. Call this before both, because a running node fills the gaps meanwhile (K10)."""
        after = ""
        while page := self.journal.read(with_skipped, after, inspection.PAGE):
            for repository in page:
                gap = self.journal.read(skipped, repository)
                self._spans[repository] = [(1, gap.stop)] if gap else []
            after = page[-1]

    def _search_index(self) -> None:
        after: str | None
        after, before = self.period.txn_bounds
        while after:
            found, after = self.journal.read(dated, after, before)
            by_repository: dict[RepoId, list[range]] = {}
            for repository, span in found:
                by_repository.setdefault(repository, []).append(span)
            for repository, spans in by_repository.items():
                united = union([*self.spans(repository), *spans])
                self._spans[repository] = [(each.start, each.stop) for each in united]

    def _bisected(self, repository: str, newest: int) -> range:
        def time_of(version: int) -> float:
            row = self.at(repository, version)
            with suppress(JournalRefused):
                if row:
                    return read_change(row.change).requests[0].at_ms
            return -inf

        def first_from(at_ms: float) -> int:
            if at_ms == -inf:
                return 1
            if at_ms == inf or time_of(newest) < at_ms:
                return newest + 1
            return bisect_left(range(newest), at_ms, lo=1, key=time_of)

        return range(first_from(self.period.since_ms), first_from(self.period.until_ms))


_QUEUE = """
    PRAGMA journal_mode = OFF;
    CREATE TABLE queue (sequence, repository, version, change, certificate, ends_page);
    CREATE INDEX queue_order ON queue (sequence, repository, version);
    BEGIN;"""
_PUT = "INSERT INTO queue VALUES (?, ?, ?, ?, ?, ?)"
_TAKE = """
    DELETE FROM queue WHERE rowid = (
        SELECT rowid FROM queue ORDER BY sequence, repository, version LIMIT 1
    ) RETURNING *"""
