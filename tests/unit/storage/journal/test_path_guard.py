"""A journal whose files are no longer at their paths: what is written into it was written for nobody, and nobody is told that
it was written. What lies there instead is left alone, and not believed.
"""

import asyncio
import os
import shutil
import sqlite3
from collections.abc import Awaitable, Callable
from contextlib import closing
from pathlib import Path

import pytest

from node.ports.errors import DiskRefused, StorageError
from node.protocol.epochs import MemberState
from node.protocol.set_aside import Cause, SetAside
from node.storage.journal import reopen, wal_guard
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.path_guard import PathGuard
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME
from node.storage.journal.startup_check import stamp_of
from tests.crash.subject import Subject
from tests.crash.values import MAIN, NAME, A, packed
from tests.kit.insides import alone, copy_back_next, within, writer
from tests.kit.journal_values import ME, REPO, ballot, promise
from tests.kit.storage import git

DATABASE = Path(FOLDER_NAME) / FILE_NAME


def open_(data_dir: Path, lost: str = "") -> SqliteJournal:
    return SqliteJournal.open(data_dir, node=ME, cluster="test", lost=lost)


async def promised(journal: SqliteJournal, round_: int) -> None:
    await journal.write(promise(ballot(round_)), at_ms=1)


def remove(data: Path, old: Path) -> None:
    shutil.rmtree(data)


def remove_folder(data: Path, old: Path) -> None:
    shutil.rmtree(data / FOLDER_NAME)


def remove_database(data: Path, old: Path) -> None:
    (data / DATABASE).unlink()


def remove_log(data: Path, old: Path) -> None:
    (data / f"{DATABASE}-wal").unlink()


def rename(data: Path, old: Path) -> None:
    data.rename(data.with_name("aside"))


def empty(data: Path, old: Path) -> None:
    rename(data, old)
    data.mkdir()


def replace(data: Path, old: Path) -> None:
    rename(data, old)
    shutil.copytree(old, data)


def replace_folder(data: Path, old: Path) -> None:
    (data / FOLDER_NAME).rename(data / "aside")
    shutil.copytree(old / FOLDER_NAME, data / FOLDER_NAME)


def replace_log(data: Path, old: Path) -> None:
    (data / f"{DATABASE}-wal").unlink()
    shutil.copy(old / f"{DATABASE}-wal", data / f"{DATABASE}-wal")


def link(data: Path, old: Path) -> None:
    """The very files of the journal, in another folder."""
    rename(data, old)
    shutil.copytree(data.with_name("aside"), data, copy_function=os.link)


def overwrite(data: Path, old: Path) -> None:
    shutil.copytree(old, data, dirs_exist_ok=True)


def overwrite_log(data: Path, old: Path) -> None:
    shutil.copyfile(old / f"{DATABASE}-wal", data / f"{DATABASE}-wal")


def cut_log(data: Path, old: Path) -> None:
    """To its first frame: the file is longer than what is in use of it."""
    os.truncate(data / f"{DATABASE}-wal", 32 + 24 + 4096)


def empty_database(data: Path, old: Path) -> None:
    os.truncate(data / DATABASE, 0)


def cut_database(data: Path, old: Path) -> None:
    os.truncate(data / DATABASE, (data / DATABASE).stat().st_size // 2)


Strike = Callable[[Path, Path], None]
STRIKES: list[Strike] = [
    *(remove, remove_folder, remove_database, remove_log, rename, empty, replace, replace_folder, replace_log, link, overwrite),
    *(overwrite_log, cut_log, empty_database, cut_database),
]


async def lived(tmp_path: Path) -> tuple[SqliteJournal, Path, Path]:
    """A journal that is open, its data directory, and a copy that lacks what was promised last."""
    data, old = tmp_path / "data", tmp_path / "old"
    journal = await asyncio.to_thread(open_, data)
    await journal.epochs.found((journal.identity.journal,), 1)
    await promised(journal, 1)
    shutil.copytree(data, old)
    await promised(journal, 2)
    return journal, data, old


def contents(folder: Path) -> dict[str, bytes]:
    return {str(path.relative_to(folder)): path.read_bytes() for path in sorted(folder.rglob("*")) if path.is_file()}


@pytest.mark.parametrize("strike", STRIKES)
async def test_nothing_is_promised_on_a_journal_that_cannot_be_read_again(tmp_path: Path, strike: Strike) -> None:
    journal, data, old = await lived(tmp_path)
    strike(data, old)
    with pytest.raises(StorageError, match="while this node was running"):
        await promised(journal, 3)
    assert "while this node was running" in journal.gone
    with pytest.raises(DiskRefused, match="while this node was running"):
        await promised(journal, 4)
    await journal.close()


@pytest.mark.parametrize("strike", STRIKES)
async def test_it_is_noticed_though_nobody_writes(tmp_path: Path, strike: Strike) -> None:
    journal, data, old = await lived(tmp_path)
    await journal.look()
    assert not journal.gone
    strike(data, old)
    await journal.look()
    assert "while this node was running" in journal.gone
    await journal.close()


@pytest.mark.parametrize("strike", STRIKES)
async def test_what_lies_at_its_path_now_is_left_alone(tmp_path: Path, strike: Strike) -> None:
    journal, data, old = await lived(tmp_path)
    strike(data, old)
    before = contents(data) if data.exists() else {}
    await journal.close()
    assert (contents(data) if data.exists() else {}) == before


def checkpoint(journal: SqliteJournal) -> "asyncio.Future[list[tuple[int, ...]]]":
    """As SQLite does by itself from time to time: what was promised until then is in the database's file only."""
    return alone(journal, "PRAGMA wal_checkpoint(RESTART)")


async def closed_copy(data: Path, old: Path) -> SqliteJournal:
    """Made while the node was stopped: there is no log beside it."""
    await (await asyncio.to_thread(open_, data)).close()
    shutil.copy(data / DATABASE, old)
    return await asyncio.to_thread(open_, data)


async def backed_up(data: Path, old: Path) -> SqliteJournal:
    """By SQLite's own backup of the running node, as ``docs/backup.md`` has it."""
    journal = await asyncio.to_thread(open_, data)
    await promised(journal, 1)
    with closing(sqlite3.connect(old)) as copy, closing(sqlite3.connect(data / DATABASE)) as db:
        db.backup(copy)
    return journal


@pytest.mark.parametrize("idle", [False, True])
@pytest.mark.parametrize("copied", [closed_copy, backed_up])
async def test_an_older_database_under_a_log_that_is_whole_is_noticed(
    tmp_path: Path, copied: Callable[[Path, Path], Awaitable[SqliteJournal]], idle: bool
) -> None:
    """The log goes on counting writes, and the next start would believe both."""
    data, old = tmp_path / "data", tmp_path / "old"
    journal = await copied(data, old)
    await promised(journal, 2)
    await checkpoint(journal)
    await promised(journal, 3)
    await journal.look()
    assert not journal.gone
    shutil.copyfile(old, data / DATABASE)
    if idle:
        await journal.look()
    else:
        with pytest.raises(StorageError, match="was overwritten while"):
            await promised(journal, 4)
    assert "was overwritten while" in journal.lost
    await journal.close()


@pytest.mark.parametrize("killed", [False, True])
@pytest.mark.parametrize("copied", [closed_copy, backed_up])
async def test_an_older_database_under_a_log_that_is_whole_is_amnesia_at_the_next_start(
    tmp_path: Path, copied: Callable[[Path, Path], Awaitable[SqliteJournal]], killed: bool
) -> None:
    """The count of writes is in the log, so the other nodes would notice nothing either."""
    data, old, left = tmp_path / "data", tmp_path / "old", tmp_path / "left"
    journal = await copied(data, old)
    await promised(journal, 2)
    await checkpoint(journal)
    await promised(journal, 3)
    await journal.look()
    shutil.copyfile(old, data / DATABASE)
    shutil.copytree(data, left)
    await journal.close()
    following = await asyncio.to_thread(open_, left if killed else data)
    assert following.epochs.member_record.state is MemberState.REJOINING
    assert "do not belong together" in following.epochs.member_record.reason
    await following.close()


async def test_a_log_is_not_copied_back_over_an_older_database(tmp_path: Path) -> None:
    """The copy would then have the newest stamp, and lack what an earlier log had brought."""
    data, old = tmp_path / "data", tmp_path / "old"
    journal = await closed_copy(data, old)
    await promised(journal, 2)
    copy_back_next(journal)
    shutil.copyfile(old, data / DATABASE)
    with pytest.raises(StorageError, match="was overwritten while"):
        await promised(journal, 3)
    await journal.close()
    assert (data / DATABASE).read_bytes() == old.read_bytes()


async def test_a_log_that_is_copied_back_again_and_again_is_no_older_copy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """While the scrub reads, and the file is written again. Killed at any moment, it is believed."""
    monkeypatch.setattr(wal_guard, "CHECKPOINT_PAGES", 20)
    monkeypatch.setattr(wal_guard, "RETRY_PAGES", 5)
    data = tmp_path / "data"
    journal = await asyncio.to_thread(open_, data)
    stamps = set[int]()
    for round_ in range(1, 60):
        await asyncio.gather(promised(journal, round_), journal.integrity.verify_database(0.0), journal.look())
        stamps.add(stamp_of(data / DATABASE))
        if round_ % 20 == 0:
            await alone(journal, "VACUUM")
            left = tmp_path / f"left-{round_}"
            shutil.copytree(data, left, ignore=shutil.ignore_patterns("*-shm"))
            following = await asyncio.to_thread(open_, left)
            assert following.epochs.member_record.state is MemberState.NEW
            await following.close()
    assert not journal.failed
    assert len(stamps) > 3
    await journal.close()


async def test_a_log_that_somebody_else_copies_back_is_no_older_copy(tmp_path: Path) -> None:
    """After the node could not, because it was read. The database then has a stamp that was meant for it earlier."""
    journal, data, _ = await lived(tmp_path)
    with closing(sqlite3.connect(data / DATABASE, isolation_level=None)) as reader:
        reader.execute("BEGIN")
        reader.execute("SELECT * FROM life").fetchall()
        await promised(journal, 3)
        copy_back_next(journal)
        await promised(journal, 4)
        await journal.look()  # the writer has tried
        reader.execute("COMMIT")
        reader.execute("PRAGMA wal_checkpoint(RESTART)")
        await promised(journal, 5)
        await promised(journal, 6)
        await journal.close()
    following = await asyncio.to_thread(open_, data)
    assert following.epochs.member_record.state is MemberState.MEMBER
    await following.close()


async def test_a_journal_that_is_at_its_path_is_never_said_to_be_gone(tmp_path: Path) -> None:
    journal, data, _ = await lived(tmp_path)
    for statement in ("PRAGMA wal_checkpoint(TRUNCATE)", "VACUUM", "PRAGMA wal_checkpoint(TRUNCATE)"):
        await alone(journal, statement)
        await promised(journal, 3)
        await journal.look()
    assert not journal.failed
    await journal.close()
    await journal.close()
    assert not journal.gone
    assert not (data / f"{DATABASE}-wal").exists(), "closed as ever: its log is copied back"


async def test_nothing_is_promised_on_a_log_that_was_emptied(tmp_path: Path) -> None:
    """It would lie behind a hole, where no start looks for it."""
    journal, data, _ = await lived(tmp_path)
    os.truncate(data / f"{DATABASE}-wal", 0)
    with pytest.raises(StorageError, match="was overwritten while"):
        await promised(journal, 3)
    assert journal.lost
    await journal.close()


async def test_files_that_are_back_at_once_were_out_of_sight_all_the_same(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Else the journal would have failed for good, and somebody would have to start the node again."""
    journal, _, _ = await lived(tmp_path)
    answers = ["it was removed", ""]
    monkeypatch.setattr(writer(journal), "_moved", lambda: answers.pop(0))
    with pytest.raises(StorageError, match="it was removed"):
        await promised(journal, 3)
    assert journal.gone == "it was removed"
    await journal.close()


async def test_a_full_disk_is_no_older_copy(tmp_path: Path) -> None:
    """A write that was counted and rolled back: the next transaction finds as many as there were."""
    journal, _, _ = await lived(tmp_path)

    def refuse(db: sqlite3.Connection) -> None:
        journal.epochs.count(db)
        error = sqlite3.OperationalError("database or disk is full")
        error.sqlite_errorcode = sqlite3.SQLITE_FULL
        raise error

    with pytest.raises(DiskRefused, match="disk full"):
        await within(journal, refuse)
    await journal.set_aside(REPO, SetAside(Cause.HISTORY, "for a reason"))
    await journal.look()
    await promised(journal, 3)
    assert not journal.failed
    await journal.close()


# ---------------------------------------------------------------- the next one


@pytest.fixture
def hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reopen, "PAUSE_S", 0.01)


@pytest.mark.usefixtures("hurry")
@pytest.mark.parametrize("strike", STRIKES)
async def test_the_next_one_believes_nothing_that_it_finds(tmp_path: Path, strike: Strike) -> None:
    journal, data, old = await lived(tmp_path)
    strike(data, old)
    await journal.look()
    following = await reopen.another(journal, lambda lost: open_(data, lost), lambda wants: None)
    assert following.epochs.member_record.state is MemberState.REJOINING
    assert following.epochs.member_record.reason
    await promised(following, 9)
    await following.close()


@pytest.mark.usefixtures("hurry")
async def test_the_very_files_that_were_out_of_sight_are_believed(tmp_path: Path) -> None:
    journal, data, old = await lived(tmp_path)
    rename(data, old)
    with pytest.raises(StorageError, match="was removed"):
        await promised(journal, 3)
    data.with_name("aside").rename(data)
    following = await reopen.another(journal, lambda lost: open_(data, lost), lambda wants: None)
    assert following.epochs.member_record.state is MemberState.MEMBER
    assert following.identity.journal == journal.identity.journal
    await following.close()


async def test_the_same_files_are_not_believed_if_an_older_copy_was_written_into_them(tmp_path: Path) -> None:
    data, old = tmp_path / "data", tmp_path / "old"
    journal = await closed_copy(data, old)
    await promised(journal, 2)
    await checkpoint(journal)
    await promised(journal, 3)
    data.rename(tmp_path / "aside")
    await journal.look()
    shutil.copyfile(old, tmp_path / "aside" / DATABASE)
    (tmp_path / "aside").rename(data)
    assert "was overwritten while" in journal.lost
    await journal.close()


@pytest.mark.usefixtures("hurry")
async def test_without_a_disk_it_waits_and_says_for_what(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    journal, data, old = await lived(tmp_path)
    remove(data, old)
    await journal.look()
    wants, said, opened = ["a disk", "a disk", ""], list[str](), list[str]()
    monkeypatch.setattr(PathGuard, "wanting", lambda self: wants.pop(0) if wants else "")

    def open_late(lost: str) -> SqliteJournal:
        opened.append(lost)
        if len(opened) == 1:
            raise StorageError("no room")
        return open_(data, lost)

    following = await reopen.another(journal, open_late, said.append)
    assert said == ["a disk", "its disk: no room"]
    assert len(opened) == 2
    await following.close()


def test_a_folder_where_a_disk_was_mounted_is_no_place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    database = tmp_path / "disk" / "data" / DATABASE
    database.parent.mkdir(parents=True)
    for path in (database, Path(f"{database}-wal")):
        path.touch()
    mounted = {Path("/"), tmp_path / "disk"}
    monkeypatch.setattr(Path, "is_mount", lambda self: self in mounted)
    with pytest.raises(FileNotFoundError, match="while it was being opened"):
        PathGuard(tmp_path / "disk" / "data", database)
    with database.open(), Path(f"{database}-wal").open():
        place = PathGuard(tmp_path / "disk" / "data", database)
    assert place.wanting() == ""
    mounted.discard(tmp_path / "disk")
    assert place.wanting() == f"a disk: nothing is mounted at {tmp_path / 'disk'}"


# ---------------------------------------------------------------- killed first


@pytest.mark.parametrize("place", [FOLDER_NAME, str(DATABASE), f"{DATABASE}-wal"])
async def test_a_node_whose_journal_was_removed_starts_again_and_rejoins(tmp_path: Path, place: str) -> None:
    node = Subject(tmp_path / "data", (A,), lambda kind, **facts: None, None, [], "first")
    await node.start()
    assert await node.create()
    assert await node.push(MAIN, packed(tmp_path / "packs", "one", size=2000)[0])
    await node.settle()
    gone = node.data_dir / place
    shutil.rmtree(gone) if gone.is_dir() else gone.unlink()
    await node.stop()
    after = Subject(tmp_path / "data", (A,), lambda kind, **facts: None, None, [], "second")
    await after.start()
    assert after.journal.epochs.member_record.state is MemberState.REJOINING
    assert "refs/heads/main" in git("-C", after.store.path(str(NAME)), "for-each-ref"), "what is left is not thrown away"
    await after.stop()
