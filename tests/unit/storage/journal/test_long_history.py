"""A start and the routine checks leave out old history, but damage there is still found."""

import asyncio
import shutil
import sqlite3
from contextlib import asynccontextmanager, closing

import pytest

from node.common.ports.errors import DamagedPart, JournalDamaged
from node.common.ports.integrity import HistoryPlace
from node.protocol.messages import Moved
from node.protocol.model.ids import RepoId, TxnId
from node.protocol.recovery.epochs import MemberState
from node.storage.journal.integrity import rotation_file, verify
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME
from node.storage.journal.startup import last_run, scope
from node.storage.journal.startup.scope import Scope, mark_suspect, scope_of_start
from node.storage.journal.tables import departures
from tests.support.in_process.insides import damage
from tests.support.values.journal import ME, MEMBERS, REPO, commit, create, point, update

OTHER = RepoId("zoe/other")


@pytest.fixture(autouse=True)
def short_pages(monkeypatch):
    monkeypatch.setattr(verify, "HISTORY_STEP", 4)


@asynccontextmanager
async def opened(data):
    journal = SqliteJournal.open(data, node=ME, cluster="test")
    try:
        yield journal
    finally:
        await journal.close()


async def crashed(folder, versions=10):
    """Returns a data directory as a killed node leaves it, with all rows in the database file."""
    changes = [create()]
    for number in range(1, versions):
        changes.append(update(changes[-1], f"t-{number}", point(new=number, old=number - 1)))
    running = folder / "running"
    running.mkdir(parents=True)
    async with opened(running) as journal:
        await asyncio.gather(*(journal.write(commit(each), at_ms=1) for each in changes))
    async with opened(running):
        return shutil.copytree(running, folder / "crashed")


def spoil(data, name):
    """Gives the root page of a table or an index an unknown type."""
    path = data / FOLDER_NAME / FILE_NAME
    with closing(sqlite3.connect(f"{path.as_uri()}?immutable=1", uri=True)) as db:
        (page,) = db.execute("SELECT rootpage FROM sqlite_schema WHERE name = ?", [name]).fetchone()
    with path.open("r+b") as file:
        file.seek((page - 1) * 4096)
        file.write(b"\x07")


def rejoins(journal):
    return journal.epochs.member_record.state is MemberState.REJOINING


async def test_the_work_of_routine_jobs_does_not_grow_with_history(tmp_path, monkeypatch):
    folders = [await crashed(tmp_path / str(versions), versions) for versions in (20, 200)]
    work = [0]
    connect = sqlite3.connect

    def count_step():
        work[-1] += 1

    class Counted(sqlite3.Connection):
        def set_progress_handler(self, *_):
            super().set_progress_handler(count_step, 1)

    def connected(path, **options):
        db = connect(path, factory=Counted, **options)
        if path != ":memory:":
            db.set_progress_handler()
        return db

    monkeypatch.setattr(sqlite3, "connect", connected)
    monkeypatch.setattr(departures, "PARSED_MAX", 0)
    monkeypatch.setattr(departures, "SCANNED_PER_PARSED", 10)
    moving = create("t-other", repository=OTHER)
    for data in folders:
        work.append(0)
        async with opened(data) as journal:
            assert await journal.integrity.verify_database(0.0, whole_bytes_max=0) == ""
            assert await journal.integrity.verify_live(REPO) == []
            await journal.write(commit(moving), at_ms=1)
            assert await journal.depart(OTHER, Moved(moving.position, MEMBERS))
    _, short, long = work
    assert short > 0
    assert long - short < 200 - 20, "less than one step for each change"


@pytest.mark.parametrize(
    "name", ["registers_in_doubt", "accepted", "refs", "packs", "inline_packs", "history"]
)
async def test_a_start_after_a_crash_finds_damage_in_what_votes_depend_on(tmp_path, name):
    data = await crashed(tmp_path)
    spoil(data, name)
    async with opened(data) as journal:
        assert rejoins(journal)


async def killed_in_place(folder, monkeypatch):
    """Returns a data directory whose journal counts as large, and was open in this boot."""
    monkeypatch.setattr(scope, "SMALL_BYTES_MAX", 0)
    data = await crashed(folder)
    database = data / FOLDER_NAME / FILE_NAME
    assert scope_of_start(database) is Scope.LIVE, "a copy is not the file that was open"
    last_run.note_opened(database)
    return data


async def test_after_a_kill_a_large_journal_is_checked_by_the_scrub(tmp_path, monkeypatch):
    data = await killed_in_place(tmp_path, monkeypatch)
    spoil(data, "packs")
    async with opened(data) as journal:
        assert not rejoins(journal)
        assert not journal.integrity.untouched
        assert await journal.integrity.verify_database(0.0, whole_bytes_max=0) != ""
    assert scope_of_start(data / FOLDER_NAME / FILE_NAME) is Scope.WHOLE


async def test_after_a_reboot_a_large_journal_is_checked_first(tmp_path, monkeypatch):
    data = await killed_in_place(tmp_path, monkeypatch)
    spoil(data, "packs")
    (tmp_path / "boot_id").write_text("another boot")
    monkeypatch.setattr(last_run, "BOOT_ID", tmp_path / "boot_id")
    async with opened(data) as journal:
        assert rejoins(journal)


async def test_only_a_journal_that_was_never_closed_counts_as_killed(tmp_path):
    database = tmp_path / FOLDER_NAME / FILE_NAME
    async with opened(tmp_path) as journal:
        assert last_run.was_only_killed(database)
        journal.fail("its disk has failed")
    assert not last_run.was_only_killed(database)


async def test_a_write_that_meets_an_unchecked_damaged_page_leads_to_a_rejoin(tmp_path):
    data = await crashed(tmp_path)
    spoil(data, "history_txns")
    async with opened(data) as journal:
        assert not rejoins(journal)
        with pytest.raises(JournalDamaged):
            await journal.write(commit(create("t-other", repository=OTHER)), at_ms=1)
        await journal.check_gone()
        assert "damaged pages" in journal.gone
    async with opened(data) as journal:
        assert rejoins(journal)


async def test_a_read_that_meets_a_damaged_page_makes_the_next_checks_whole(tmp_path):
    data = await crashed(tmp_path)
    spoil(data, "history_txns")
    async with opened(data) as journal:
        assert await journal.integrity.verify_database(0.0, whole_bytes_max=0) == ""
        with pytest.raises(JournalDamaged):
            await journal.find(TxnId("t-1"))
        await journal.check_gone()
        assert scope_of_start(data / FOLDER_NAME / FILE_NAME) is Scope.WHOLE
        assert await journal.integrity.verify_database(0.0, whole_bytes_max=0) != ""
        journal.fail("its indexes could not be rebuilt")
        await journal.check_gone()
        assert "damaged pages" in journal.lost


async def test_a_file_that_passes_a_whole_check_is_no_longer_suspect(tmp_path):
    data = await crashed(tmp_path)
    mark_suspect(data / FOLDER_NAME / FILE_NAME)
    async with opened(data) as journal:
        assert await journal.integrity.verify_database(0.0, whole_bytes_max=0) == ""
    assert scope_of_start(data / FOLDER_NAME / FILE_NAME) is Scope.NOTHING


async def test_every_version_is_checked_as_live_data_or_as_old_history(tmp_path):
    async with opened(await crashed(tmp_path)) as journal:
        await damage(journal, "UPDATE history SET sum = 0 WHERE version IN (6, 7)")
        integrity = journal.integrity
        assert [each.version for each in await integrity.verify_live(REPO)] == [7]
        assert await integrity.old_history() == {REPO: 6}
        assert await integrity.verify_old(REPO, 0) == (True, 4)
        assert await integrity.verify_old(REPO, 4) == (False, 8)
        assert [(each.part, each.version) for each in journal.damages] == [(DamagedPart.HISTORY, 6)]


def test_the_place_of_the_rotation_is_stored_and_a_damaged_one_is_the_beginning(tmp_path):
    rotation_file.save(tmp_path, HistoryPlace(REPO, 400))
    assert rotation_file.load(tmp_path) == (REPO, 400)
    path = tmp_path / rotation_file.FILE_NAME
    path.write_text(path.read_text().replace("400", "600"))
    assert rotation_file.load(tmp_path) == HistoryPlace()
