"""A node that already has data must never bootstrap a new cluster, even if it is killed while
recovering its journal."""

import asyncio
import shutil
import sqlite3
from contextlib import closing
from functools import partial

import pytest

from node.migrations.journals_moved_aside import sound_journals
from node.protocol.recovery.epochs import MemberState
from node.storage.journal.journal import SqliteJournal
from tests.longruns.crash import watch
from tests.support.values.journal import ME, commit, create

FILE = ".journal/journal.sqlite"


def open_(data):
    return SqliteJournal.open(data, node=ME, cluster="test")


async def state(data):
    journal = open_(data)
    await journal.close()
    return journal.epochs.member_record.state


@pytest.fixture
def data(tmp_path):
    """Returns the data directory of a killed member.
    It contains one repository, which exists only in the journal."""

    async def run():
        journal = open_(tmp_path / "running")
        await journal.epochs.found([journal.identity.journal], 1)
        await journal.write(commit(create()), at_ms=1)
        shutil.copytree(tmp_path / "running", tmp_path / "data")
        await journal.close()

    asyncio.run(run())
    return tmp_path / "data"


def replace_by_blank(data, kept):
    kept.mkdir()
    for path in list(data.glob(f"{FILE}*")):
        path.rename(kept / path.name)
    with closing(sqlite3.connect(data / FILE)) as db:
        db.execute("PRAGMA journal_mode = WAL")


@pytest.mark.parametrize(
    "trace", ["alice/project.git", ".rescued/alice--project.git-17", ".journal/damaged-1"]
)
async def test_an_empty_journal_in_a_used_directory_makes_the_node_rejoin(data, trace):
    replace_by_blank(data, data.parent / "elsewhere")
    (data / trace).mkdir(parents=True)
    assert await state(data) is MemberState.REJOINING


async def test_a_node_is_still_new_if_it_was_killed_during_its_first_start(data):
    replace_by_blank(data, data.parent / "elsewhere")
    assert await state(data) is MemberState.NEW


async def test_doctor_lists_an_intact_old_journal_until_the_node_rejoins(data):
    replace_by_blank(data, data / ".journal/damaged-1")
    (data / ".journal/damaged-2").mkdir()
    (data / ".journal/damaged-2/journal.sqlite").write_bytes(b"garbage")
    (check,) = sound_journals(data)
    assert "damaged-1 has a sound journal (repositories: 1)" in check.detail
    journal = open_(data)
    assert "gitquorum doctor" in journal.epochs.member_record.reason
    assert sound_journals(data) == [check]
    await journal.epochs.clear_rejoining(2, (), 2)
    await journal.close()
    assert sound_journals(data) == []


def recover(data, tell, made_room):
    tell("phase", name="watched")
    open_(data)


@pytest.mark.slow
@pytest.mark.long
def test_a_node_rejoins_after_being_killed_at_any_step_of_journal_recovery(data):
    damaged = b"X" + (data / FILE).read_bytes()[1:]
    log = (data / f"{FILE}-wal").read_bytes()
    (data / FILE).write_bytes(damaged)
    copy = data.with_name("copy")

    def run(fault):
        shutil.copytree(data, copy)
        seen = watch.run(partial(recover, copy), copy, fault)
        assert seen.code == (-9 if fault else 0), (fault, seen.told)
        assert bool(seen.fired) == bool(fault), (fault, seen.told)
        assert asyncio.run(state(copy)) is MemberState.REJOINING, fault
        (kept,) = (
            path
            for path in copy.glob(".journal/damaged-*/journal.sqlite")
            if path.read_bytes() == damaged
        )
        assert kept.with_name("journal.sqlite-wal").read_bytes() == log, fault
        shutil.rmtree(copy)
        return seen.points

    points = run(None)
    assert points.total() > 50
    for call, count in points.items():
        for number in range(1, count + 1):
            run(watch.Fault("kill", call, number))
