"""If the journal's files are moved or overwritten, no write is acknowledged, and the replacement
files are not trusted."""

import asyncio
import os
import shutil
import sqlite3
from collections.abc import Awaitable, Callable
from contextlib import closing
from pathlib import Path

import pytest

from node.common.ports.errors import DiskFull, DiskRefused, StorageError
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.recovery.epochs import MemberState
from node.storage.journal.integrity import wal_guard
from node.storage.journal.integrity.path_guard import PathGuard
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME
from node.storage.journal.startup import last_run, reopen
from node.storage.journal.startup.file_check import stamp_of
from tests.longruns.crash.subject import Subject
from tests.longruns.crash.values import MAIN, NAME, A, packed
from tests.support.in_process.insides import alone, copy_back_next, within, writer
from tests.support.values.git import git
from tests.support.values.journal import ME, REPO, ballot, promise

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
    """Moves the data directory aside, and replaces it with a directory of hard links to the same
    files."""
    rename(data, old)
    shutil.copytree(data.with_name("aside"), data, copy_function=os.link)


def overwrite(data: Path, old: Path) -> None:
    shutil.copytree(old, data, dirs_exist_ok=True)


def overwrite_log(data: Path, old: Path) -> None:
    shutil.copyfile(old / f"{DATABASE}-wal", data / f"{DATABASE}-wal")


def cut_log(data: Path, old: Path) -> None:
    """Truncates the log to its first frame.
    Removing less might affect only the unused space at the end of the file."""
    os.truncate(data / f"{DATABASE}-wal", 32 + 24 + 4096)


def empty_database(data: Path, old: Path) -> None:
    os.truncate(data / DATABASE, 0)


def cut_database(data: Path, old: Path) -> None:
    os.truncate(data / DATABASE, (data / DATABASE).stat().st_size // 2)


Strike = Callable[[Path, Path], None]
STRIKES: list[Strike] = [
    *(
        remove,
        remove_folder,
        remove_database,
        remove_log,
        rename,
        empty,
        replace,
        replace_folder,
        replace_log,
        link,
        overwrite,
    ),
    *(overwrite_log, cut_log, empty_database, cut_database),
]


async def lived(tmp_path: Path) -> tuple[SqliteJournal, Path, Path]:
    """Returns an open journal, its data directory, and a copy of the directory made before the last
    promise."""
    data = tmp_path / "data"
    old = tmp_path / "old"
    journal = await asyncio.to_thread(open_, data)
    await journal.epochs.found((journal.identity.journal,), 1)
    await promised(journal, 1)
    shutil.copytree(data, old)
    await promised(journal, 2)
    return journal, data, old


def contents(folder: Path) -> dict[str, bytes]:
    return {
        str(path.relative_to(folder)): path.read_bytes()
        for path in sorted(folder.rglob("*"))
        if path.is_file()
    }


@pytest.mark.parametrize("strike", STRIKES)
async def test_no_promise_is_made_after_the_journal_files_are_moved_or_replaced(
    tmp_path: Path, strike: Strike
) -> None:
    journal, data, old = await lived(tmp_path)
    strike(data, old)
    with pytest.raises(StorageError, match="while this node was running"):
        await promised(journal, 3)
    assert "while this node was running" in journal.gone
    with pytest.raises(DiskRefused, match="while this node was running"):
        await promised(journal, 4)
    await journal.close()


@pytest.mark.parametrize("strike", STRIKES)
async def test_the_loss_of_the_journal_is_detected_even_without_a_write(
    tmp_path: Path, strike: Strike
) -> None:
    journal, data, old = await lived(tmp_path)
    await journal.check_gone()
    assert not journal.gone
    strike(data, old)
    await journal.check_gone()
    assert "while this node was running" in journal.gone
    await journal.close()


@pytest.mark.parametrize("strike", STRIKES)
async def test_closing_a_journal_does_not_modify_files_that_replaced_its_own(
    tmp_path: Path, strike: Strike
) -> None:
    journal, data, old = await lived(tmp_path)
    strike(data, old)
    before = contents(data) if data.exists() else {}
    # Without this file, the next start checks the journal before it serves.
    before.pop(f"{FOLDER_NAME}/{last_run.FILE_NAME}", None)
    await journal.close()
    assert (contents(data) if data.exists() else {}) == before


def checkpoint(journal: SqliteJournal) -> asyncio.Future[list[tuple[int, ...]]]:
    """Runs a checkpoint, as SQLite does periodically.
    Earlier promises are then only in the database file."""
    return alone(journal, "PRAGMA wal_checkpoint(RESTART)")


async def closed_copy(data: Path, old: Path) -> SqliteJournal:
    """Closes the journal so that no write-ahead log remains, and copies the database.
    Returns the reopened journal."""
    await (await asyncio.to_thread(open_, data)).close()
    shutil.copy(data / DATABASE, old)
    return await asyncio.to_thread(open_, data)


async def backed_up(data: Path, old: Path) -> SqliteJournal:
    """Copies the open journal with SQLite's backup API, as described in ``docs/run/backup.md``.
    Returns the journal."""
    journal = await asyncio.to_thread(open_, data)
    await promised(journal, 1)
    with closing(sqlite3.connect(old)) as copy, closing(sqlite3.connect(data / DATABASE)) as db:
        db.backup(copy)
    return journal


@pytest.mark.parametrize("idle", [False, True])
@pytest.mark.parametrize("copied", [closed_copy, backed_up])
async def test_an_older_database_paired_with_an_intact_log_is_detected(
    tmp_path: Path, copied: Callable[[Path, Path], Awaitable[SqliteJournal]], idle: bool
) -> None:
    """The log still has the current write count.
    Without this check, the next startup would trust the outdated database."""
    data = tmp_path / "data"
    old = tmp_path / "old"
    journal = await copied(data, old)
    await promised(journal, 2)
    await checkpoint(journal)
    await promised(journal, 3)
    await journal.check_gone()
    assert not journal.gone
    shutil.copyfile(old, data / DATABASE)
    if idle:
        await journal.check_gone()
    else:
        with pytest.raises(StorageError, match="was overwritten while"):
            await promised(journal, 4)
    assert "was overwritten while" in journal.lost
    await journal.close()


@pytest.mark.parametrize("killed", [False, True])
@pytest.mark.parametrize("copied", [closed_copy, backed_up])
async def test_a_node_must_rejoin_if_its_database_is_older_than_its_log(
    tmp_path: Path, copied: Callable[[Path, Path], Awaitable[SqliteJournal]], killed: bool
) -> None:
    """The log still has the current write count, so peers could not detect this rollback."""
    data = tmp_path / "data"
    old = tmp_path / "old"
    left = tmp_path / "left"
    journal = await copied(data, old)
    await promised(journal, 2)
    await checkpoint(journal)
    await promised(journal, 3)
    await journal.check_gone()
    shutil.copyfile(old, data / DATABASE)
    shutil.copytree(data, left)
    await journal.close()
    following = await asyncio.to_thread(open_, left if killed else data)
    assert following.epochs.member_record.state is MemberState.REJOINING
    assert "do not belong together" in following.epochs.member_record.reason
    await following.close()


async def test_a_log_is_not_checkpointed_into_an_older_database(tmp_path: Path) -> None:
    """A checkpoint would give the older database the newest stamp, although that database lacks
    earlier writes."""
    data = tmp_path / "data"
    old = tmp_path / "old"
    journal = await closed_copy(data, old)
    await promised(journal, 2)
    copy_back_next(journal)
    shutil.copyfile(old, data / DATABASE)
    with pytest.raises(StorageError, match="was overwritten while"):
        await promised(journal, 3)
    await journal.close()
    assert (data / DATABASE).read_bytes() == old.read_bytes()


async def test_repeated_checkpoints_are_not_mistaken_for_an_older_copy(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The files can be copied after any write and are still trusted, even if the scrub and VACUUM
    are running."""
    monkeypatch.setattr(wal_guard, "BUSY_FACTOR", 1)
    monkeypatch.setattr(wal_guard, "CHECKPOINT_PAGES", 20)
    monkeypatch.setattr(wal_guard, "RETRY_PAGES", 5)
    data = tmp_path / "data"
    journal = await asyncio.to_thread(open_, data)
    stamps = set[int]()
    for round_ in range(1, 60):
        await asyncio.gather(
            promised(journal, round_), journal.integrity.verify_database(0.0), journal.check_gone()
        )
        stamps.add(stamp_of(data / DATABASE))
        if round_ % 20 == 0:
            await alone(journal, "VACUUM")
            await alone(journal, "SELECT 1")  # waits for the checkpoint, which would tear the copy
            left = tmp_path / f"left-{round_}"
            shutil.copytree(data, left, ignore=shutil.ignore_patterns("*-shm"))
            following = await asyncio.to_thread(open_, left)
            assert following.epochs.member_record.state is MemberState.NEW
            await following.close()
    assert not journal.failed
    assert len(stamps) > 3
    await journal.close()


async def test_an_external_checkpoint_is_not_mistaken_for_an_older_copy(tmp_path: Path) -> None:
    """Another program blocks the node's checkpoint and then checkpoints the log itself.
    This leaves an older stamp behind."""
    journal, data, _ = await lived(tmp_path)
    with closing(sqlite3.connect(data / DATABASE, isolation_level=None)) as reader:
        reader.execute("BEGIN")
        reader.execute("SELECT * FROM life").fetchall()
        await promised(journal, 3)
        copy_back_next(journal)
        await promised(journal, 4)
        await journal.check_gone()  # waits until the writer has attempted its checkpoint
        reader.execute("COMMIT")
        reader.execute("PRAGMA wal_checkpoint(RESTART)")
        await promised(journal, 5)
        await promised(journal, 6)
        await journal.close()
    following = await asyncio.to_thread(open_, data)
    assert following.epochs.member_record.state is MemberState.MEMBER
    await following.close()


async def test_an_untouched_journal_is_never_reported_as_missing(tmp_path: Path) -> None:
    journal, data, _ = await lived(tmp_path)
    for statement in (
        "PRAGMA wal_checkpoint(TRUNCATE)",
        "VACUUM",
        "PRAGMA wal_checkpoint(TRUNCATE)",
    ):
        await alone(journal, statement)
        await promised(journal, 3)
        await journal.check_gone()
    assert not journal.failed
    await journal.close()
    await journal.close()
    assert not journal.gone
    assert not (data / f"{DATABASE}-wal").exists(), "closed as ever: its log is copied back"


async def test_no_promise_is_made_after_the_log_was_emptied(tmp_path: Path) -> None:
    """A new write would land after a gap in the log, and crash recovery would never find it."""
    journal, data, _ = await lived(tmp_path)
    os.truncate(data / f"{DATABASE}-wal", 0)
    with pytest.raises(StorageError, match="was overwritten while"):
        await promised(journal, 3)
    assert journal.lost
    await journal.close()


async def test_briefly_missing_files_are_still_reported_as_missing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without this report, the failed journal would stay unusable until an operator restarted the
    node."""
    journal, _, _ = await lived(tmp_path)
    answers = ["it was removed", ""]
    monkeypatch.setattr(writer(journal), "_moved", lambda: answers.pop(0))
    with pytest.raises(StorageError, match="it was removed"):
        await promised(journal, 3)
    assert journal.gone == "it was removed"
    await journal.close()


async def test_a_write_to_a_full_disk_is_not_mistaken_for_a_restored_backup(tmp_path: Path) -> None:
    """The failed write raises the write count but is rolled back.
    The next transaction then finds an unexpectedly low count."""
    journal, _, _ = await lived(tmp_path)

    def refuse(db: sqlite3.Connection) -> None:
        journal.epochs.count(db)
        error = sqlite3.OperationalError("database or disk is full")
        error.sqlite_errorcode = sqlite3.SQLITE_FULL
        raise error

    with pytest.raises(DiskFull):
        await within(journal, refuse)
    await journal.set_aside(REPO, SetAside(Cause.HISTORY, "for a reason"))
    await journal.check_gone()
    await promised(journal, 3)
    assert not journal.failed
    await journal.close()


# ---------------------------------------------------------------- reopening


@pytest.fixture
def hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reopen, "PAUSE_S", 0.01)


@pytest.mark.usefixtures("hurry")
@pytest.mark.parametrize("strike", STRIKES)
async def test_a_reopened_journal_does_not_trust_replacement_files(
    tmp_path: Path, strike: Strike
) -> None:
    journal, data, old = await lived(tmp_path)
    strike(data, old)
    await journal.check_gone()
    following = await reopen.reopen_journal(
        journal, lambda lost: open_(data, lost), lambda wants: None
    )
    assert following.epochs.member_record.state is MemberState.REJOINING
    assert following.epochs.member_record.reason
    await promised(following, 9)
    await following.close()


@pytest.mark.usefixtures("hurry")
async def test_journal_files_are_trusted_again_after_they_are_moved_back(tmp_path: Path) -> None:
    journal, data, old = await lived(tmp_path)
    rename(data, old)
    with pytest.raises(StorageError, match="was removed"):
        await promised(journal, 3)
    data.with_name("aside").rename(data)
    following = await reopen.reopen_journal(
        journal, lambda lost: open_(data, lost), lambda wants: None
    )
    assert following.epochs.member_record.state is MemberState.MEMBER
    assert following.identity.journal == journal.identity.journal
    await following.close()


async def test_journal_files_are_not_trusted_after_an_older_copy_overwrites_them(
    tmp_path: Path,
) -> None:
    data = tmp_path / "data"
    old = tmp_path / "old"
    journal = await closed_copy(data, old)
    await promised(journal, 2)
    await checkpoint(journal)
    await promised(journal, 3)
    data.rename(tmp_path / "aside")
    await journal.check_gone()
    shutil.copyfile(old, tmp_path / "aside" / DATABASE)
    (tmp_path / "aside").rename(data)
    assert "was overwritten while" in journal.lost
    await journal.close()


@pytest.mark.usefixtures("hurry")
async def test_a_journal_is_reopened_only_when_its_disk_is_ready(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    journal, data, old = await lived(tmp_path)
    remove(data, old)
    await journal.check_gone()
    wants = ["a disk", "a disk", ""]
    said = list[str]()
    opened = list[str]()
    monkeypatch.setattr(PathGuard, "obstacle", lambda self: wants.pop(0) if wants else "")

    def open_late(lost: str) -> SqliteJournal:
        opened.append(lost)
        if len(opened) == 1:
            raise StorageError("no room")
        return open_(data, lost)

    following = await reopen.reopen_journal(journal, open_late, said.append)
    assert said == ["a disk", "its disk: no room"]
    assert len(opened) == 2
    await following.close()


def test_an_unmounted_mount_point_is_not_accepted_as_the_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    database = tmp_path / "disk" / "data" / DATABASE
    database.parent.mkdir(parents=True)
    for path in (database, Path(f"{database}-wal")):
        path.touch()
    mounted = {Path("/"), tmp_path / "disk"}
    monkeypatch.setattr(Path, "is_mount", lambda self: self in mounted)
    with pytest.raises(FileNotFoundError, match="being opened"):
        PathGuard(tmp_path / "disk" / "data", database)
    with database.open(), Path(f"{database}-wal").open():
        place = PathGuard(tmp_path / "disk" / "data", database)
    assert place.obstacle() == ""
    mounted.discard(tmp_path / "disk")
    assert place.obstacle() == f"a disk: nothing is mounted at {tmp_path / 'disk'}"


# ---------------------------------------------------------------- restarting


@pytest.mark.parametrize("place", [FOLDER_NAME, str(DATABASE), f"{DATABASE}-wal"])
async def test_a_node_restarts_and_rejoins_after_its_journal_is_removed(
    tmp_path: Path, place: str
) -> None:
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
    assert "refs/heads/main" in git("-C", after.store.path(str(NAME)), "for-each-ref"), (
        "what is left is not thrown away"
    )
    await after.stop()
