"""A journal with missing files or data is not mistaken for a new or intact journal."""

import re
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from node.common.ports.errors import StorageError
from node.protocol.consensus.acceptor import WriteVerdict
from node.protocol.model.ids import RepoId
from node.protocol.recovery.epochs import MemberState
from node.storage.journal import schema as journal_schema
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.startup import file_check as journal_whole
from tests.support.values.journal import ME, MEMBERS, REPO, ballot, promise

FILE = Path(journal_schema.FOLDER_NAME) / journal_schema.FILE_NAME
LOG = FILE.with_name(f"{FILE.name}-wal")


def open_(data_dir: Path) -> SqliteJournal:
    return SqliteJournal.open(data_dir, node=ME, cluster="test")


async def written(data_dir: Path, round_: int = 1) -> SqliteJournal:
    journal = open_(data_dir)
    verdict, _ = await journal.write(promise(ballot(round_)), at_ms=1)
    assert verdict is WriteVerdict.DONE
    return journal


@pytest.fixture
async def killed(tmp_path: Path) -> Path:
    """Simulates a kill or power cut by copying the files of a running journal. Returns the copy."""
    running = tmp_path / "running"
    journal = await written(running)
    left = tmp_path / "left"
    shutil.copytree(running, left)
    await journal.close()
    return left


def with_repository(data_dir: Path) -> Path:
    (data_dir / "alice" / "project.git").mkdir(parents=True)
    return data_dir


async def promised(data_dir: Path) -> Any:
    journal = open_(data_dir)
    try:
        return (await journal.load(REPO, MEMBERS)).record.promised
    finally:
        await journal.close()


async def lost(data_dir: Path) -> str:
    """Asserts that the journal was replaced by an empty one and that the node must rejoin.
    Returns the reason."""
    journal = open_(data_dir)
    try:
        assert journal.epochs.member_record.state is MemberState.REJOINING
        assert (await journal.load(REPO, MEMBERS)).record.promised != ballot(1)
        return journal.epochs.member_record.reason
    finally:
        await journal.close()


def kept(data_dir: Path, name: Path) -> bytes:
    (found,) = (data_dir / journal_schema.FOLDER_NAME).glob(f"damaged-*/{name.name}")
    return found.read_bytes()


async def test_the_journal_of_a_killed_node_is_intact(killed: Path) -> None:
    assert await promised(with_repository(killed)) == ballot(1)
    assert await promised(killed) == ballot(1)


async def test_a_journal_copied_without_its_log_is_refused(killed: Path) -> None:
    (killed / LOG).unlink()
    assert re.search("-wal is missing", await lost(killed))


async def test_a_journal_that_was_closed_needs_no_log(tmp_path: Path) -> None:
    await (await written(tmp_path)).close()
    assert not (tmp_path / LOG).exists()
    assert await promised(with_repository(tmp_path)) == ballot(1)


async def test_the_in_use_mark_is_set_again_at_every_start(tmp_path: Path) -> None:
    await (await written(tmp_path)).close()
    journal = await written(tmp_path, 2)
    shutil.copytree(tmp_path, tmp_path / "copy")
    await journal.close()
    (tmp_path / "copy" / LOG).unlink()
    assert re.search("-wal is missing", await lost(tmp_path / "copy"))


@pytest.mark.parametrize("size", [None, 0])
async def test_a_lost_journal_is_not_treated_as_new_if_repositories_exist(
    tmp_path: Path, size: int | None
) -> None:
    (with_repository(tmp_path) / FILE).parent.mkdir()
    if size is not None:
        (tmp_path / FILE).touch()
    assert re.search(r"there are repositories \(alice/project", await lost(tmp_path))
    assert (tmp_path / "alice" / "project.git").is_dir()


async def test_an_empty_journal_with_a_write_ahead_log_is_refused_and_the_log_is_kept(
    killed: Path,
) -> None:
    """SQLite would remove the log, which holds the only copy of the data."""
    log = (killed / LOG).read_bytes()
    assert log
    (killed / FILE).write_bytes(b"")
    assert re.search("its write-ahead log exists", await lost(killed))
    assert kept(killed, LOG) == log


@pytest.mark.parametrize("with_log", [True, False])
async def test_a_journal_of_zeros_is_refused(killed: Path, with_log: bool) -> None:
    (killed / FILE).write_bytes(bytes((killed / FILE).stat().st_size))
    if not with_log:
        (killed / LOG).unlink()
    assert re.search("its header is corrupt", await lost(killed))


@pytest.mark.parametrize("tail", ["zeros", "half", "noise"])
async def test_a_torn_write_at_the_end_of_the_log_loses_only_unsynced_writes(
    tmp_path: Path, tail: str
) -> None:
    """The power fails during the last append. Earlier writes were synced, and survive."""
    running = tmp_path / "running"
    journal = await written(running)
    before = (running / LOG).read_bytes()
    await journal.write(promise(ballot(7), RepoId("o/unsynced")), at_ms=1)
    after = (running / LOG).read_bytes()
    shutil.copytree(running, tmp_path / "left")
    await journal.close()
    before = before.ljust(len(after), b"\0")
    changed = [at for at, (old, new) in enumerate(zip(before, after, strict=True)) if old != new]
    begin = changed[0]
    end = changed[-1] + 1
    middle = (begin + end) // 2
    torn = {
        "zeros": after[:begin] + bytes(end - begin) + after[end:],
        "half": after[:middle] + before[middle:],
        "noise": after[:begin] + b"\xa5" * (end - begin) + after[end:],
    }[tail]
    assert torn != after
    (tmp_path / "left" / LOG).write_bytes(torn)
    journal = open_(tmp_path / "left")
    assert (await journal.load(REPO, MEMBERS)).record.promised == ballot(1)
    assert (await journal.load(RepoId("o/unsynced"), MEMBERS)).record.promised != ballot(7)
    result = await journal.write(promise(ballot(8), RepoId("o/unsynced")), at_ms=1)
    assert result[0] is WriteVerdict.DONE
    await journal.close()


async def test_a_node_can_restart_if_killed_right_after_its_first_start(tmp_path: Path) -> None:
    journal = open_(tmp_path / "running")
    shutil.copytree(tmp_path / "running", tmp_path / "left")
    await journal.close()
    await open_(tmp_path / "left").close()


def version_in_file(path: Path) -> int:
    return int.from_bytes(path.read_bytes()[60:64])


async def test_the_in_use_mark_is_written_to_the_database_file_itself(tmp_path: Path) -> None:
    journal = open_(tmp_path)
    assert version_in_file(tmp_path / FILE) != 0
    await journal.close()
    assert version_in_file(tmp_path / FILE) == 0
    with closing(sqlite3.connect(tmp_path / FILE)) as db:
        assert db.execute("SELECT node FROM identity").fetchone() == (ME,)


async def test_a_journal_that_was_closed_after_a_failure_can_be_reopened(tmp_path: Path) -> None:
    """SQLite has checkpointed and removed the log, but the in-use mark could not be cleared."""
    journal = await written(tmp_path)
    with_repository(tmp_path)
    journal.fail("a test")
    await journal.close()
    assert version_in_file(tmp_path / FILE) != 0
    assert await promised(tmp_path) == ballot(1)


async def test_a_journal_can_be_reopened_after_a_checkpoint_fails_at_startup(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The checkpoint's fsync fails with EIO. This leaves a database that is marked as in use but
    has no write-ahead log."""
    await (await written(tmp_path)).close()
    mark = journal_whole.mark_in_use

    def failing(connection: sqlite3.Connection, over: int) -> None:
        mark(connection, over)
        error = sqlite3.OperationalError("disk I/O error")
        error.sqlite_errorcode = sqlite3.SQLITE_IOERR_FSYNC
        raise error

    monkeypatch.setattr(journal_whole, "mark_in_use", failing)
    with pytest.raises(StorageError, match="disk I/O error"):
        open_(tmp_path)
    monkeypatch.undo()
    assert version_in_file(tmp_path / FILE) != 0
    assert await promised(tmp_path) == ballot(1)
