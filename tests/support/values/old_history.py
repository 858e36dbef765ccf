"""Helpers for testing the compression of old journal history (K7).
Each block contains four versions."""

import pytest

from node.protocol.model.ids import RepoId
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.tables import blocks, compaction
from tests.support.in_process.insides import look, within

LATE_MS = 2**50


def small_blocks(monkeypatch: pytest.MonkeyPatch, rows: int = 4) -> None:
    monkeypatch.setattr(blocks, "ROWS_MAX", rows)
    monkeypatch.setattr(compaction, "NEWEST_PLAIN", 0)


async def compress(
    journal: SqliteJournal, repository: RepoId, before_ms: int = LATE_MS
) -> list[tuple[int, int]]:
    """Compresses all history that is old enough, and returns the first and the last version of each
    block."""
    while await journal.integrity.compress(repository, before_ms) is not None:
        pass
    return await spans(journal)


async def spans(journal: SqliteJournal) -> list[tuple[int, int]]:
    """The first and the last version of each block."""
    return await look(
        journal,
        lambda db: sorted(db.execute("SELECT first_version, last_version FROM history_blocks")),
    )


async def flip(journal: SqliteJournal, first_version: int) -> None:
    """Flips one bit in the block that starts at ``first_version``."""
    query = "SELECT rowid, packed FROM history_blocks WHERE first_version = ?"
    rowid, packed = await look(journal, lambda db: db.execute(query, (first_version,)).fetchone())
    flipped = packed[:99] + bytes([packed[99] ^ 1]) + packed[100:]
    await within(
        journal,
        lambda db: (
            db.execute(
                "UPDATE history_blocks SET packed = ? WHERE rowid = ?", (flipped, rowid)
            ).rowcount
        ),
    )
