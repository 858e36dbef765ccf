"""Tests the journal's hash tree, bookmarks and seal.
The seal lets a node skip its startup checks."""

import asyncio
import sqlite3
import threading
from collections.abc import AsyncIterator
from contextlib import closing, suppress
from pathlib import Path

import pytest

from node.common.ports.anti_entropy import Bookmark
from node.common.ports.errors import DamagedPart, JournalDamaged, StorageError
from node.protocol.messages import Summary
from node.protocol.model.ids import Digest, Position, RepoId
from node.protocol.recovery.hash_tree import HashTree, Leaf
from node.storage.journal.integrity import verify
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME
from node.storage.journal.startup.clean_shutdown import is_sealed, seal
from tests.support.in_process.insides import damage
from tests.support.values.journal import ME, MEMBERS, commit, create, point, update

CREATIONS = [create(f"t-{number}", repository=RepoId(f"o/r{number}")) for number in range(60)]
FIRST = CREATIONS[0]
MODEL = [Leaf(change.repository, change.position) for change in CREATIONS]


def opened(data_dir: Path) -> SqliteJournal:
    return SqliteJournal.open(data_dir, node=ME, cluster="test", linger_s=0.01)


@pytest.fixture
async def journal(tmp_path: Path) -> AsyncIterator[SqliteJournal]:
    journal = opened(tmp_path)
    await asyncio.gather(*(journal.write(commit(change), at_ms=1) for change in CREATIONS))
    yield journal
    await journal.close()


async def grown(journal: SqliteJournal) -> str:
    while (root := await journal.tree.grow(16)) is None:
        pass
    return root


async def test_the_stored_tree_matches_an_in_memory_tree_after_changes_and_a_restart(
    journal: SqliteJournal, tmp_path: Path
) -> None:
    model = HashTree(MODEL)
    assert await grown(journal) == model.hash()
    pushed = update(FIRST, "t-push", point())
    await journal.write(commit(pushed), at_ms=1)
    await journal.close()
    model.put(pushed.repository, pushed.position)
    again = opened(tmp_path)
    prefixes = ["", *"0123456789abcdef", "00", "ffff"]
    try:
        assert await again.tree.grow(2) == model.hash(), "only the change is read"
        assert await again.tree.subtrees(prefixes) == [model.subtree(prefix) for prefix in prefixes]
        theirs = [HashTree(MODEL).subtree(prefix) for prefix in prefixes]
        assert await again.tree.compare(theirs) == [model.compare(subtree) for subtree in theirs]
    finally:
        await again.close()


@pytest.mark.parametrize(
    "sql",
    [
        "UPDATE tree_leaves SET version = 9 WHERE repository = 'o/r7'",
        "DELETE FROM tree_leaves WHERE repository = 'o/r7'",
        "UPDATE tree_sums SET total = x'01' WHERE prefix = ''",
        "UPDATE tree_sums SET leaves = leaves + 1 WHERE length(prefix) = 1",
    ],
)
async def test_a_damaged_hash_tree_is_rebuilt_after_a_query_detects_the_damage(
    journal: SqliteJournal, sql: str
) -> None:
    root = await grown(journal)
    prefixes = ["", *"0123456789abcdef"]
    await damage(journal, sql)
    with pytest.raises(StorageError, match="hash tree is damaged"):
        await journal.tree.subtrees(prefixes)
    assert await grown(journal) == root
    assert await journal.tree.subtrees(prefixes) == [
        HashTree(MODEL).subtree(prefix) for prefix in prefixes
    ]


async def test_the_tree_forgets_repositories_dropped_by_a_rejoin(journal: SqliteJournal) -> None:
    await grown(journal)
    await journal.epochs.forget(FIRST.repository)
    await journal.epochs.clear_rejoining(2, (), 1)
    assert await grown(journal) == HashTree(MODEL[1:]).hash()


async def test_a_damaged_bookmark_counts_as_absent(journal: SqliteJournal) -> None:
    await journal.followed.keep(ME, Bookmark("theirs", 1, 7))
    assert await journal.followed.bookmark(ME) == ("theirs", 1, 7)
    await damage(journal, "UPDATE followed SET sequence = 71")
    assert await journal.followed.bookmark(ME) == Bookmark()


async def test_a_position_counts_as_missing_if_it_is_newer_divergent_or_unknown(
    journal: SqliteJournal,
) -> None:
    other = Digest("f" * 64)
    lacked = [Summary(FIRST.repository, Position(version, other)) for version in (1, 2)]
    lacked.append(Summary(RepoId("o/new"), FIRST.position))
    had = [Summary(FIRST.repository, FIRST.position), Summary(FIRST.repository, Position(0, other))]
    assert await journal.followed.lacking([*had, *lacked]) == lacked


@pytest.mark.parametrize("rot", ["promised_round = 7", "repository = 'o/s0'"])
async def test_a_corrupt_record_in_a_sealed_file_is_never_trusted(
    journal: SqliteJournal, tmp_path: Path, rot: str
) -> None:
    """A row with a corrupted key must not be treated as absent, or the node would forget a promise
    (R4)."""
    await journal.close()
    file = tmp_path / FOLDER_NAME / FILE_NAME
    with closing(sqlite3.connect(file)) as db, db:
        db.execute(f"UPDATE registers SET {rot} WHERE repository = 'o/r0'")
    seal(file)
    again = opened(tmp_path)
    try:
        assert again.integrity.untouched
        with suppress(JournalDamaged):
            await again.load(FIRST.repository, MEMBERS)
        assert [found.part for found in again.damages] == [DamagedPart.RECORD]
    finally:
        await again.close()
    last = opened(tmp_path)
    await last.close()
    assert not last.integrity.untouched, "a journal with known damage is not sealed"


async def test_shutdown_interrupts_a_scrub_query_and_seals_the_journal(
    journal: SqliteJournal, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With a million repositories, the scrub's query takes minutes.
    Without a seal, the startup check would take as long."""
    begun = threading.Event()
    ended = threading.Event()

    def long_check(db: sqlite3.Connection, *limits: float) -> str:
        db.execute("SELECT * FROM registers").fetchall()
        begun.set()
        with suppress(sqlite3.OperationalError):
            db.execute(
                "WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 1e8) "
                "SELECT MAX(i) FROM n"
            )
            ended.set()
        return "page 7 is never used"  # SQLite skips pages when it is interrupted

    monkeypatch.setattr(verify, "verify_database", long_check)
    check = asyncio.create_task(journal.integrity.verify_database(0.0))
    await asyncio.to_thread(begun.wait, 60)
    await journal.close()
    assert is_sealed(tmp_path / FOLDER_NAME / FILE_NAME)
    for question in (check, journal.integrity.keys("", 1)):
        with pytest.raises(StorageError, match="closed"):
            await question
    assert not ended.is_set()
