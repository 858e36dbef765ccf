"""Answers a search for an owner's pull requests from the repositories on which this node votes.

The indexes give the order, so records are read from the most recently updated one on, until the
reply is full. It names every repository of the owner that has pull requests, even without a match.
So the node that asks can tell that a match comes from an outdated copy.
"""

import asyncio
import heapq
from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import batched
from typing import NamedTuple

from node.common.lru_cache import LruCache
from node.common.ports.errors import NodeError
from node.common.ports.journal import UnverifiedRow
from node.common.tasks import Tasks
from node.protocol.model.ids import Position, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.protocol.queries import PULLS_MAX, OpenPull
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
    is_cut: bool
    """Whether ``SCANNED_MAX`` has ended the search."""


class _Candidate(NamedTuple):
    row: UnverifiedRow
    entry: Entry


class OwnerPulls:
    def __init__(self, reads: Reads, reader: PullReader, access: Access, tasks: Tasks) -> None:
        self._reads = reads
        self._reader = reader
        self._access = access
        self._tasks = tasks
        self._slots = asyncio.Semaphore(SEARCHES_AT_ONCE)
        self._indexes = LruCache[tuple[RepoId, Position, bool], Sequence[Entry]](CACHED_ENTRIES_MAX)

    async def search(
        self, rows: Sequence[UnverifiedRow], wanted: PullSearch, login: str, wait_s: float
    ) -> Matches | None:
        """``login`` may read these repositories. Returns ``None`` if the time is too short."""

        async def in_turn() -> Matches | None:
            with suppress(TimeoutError):
                async with asyncio.timeout(SEARCH_S_MAX), self._slots:
                    return await self._search(rows, wanted, login)
            return None

        search = self._tasks.spawn(in_turn())
        await asyncio.wait([search], timeout=wait_s)
        return search.result() if search.done() else None

    async def _search(
        self, rows: Sequence[UnverifiedRow], wanted: PullSearch, login: str
    ) -> Matches:
        unread = set[RepoId]()
        candidates, is_cut = await self._candidates(rows, wanted, unread)
        pulls = defaultdict[RepoId, list[OpenPull]](list)
        for batch in batched(candidates, PULLS_MAX + 1, strict=False):
            entries = defaultdict[UnverifiedRow, list[Entry]](list)
            for row, entry in batch:
                entries[row].append(entry)
            for row, of_row in entries.items():
                try:
                    pulls[row.repository] += await self._matching(row, of_row, wanted, login)
                except NodeError:
                    unread.add(row.repository)
            if sum(map(len, pulls.values())) > PULLS_MAX:
                return Matches(pulls, unread, is_cut=False)
        return Matches(pulls, unread, is_cut)

    async def _candidates(
        self, rows: Sequence[UnverifiedRow], wanted: PullSearch, unread: set[RepoId]
    ) -> tuple[list[_Candidate], bool]:
        """Returns the most recently updated ones, and whether there may be more."""
        found: list[_Candidate] = []
        is_cut = False
        for row in rows:
            try:
                entries = await self._entries(row, with_closed=not wanted.is_only_open)
            except NodeError:
                unread.add(row.repository)
                continue
            found += (
                _Candidate(row, each)
                for each in entries
                if each.summary.state in wanted.states and wanted.head in ("", each.summary.head)
            )
            is_cut = is_cut or max(len(entries), len(found)) > SCANNED_MAX
            if len(found) > 2 * SCANNED_MAX:
                found = _newest(found)
            await asyncio.sleep(0)
        return _newest(found), is_cut

    async def _entries(self, row: UnverifiedRow, *, with_closed: bool) -> Sequence[Entry]:
        key = row.repository, row.position, with_closed
        entries = self._indexes.get(key)
        if entries is None:
            refs = (*OPEN_REFS, *CLOSED_REFS) if with_closed else OPEN_REFS
            indexed = await self._reader.store.entries(await self._register(row), refs)
            entries = heapq.nlargest(SCANNED_MAX + 1, indexed, lambda each: each.summary.updated_ms)
            self._indexes.put(key, entries, 1 + len(entries))
        return entries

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


def _newest(candidates: Sequence[_Candidate]) -> list[_Candidate]:
    return heapq.nlargest(SCANNED_MAX, candidates, lambda each: each.entry.summary.updated_ms)
