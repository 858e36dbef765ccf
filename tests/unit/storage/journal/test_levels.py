"""The journal's format changes with the cluster level, in a single transaction (U3)."""

import signal
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

from node.migrations.rolling_upgrade import obstacle
from node.protocol.levels import FINAL, HIGHEST, INITIAL, LOWEST, Levels, Recorded
from node.protocol.recovery.epochs import MemberState
from node.storage.journal import levels
from node.storage.journal.journal import SqliteJournal
from tests.support.journal_sql import sql

KILLED_AT_COMMIT = """
import os, signal, sqlite3, sys
from node.protocol.levels import FINAL
from node.storage.journal import levels
db = sqlite3.connect(sys.argv[1], isolation_level=None)
db.execute("PRAGMA cache_size = 1")
db.execute("BEGIN IMMEDIATE")
levels.write_levels(db, FINAL)
os.kill(os.getpid(), signal.SIGKILL)
"""


async def reopened(folder, *raised):
    journal = SqliteJournal.open(folder, node="node-1", cluster="test")
    try:
        for each in raised:
            await journal.levels.raise_to(each)
        assert journal.epochs.member_record.state is MemberState.NEW, "it was taken for damaged"
        return journal.levels.current
    finally:
        await journal.close()


async def test_preparing_for_a_higher_level_upgrades_the_journal_format(tmp_path):
    assert await reopened(tmp_path, INITIAL) == INITIAL
    assert sql(tmp_path, "SELECT schema FROM identity") == [(21,)]
    assert await reopened(tmp_path, Levels(10, 10)) == Levels(10, 10, 9, 9)
    assert sql(tmp_path, "SELECT schema FROM identity") == [(max(levels.FORMATS),)]
    assert await reopened(tmp_path) == Levels(10, 10, 10, 9)
    assert await reopened(tmp_path, FINAL, INITIAL) == FINAL
    assert await reopened(tmp_path) == FINAL


async def test_a_kill_before_the_commit_leaves_the_old_format(tmp_path):
    await reopened(tmp_path)
    command = [sys.executable, "-c", KILLED_AT_COMMIT, tmp_path / ".journal/journal.sqlite"]
    assert subprocess.call(command) == -signal.SIGKILL  # noqa: ASYNC221
    assert await reopened(tmp_path) == INITIAL
    assert await reopened(tmp_path, FINAL) == FINAL


async def test_a_damaged_cluster_level_falls_back_to_the_lowest(tmp_path):
    await reopened(tmp_path, FINAL)
    sql(tmp_path, "UPDATE level SET active = 66")
    assert (await reopened(tmp_path)).active == LOWEST
    await reopened(tmp_path, FINAL)
    assert await reopened(tmp_path) == FINAL


async def test_a_migration_runs_only_if_the_journal_is_prepared_for_the_required_level(
    tmp_path, monkeypatch
):
    prepared = tmp_path / "prepared"
    unprepared = tmp_path / "unprepared"
    prepared.mkdir(), unprepared.mkdir()
    await reopened(prepared, FINAL)
    await reopened(unprepared)
    monkeypatch.setitem(
        levels.FORMATS,
        99,
        levels.FormatChange(HIGHEST, ("CREATE TABLE more (one INTEGER) STRICT",)),
    )
    assert [await reopened(folder) for folder in (prepared, prepared, unprepared)] == [
        FINAL,
        FINAL,
        INITIAL,
    ]
    assert sql(prepared, "SELECT schema, (SELECT count(*) FROM more) FROM identity") == [(99, 0)]
    assert sql(unprepared, "SELECT schema FROM identity") == [(21,)]


async def recorded(folder):
    journal = SqliteJournal.open(folder, node="node-1", cluster="test")
    await journal.close()
    return journal.levels.recorded


@pytest.mark.parametrize(("number", "reason"), [(20, "below level"), (21, "not finished")])
async def test_a_journal_of_level_8_knows_no_level_until_it_has_learned_one(
    tmp_path, number, reason
):
    """Release 0.10.0 has raised the format when it began to finalize."""
    assert await recorded(tmp_path) is Recorded.NOTHING
    with closing(sqlite3.connect(tmp_path / ".journal/journal.sqlite")) as db, db:
        levels.set_format(db, number)
        levels.store_level(db, 8)
        assert reason in obstacle(db)

    assert await reopened(tmp_path) == INITIAL
    assert sql(tmp_path, "SELECT schema FROM identity") == [(21,)]
    assert await recorded(tmp_path) is Recorded.CONVERSION
    assert await reopened(tmp_path, INITIAL) == INITIAL
    assert await recorded(tmp_path) is Recorded.LEVEL
