"""Tests the journal on disk: group commit, fsync counts, crashes, full or failing disks, and
exclusive access."""

import asyncio
import os
import signal
import sqlite3
import subprocess
import sys
import threading
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from node.common.ports.errors import (
    DataDirectoryInUse,
    DiskFull,
    DiskRefused,
    JournalRefused,
    StorageError,
)
from node.common.ports.journal import TransactionRecord
from node.protocol.consensus.acceptor import WriteVerdict
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import NodeId, RepoId, TxnId
from node.protocol.recovery.epochs import MemberState
from node.storage.journal import schema as journal_schema
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.startup import file_check as journal_whole
from node.storage.journal.tables.epochs import read_epoch
from node.storage.journal.tables.rows import row_sum
from tests.support.in_process.insides import (
    connection,
    copy_back_next,
    damage,
    look,
    within,
    writer,
)
from tests.support.values.journal import (
    ME,
    MEMBERS,
    REPO,
    accept,
    ballot,
    certificate,
    commit,
    create,
    pack,
    point,
    promise,
    update,
)
from tests.support.waiting import until

FILE = Path(journal_schema.FOLDER_NAME) / journal_schema.FILE_NAME
LONG_S = 30.0


def open_(data_dir: Path, **settings: Any) -> SqliteJournal:
    return SqliteJournal.open(data_dir, **{"node": ME, "cluster": "test", **settings})


@pytest.fixture
async def journal(tmp_path: Path) -> AsyncIterator[SqliteJournal]:
    """Yields a journal that flushes deferred notes only together with another write."""
    journal = open_(tmp_path, linger_s=LONG_S)
    yield journal
    await journal.close()


async def promise_all(journal: SqliteJournal, number: int, round_: int = 1) -> list[Any]:
    ops = (promise(ballot(round_), RepoId(f"o/r{n}")) for n in range(number))
    return await asyncio.gather(*(journal.write(op, at_ms=1) for op in ops), return_exceptions=True)


class ConcurrencyLimiter:
    """Blocks the writer thread until the test releases it, so that later writes accumulate in the
    queue."""

    def __init__(self, journal: SqliteJournal) -> None:
        self._open = threading.Event()
        self.entered = threading.Event()
        self.done = within(journal, self._wait)

    def _wait(self, db: sqlite3.Connection) -> None:
        self.entered.set()
        assert self._open.wait(10)

    def open(self) -> None:
        self._open.set()


async def closed_gate(journal: SqliteJournal) -> ConcurrencyLimiter:
    gate = ConcurrencyLimiter(journal)
    assert await asyncio.to_thread(gate.entered.wait, 10)
    return gate


async def submitted() -> None:
    """Yields to the event loop until every new task has started and is blocked."""
    for _ in range(5):
        await asyncio.sleep(0)


# ---------------------------------------------------------------- group commit


async def test_the_write_delay_grows_while_a_transaction_runs(journal: SqliteJournal) -> None:
    gate = await closed_gate(journal)
    await asyncio.sleep(0.05)
    assert journal.write_delay_s >= 0.05
    measuring = asyncio.ensure_future(journal.measure_write_delay())
    await submitted()
    gate.open()
    await measuring
    assert journal.commits == 0  # the running transaction was the measurement


async def test_an_idle_journal_measures_its_delay_with_a_write_that_changes_nothing(
    journal: SqliteJournal, tmp_path: Path
) -> None:
    log = tmp_path / f"{FILE}-wal"
    size = log.stat().st_size
    epoch = journal.epochs.epoch
    await journal.measure_write_delay()
    assert log.stat().st_size > size
    assert journal.write_delay_s > 0
    assert await within(journal, lambda db: read_epoch(db, epoch.journal)) == epoch


async def test_writes_that_are_queued_together_share_one_transaction(
    journal: SqliteJournal,
) -> None:
    gate = await closed_gate(journal)
    writes = asyncio.ensure_future(promise_all(journal, 100))
    await submitted()
    gate.open()
    results = await writes
    assert [verdict for verdict, _ in results] == [WriteVerdict.DONE] * 100
    assert journal.commits == 1


async def test_the_writes_of_one_loop_iteration_share_one_transaction(
    journal: SqliteJournal,
) -> None:
    first = journal.write(promise(ballot(1)), at_ms=1)
    time.sleep(0.02)  # noqa: ASYNC251  (the writer could run meanwhile)
    await asyncio.gather(first, journal.write(promise(ballot(2)), at_ms=1))
    assert journal.commits == 1


async def test_each_isolated_write_gets_its_own_transaction(journal: SqliteJournal) -> None:
    for round_ in range(1, 4):
        await journal.write(promise(ballot(round_)), at_ms=1)
    assert journal.commits == 3


async def test_a_write_that_changes_nothing_costs_no_fsync(journal: SqliteJournal) -> None:
    await journal.write(promise(ballot(2)), at_ms=1)
    await journal.write(promise(ballot(2)), at_ms=1)
    await journal.write(promise(ballot(1)), at_ms=1)
    assert journal.commits == 1


async def test_notes_are_batched_with_other_writes_and_need_no_extra_fsync(
    journal: SqliteJournal,
) -> None:
    first = create()
    second = update(first, "t-2", point())
    record = TransactionRecord(TxnId("t-1"), REPO, "create", ME, "tester", 1, OutcomeKind.COMMITTED)
    await journal.write(commit(first), at_ms=1)
    await journal.mark_synced(REPO, 1)
    await journal.add_certificate(certificate(first))
    journal.keep_transaction(record)
    assert journal.commits == 1
    assert await journal.unsynced() == [(REPO, 0)]
    await journal.write(commit(second), at_ms=1)
    assert journal.commits == 2
    assert await journal.unsynced() == [(REPO, 1)]
    assert (await journal.history(REPO, 0, 1))[0].certificate == certificate(first)
    assert repr(journal._deferred) == "<Deferred 0 waiting, 0 being written>"
    assert await journal.transaction(TxnId("t-1")) == record


async def test_deferred_sync_marks_are_flushed_soon_even_without_other_writes(
    tmp_path: Path,
) -> None:
    journal = open_(tmp_path, linger_s=0.3)
    try:
        await journal.write(commit(create()), at_ms=1)
        for _ in range(50):
            await journal.mark_synced(REPO, 1)
        async with asyncio.timeout(10):
            while await journal.unsynced():  # noqa: ASYNC110 - another thread writes, no event tells of it
                await asyncio.sleep(0.01)
        # Readers see a commit before the writer thread counts it.
        await until(lambda: journal.commits >= 2)
        assert journal.commits == 2
    finally:
        await journal.close()


async def test_close_flushes_pending_notes(tmp_path: Path) -> None:
    journal = open_(tmp_path, linger_s=LONG_S)
    await journal.write(commit(create()), at_ms=1)
    await journal.mark_synced(REPO, 1)
    await journal.close()
    journal = open_(tmp_path)
    assert await journal.unsynced() == []
    await journal.close()


async def test_a_write_completes_even_if_its_caller_stops_waiting(journal: SqliteJournal) -> None:
    gate = await closed_gate(journal)
    write = asyncio.ensure_future(journal.write(promise(ballot(1)), at_ms=1))
    await submitted()
    write.cancel()
    gate.open()
    await journal.flush()
    assert write.cancelled()
    assert (await journal.load(REPO, MEMBERS)).record.promised == ballot(1)


async def test_the_write_queue_limits_the_number_and_total_size_of_writes(tmp_path: Path) -> None:
    journal = open_(tmp_path, waiting_max=3, linger_s=LONG_S)
    writer(journal)._waiting_bytes_max = 1000
    try:
        gate = await closed_gate(journal)
        ref, inline = pack(1)
        big = [type(inline)(ref.sha256, b"x" * 600, b"y") for _ in range(2)]
        change = update(create(), "t-2", point(), packs=(ref,))
        heavy = [
            asyncio.ensure_future(journal.write(accept(ballot(1, 1), change), at_ms=1, packs=(b,)))
            for b in big
        ]
        await asyncio.sleep(0)
        with pytest.raises(DiskRefused, match="overloaded"):
            await heavy[1]
        light = asyncio.ensure_future(promise_all(journal, 4))
        await submitted()
        gate.open()
        results = await light
        assert [isinstance(result, DiskRefused) for result in results] == [False, False, True, True]
        assert (await heavy[0])[0] is WriteVerdict.MOVED
        for number in range(3):
            await journal.mark_synced(RepoId(f"o/r{number}"), 1)
        with pytest.raises(DiskRefused, match="overloaded"):
            await journal.mark_synced(RepoId("o/r9"), 1)
    finally:
        await journal.close()


# ---------------------------------------------------------------- disks that fail


async def test_writes_fail_on_a_full_disk_and_resume_when_space_is_freed(
    journal: SqliteJournal,
) -> None:
    await journal.write(commit(create()), at_ms=1)
    db = connection(journal)
    (pages,) = db.execute("PRAGMA page_count").fetchone()
    db.execute(f"PRAGMA max_page_count = {pages}")
    await journal.mark_synced(REPO, 1)
    results = await promise_all(journal, 500)
    refused = [result for result in results if isinstance(result, DiskRefused)]
    assert refused
    assert isinstance(refused[0], DiskFull)
    assert not journal.failed
    db.execute("PRAGMA max_page_count = 1000000")
    results = await promise_all(journal, 500, round_=2)
    assert [verdict for verdict, _ in results] == [WriteVerdict.DONE] * 500
    assert await journal.unsynced() == [], (
        "the note rode in the refused batch, and again in a later one"
    )


class FailingConnection(sqlite3.Connection):
    """Raises an I/O error on commit while ``fails`` is set, as SQLite does when fsync fails."""

    fails = False

    def execute(self, sql: str, *parameters: Any) -> sqlite3.Cursor:
        if self.fails and sql == "COMMIT":
            error = sqlite3.OperationalError("disk I/O error")
            error.sqlite_errorcode = sqlite3.SQLITE_IOERR_FSYNC
            raise error
        return super().execute(sql, *parameters)


async def test_a_failed_fsync_makes_all_later_writes_fail_with_the_reason(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    connect = sqlite3.connect
    monkeypatch.setattr(
        sqlite3, "connect", lambda *a, **k: connect(*a, factory=FailingConnection, **k)
    )
    journal = open_(tmp_path, linger_s=LONG_S)
    try:
        await journal.write(promise(ballot(1)), at_ms=1)
        monkeypatch.setattr(FailingConnection, "fails", True)
        results = await promise_all(journal, 3)
        assert all(
            isinstance(result, StorageError) and "disk I/O error" in str(result)
            for result in results
        )
        monkeypatch.setattr(FailingConnection, "fails", False)
        for attempt in (journal.write(promise(ballot(2)), at_ms=1), journal.mark_synced(REPO, 1)):
            with pytest.raises(DiskRefused, match="disk I/O error"):
                await attempt
        assert journal.failed
        assert (await journal.load(REPO, MEMBERS)).record.promised == ballot(1)
    finally:
        await journal.close()
    again = open_(tmp_path)
    assert (await again.load(REPO, MEMBERS)).record.promised == ballot(1)
    await again.close()


@pytest.mark.parametrize(
    ("code", "ends"), [(sqlite3.SQLITE_IOERR_FSYNC, True), (sqlite3.SQLITE_FULL, False)]
)
async def test_a_checkpoint_error_stops_all_writes_unless_the_disk_is_full(
    journal: SqliteJournal, monkeypatch: pytest.MonkeyPatch, code: int, ends: bool
) -> None:
    """SQLite's automatic checkpoints would swallow the error."""

    def fail(db: sqlite3.Connection, *, erase: bool) -> None:
        error = sqlite3.OperationalError("a test")
        error.sqlite_errorcode = code
        raise error

    monkeypatch.setattr(journal_whole, "copy_back", fail)
    copy_back_next(journal)
    assert await promise_all(journal, 1)
    await journal.check_gone()
    assert bool(journal.failed) is ends


async def test_a_bug_in_one_write_does_not_affect_other_writes(journal: SqliteJournal) -> None:
    def bug(db: sqlite3.Connection) -> None:
        db.execute("INSERT INTO refs VALUES ('o/r', 'refs/heads/x', 'half', NULL, 0)")
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        await within(journal, bug)
    with pytest.raises(StorageError, match="no such table"):
        await damage(journal, "DELETE FROM no_such")
    assert not journal.failed
    await journal.write(promise(ballot(1)), at_ms=1)
    rows = await look(journal, lambda db: db.execute("SELECT COUNT(*) FROM refs").fetchone())
    assert rows == (0,)


async def test_a_closed_journal_reports_that_it_is_closed_and_can_be_closed_again(
    tmp_path: Path,
) -> None:
    journal = open_(tmp_path)
    await journal.close()
    await journal.close()
    with pytest.raises(StorageError, match="closed"):
        await journal.write(promise(ballot(1)), at_ms=1)
    with pytest.raises(StorageError, match="closed"):
        await journal.load(REPO, MEMBERS)
    with pytest.raises(StorageError, match="closed"):
        await journal.mark_synced(REPO, 1)


# ---------------------------------------------------------------- who may open it


async def test_the_database_is_in_wal_mode_with_full_synchronisation(
    journal: SqliteJournal,
) -> None:
    db = connection(journal)
    assert db.execute("PRAGMA journal_mode").fetchone() == ("wal",)
    assert db.execute("PRAGMA synchronous").fetchone() == (2,)
    readonly = look(journal, lambda db: db.execute("DELETE FROM history"))
    with pytest.raises(StorageError, match="readonly"):
        await readonly


async def test_creating_a_journal_syncs_the_enclosing_folders(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced: list[Path] = []
    monkeypatch.setattr(journal_schema, "sync_directory", synced.append)
    data_dir = tmp_path / "data"
    await open_(data_dir).close()
    assert synced == [data_dir / ".journal", data_dir, tmp_path]


async def test_opening_a_journal_twice_in_one_process_is_refused(
    journal: SqliteJournal, tmp_path: Path
) -> None:
    with pytest.raises(DataDirectoryInUse, match="by this process"):
        open_(tmp_path)


async def test_the_lock_is_released_after_closing_or_after_a_refused_open(tmp_path: Path) -> None:
    await open_(tmp_path).close()
    with pytest.raises(JournalRefused):
        open_(tmp_path, node=NodeId("node-2"))
    await open_(tmp_path).close()


async def test_a_journal_of_another_node_or_cluster_is_refused(tmp_path: Path) -> None:
    await open_(tmp_path).close()
    with pytest.raises(JournalRefused, match="belongs to node-1, not to node-2"):
        open_(tmp_path, node=NodeId("node-2"))
    with pytest.raises(JournalRefused, match="cluster 'test', not to 'prod'"):
        open_(tmp_path, cluster="prod")


async def test_an_unknown_format_is_refused(tmp_path: Path) -> None:
    await open_(tmp_path).close()
    db = sqlite3.connect(tmp_path / FILE)
    _, *row, _ = db.execute(
        "SELECT schema, node, cluster, journal, incarnation, sum FROM identity"
    ).fetchone()
    other = max(journal_schema.FORMATS) + 1
    db.execute("UPDATE identity SET schema = ?, sum = ?", (other, row_sum("identity", other, *row)))
    db.commit()
    db.close()
    with pytest.raises(JournalRefused, match=f"format {other}"):
        open_(tmp_path)


async def test_a_database_of_another_application_is_refused(tmp_path: Path) -> None:
    (tmp_path / FILE).parent.mkdir()
    alter(tmp_path, "CREATE TABLE holidays (day TEXT)")
    with pytest.raises(JournalRefused, match="not a gitquorum journal"):
        open_(tmp_path)


async def test_an_empty_file_left_by_an_interrupted_creation_becomes_a_new_journal(
    tmp_path: Path,
) -> None:
    (tmp_path / FILE).parent.mkdir()
    (tmp_path / FILE).touch()
    journal = open_(tmp_path)
    assert journal.identity.node == ME
    await journal.close()


@pytest.mark.parametrize("where", [0, 0.3, 0.6])
async def test_a_damaged_journal_is_moved_aside_and_the_node_has_to_rejoin(
    tmp_path: Path, where: float
) -> None:
    journal = open_(tmp_path)
    await promise_all(journal, 500)
    before = journal.identity
    await journal.close()
    data = bytearray((tmp_path / FILE).read_bytes())
    begin = int(len(data) * where)
    data[begin : begin + 8192] = b"\xa5" * 8192
    (tmp_path / FILE).write_bytes(data)
    journal = open_(tmp_path)
    try:
        assert journal.epochs.member_record.state is MemberState.REJOINING
        assert "damaged" in journal.epochs.member_record.reason
        assert journal.identity.journal != before.journal
        (kept,) = (tmp_path / FILE).parent.glob("damaged-*/journal.sqlite")
        assert kept.read_bytes() == data
    finally:
        await journal.close()
    again = open_(tmp_path)
    assert again.epochs.member_record.state is MemberState.REJOINING, "the mark is durable"
    await again.close()


@pytest.mark.parametrize("column", ["repository", "promised_round", "digest", "sum"])
async def test_a_damaged_acceptor_record_forces_a_rejoin_at_startup(
    tmp_path: Path, column: str
) -> None:
    journal = open_(tmp_path)
    await journal.write(commit(create()), at_ms=1)
    await journal.write(promise(ballot(3), RepoId("o/other")), at_ms=1)
    await journal.close()
    if column == "repository":
        value = "'alkce/project'"
    elif column == "digest":
        value = "'x'"
    else:
        value = "7"
    alter(tmp_path, f"UPDATE registers SET {column} = {value} WHERE repository = 'alice/project'")
    journal = open_(tmp_path)
    try:
        assert journal.epochs.member_record.state is MemberState.REJOINING
        assert await journal.integrity.keys("", 10) == [RepoId("o/other")], (
            "it is dropped, and learned again"
        )
        assert await journal.history(REPO, 0, 10) == ()
        assert (await journal.load(RepoId("o/other"), MEMBERS)).record.promised == ballot(3)
    finally:
        await journal.close()


@pytest.mark.slow
@pytest.mark.parametrize("offset", [*range(24), 44, 56, 57, 58, 59])
async def test_a_node_starts_even_if_any_byte_of_the_journal_header_is_corrupt(
    tmp_path: Path, offset: int
) -> None:
    journal = open_(tmp_path)
    await promise_all(journal, 5)
    await journal.close()
    data = bytearray((tmp_path / FILE).read_bytes())
    data[offset] ^= 0x10
    (tmp_path / FILE).write_bytes(data)
    journal = open_(tmp_path)
    try:
        await journal.write(promise(ballot(9), RepoId("o/new")), at_ms=1)
        known = await journal.integrity.keys("", 100)
        assert len(known) == 6 or journal.epochs.member_record.state is MemberState.REJOINING
    finally:
        await journal.close()


async def test_a_renamed_column_counts_as_damage(tmp_path: Path) -> None:
    await open_(tmp_path).close()
    data = (tmp_path / FILE).read_bytes()
    assert b"committed_at_ms INTEGER" in data
    (tmp_path / FILE).write_bytes(
        data.replace(b"committed_at_ms INTEGER", b"committed_at_mz INTEGER")
    )
    journal = open_(tmp_path)
    assert journal.epochs.member_record.state is MemberState.REJOINING
    await journal.close()


def alter(data_dir: Path, sql: str) -> None:
    db = sqlite3.connect(data_dir / FILE)
    db.execute(sql)
    db.commit()
    db.close()


# ---------------------------------------------------------------- crashes

WRITER = """
import asyncio, sys
from pathlib import Path
from node.protocol.model.ids import RepoId
from node.storage.journal.journal import SqliteJournal
from tests.support.values.journal import ME, MEMBERS, ballot, commit, create, point, promise, update

async def write(journal, number):
    name = RepoId(f"o/r{number}")
    change = create(f"t-{number}-0", repository=name)
    for round_ in range(1, 100_000):
        await journal.write(promise(ballot(round_), name), at_ms=1)
        await journal.write(commit(change), at_ms=1)
        await journal.mark_synced(name, round_)
        sys.stdout.write(f"{number} {round_} {change.position.digest}\\n")
        sys.stdout.flush()
        change = update(change, f"t-{number}-{round_}", point(new=round_ + 1, \
old=round_ if round_ > 1 else 0))

async def main():
    journal = SqliteJournal.open(Path(sys.argv[1]), node=ME, cluster="test")
    await asyncio.gather(*(write(journal, number) for number in range(8)))

asyncio.run(main())
"""


@pytest.fixture
def other(tmp_path: Path) -> Any:
    """Starts a process that writes to the journal and prints every acknowledged commit."""
    process = subprocess.Popen(
        [sys.executable, "-c", WRITER, str(tmp_path)], stdout=subprocess.PIPE, text=True
    )
    yield process
    process.kill()
    process.wait()
    assert process.stdout
    process.stdout.close()


async def test_a_writer_killed_with_sigkill_loses_nothing_that_was_acknowledged(
    tmp_path: Path, other: subprocess.Popen[str]
) -> None:
    assert other.stdout
    told = [other.stdout.readline().split() for _ in range(200)]
    os.kill(other.pid, signal.SIGKILL)
    told += [line.split() for line in other.stdout.read().splitlines() if len(line.split()) == 3]
    other.wait()
    journal = open_(tmp_path)
    try:
        for number, round_, digest in told:
            if len(digest) != 64:
                continue  # the last line may be truncated
            loaded = await journal.load(RepoId(f"o/r{number}"), MEMBERS)
            assert loaded.record.promised >= ballot(int(round_))
            assert loaded.record.committed.version >= int(round_)
            (entry,) = await journal.history(RepoId(f"o/r{number}"), int(round_) - 1, 1)
            assert entry.change.position.digest == digest
        assert journal.sequence >= len(told) - 1
        assert (await journal.write(promise(ballot(10**6)), at_ms=1))[0] is WriteVerdict.DONE
    finally:
        await journal.close()


async def test_a_second_process_is_refused_with_an_error_naming_the_lock_holder(
    tmp_path: Path, other: subprocess.Popen[str]
) -> None:
    assert other.stdout
    other.stdout.readline()
    with pytest.raises(DataDirectoryInUse) as refusal:
        open_(tmp_path)
    assert all(
        words in str(refusal.value) for words in (str(tmp_path), f"kill {other.pid}", "data_dir")
    )
    other.kill()
    other.wait()
    start = time.monotonic()
    await open_(tmp_path).close()
    assert time.monotonic() - start < 5, "the kernel has dropped the dead process's lock"


async def test_j1_a_deferred_commit_is_written_with_the_next_write(journal: SqliteJournal) -> None:
    later = journal.write(commit(create()), at_ms=1, later=True)
    await asyncio.sleep(0.05)
    assert not later.done()
    assert journal.commits == 0
    _, record = await journal.write(promise(ballot(1)), at_ms=1)
    assert later.done()
    assert record.committed.version == 1
    assert journal.commits == 1


async def test_j1_a_deferred_commit_is_flushed_after_a_delay_or_on_close(tmp_path: Path) -> None:
    journal = open_(tmp_path, linger_s=0.05)
    first = create()
    await asyncio.wait_for(journal.write(commit(first), at_ms=1, later=True), 5)
    await journal.close()
    journal = open_(tmp_path, linger_s=LONG_S)
    last = journal.write(commit(update(first, "t1", point())), at_ms=1, later=True)
    await journal.close()
    assert (await last)[1].committed.version == 2


async def test_j2_a_deferred_commit_stays_first_in_the_queue_while_the_disk_is_full(
    journal: SqliteJournal,
) -> None:
    first = create()
    await journal.write(commit(first), at_ms=1)
    large = update(first, "t1", *(point(f"refs/heads/{number}") for number in range(2000)))
    following = accept(ballot(1, 1), update(large, "t2", point()))
    db = connection(journal)
    db.execute(f"PRAGMA max_page_count = {db.execute('PRAGMA page_count').fetchone()[0]}")
    later = journal.write(commit(large), at_ms=1, later=True)
    with pytest.raises(DiskFull):
        await journal.write(following, at_ms=1)
    assert len(await journal.history(REPO, 0, 10)) == 1
    with pytest.raises(DiskFull):
        # A replica is not reloaded while its commit is queued (J3).
        await journal.load(REPO, MEMBERS)
    assert not later.done()
    db.execute("PRAGMA max_page_count = 1000000")
    assert (await journal.write(following, at_ms=1))[0] is (await later)[0] is WriteVerdict.DONE


@pytest.mark.parametrize(
    "question", ["history", "find", "load", "repositories", "changed", "records"]
)
async def test_j3_a_query_is_answered_after_the_queued_commits(
    journal: SqliteJournal, question: str
) -> None:
    later = journal.write(commit(create()), at_ms=1, later=True)
    await {
        "history": lambda: journal.history(REPO, 0, 10),
        "find": lambda: journal.find(TxnId("t-create")),
        "load": lambda: journal.load(REPO, MEMBERS),
        "repositories": lambda: journal.repositories("", 10),
        "changed": lambda: journal.changed(0, 10),
        "records": lambda: journal.epochs.records("", 10, MEMBERS),
    }[question]()
    assert later.done()
