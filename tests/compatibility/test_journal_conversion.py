"""The journal of an earlier release is converted in one transaction, or not at all (U6)."""

import asyncio
import shutil
import sqlite3
from contextlib import closing

import pytest

from node.common.ports.errors import MembersChanged, StorageError
from node.migrations.first_journal import stored_format
from node.migrations.rolling_upgrade import obstacle
from node.protocol.levels import INITIAL, LOWEST, Recorded
from node.protocol.model.quorum import VoterSet
from node.protocol.recovery.epochs import MemberState
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.levels import format_of, store_level
from node.storage.journal.schema import has_its_tables
from tests.compatibility.fixtures import LATEST, RELEASES, extract, having
from tests.compatibility.migration.sample import JOURNAL, open_journal, preserved
from tests.longruns.crash import watch

OLDER = [(release, "clean") for release in RELEASES[:-1]] + [
    (release, state)
    for state in ("unfinalized", "listless", "listing")
    for release in having(state)
]
CONVERTED = (INITIAL, Recorded.CONVERSION, MemberState.MEMBER)
"""Such a node takes a higher level only from its peers, or once they are all converted."""


def data_of(release, state, folder):
    extract(release, state, folder)
    return folder / ".gitquorum/node-1/data"


async def reopened(data, **options):
    """Returns the node's levels, what its journal knows about them, and its state as a member."""
    journal = SqliteJournal.open(data, node="node-1", cluster="gitquorum", **options)
    try:
        return journal.levels.current, journal.levels.recorded, journal.epochs.member_record.state
    finally:
        await journal.close()


def read(data, query):
    with closing(sqlite3.connect(data / JOURNAL)) as db:
        return query(db)


@pytest.mark.parametrize(("release", "state"), OLDER)
async def test_a_journal_below_the_lowest_level_is_converted(release, state, tmp_path):
    data = data_of(release, state, tmp_path)
    before = preserved(data / JOURNAL)
    assert "below level" in read(data, obstacle)
    assert await reopened(data) == CONVERTED
    assert await reopened(data) == CONVERTED
    assert read(data, has_its_tables)
    assert preserved(data / JOURNAL) == before
    assert read(data, obstacle) == ""


async def test_a_journal_of_the_lowest_level_stays_at_it(tmp_path):
    data = data_of(LATEST, "clean", tmp_path)
    before = read(data, format_of)
    assert await reopened(data) == (INITIAL, Recorded.LEVEL, MemberState.MEMBER)
    assert read(data, format_of) == before
    assert read(data, obstacle) == ""


async def test_a_node_that_stopped_halfway_through_finalizing_is_converted(tmp_path):
    data = data_of(LATEST, "clean", tmp_path)
    with closing(sqlite3.connect(data / JOURNAL)) as db, db:
        store_level(db, LOWEST - 1)
    assert "has not finished" in read(data, obstacle)
    assert await reopened(data) == CONVERTED


async def test_a_rejoining_node_does_not_choose_its_clusters_level(tmp_path):
    data = data_of(LATEST, "unfinalized", tmp_path)
    levels, recorded, state = await reopened(data, lost="a write is missing")
    assert levels == INITIAL
    assert recorded is not Recorded.LEVEL
    assert state is MemberState.REJOINING
    assert read(data, has_its_tables)


async def test_a_journal_that_is_refused_keeps_its_format(tmp_path):
    data = data_of(LATEST, "unfinalized", tmp_path)
    before = stored_format(data / JOURNAL)
    with pytest.raises(MembersChanged):
        await reopened(data, members=VoterSet.of(["node-1", "node-9"]))
    assert read(data, format_of) == before


@pytest.mark.long
def test_a_kill_or_a_full_disk_at_any_write_leaves_the_old_journal_or_the_new_one(tmp_path):
    def interrupted(fault):
        def start(tell, made_room):
            tell("phase", name="watched")
            try:
                open_journal(data)
            except StorageError as error:
                tell("refused", reason=str(error))

        shutil.rmtree(data, ignore_errors=True)
        shutil.copytree(original / ".journal", data / ".journal")
        return watch.run(start, data, fault)

    original = data_of("bc91165", "clean", tmp_path)
    data = tmp_path / "data"
    before = preserved(original / JOURNAL)
    faults = [
        watch.Fault(kind, call, number)
        for call, count in interrupted(None).points.items()
        for kind in (("kill", "full") if call in watch.NEEDS_ROOM else ("kill",))
        for number in range(1, count + 1)
    ]
    formats = set()
    refusals = []
    for fault in faults:
        seen = interrupted(fault)
        assert seen.fired, fault
        refusals.append(str(seen.told))
        with closing(sqlite3.connect(shutil.copytree(data, tmp_path / "copy") / JOURNAL)) as db:
            formats.add(format_of(db))
            assert has_its_tables(db), fault
        shutil.rmtree(tmp_path / "copy")
        assert asyncio.run(reopened(data)) == CONVERTED, fault
        assert preserved(data / JOURNAL) == before, fault
    assert formats == {10, read(data, format_of)}
    assert any("the journal was not converted" in each for each in refusals)
