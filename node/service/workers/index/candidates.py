"""Finds the blobs that may match a query.

If they are few, they are listed at once, and lead to their files. If they are many, the first files
in the order of results will fill a page, so each is looked up when its turn comes.
"""

import sqlite3
from functools import cache
from typing import NamedTuple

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
    SELECT (SELECT max(id) FROM blob WHERE id <= part.rowid), rowid FROM part
    WHERE part MATCH ? AND rowid BETWEEN ? AND ? LIMIT ?"""

type _Parts = dict[Text, dict[int, list[int]]]


class _Selection(NamedTuple):
    blobs: set[int] | None
    """It is ``None`` if any blob may match, or if there are too many."""
    parts: _Parts
    """The parts of each blob that may have a term. A term that is missing may be anywhere."""


_latest = LRUCache[tuple[object, ...], _Selection](4)
"""The steps of a search, and its pages, mostly come to the same worker."""


class CandidateBlobs:
    def __init__(self, db: sqlite3.Connection, query: Query) -> None:
        (highest,) = db.execute("SELECT coalesce(max(id), 0) FROM blob").fetchone()
        self.few_max = max(FEW, int(highest * FEW_SHARE))
        self._db = db
        self._query = query
        self._required_by = cache(required_by)
        self._blocks = dict[int, _Selection]()
        key = query, *db.execute("SELECT identity, updates FROM state").fetchone()
        if key not in _latest:
            _latest[key] = self._select(0, highest + PARTS_MAX, self.few_max)
        self._whole = _latest[key]
        self.few = self._whole.blobs
        """All candidates, or ``None`` if there are many."""

    def __contains__(self, blob: int) -> bool:
        found = self._around(blob).blobs
        return found is None or blob in found

    def parts_with(self, term: Text, blob: int) -> list[int] | None:
        """Returns the parts of the blob that may have the term, or ``None`` if any part may."""
        by_blob = self._around(blob).parts.get(term)
        return None if by_blob is None else by_blob.get(blob, [])

    def _around(self, blob: int) -> _Selection:
        """Returns a selection that covers all parts of the blob."""
        if self.few is not None:
            return self._whole
        first = blob - blob % BLOCK
        if first not in self._blocks:
            self._blocks[first] = self._select(first, first + BLOCK + PARTS_MAX)
        return self._blocks[first]

    def _select(self, first: int, last: int, limit: int = -1) -> _Selection:
        parts: _Parts = {}

        def blobs_for(query: Query) -> set[int] | None:
            match query:
                case Text() if condition := self._required_by(query):
                    rows = self._db.execute(_BLOBS, (condition, first, last, limit)).fetchall()
                    if len(rows) == limit:
                        return None
                    by_blob = parts[query] = {}
                    for blob, part in rows:
                        by_blob.setdefault(blob, []).append(part)
                    return set(by_blob)
                case And(operands):
                    known = [blobs for blobs in map(blobs_for, operands) if blobs is not None]
                    return set.intersection(*known) if known else None
                case Or(operands):
                    united = set[int]()
                    for blobs in map(blobs_for, operands):
                        if blobs is None:
                            return None
                        united |= blobs
                    return united
                case _:
                    return None

        return _Selection(blobs_for(self._query), parts)
