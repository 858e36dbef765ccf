"""Selects old history rows and replaces them with a compressed block (K7).

``piece`` runs outside the writer thread. ``store`` is one transaction, so a version is always in
exactly one table.
"""

import sqlite3
from contextlib import closing
from typing import NamedTuple

from node.common.ports.errors import StorageError
from node.protocol.model.ids import RepoId
from node.storage.journal.tables import blocks, versions
from node.storage.journal.tables.blocks import Block
from node.storage.journal.tables.rows import HistoryRow, read_row

NEWEST_PLAIN = 1000
"""The number of newest rows that stay uncompressed regardless of their age, because
``reads.recent`` lists them."""


class Piece(NamedTuple):
    """A compressed block and its source rows."""

    block: Block
    rows: list[HistoryRow]

    @property
    def saved_bytes(self) -> int:
        return sum(row.text_bytes for row in self.rows) - len(self.block.packed)


def candidates(db: sqlite3.Connection, after: str, limit: int) -> list[RepoId]:
    """Returns the repositories that may have enough uncompressed rows for a block, without scanning
    the other repositories."""
    found = db.execute(_CANDIDATES, {"after": after, "rows": blocks.ROWS_MAX, "limit": limit})
    return [RepoId(repository) for (repository,) in found]


def piece(db: sqlite3.Connection, repository: RepoId, before_ms: int) -> Piece | None:
    """Builds the next block if one is due.
    Raises ``JournalDamaged`` if a row is damaged, as compression would hide that."""
    rows = _due(db, repository, before_ms)
    if not rows:
        return None
    for row in rows:
        row.check()
    block = Block.of(rows)
    if block.rows() != rows:
        raise StorageError(
            f"invariant: a block of {repository} does not decode to its rows; nothing was written"
        )
    return Piece(block, rows)


def store(db: sqlite3.Connection, made: Piece) -> bool:
    """Replaces rows with their block.
    Returns false if the rows have changed, for example because a certificate arrived."""
    block = made.block
    keys = block.repository, block.first_version, block.last_version
    same = db.execute(_SUMS, keys).fetchall() == [
        (row.sequence, row.sum, row.certificate_sum) for row in made.rows
    ]
    if not same or block.last_version > _settled(db, RepoId(block.repository)):
        return False
    db.execute("DELETE FROM history WHERE repository = ? AND version BETWEEN ? AND ?", keys)
    db.execute(
        f"INSERT OR REPLACE INTO history_blocks ({blocks.COLUMNS}) VALUES (?, ?, ?, ?, ?)", block
    )
    return True


def _due(db: sqlite3.Connection, repository: RepoId, before_ms: int) -> list[HistoryRow]:
    """Returns the oldest uncompressed rows, once they are old enough.
    They must fill a block, unless a gap follows them."""
    (newest,) = db.execute("SELECT COALESCE(MAX(sequence), 0) FROM history").fetchone()
    due: list[HistoryRow] = []
    size_bytes = 0
    settled = _settled(db, repository)
    with closing(versions.plain(db, repository, 0, versions.HIGHEST)) as rows:
        for row in rows:
            size_bytes += row.text_bytes
            if due and (
                len(due) == blocks.ROWS_MAX
                or size_bytes > blocks.TEXT_BYTES_MAX
                or row.version > due[-1].version + 1
            ):
                return due
            if (
                row.version > settled
                or row.committed_at_ms >= before_ms
                or row.sequence > newest - NEWEST_PLAIN
            ):
                break
            due.append(row)
    return []


def _settled(db: sqlite3.Connection, repository: RepoId) -> int:
    """Returns the highest synced version before the newest one, as the limit for compression."""
    row, _ = read_row(db, repository)
    if row is None:
        return 0
    return min(row.synced, row.version - 1)


_CANDIDATES = """
    SELECT repository FROM registers AS r WHERE repository > :after AND version > :rows
    AND version - (SELECT MIN(version) FROM history WHERE repository = r.repository) >= :rows
    ORDER BY repository LIMIT :limit"""
_SUMS = (
    "SELECT sequence, sum, certificate_sum FROM history WHERE repository = ? AND version BETWEEN ? "
    "AND ? ORDER BY version"
)
