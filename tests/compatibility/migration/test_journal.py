"""Migrating a format 4 journal preserves all its content, and does not hide damage."""

import shutil
import sqlite3
import subprocess
import sys
from contextlib import asynccontextmanager, closing
from functools import reduce
from pathlib import Path

import pytest

from node.common.ports.errors import JournalDamaged, JournalRefused
from node.migrations.first_journal import COPY_NAME, stored_format
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register
from node.protocol.recovery.epochs import MemberState
from node.storage.git.layout import config_of
from node.storage.git.process import GitLimits
from node.storage.git.store import DiskObjects
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.levels import BASE_FORMAT
from node.storage.journal.tables.rows import row_sum
from tests.compatibility.migration.sample import (
    JOURNAL,
    VOTERS,
    open_journal,
    preserved,
    select,
    unpack,
)
from tests.support.marks import needs_seccomp

BUSY = "repository = 'alice/busy'"


@pytest.fixture
def data(tmp_path):
    return unpack(tmp_path)


@asynccontextmanager
async def opened(data):
    journal = open_journal(data)
    try:
        yield journal
    finally:
        await journal.close()


def edit(data, script):
    """Runs an SQL script on the journal, and closes the journal cleanly."""
    with closing(sqlite3.connect(data / JOURNAL)) as db:
        db.create_function("row_sum", -1, row_sum)
        db.executescript(f"{script}; PRAGMA user_version = 0")


async def replayed(journal, name):
    return reduce(
        Register.applied,
        (entry.change for entry in await journal.history(name, 0, 99)),
        Register(name, VOTERS),
    )


async def test_migration_preserves_the_rows_of_the_journal(data):
    before = preserved(data / JOURNAL)
    async with opened(data) as journal:
        assert list(await journal.in_doubt()) == ["alice/doubt"]
        for name, packs in {
            "alice/busy": 2,
            "alice/again": 2,
            "alice/doubt": 2,
            "gitquorum/access": 0,
        }.items():
            register = (await journal.load(name, VOTERS)).register
            assert register.value == (await replayed(journal, name)).value
            assert len(register.packs) == packs
    copy = data / ".journal" / COPY_NAME
    assert preserved(data / JOURNAL) == preserved(copy) == before
    assert stored_format(data / JOURNAL) == BASE_FORMAT
    assert stored_format(copy) == 4
    assert select(copy, "PRAGMA user_version") == [(0,)]
    assert select(data / JOURNAL, "PRAGMA integrity_check") == [("ok",)]


async def test_an_old_git_config_is_replaced_and_not_reported_as_damage(data):
    assert (data / "Alice/Busy.git/config").read_bytes() != config_of(ObjectFormat.SHA1)
    async with opened(data) as journal:
        register = (await journal.load("alice/busy", VOTERS)).register
    store = DiskObjects(data, GitLimits())
    try:
        assert not await store.checker.verify_refs(register)
    finally:
        await store.close()
    assert (data / "Alice/Busy.git/config").read_bytes() == config_of(ObjectFormat.SHA1)


async def test_a_node_that_was_killed_during_shutdown_keeps_its_journal(data, tmp_path):
    with closing(sqlite3.connect(data / JOURNAL)) as db:
        db.execute("PRAGMA user_version = 0")
        killed = shutil.copytree(data, tmp_path / "killed")
    async with opened(killed) as journal:
        assert journal.epochs.member_record.state is MemberState.MEMBER


@pytest.mark.parametrize(
    "damage",
    [
        f"UPDATE registers SET head = CAST(x'ff' AS TEXT) WHERE {BUSY}",
        f"UPDATE refs SET name = 'refs/heads/maim' WHERE {BUSY}",
        f"UPDATE history SET committed_at_ms = 1 WHERE {BUSY} AND version = 2",
        f"DELETE FROM history WHERE {BUSY} AND version = 2",
    ],
)
async def test_a_damaged_repository_stays_damaged_until_it_is_repaired(data, tmp_path, damage):
    async with opened(unpack(tmp_path / "peer")) as peer:
        (entry,) = await peer.history("alice/busy", 1, 1)
        value = await replayed(peer, "alice/busy")
    edit(data, damage)
    async with opened(data) as journal:
        assert (await journal.load("alice/again", VOTERS)).register.exists
        with pytest.raises(JournalDamaged):
            await journal.load("alice/busy", VOTERS)
        await journal.integrity.repair_history(entry)
        assert await journal.integrity.repair_value(await replayed(journal, "alice/busy"))
        assert (await journal.load("alice/busy", VOTERS)).register.value == value.value


@pytest.mark.parametrize(
    "damage",
    [
        f"UPDATE registers SET promised_round = promised_round + 1 WHERE {BUSY}",
        "DELETE FROM accepted WHERE repository = 'alice/doubt'",
        "UPDATE identity SET incarnation = 3",
        "UPDATE identity SET schema = 5",
        "ALTER TABLE refs RENAME COLUMN oid TO oie",
    ],
)
async def test_a_node_rejoins_if_essential_journal_data_is_damaged(data, damage):
    edit(data, damage)
    async with opened(data) as journal:
        assert journal.epochs.member_record.state is MemberState.REJOINING


@pytest.mark.parametrize(
    ("stopped", "aside"),
    [
        ("damaged: refs: main", SetAside(Cause.DAMAGED, "refs: main")),
        ("internal error: KeyError()", SetAside(Cause.INTERNAL_ERROR, "KeyError()")),
        ("version 3: two digests", SetAside(Cause.HISTORY, "version 3: two digests")),
    ],
)
async def test_a_stopped_replica_stays_out_of_service_after_migration(data, stopped, aside):
    columns = (
        "repository, sequence, present, name, head, voters, floor, refs_sum, applied, synced, "
        f"'{stopped}'"
    )
    edit(
        data,
        f"UPDATE registers SET stopped = '{stopped}', value_sum = row_sum('registers value', "
        f"{columns})",
    )
    async with opened(data) as journal:
        assert (await journal.load("alice/busy", VOTERS)).aside == aside


@pytest.mark.parametrize("column", ["present", "in_doubt"])
def test_migration_fails_if_a_repository_has_the_reserved_access_name(data, column):
    edit(data, f"UPDATE registers SET {column} = 1 WHERE repository = 'gitquorum/access'")
    before = (data / JOURNAL).read_bytes()
    with pytest.raises(JournalRefused, match="git clone --mirror"):
        open_journal(data)
    assert (data / JOURNAL).read_bytes() == before


def test_the_journal_of_another_node_is_not_migrated(data):
    with pytest.raises(JournalRefused, match="belongs to node-1"):
        SqliteJournal.open(data, node="node-2", cluster="gitquorum")
    assert select(data / JOURNAL, "SELECT schema FROM identity") == [(4,)]


@needs_seccomp
@pytest.mark.slow
@pytest.mark.long
def test_migration_loses_no_data_if_it_is_killed_or_the_disk_is_full():
    subprocess.run(
        [sys.executable, "-m", "tests.compatibility.migration.steps", "7"],
        cwd=Path(__file__).parents[3],
        check=True,
    )
