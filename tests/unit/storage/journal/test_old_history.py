"""Old history is compressed but never deleted, and every query returns the same result as before
(K7)."""

import asyncio
import sqlite3
import subprocess
import sys
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from functools import reduce
from pathlib import Path
from typing import Any

import pytest

from node.common.ports.errors import DamagedPart, JournalDamaged
from node.protocol.consensus.acceptor import SnapshotOp, WriteVerdict
from node.protocol.messages import HistoryEntry
from node.protocol.model.change import Change
from node.protocol.model.register import Register
from node.service.cluster.overview import CHANGES_MAX
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.tables import blocks, compaction
from node.storage.journal.tables.compaction import NEWEST_PLAIN
from tests.support.in_process.insides import damage, look, within
from tests.support.values.journal import (
    ME,
    MEMBERS,
    REPO,
    certificate,
    commit,
    create,
    point,
    update,
)
from tests.support.values.old_history import LATE_MS, compress, flip, small_blocks, spans


def chain(count: int) -> list[Change]:
    changes = [create(key="once")]
    for version in range(2, count + 1):
        changes.append(
            update(
                changes[-1],
                f"t-{version}",
                point(new=version, old=version - 1 if version > 2 else 0),
            )
        )
    return changes


CHANGES = chain(12)
UNPROVEN = CHANGES[5]
"""The change that has no certificate."""
ALL = [(1, 4), (5, 8)]
"""The version ranges of all blocks.
Versions 9 to 12 stay uncompressed, because the newest version is never compressed."""


def entry(change: Change) -> HistoryEntry:
    return HistoryEntry(
        change, None if change is UNPROVEN else certificate(change), change.position.version
    )


async def keep(journal: SqliteJournal, changes: Sequence[Change]) -> None:
    entries = map(entry, changes)
    await asyncio.gather(
        *(
            journal.write(commit(e.change), at_ms=e.committed_at_ms, certificate=e.certificate)
            for e in entries
        )
    )
    await journal.mark_synced(REPO, changes[-1].position.version)
    await journal.flush()


@pytest.fixture
async def journal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[SqliteJournal]:
    small_blocks(monkeypatch)
    journal = SqliteJournal.open(tmp_path, node=ME, cluster="test", linger_s=30.0)
    await keep(journal, CHANGES)
    yield journal
    await journal.close()


async def answers(journal: SqliteJournal) -> list[Any]:
    return [
        *[
            await journal.history(REPO, since, limit)
            for since in (*range(-1, 14), 2**63 - 1)
            for limit in (1, 3, 100)
        ],
        *[await journal.find(change.txns[0]) for change in CHANGES],
        await journal.find_key(REPO, "once"),
        await journal.latest(None, 10),
        await journal.changed(0, 10),
        await journal.integrity.verify(REPO, 0),
        await journal.integrity.verify_database(0.0),
        journal.sequence,
    ]


async def test_every_query_returns_the_same_result_after_compression(
    journal: SqliteJournal,
) -> None:
    before = await answers(journal)
    assert await journal.integrity.compressible("", 10) == [REPO]
    assert await compress(journal, REPO) == ALL
    assert await journal.integrity.compressible("", 10) == []
    oldest = await look(
        journal, lambda db: db.execute("SELECT MIN(version) FROM history").fetchone()
    )
    assert oldest == (9,)
    assert await answers(journal) == before
    await damage(journal, "DELETE FROM history_txns")
    await journal.integrity.repair_index(REPO)
    assert await answers(journal) == before


async def test_recent_and_unsynced_changes_stay_uncompressed(journal: SqliteJournal) -> None:
    assert await compress(journal, REPO, before_ms=4) == []
    assert await compress(journal, REPO, before_ms=5) == [(1, 4)]
    for change in chain(20)[12:]:
        await journal.write(commit(change), at_ms=1)
    assert await compress(journal, REPO) == [*ALL, (9, 12)]


async def test_compression_does_not_alter_the_recent_changes(
    journal: SqliteJournal, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert CHANGES_MAX <= NEWEST_PLAIN
    monkeypatch.setattr(compaction, "NEWEST_PLAIN", 5)
    before = await journal.recent(5)
    assert await compress(journal, REPO) == [(1, 4)]
    assert await journal.recent(5) == before


async def test_blocks_of_large_changes_span_few_versions(
    journal: SqliteJournal, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = await answers(journal)
    monkeypatch.setattr(blocks, "TEXT_BYTES_MAX", 1)
    assert await compress(journal, REPO) == [(version, version) for version in range(1, 12)]
    assert await answers(journal) == before


async def test_a_divergence_is_detected_even_at_a_compressed_version(
    journal: SqliteJournal,
) -> None:
    await compress(journal, REPO)
    assert (await journal.write(commit(CHANGES[2]), at_ms=1))[0] is WriteVerdict.REPEATED
    written = await journal.write(commit(update(CHANGES[1], "t-other")), at_ms=1)
    assert written[0] is WriteVerdict.DIVERGENT


async def test_a_late_certificate_is_stored_for_a_compressed_change(journal: SqliteJournal) -> None:
    await compress(journal, REPO)
    await journal.add_certificate(certificate(CHANGES[0]))
    await journal.add_certificate(certificate(UNPROVEN))
    await journal.flush()
    assert await spans(journal) == [(1, 4)]
    assert await compress(journal, REPO) == ALL
    assert await journal.history(REPO, 0, 20) == tuple(
        replace(entry(c), certificate=certificate(c)) for c in CHANGES
    )


async def test_a_certificate_that_arrives_while_a_block_is_built_is_kept(
    journal: SqliteJournal,
) -> None:
    await compress(journal, REPO, before_ms=5)
    piece = await look(journal, lambda db: compaction.piece(db, REPO, LATE_MS))
    assert piece is not None
    await journal.add_certificate(certificate(UNPROVEN))
    await journal.flush()
    assert not await within(journal, lambda db: compaction.store(db, piece))
    assert (await journal.history(REPO, 5, 1))[0].certificate == certificate(UNPROVEN)


async def test_a_damaged_row_is_never_compressed(journal: SqliteJournal) -> None:
    await damage(journal, "UPDATE history SET committed_at_ms = 0 WHERE version = 2")
    with pytest.raises(JournalDamaged):
        await compress(journal, REPO)
    assert await spans(journal) == []


@pytest.mark.parametrize(
    "edit",
    [
        "",
        "sum = 1",
        "first_version = 1",
        "first_version = 69",
        "last_version = 0",
        "last_version = 10",
        "repository = 'a/b'",
    ],
)
async def test_reading_a_damaged_block_fails_until_the_block_is_repaired(
    journal: SqliteJournal, edit: str
) -> None:
    await compress(journal, REPO)
    before = await answers(journal)
    await (
        damage(journal, f"UPDATE history_blocks SET {edit} WHERE first_version = 5")
        if edit
        else flip(journal, 5)
    )
    for question in (
        journal.history(REPO, 0, 20),
        journal.history(REPO, 5, 1),
        journal.find(UNPROVEN.txns[0]),
    ):
        with pytest.raises(JournalDamaged):
            await question
    with pytest.raises(JournalDamaged):
        await journal.integrity.repair_index(REPO)
    await journal.add_certificate(certificate(UNPROVEN))
    await journal.flush()  # the writer still works
    damages, _ = await journal.integrity.verify(REPO, 0)
    assert [(each.part, each.version) for each in damages] == [
        (DamagedPart.HISTORY, version) for version in (5, 6, 7, 8)
    ]
    await journal.integrity.reindex()
    for change in reversed(CHANGES[4:8]):
        await journal.integrity.repair_history(entry(change))
    assert await answers(journal) == before
    assert await compress(journal, REPO) == ALL


async def test_forgetting_a_repository_deletes_its_compressed_blocks(
    journal: SqliteJournal,
) -> None:
    await compress(journal, REPO)
    await journal.epochs.forget(REPO)
    assert await spans(journal) == []


async def test_history_is_compressed_during_a_backfill(journal: SqliteJournal) -> None:
    """A second snapshot then puts blocks inside the skipped range."""
    changes = chain(30)

    async def take_snapshot(version):
        register = reduce(Register.applied, changes[:version], Register(REPO, MEMBERS))
        last = changes[version - 1]
        await journal.write(
            SnapshotOp(REPO, last, register), at_ms=version, certificate=certificate(last)
        )
        await journal.mark_synced(REPO, version)
        await journal.flush()

    await take_snapshot(25)
    await journal.fill_history(REPO, [entry(change) for change in changes[16:24]])
    assert (await compress(journal, REPO))[-2:] == [(17, 20), (21, 24)]
    await take_snapshot(30)
    for first, last in ((22, 29), (16, 22), (12, 16)):
        await journal.fill_history(REPO, [entry(change) for change in changes[first:last]])
        await compress(journal, REPO)
    assert not await journal.skipped(REPO)
    assert [each.change for each in await journal.history(REPO, 0, 100)] == changes


async def test_new_rows_reuse_the_pages_of_old_rows(
    journal: SqliteJournal, monkeypatch: pytest.MonkeyPatch
) -> None:
    def pages(db: sqlite3.Connection) -> int:
        return int(db.execute("PRAGMA page_count").fetchone()[0])

    small_blocks(monkeypatch, 256)
    changes = chain(400)
    await keep(journal, changes[12:260])
    before = await look(journal, pages)
    assert await compress(journal, REPO) == [(1, 256)]
    await keep(journal, changes[260:])
    assert await look(journal, pages) <= before + 1


DIES = """
import asyncio, os, pathlib, sys
from node.storage.journal.tables import blocks, compaction
from node.storage.journal.journal import SqliteJournal

def dying(db, piece, store=compaction.store):
    if piece.block.first_version == 5:
        db.set_trace_callback(lambda statement: statement.startswith(sys.argv[2]) and \
os.kill(os.getpid(), 9))
    return store(db, piece)

async def main():
    journal = SqliteJournal.open(pathlib.Path(sys.argv[1]), node="node-1", cluster="test")
    while await journal.integrity.compress("alice/project", 2**50):
        pass

blocks.ROWS_MAX, compaction.NEWEST_PLAIN, compaction.store = 4, 0, dying
asyncio.run(main())
"""


async def test_a_crash_during_compression_loses_no_history(
    journal: SqliteJournal, tmp_path: Path
) -> None:
    before = await answers(journal)
    await journal.close()
    command = [sys.executable, "-c", DIES, str(tmp_path), "INSERT OR REPLACE INTO history_blocks"]
    assert await asyncio.to_thread(subprocess.call, command, timeout=60) == -9
    again = SqliteJournal.open(tmp_path, node=ME, cluster="test")
    try:
        assert await spans(again) == [(1, 4)]
        assert await answers(again) == before
        assert await compress(again, REPO) == ALL
    finally:
        await again.close()
