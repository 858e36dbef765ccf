"""Reads history rows by version, whether plain or compressed in a block (K7). All readers of old
versions use this module.

Each version is either plain or compressed. A repository's newest change is always plain. Before
changing an old row, call ``thaw``. A damaged block yields no rows, so its versions are repaired
like any other missing versions.
"""

import heapq
import sqlite3
from collections.abc import Generator
from contextlib import closing
from operator import attrgetter

from node.common.ports.errors import DamagedPart, JournalDamaged
from node.protocol.model.ids import RepoId
from node.storage.journal.tables import blocks
from node.storage.journal.tables.blocks import Block
from node.storage.journal.tables.rows import HistoryRow

HIGHEST = 2**62
"""Higher than any version, yet low enough that adding to it does not overflow SQLite's integers."""


def rows(db: sqlite3.Connection, repository: str, since: int, until: int) -> Generator[HistoryRow]:
    """Yields the existing rows of versions ``since + 1 … until``, in order.
    The caller verifies their checksums."""
    with (
        closing(plain(db, repository, since, until)) as newer,
        closing(_blocks(db, repository, since, until)) as packed,
    ):
        older = (row for block in packed for row in block.rows(since, until))
        yield from heapq.merge(older, newer, key=attrgetter("version"))


def plain(db: sqlite3.Connection, repository: str, since: int, until: int) -> Generator[HistoryRow]:
    with closing(db.execute(_PLAIN, (repository, since, until))) as found:
        yield from map(HistoryRow._make, found)


def at(db: sqlite3.Connection, repository: str, version: int) -> HistoryRow | None:
    """Returns the row of one version without verifying it.
    Raises ``JournalDamaged`` if the version's block is damaged."""
    found = db.execute(_PLAIN, (repository, version - 1, version)).fetchone()
    if found is not None:
        return HistoryRow._make(found)
    return packed_at(db, repository, version)


def packed_at(db: sqlite3.Connection, repository: str, version: int) -> HistoryRow | None:
    """Like ``at``, but searches only the compressed blocks."""
    holders = list(_blocks(db, repository, version - 1, version))
    for block in holders:
        found = block.rows(version - 1, version)
        if found:
            return found[0]
    if holders:
        raise JournalDamaged(
            RepoId(repository), DamagedPart.HISTORY, "a block of old history is corrupt", version
        )
    return None


def thaw(db: sqlite3.Connection, repository: str, version: int) -> None:
    """Replaces the block that contains this version with plain rows.
    Damaged blocks and empty blocks are simply deleted."""
    for found in db.execute(_THAW, (repository, version)).fetchall():
        for row in Block._make(found).rows():
            query = "SELECT 1 FROM history WHERE sequence = ?"
            taken = db.execute(query, (row.sequence,)).fetchone()
            if taken:
                row = row._replace(sequence=old_sequence(db))
            db.execute(_RESTORE, row)


def old_sequence(db: sqlite3.Connection) -> int:
    """Returns an unused sequence number for a backfilled row.
    It is negative, so peers and users do not see the row as new."""
    (lowest,) = db.execute("SELECT COALESCE(MIN(sequence), 0) FROM history").fetchone()
    return min(int(lowest), 0) - 1


def _blocks(db: sqlite3.Connection, repository: str, since: int, until: int) -> Generator[Block]:
    with closing(db.execute(_BLOCKS, (repository, since, until + blocks.ROWS_MAX, until))) as found:
        yield from map(Block._make, found)


_COLUMNS = ", ".join(HistoryRow._fields)
_PLAIN = (
    f"SELECT {_COLUMNS} FROM history WHERE repository = ? AND version > ? AND version <= ? "
    "ORDER BY version"
)
_BLOCKS = f"""
    SELECT {blocks.COLUMNS} FROM history_blocks
    WHERE repository = ? AND last_version > ? AND last_version < ? AND first_version <= ?
    ORDER BY last_version"""
_THAW = f"""
    DELETE FROM history_blocks
    WHERE repository = ?
        AND (? BETWEEN first_version AND last_version OR first_version > last_version)
    RETURNING {blocks.COLUMNS}"""
_RESTORE = (
    f"INSERT OR REPLACE INTO history ({_COLUMNS}) VALUES "
    f"({', '.join('?' * len(HistoryRow._fields))})"
)
