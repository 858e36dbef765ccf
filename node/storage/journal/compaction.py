"""Which rows of history become a block (K7), and how it takes their place.

``piece`` reads and compresses beside the writer. ``store`` is one transaction, so a version is never in both tables or in none.
"""

import sqlite3
from contextlib import closing
from typing import NamedTuple

from node.ports.errors import StorageError
from node.protocol.ids import RepoId
from node.storage.journal import blocks, versions
from node.storage.journal.blocks import Block
from node.storage.journal.rows import HistoryRow, read_row

NEWEST_PLAIN = 1000
"""The journal's newest rows stay plain at any age: ``reads.recent`` lists them."""


class Piece(NamedTuple):
    """A block, and the rows that it was made of."""

    block: Block
    rows: list[HistoryRow]

    @property
    def saved_bytes(self) -> int:
        return sum(row.text_bytes for row in self.rows) - len(self.block.packed)


def candidates(db: sqlite3.Connection, after: str, limit: int) -> list[RepoId]:
    """Repositories that may have plain rows for a block. SQLite passes over the others by itself."""
    found = db.execute(_CANDIDATES, {"after": after, "rows": blocks.ROWS_MAX, "limit": limit})
    return [RepoId(repository) for (repository,) in found]


def piece(db: sqlite3.Connection, repository: RepoId, before_ms: int) -> Piece | None:
    """The next block, if one is due. Raises ``JournalDamaged``: a block's checksum must not vouch for a damaged row."""
    if not (rows := _due(db, repository, before_ms)):
        return None
    for row in rows:
        row.check()
    block = Block.of(rows)
    if block.rows() != rows:
        raise StorageError(f"invariant: a block of {repository} does not give its rows back; nothing was written")
    return Piece(block, rows)


def store(db: sqlite3.Connection, made: Piece) -> bool:
    """In the writer's transaction. False: the rows have changed meanwhile, by a late certificate for example."""
    block = made.block
    keys = block.repository, block.first_version, block.last_version
    same = db.execute(_SUMS, keys).fetchall() == [(row.sequence, row.sum, row.certificate_sum) for row in made.rows]
    if not same or block.last_version > _settled(db, RepoId(block.repository)):
        return False
    db.execute("DELETE FROM history WHERE repository = ? AND version BETWEEN ? AND ?", keys)
    db.execute(f"INSERT OR REPLACE INTO history_blocks ({blocks.COLUMNS}) VALUES (?, ?, ?, ?, ?)", block)
    return True


def _due(db: sqlite3.Connection, repository: RepoId, before_ms: int) -> list[HistoryRow]:
    """The lowest plain rows, if they are old and no later row can join them."""
    (newest,) = db.execute("SELECT COALESCE(MAX(sequence), 0) FROM history").fetchone()
    due: list[HistoryRow] = []
    size_bytes, settled = 0, _settled(db, repository)
    with closing(versions.plain(db, repository, 0, versions.HIGHEST)) as rows:
        for row in rows:
            size_bytes += row.text_bytes
            if due and (len(due) == blocks.ROWS_MAX or size_bytes > blocks.TEXT_BYTES_MAX or row.version > due[-1].version + 1):
                return due
            if row.version > settled or row.committed_at_ms >= before_ms or row.sequence > newest - NEWEST_PLAIN:
                break
            due.append(row)
    return []


def _settled(db: sqlite3.Connection, repository: RepoId) -> int:
    """The highest version that may be in a block: synced, and not the newest. None may while history is skipped (K10)."""
    row, _ = read_row(db, repository)
    return 0 if row is None or row.skipped else min(row.synced, row.version - 1)


_CANDIDATES = """
    SELECT repository FROM registers AS r WHERE repository > :after AND version > :rows
    AND version - (SELECT MIN(version) FROM history WHERE repository = r.repository) >= :rows
    ORDER BY repository LIMIT :limit"""
_SUMS = "SELECT sequence, sum, certificate_sum FROM history WHERE repository = ? AND version BETWEEN ? AND ? ORDER BY version"
