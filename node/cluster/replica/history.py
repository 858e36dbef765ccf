"""Reads ranges of a repository's history for the answers that depend on it (K10).

A journal can lack versions: a snapshot has skipped them, their rows are damaged, or the copy has
moved away during the read. ``HistoryReader`` then asks the other voters. If none of them has the
next version, it raises ``HistorySkipped``, which names that version. It never returns less than it
was asked for without saying so, and it keeps no results.

Only code that needs this node's own journal reads that directly: the protocol, repairs, garbage
collection, the delivery of hooks and the search for a repeated request. All of it fails at a gap.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from math import isinf
from typing import override

from node.cluster.peers.peers import Peers
from node.common.period import Period, union
from node.common.ports.errors import HistorySkipped, JournalDamaged, TransportError
from node.common.ports.journal import Journal
from node.protocol import messages
from node.protocol.messages import HistoryEntry
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register

PAGE_MIN = 4
"""Backward pages start small, because most searches end within the last few changes."""
PAGE_MAX = 128
QUERY_TIMEOUT_S = 5.0
INDEX_PAGES_MAX = 100
"""How many pages of the index of transactions are searched for one period."""
LONG_PERIOD = (
    "only 5 million requests were searched for changes that a wrong clock has put out of order; "
    "to be sure of all changes, ask for a shorter range, or for none"
)


@dataclass(frozen=True, slots=True)
class PeriodSearch:
    """The versions of a period, among those up to ``version``. Some may be of other times."""

    version: int
    spans: Sequence[range]
    notes: Sequence[str]
    """Why changes that a wrong clock has put out of order may be missing. Show them."""
    is_final: bool
    """False if a later search may find more, so that this one must not be cached."""


class History(ABC):
    """The changes of repositories. Methods raise ``HistorySkipped`` at a gap."""

    @abstractmethod
    async def page(
        self, repository: RepoId, voters: VoterSet, versions: range
    ) -> Sequence[HistoryEntry]:
        """Returns the first changes of these versions, which must be committed. The page is empty
        only if the range is. It ends early at large changes, and before a gap."""

    @abstractmethod
    async def search(self, register: Register, period: Period) -> PeriodSearch:
        """Finds the versions of a period. Read them with ``with_neighbors``, and select the
        requests by their times."""

    @abstractmethod
    async def version_before(self, register: Register, at_ms: float) -> int:
        """Returns the last version that was written before this time. Different nodes' clocks time
        the changes, so the result is only as exact as those clocks agree."""

    async def at(self, register: Register, version: int) -> HistoryEntry:
        versions = range(version, version + 1)
        (entry,) = await self.page(register.repository, register.voters, versions)
        return entry

    async def forward(self, register: Register, versions: range) -> AsyncGenerator[HistoryEntry]:
        """Yields every change of these versions, oldest first."""
        while versions:
            entries = await self.page(register.repository, register.voters, versions[:PAGE_MAX])
            for entry in entries:
                yield entry
            versions = versions[len(entries) :]

    async def backward(
        self, register: Register, versions: range, size: int = PAGE_MIN
    ) -> AsyncGenerator[HistoryEntry]:
        """Yields every change of these versions, newest first, and fails only on reaching a gap.
        ``size`` is how many of them the caller expects to need."""
        while versions:
            last = versions[-size:]
            try:
                entries = await self.page(register.repository, register.voters, last)
            except HistorySkipped:
                if len(last) == 1:
                    raise
                entries = ()
            if len(entries) < len(last):  # the page does not reach the newest version
                size = len(last) // 2
                continue
            for entry in reversed(entries):
                yield entry
            versions = versions[: -len(last)]
            size = min(2 * size, PAGE_MAX)
            await asyncio.sleep(0)


class HistoryReader(History):
    """Methods also raise a ``StorageError`` if the journal cannot be read."""

    def __init__(self, journal: Journal, peers: Peers) -> None:
        self._journal = journal
        self._peers = peers
        self._searching = asyncio.Lock()
        """Leaves the journal's other reader threads to the rest of the node."""

    @override
    async def page(
        self, repository: RepoId, voters: VoterSet, versions: range
    ) -> Sequence[HistoryEntry]:
        if not versions:
            return ()
        since = versions.start - 1
        with suppress(HistorySkipped, JournalDamaged):  # the journal reports damage by itself
            entries = await self._journal.history(repository, since, len(versions))
            if entries:
                return entries
        question = messages.History(repository, since, len(versions), with_packs=False)
        for voter in self._others(voters):
            with suppress(TransportError):
                answer = await self._peers.request(voter, question, timeout_s=QUERY_TIMEOUT_S)
                entries = answer.entries[: len(versions)]
                found = [entry.change.position.version for entry in entries]
                if found and found == list(versions[: len(found)]):
                    return entries
        raise HistorySkipped(repository, versions.start)

    def _others(self, voters: VoterSet) -> list[NodeId]:
        """Returns the other voters that may answer, the suspected ones last."""
        peers = self._peers
        others = peers.others.intersection(voters.nodes) - peers.silent
        return sorted(others, key=lambda node: (node in peers.suspected, node))

    @override
    async def search(self, register: Register, period: Period) -> PeriodSearch:
        """Combines the two searches of ``period.py``."""
        repository = register.repository
        # The gap is read first, because the index may gain its versions during the search.
        gap = await self._journal.skipped(repository)
        first = await self.version_before(register, period.since_ms)
        last = await self.version_before(register, period.until_ms)
        bisected = range(first + 1, last + 1)

        after, before = period.txn_bounds
        spans = [bisected]
        notes = []
        for _ in range(INDEX_PAGES_MAX):
            async with self._searching:
                page = await self._journal.dated(repository, after, before)
            spans = union([*spans, *(span for _, span in page.spans)])
            if page.next is None:
                break
            after = page.next
        else:
            notes.append(LONG_PERIOD)

        is_final = not gap or (gap[0] in bisected and gap[-1] in bisected)
        if not is_final:
            notes.append(
                f"this node has not downloaded versions {gap[0]} to {gap[-1]} of {repository}, "
                "so it may miss changes that a wrong clock has put there; ask another node"
            )
        # An empty range still shows where the period would be.
        return PeriodSearch(register.position.version, [bisected, *spans], notes, is_final)

    @override
    async def version_before(self, register: Register, at_ms: float) -> int:
        low = register.deleted_at_version
        high = register.position.version
        if isinf(at_ms):
            return high if at_ms > 0 else low
        while low < high:
            middle = (low + high + 1) // 2
            if await self._is_earlier(register, middle, at_ms):
                low = middle
            else:
                high = middle - 1
        return low

    async def _is_earlier(self, register: Register, version: int, at_ms: float) -> bool:
        """If no voter has the version, the changes around the gap may still tell."""

        async def is_earlier(version: int) -> bool:
            entry = await self.at(register, version)
            return entry.change.requests[0].at_ms < at_ms

        try:
            return await is_earlier(version)
        except HistorySkipped:
            gap = await self._journal.skipped(register.repository)
            if version in gap and await is_earlier(gap.stop):
                return True
            if version in gap and gap.start > 1 and not await is_earlier(gap.start - 1):
                return False
            raise
