"""Finds changes by day in the index of transactions, whose IDs begin with a date."""

import sqlite3

from node.common.ports.journal import DatedPage

PAGE = 50_000
"""How many entries of the index one query reads."""


def dated(db: sqlite3.Connection, after: str, before: str, repository: str = "") -> DatedPage:
    """Returns the versions of the next transactions between two IDs.
    Without ``repository``, it covers all repositories."""
    (last,) = db.execute(_LAST, (after, before, PAGE - 1)).fetchone() or (None,)
    rows = db.execute(_SPANS, {"after": after, "last": last or before, "repository": repository})
    return DatedPage([(key, range(low, high + 1)) for key, low, high in rows], last)


_LAST = "SELECT txn FROM history_txns WHERE txn > ? AND txn < ? ORDER BY txn LIMIT 1 OFFSET ?"
_SPANS = """
    SELECT repository, MIN(version), MAX(version) FROM history_txns
    WHERE txn > :after AND txn <= :last AND :repository IN ('', repository)
    GROUP BY repository, version / 256"""
