"""Counts the files that a search would cover, if they were not binary, too large or in Git LFS."""

import json
import sqlite3
from collections import Counter
from collections.abc import Iterator, Sequence

from node.common.search.matcher import Matcher
from node.protocol.model.ids import RepoId
from node.protocol.search_queries import SkippedCounts
from node.service.workers.index.database import Kind

PATHS_MAX = 20_000
"""How many paths one query examines. Beyond that, its counts are lower bounds."""

_TOTALS = """
    SELECT id, key, version, binary, too_large, lfs FROM repository
    WHERE key IN (SELECT value FROM json_each(?)) AND binary + too_large + lfs > 0"""
_PATHS = "SELECT path, kind FROM skipped WHERE repository = ? LIMIT ?"


def skipped_counts(
    db: sqlite3.Connection, matcher: Matcher, repositories: Sequence[RepoId]
) -> Iterator[SkippedCounts]:
    left = PATHS_MAX
    for number, key, version, *totals in db.execute(_TOTALS, (json.dumps(repositories),)):
        if not matcher.has_paths:
            yield SkippedCounts(key, version, *totals)
            continue
        rows = db.execute(_PATHS, (number, left)).fetchall()
        left -= len(rows)
        kinds = Counter(
            kind
            for path, kind in rows
            if matcher.decide(path=path.decode(errors="replace")) is not False
        )
        counts = kinds[Kind.BINARY], kinds[Kind.TOO_LARGE], kinds[Kind.LFS_POINTER]
        yield SkippedCounts(key, version, *counts, is_partial=len(rows) < sum(totals))
