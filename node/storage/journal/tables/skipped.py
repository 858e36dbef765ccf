"""Tracks the versions that snapshots have skipped, and backfills them (K10).

A register's row stores the skipped versions as one range. A second snapshot widens the range, so
some versions within it may have rows, which may be compressed.
"""

import sqlite3
from collections.abc import Sequence

from node.common.ports.errors import JournalDamaged
from node.protocol.messages import HistoryEntry
from node.protocol.model.ids import RepoId
from node.storage.journal.tables import versions
from node.storage.journal.tables.rows import read_row, write_row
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
    above = versions.at(db, repository, row.skipped.stop)
    if above is None or db.execute(_BASE, (above.change,)).fetchone() != (last.digest,):
        return  # the history was deleted and downloaded again in the meantime
    present = {each.version for each in versions.rows(db, repository, first - 1, last.version)}
    for entry in reversed(entries):
        if entry.change.position.version not in present:
            sequence = versions.old_sequence(db)
            add_history(db, entry.change, entry.certificate, entry.committed_at_ms, sequence)
    write_row(db, row.with_skipped(range(row.skipped.start, first)))


_WITH_SKIPPED = (
    "SELECT repository FROM registers WHERE skipped_stop > 0 AND repository > ? ORDER BY "
    "repository LIMIT ?"
)
_BASE = "SELECT json_extract(?, '$.base.digest')"
