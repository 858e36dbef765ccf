"""Tracks the versions that snapshots have skipped, and backfills them (K10).

A register's row stores the skipped versions as one range. A second snapshot widens the range, so
some versions within it may have rows. Those rows are never compressed into a block
(``compaction.py``).
"""

import sqlite3
from collections.abc import Sequence

from node.ports.errors import JournalDamaged
from node.protocol.messages import HistoryEntry
from node.protocol.model.ids import RepoId
from node.storage.journal.tables.rows import read_row, write_row
from node.storage.journal.tables.versions import old_sequence
from node.storage.journal.writes import add_history


def skipped(db: sqlite3.Connection, repository: RepoId) -> range:
    """Returns the skipped versions.
    If the row is damaged, returns an empty range, so any gap in history counts as damage."""
    try:
        row, _ = read_row(db, repository)
    except JournalDamaged:
        return range(0)
    return row.skipped if row else range(0)


def with_skipped(db: sqlite3.Connection, after: str, limit: int) -> list[RepoId]:
    return [RepoId(repository) for (repository,) in db.execute(_WITH_SKIPPED, (after, limit))]


def fill(db: sqlite3.Connection, repository: RepoId, entries: Sequence[HistoryEntry]) -> None:
    """Backfills ``entries`` if they connect to the first change after the gap. They get negative
    sequence numbers, so that peers and users do not see them as new changes."""
    row, _ = read_row(db, repository)
    first = entries[0].change.position.version
    last = entries[-1].change.position
    if row is None or last.version + 1 != row.skipped.stop or first not in row.skipped:
        return
    if db.execute(_BASE, (repository, row.skipped.stop)).fetchone() != (last.digest,):
        return  # the history was deleted and downloaded again in the meantime
    for entry in reversed(entries):
        if db.execute(_HAS, (repository, entry.change.position.version)).fetchone() is None:
            add_history(
                db, entry.change, entry.certificate, entry.committed_at_ms, old_sequence(db)
            )
    write_row(db, row.with_skipped(range(row.skipped.start, first)))


_WITH_SKIPPED = (
    "SELECT repository FROM registers WHERE skipped_stop > 0 AND repository > ? ORDER BY "
    "repository LIMIT ?"
)
_HAS = "SELECT 1 FROM history WHERE repository = ? AND version = ?"
_BASE = (
    "SELECT json_extract(change, '$.base.digest') FROM history WHERE repository = ? AND version = ?"
)
