"""Finds the blobs that may match a query.

If they are few, they are listed at once, and lead to their files. If they are many, the first files
in the order of results will fill a page, so each is looked up when its turn comes.
"""

import sqlite3
from functools import cache

from cachetools import LRUCache

from node.common.search.query import And, Or, Query, Text
from node.service.workers.index.database import PARTS_MAX
from node.service.workers.index.trigrams import required_by

FEW = 2000
FEW_SHARE = 0.02
"""In a large index, this share of all parts still counts as few."""
BLOCK = 4096
"""How many numbers of blobs one lookup covers."""

_BLOBS = """
    SELECT (SELECT max(id) FROM blob WHERE id <= part.rowid) FROM part
    WHERE part MATCH ? AND rowid BETWEEN ? AND ? LIMIT ?"""

_latest = LRUCache[tuple[object, ...], set[int] | None](4)
"""The steps of a search, and its pages, mostly come to the same worker."""


class CandidateBlobs:
    def __init__(self, db: sqlite3.Connection, query: Query) -> None:
        (highest,) = db.execute("SELECT coalesce(max(id), 0) FROM blob").fetchone()
        self.few_max = max(FEW, int(highest * FEW_SHARE))
        self._db = db
        self._query = query
        self._required_by = cache(required_by)
        self._blocks = dict[int, set[int] | None]()
        key = query, *db.execute("SELECT identity, updates FROM state").fetchone()
        if key not in _latest:
            _latest[key] = self._select(query, 0, highest + PARTS_MAX, self.few_max)
        self.few = _latest[key]
        """All candidates, or ``None`` if there are many."""

    def __contains__(self, blob: int) -> bool:
        found = self.few
        if found is None:
            first = blob - blob % BLOCK
            if first not in self._blocks:
                self._blocks[first] = self._select(self._query, first, first + BLOCK + PARTS_MAX)
            found = self._blocks[first]
        return found is None or blob in found

    def _select(self, query: Query, first: int, last: int, limit: int = -1) -> set[int] | None:
        """Returns ``None`` if any blob may match, or if ``limit`` is reached."""
        match query:
            case Text() if condition := self._required_by(query):
                rows = self._db.execute(_BLOBS, (condition, first, last, limit)).fetchall()
                return None if len(rows) == limit else {blob for (blob,) in rows}
            case And(parts):
                each = [self._select(part, first, last, limit) for part in parts]
                known = [blobs for blobs in each if blobs is not None]
                return set.intersection(*known) if known else None
            case Or(parts):
                united = set[int]()
                for part in parts:
                    blobs = self._select(part, first, last, limit)
                    if blobs is None:
                        return None
                    united |= blobs
                return united
            case _:
                return None
