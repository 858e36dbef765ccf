"""The journal is rebuilt if reindexing cannot repair its damaged pages.
If the rebuild fails too, the file is abandoned."""

import asyncio
import sqlite3
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path
from threading import Event

import pytest

from node.common.ports.errors import DiskRefused, JournalDamaged, StorageError
from node.protocol.model.ids import RepoId
from node.protocol.recovery.epochs import MemberState
from node.storage.journal import group_commit
from node.storage.journal.integrity import rebuild as journal_rebuild
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME
from node.storage.journal.startup.clean_shutdown import is_sealed
from tests.support.in_process.insides import alone, damage, within, writer
from tests.support.values.journal import ME, MEMBERS, REPO, ballot, commit, create, promise

FIRST = create()


@pytest.fixture
async def journal(tmp_path: Path) -> AsyncIterator[SqliteJournal]:
    made = SqliteJournal.open(tmp_path, node=ME, cluster="test")
    await made.write(commit(FIRST), at_ms=1)
    names = [RepoId(f"o/r{number}") for number in range(300)]
    await asyncio.gather(*(made.write(promise(ballot(2), name), at_ms=1) for name in names))
    await made.close()
    journal = opened(tmp_path)
    yield journal
    await journal.close()


def opened(data_dir: Path) -> SqliteJournal:
    return SqliteJournal.open(data_dir, node=ME, cluster="test")


def spoil(data_dir: Path, table: str, offset: int, content: bytes) -> None:
    """Overwrites bytes in the table's root page, as a disk fault would."""
    path = data_dir / FOLDER_NAME / FILE_NAME
    with closing(sqlite3.connect(path)) as db:
        (page,) = db.execute(
            "SELECT rootpage FROM sqlite_schema WHERE name = ?", (table,)
        ).fetchone()
        (size,) = db.execute("PRAGMA page_size").fetchone()
    with path.open("r+b") as file:
        file.seek((page - 1) * size + offset)
        file.write(content)


def repairable(data_dir: Path) -> None:
    """Damages a page so that only a rebuild can repair it.
    Without a rebuild, every scrub pass would trigger a rejoin."""
    spoil(data_dir, "transactions", 5, b"\x00\x01\xff\xff")


async def test_the_journal_is_not_sealed_if_the_node_stops_before_a_repair(
    tmp_path: Path, journal: SqliteJournal
) -> None:
    repairable(tmp_path)
    assert await journal.integrity.verify_database(0.0)
    await journal.close()
    assert not is_sealed(tmp_path / FOLDER_NAME / FILE_NAME)


async def test_a_rejoin_rebuilds_the_journal_if_reindexing_leaves_damaged_pages(
    tmp_path: Path, journal: SqliteJournal
) -> None:
    repairable(tmp_path)
    await journal.integrity.reindex()
    assert "page" in await journal.integrity.verify_database(0.0)
    await journal.epochs.mark_rejoining("damaged", 1)
    await journal.integrity.rebuild()
    assert await journal.integrity.verify_database(0.0) == ""
    assert not journal.failed
    assert (await journal.load(REPO, MEMBERS)).register.position == FIRST.position, "readers see it"
    assert len(await journal.integrity.keys("", 1000)) == 301
    await journal.write(promise(ballot(9), RepoId("o/later")), at_ms=1)
    await journal.close()
    again = opened(tmp_path)
    try:
        assert again.epochs.member_record.state == MemberState.REJOINING
        assert again.epochs.member_record.reason == "damaged"
        assert (await again.load(REPO, MEMBERS)).register.position == FIRST.position, (
            "the file was believed"
        )
        assert not list((tmp_path / FOLDER_NAME).glob("damaged-*"))
    finally:
        await again.close()


async def test_an_unrepairable_journal_refuses_writes_and_is_moved_aside_at_the_next_start(
    tmp_path: Path, journal: SqliteJournal, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The journal must remember that it is damaged, because the startup check may miss what the
    scrub found."""
    monkeypatch.setattr(journal_rebuild, "verify_database", lambda db, rest_s: "still wrong")
    await journal.epochs.mark_rejoining("damaged", 1)
    waiting = asyncio.create_task(journal.integrity.rebuild())
    await asyncio.sleep(0)
    later = journal.write(promise(ballot(9)), at_ms=1)
    with pytest.raises(JournalDamaged, match="still wrong"):
        await waiting
    with pytest.raises(DiskRefused, match="is restarted"):
        await later
    assert "still wrong" in journal.failed
    await journal.close()
    again = opened(tmp_path)
    try:
        assert again.epochs.member_record.state is MemberState.REJOINING
        assert await again.integrity.keys("", 10) == [], "nothing of it is believed"
        assert len(list((tmp_path / FOLDER_NAME).glob("damaged-*"))) == 1
    finally:
        await again.close()


async def test_unreadable_pages_make_the_rebuild_fail(
    tmp_path: Path, journal: SqliteJournal
) -> None:
    spoil(tmp_path, "registers", 12, b"\x00\x00")  # the first cell pointer of an inner page
    await alone(journal, "PRAGMA shrink_memory")  # drops the cached copy of the page
    await journal.epochs.mark_rejoining("damaged", 1)
    with pytest.raises(StorageError):
        await journal.integrity.rebuild()
    assert "restarted" in journal.failed


async def test_a_schema_with_invalid_utf8_counts_as_damage(
    tmp_path: Path, journal: SqliteJournal
) -> None:
    """Python cannot decode SQLite's error message for such a schema.
    The decoding error must not prevent startup."""
    assert "schema" not in await journal.integrity.verify_database(0.0)
    path = tmp_path / FOLDER_NAME / FILE_NAME
    whole = path.read_bytes()
    path.write_bytes(whole.replace(b"CREATE TABLE accepted", b"CR\xe5ATE TABLE accepted"))
    assert await journal.integrity.verify_database(0.0) != ""
    with pytest.raises(JournalDamaged):
        await journal.integrity.keys("", 10)
    path.write_bytes(whole)
    await journal.close()
    path.write_bytes(
        path.read_bytes().replace(b"CREATE TABLE accepted", b"CR\xe5ATE TABLE accepted")
    )
    again = opened(tmp_path)
    try:
        assert again.epochs.member_record.state is MemberState.REJOINING
        assert len(list((tmp_path / FOLDER_NAME).glob("damaged-*"))) == 1
    finally:
        await again.close()


async def test_a_rebuild_requires_the_rejoin_flag(journal: SqliteJournal) -> None:
    with pytest.raises(StorageError, match="is rejoining"):
        await journal.integrity.rebuild()


async def test_an_exclusive_job_runs_in_queue_order(journal: SqliteJournal) -> None:
    order: list[str] = []

    def note(name: str) -> None:
        order.append(name)

    await journal.mark_synced(REPO, 1)
    one = within(journal, lambda db: note(f"one {db.in_transaction}"))
    alone = writer(journal).alone(lambda db: note(f"alone {db.in_transaction}"))
    two = within(journal, lambda db: note(f"two {db.in_transaction}"))
    await asyncio.gather(one, alone, two)
    assert order == ["one True", "alone False", "two True"]


async def test_closing_the_journal_interrupts_an_exclusive_job(
    tmp_path: Path, journal: SqliteJournal, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(group_commit, "PROGRESS_OPS", 100)
    endless = (
        "WITH RECURSIVE n (i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT count(*) FROM n"
    )
    began = Event()

    def count(db: sqlite3.Connection) -> None:
        began.set()
        db.execute(endless).fetchone()

    running = writer(journal).alone(count)
    assert await asyncio.to_thread(began.wait, 30)
    async with asyncio.timeout(10):
        await journal.close()
    with pytest.raises(StorageError, match="interrupt"):
        await running
    again = opened(tmp_path)
    try:
        assert len(await again.integrity.keys("", 1000)) == 301
    finally:
        await again.close()


async def test_closing_the_journal_cancels_a_queued_rebuild(
    tmp_path: Path, journal: SqliteJournal
) -> None:
    """A rebuild first marks the file as incomplete.
    If the rebuild were then interrupted, the journal would be discarded."""
    began = Event()
    go_on = Event()

    def slow(_: sqlite3.Connection) -> None:
        began.set()
        go_on.wait(10)

    await journal.epochs.mark_rejoining("damaged", 1)
    before = within(journal, slow)
    await asyncio.to_thread(began.wait, 10)
    waiting = asyncio.ensure_future(journal.integrity.rebuild())
    await asyncio.sleep(0)
    closing = asyncio.create_task(journal.close())
    async with asyncio.timeout(10):
        while not writer(journal)._closing:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    go_on.set()
    await asyncio.gather(before, closing)
    with pytest.raises(StorageError, match="closed"):
        await waiting
    assert not journal.failed
    again = opened(tmp_path)
    try:
        assert again.epochs.member_record.reason == "damaged"
        assert len(await again.integrity.keys("", 1000)) == 301
        assert not list((tmp_path / FOLDER_NAME).glob("damaged-*"))
    finally:
        await again.close()


async def test_the_sequence_number_ignores_rows_dropped_by_a_rebuild(
    journal: SqliteJournal,
) -> None:
    """Otherwise heartbeats would announce the sequence number of a dropped row, and peers would
    keep requesting that row."""
    assert journal.sequence == 1
    await journal.epochs.mark_rejoining("damaged", 1)
    await damage(journal, "UPDATE registers SET sum = sum + 1 WHERE repository = ?", REPO)
    await journal.integrity.rebuild()
    assert len(await journal.integrity.keys("", 1000)) == 300
    assert journal.sequence == (await journal.changed(0, 10))[0] == 0


async def test_the_sequence_number_ignores_rows_dropped_by_a_rejoin(journal: SqliteJournal) -> None:
    await journal.epochs.mark_rejoining("damaged", 1)
    await journal.epochs.forget(REPO)
    assert journal.sequence == (await journal.changed(0, 10))[0] == 0
