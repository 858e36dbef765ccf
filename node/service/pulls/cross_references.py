"""Finds the later pull requests of a repository whose texts mention an earlier one.

Nothing is stored, so an edit or a deletion ends a mention. The numbers that a record's texts may
name are kept under its commit, which never changes. So a page reads only what is new, and parses
only the texts that have its number, each of them once.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from hashlib import sha256
from itertools import batched
from typing import NamedTuple

from node.common.lru_cache import LruCache
from node.common.ports.errors import NodeError
from node.common.tasks import Tasks
from node.protocol.model.ids import Oid, RepoId
from node.protocol.model.register import Register
from node.records.pulls.mentions import mentioned_pulls, possible_pulls
from node.service.access.authorizer import Access
from node.service.pulls.store import BLOCK, OPEN_REFS, Entry, PullStore, StoredPull, closed_ref

LATER_MAX = 2000
"""How many of the following numbers are searched."""
SHOWN_MAX = 50
WAIT_S = 0.2
"""How long a page waits. The search then goes on for the next one."""
SEARCHES_MAX = 32
READ_AT_ONCE = 100
CACHED_MAX = 100_000
"""How many texts and numbers each cache holds."""
CONFIRMED_WEIGHT = 10


class CrossReference(NamedTuple):
    """A later pull request, and the first of its texts with the mention."""

    number: int
    title: str
    state: str
    draft: bool
    author: str
    at_ms: int
    comment: int
    """It is 0 for the title and the description."""
    kind: str
    is_imported: bool

    @property
    def is_open(self) -> bool:
        return self.state == "open"


class Found(NamedTuple):
    references: Sequence[CrossReference] = ()
    is_unfinished: bool = False
    is_cut: bool = False
    """Whether ``LATER_MAX`` or ``SHOWN_MAX`` has left out pull requests."""


class CrossReferences:
    def __init__(self, store: PullStore, access: Access, tasks: Tasks) -> None:
        self._store = store
        self._access = access
        self._tasks = tasks
        self._of_records = LruCache[Oid, frozenset[int]](CACHED_MAX)
        self._of_comments = LruCache[Oid, frozenset[int]](CACHED_MAX)
        self._parsed = LruCache[bytes, set[tuple[str, int]]](CACHED_MAX)
        """What each text mentions, by its digest."""
        self._confirmed = LruCache[tuple[RepoId, Oid, int], tuple[CrossReference, ...]](CACHED_MAX)
        self._running: dict[tuple[RepoId, int, int], asyncio.Task[Found]] = {}

    async def of(self, register: Register, number: int) -> Found:
        """Whoever may read one pull request of a repository may read all of them."""
        key = register.repository, register.position.version, number
        if key not in self._running and len(self._running) < SEARCHES_MAX:
            self._running[key] = self._tasks.spawn(self._search(register, number))
            self._running[key].add_done_callback(lambda _: self._running.pop(key))
        if search := self._running.get(key):
            with suppress(TimeoutError):
                return await asyncio.wait_for(asyncio.shield(search), WAIT_S)
        return Found(is_unfinished=True)

    async def _search(self, register: Register, number: int) -> Found:
        try:
            last = (await self._store.counter(register)).last
            later = range(number + 1, min(last, number + LATER_MAX) + 1)
            references: list[CrossReference] = []
            for entry in await self._candidates(register, number, later) if later else ():
                references += await self._confirm(register, number, entry)
                if len(references) > SHOWN_MAX:
                    break
        except NodeError:
            return Found(is_unfinished=True)
        is_cut = last > number + LATER_MAX or len(references) > SHOWN_MAX
        return Found(references[:SHOWN_MAX], is_cut=is_cut)

    async def _candidates(self, register: Register, number: int, later: range) -> list[Entry]:
        refs = {*OPEN_REFS, *map(closed_ref, later[::BLOCK]), closed_ref(later[-1])}
        indexed = await self._store.entries(register, refs)
        entries = [each for each in indexed if each.summary.number in later]
        numbers = {each.oid: self._of_records.get(each.oid) for each in entries}
        unread = [each for each in entries if numbers[each.oid] is None]
        for batch in batched(unread, READ_AT_ONCE, strict=False):
            numbers |= await self._read(register, batch)
        found = (each for each in entries if number in (numbers[each.oid] or ()))
        return sorted(found, key=lambda each: each.summary.number)

    async def _read(
        self, register: Register, entries: Sequence[Entry]
    ) -> dict[Oid, frozenset[int]]:
        records = await self._store.load(register, entries)
        in_comments = await self._in_comments(register, records)

        def in_record(stored: StoredPull) -> frozenset[int]:
            own = possible_pulls(_own_text(stored))
            return own.union(*(in_comments[oid] for oid in stored.comment_oids))

        found = await asyncio.to_thread(lambda: list(map(in_record, records)))
        return {
            entry.oid: self._of_records.put(entry.oid, numbers, 1 + len(numbers))
            for entry, numbers in zip(entries, found, strict=True)
        }

    async def _in_comments(
        self, register: Register, records: Sequence[StoredPull]
    ) -> dict[Oid, frozenset[int]]:
        oids = [oid for each in records for oid in each.comment_oids]
        found = {oid: known for oid in oids if (known := self._of_comments.get(oid)) is not None}
        for batch in batched([oid for oid in oids if oid not in found], READ_AT_ONCE, strict=False):
            bodies = [each.body for each in await self._store.comments_at(register, batch)]
            scanned = await asyncio.to_thread(list, map(possible_pulls, bodies))
            for oid, numbers in zip(batch, scanned, strict=True):
                found[oid] = self._of_comments.put(oid, numbers, 1 + len(numbers))
        return found

    async def _confirm(
        self, register: Register, number: int, entry: Entry
    ) -> tuple[CrossReference, ...]:
        """Returns the first mention, unless the number is only in code, or is another
        repository's."""
        key = register.repository, entry.oid, number
        if (known := self._confirmed.get(key)) is not None:
            return known
        (stored,) = await self._store.load(register, [entry])
        pull = stored.pull
        texts = [(_own_text(stored), pull.author, pull.created_ms, 0, "", bool(pull.imported))]
        texts += [
            (each.body, each.author, each.created_ms, each.id, each.kind, each.is_imported)
            for each in await self._store.comments_at(register, stored.comment_oids)
        ]
        found: tuple[CrossReference, ...] = ()
        for text, author, at_ms, comment, kind, is_imported in texts:
            if str(number) in text and await self._mentions(register, number, text):
                facts = pull.number, pull.title, pull.state, pull.draft
                found = (CrossReference(*facts, author, at_ms, comment, kind, is_imported),)
                break
        return self._confirmed.put(key, found, CONFIRMED_WEIGHT)

    async def _mentions(self, register: Register, number: int, text: str) -> bool:
        digest = sha256(text.encode(errors="surrogatepass")).digest()
        found = self._parsed.get(digest)
        if found is None:
            found = await asyncio.to_thread(mentioned_pulls, text)
            self._parsed.put(digest, found, 1 + len(found))
        lists = self._access.state.lists
        return any(
            not name or lists.id_of(name) == register.repository
            for name, mentioned in found
            if mentioned == number
        )


def _own_text(stored: StoredPull) -> str:
    return f"{stored.pull.title}\n\n{stored.pull.body or ''}"
