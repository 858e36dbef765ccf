"""Answers a search for an owner's pull requests from the repositories on which this node votes.

The indexes give the order, so records are read from the most recently updated one on, until the
reply is full. It names every repository of the owner that has pull requests, even without a match.
So the node that asks can tell that a match comes from an outdated copy.
"""

import asyncio
import heapq
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import batched
from operator import attrgetter
from typing import NamedTuple

from node.common.lru_cache import LruCache
from node.common.ports.errors import NodeError
from node.common.ports.journal import UnverifiedRow
from node.common.tasks import Tasks, offloaded
from node.protocol.model.ids import Position, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.protocol.queries import PULLS_MAX, OpenPull, PullCursor
from node.records.access.rules import is_guest
from node.records.pulls import inbox
from node.records.pulls.records import Pull
from node.records.pulls.search import PullSearch
from node.service.access.authorizer import Access
from node.service.pulls.reads import PullReader
from node.service.pulls.store import CLOSED_REFS, OPEN_REFS, Entry
from node.service.read.reads import Consistency, Reads

SCANNED_MAX = 5000
"""How many records one search reads on a node."""
SEARCHES_AT_ONCE = 2
SEARCH_S_MAX = 30.0
"""A search that was too slow for its query goes on for so long, to fill the caches for the next."""
CACHED_ENTRIES_MAX = 50_000


class Matches(NamedTuple):
    pulls: Mapping[RepoId, Sequence[OpenPull]]
    unread: set[RepoId]
    searched_to: PullCursor | None
    """It is set if older pull requests remain to be searched."""


class _Candidate(NamedTuple):
    cursor: PullCursor
    row: UnverifiedRow
    entry: Entry


_IndexKey = tuple[RepoId, Position, frozenset[str], str, PullCursor | None]
"""A version of a repository, and the states, the head and the cursor that select from it."""


class OwnerPulls:
    def __init__(self, reads: Reads, reader: PullReader, access: Access, tasks: Tasks) -> None:
        self._reads = reads
        self._reader = reader
        self._access = access
        self._tasks = tasks
        self._slots = asyncio.Semaphore(SEARCHES_AT_ONCE)
        self._indexes = LruCache[_IndexKey, Sequence[_Candidate]](CACHED_ENTRIES_MAX)

    async def search(
        self,
        rows: Sequence[UnverifiedRow],
        wanted: PullSearch,
        login: str,
        before: PullCursor | None,
        wait_s: float,
    ) -> Matches | None:
        """``login`` may read these repositories. Returns ``None`` if the time is too short."""

        async def in_turn() -> Matches | None:
            with suppress(TimeoutError):
                async with asyncio.timeout(SEARCH_S_MAX), self._slots:
                    return await self._search(rows, wanted, login, before)
            return None

        search = self._tasks.spawn(in_turn())
        await asyncio.wait([search], timeout=wait_s)
        return search.result() if search.done() else None

    async def _search(
        self,
        rows: Sequence[UnverifiedRow],
        wanted: PullSearch,
        login: str,
        before: PullCursor | None,
    ) -> Matches:
        unread = set[RepoId]()
        candidates = await self._candidates(rows, wanted, before, unread)
        pulls = defaultdict[RepoId, list[OpenPull]](list)
        read_count = 0
        for batch in batched(candidates[:SCANNED_MAX], PULLS_MAX + 1, strict=False):
            entries = defaultdict[UnverifiedRow, list[Entry]](list)
            for each in batch:
                entries[each.row].append(each.entry)
            for row, of_row in entries.items():
                try:
                    pulls[row.repository] += await self._matching(row, of_row, wanted, login)
                except NodeError:
                    unread.add(row.repository)
            read_count += len(batch)
            if sum(map(len, pulls.values())) > PULLS_MAX:
                break
        has_more = read_count < len(candidates)
        return Matches(pulls, unread, candidates[read_count - 1].cursor if has_more else None)

    async def _candidates(
        self,
        rows: Sequence[UnverifiedRow],
        wanted: PullSearch,
        before: PullCursor | None,
        unread: set[RepoId],
    ) -> list[_Candidate]:
        found: list[_Candidate] = []
        for row in rows:
            try:
                found += await self._of_repository(row, wanted, before)
            except NodeError:
                unread.add(row.repository)
                continue
            if len(found) > 2 * SCANNED_MAX:
                found = _newest(found)
            await asyncio.sleep(0)
        return _newest(found)

    async def _of_repository(
        self, row: UnverifiedRow, wanted: PullSearch, before: PullCursor | None
    ) -> Sequence[_Candidate]:
        key = row.repository, row.position, wanted.states, wanted.head, before
        found = self._indexes.get(key)
        if found is None:
            refs = OPEN_REFS if wanted.is_only_open else (*OPEN_REFS, *CLOSED_REFS)
            entries = await self._reader.store.entries(await self._register(row), refs)
            found = await offloaded(entries, partial(_selected, row, entries, wanted, before))
            self._indexes.put(key, found, 1 + len(found))
        return found

    async def _matching(
        self, row: UnverifiedRow, entries: Sequence[Entry], wanted: PullSearch, login: str
    ) -> list[OpenPull]:
        access = self._access.state
        register = await self._register(row)
        if is_guest(access, login, row.repository):
            wanted = wanted.by_guest(access, login)
        stored = await self._reader.store.load(register, entries)
        pulls = [(await self._reader.with_tips(register, each)).pull for each in stored]

        def matches(pull: Pull) -> bool:
            return wanted.base in ("", pull.base) and wanted.matches(access, pull)

        found = await asyncio.to_thread(list, filter(matches, pulls))
        return [
            replace(inbox.listed(access, each), state=each.state, reviewers=()) for each in found
        ]

    async def _register(self, row: UnverifiedRow) -> Register:
        name = RepositoryName.parse(row.repository)
        return await self._reads.read(name, Consistency.LOCAL, row.position.version)


def _selected(
    row: UnverifiedRow, entries: Iterable[Entry], wanted: PullSearch, before: PullCursor | None
) -> list[_Candidate]:
    """Applies the terms that an index can answer."""
    candidates = []
    for entry in entries:
        summary = entry.summary
        cursor = inbox.cursor_of(row.repository, summary.number, summary.updated_ms)
        is_wanted = summary.state in wanted.states and wanted.head in ("", summary.head_name)
        if is_wanted and (before is None or cursor < before):
            candidates.append(_Candidate(cursor, row, entry))
    return _newest(candidates)


def _newest(candidates: Sequence[_Candidate]) -> list[_Candidate]:
    """Keeps one more than a search reads, which shows that there are more."""
    return heapq.nlargest(SCANNED_MAX + 1, candidates, attrgetter("cursor"))
