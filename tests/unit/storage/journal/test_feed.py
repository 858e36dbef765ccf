"""The feed on real SQLite files. ``tests/stateful/test_feed.py`` tests it in a cluster."""

import asyncio
import os
import random
import shutil
from collections import Counter
from contextlib import asynccontextmanager

import pytest

from node.common.ports.journal import FeedCursor
from node.protocol.consensus.acceptor import SnapshotOp, WriteVerdict
from node.protocol.levels import Levels
from node.protocol.messages import HistoryEntry, Moved
from node.protocol.model.ids import RepoId
from node.protocol.model.register import Register
from node.protocol.recovery.hash_tree import HashTree, Leaf
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.tables import timelines
from tests.support.feed_reader import FeedReader
from tests.support.in_process.insides import damage
from tests.support.values.journal import ME, MEMBERS, OTHERS, commit, create, delete, update

KEYS = [RepoId(f"o/r{number}") for number in range(5)]
SEEDS = int(os.environ.get("GITQUORUM_TEST_FEED_SEEDS", "2"))
STEPS = 150


class Machine:
    """A journal, and a model of it that knows nothing of sequence numbers."""

    def __init__(self, folder):
        self.counts = Counter()
        self.readers = [FeedReader(page, self.counts) for page in (1, 2, 100)]
        self.histories = {}
        """The changes of each repository that the journal has written."""
        self._folder = folder
        self._disks = 0
        self._txns = 0
        self._old_disks = []
        self._open(self._new_disk())

    @property
    def feed(self):
        return self.journal.feed

    def _new_disk(self):
        self._disks += 1
        disk = self._folder / str(self._disks)
        disk.mkdir()
        return disk

    def _open(self, disk):
        self._disk = disk
        self.journal = SqliteJournal.open(disk, node=ME, cluster="test", linger_s=3600)

    def _copy_of(self, disk):
        return shutil.copytree(disk, self._new_disk(), dirs_exist_ok=True)

    async def _switch_to(self, disk):
        await self.journal.close()
        self._open(disk)

    def excuse_resets(self):
        for reader in self.readers:
            reader.may_be_reset = True

    def next_change(self, key):
        self._txns += 1
        txn = f"t-{self._txns}"
        history = self.histories.get(key, ())
        if not history:
            return create(txn, repository=key)
        if not self._register(key).exists:
            return create(txn, history[-1].position, key)
        return update(history[-1], txn)

    def _note(self, change):
        self.histories[change.repository] = (*self.histories.get(change.repository, ()), change)
        return change

    def _register(self, key):
        register = Register(key, MEMBERS)
        for change in self.histories[key]:
            register = register.applied(change)
        return register

    async def _write(self, op):
        verdict, _ = await self.journal.write(op, at_ms=1)
        assert verdict is WriteVerdict.DONE

    async def commit(self, key):
        await self._write(commit(self._note(self.next_change(key))))

    async def commit_late(self, key):
        written = self.journal.write(commit(self._note(self.next_change(key))), at_ms=1, later=True)
        await self.check(self.readers[-1])
        assert written.done()

    async def snapshot(self, key):
        last = [self._note(self.next_change(key)) for _ in range(3)][-1]
        await self._write(SnapshotOp(key, last, self._register(key)))

    async def delete(self, key):
        await self.commit(key)
        await self._write(commit(self._note(delete(self.histories[key][-1], f"d-{self._txns}"))))

    async def depart(self, key):
        await self.commit(key)
        assert await self.journal.depart(key, Moved(self.histories.pop(key)[-1].position, OTHERS))

    async def forget(self, key):
        self.histories.pop(key, None)
        await self.journal.epochs.forget(key)
        self.excuse_resets()

    async def repair_value(self, key):
        await self.commit(key)
        await damage(self.journal, "UPDATE registers SET sequence = 0 WHERE repository = ?", key)
        await self.readers[0].read_all(self.feed)
        assert await self.journal.integrity.repair_value(self._register(key))
        self.excuse_resets()

    async def repair_history(self, key):
        """The newest row is lost, and another repository takes its number."""
        await self.commit(key)
        await damage(self.journal, "DELETE FROM history WHERE sequence = ?", self.journal.sequence)
        await self.commit(KEYS[KEYS.index(key) - 1])
        await self.journal.integrity.repair_history(HistoryEntry(self.histories[key][-1], None, 1))
        self.excuse_resets()

    async def restart(self, key=None):
        await self._switch_to(self._disk)

    async def crash(self, key):
        """The process is killed while a commit is queued."""
        await self.journal.flush()
        written = self.journal.write(commit(self.next_change(key)), at_ms=1, later=True)
        await self.readers[0].read_page(self.feed, flush=False)
        disk = self._copy_of(self._disk)
        assert not written.done()
        await self._switch_to(disk)

    async def copy_disk(self, key=None):
        await self.journal.flush()
        self._old_disks.append((self._copy_of(self._disk), dict(self.histories)))

    async def roll_back(self, key=None):
        """No peer notices it, so the incarnation stays the same."""
        disk, histories = self._old_disks[-1]
        await self._switch_to(self._copy_of(disk))
        self.histories = dict(histories)
        self.excuse_resets()

    async def wipe(self, key):
        await self._switch_to(self._new_disk())
        self.histories = {}
        self.excuse_resets()

    async def check(self, reader):
        listed = await reader.read_all(self.feed)
        positions = {key: history[-1].position for key, history in self.histories.items()}
        assert reader.positions == positions
        assert len(listed) == len(set(listed))
        return listed


@asynccontextmanager
async def running(folder):
    machine = Machine(folder)
    try:
        yield machine
    finally:
        await machine.journal.close()


@pytest.fixture
async def machine(tmp_path):
    """Every reader has read the first commit of every repository."""
    async with running(tmp_path) as machine:
        for key in KEYS:
            await machine.commit(key)
        for reader in machine.readers:
            await machine.check(reader)
        yield machine


WEIGHTS = {
    Machine.commit: 12,
    Machine.commit_late: 2,
    Machine.snapshot: 3,
    Machine.delete: 2,
    Machine.depart: 3,
    Machine.restart: 2,
    Machine.crash: 2,
    Machine.copy_disk: 3,
    Machine.roll_back: 2,
    Machine.forget: 1,
    Machine.repair_value: 1,
    Machine.repair_history: 1,
    Machine.wipe: 1,
}


@pytest.mark.parametrize("seed", range(SEEDS))
async def test_a_reader_with_a_stored_cursor_misses_no_change(tmp_path, seed):
    dice = random.Random(seed)
    steps = [*WEIGHTS, *dice.choices(list(WEIGHTS), list(WEIGHTS.values()), k=STEPS)]
    dice.shuffle(steps)
    async with running(tmp_path) as machine:
        if seed % 2:
            await machine.journal.levels.raise_to(Levels(10, 10, 10, 10))
        await machine.copy_disk()
        for step in steps:
            await step(machine, dice.choice(KEYS))
            reader = dice.choice(machine.readers)
            if dice.random() < 0.5:
                await reader.read_page(machine.feed)
            else:
                await machine.check(reader)
    assert machine.counts["reset"]
    assert machine.counts["continued after a start"]


async def test_a_reader_gets_only_what_has_changed_even_after_several_starts(machine):
    await machine.commit(KEYS[1])
    await machine.restart()
    await machine.crash(KEYS[2])
    await machine.depart(KEYS[3])
    await machine.commit(KEYS[1])
    assert await machine.check(machine.readers[1]) == [KEYS[3], KEYS[1]]


async def test_a_rollback_resets_a_reader_that_had_not_reached_the_lost_changes(machine):
    """The lost change had moved its repository from before the cursor to behind it."""
    reader = FeedReader(2, machine.counts)
    await machine.copy_disk()
    await machine.commit(KEYS[0])
    await reader.read_page(machine.feed)
    await machine.roll_back()
    reader.may_be_reset = True
    assert await machine.check(reader) == KEYS


async def test_a_rollback_does_not_reset_a_reader_that_has_seen_nothing_of_it(machine):
    await machine.copy_disk()
    await machine.commit(KEYS[0])
    await machine.roll_back()
    assert await machine.check(machine.readers[0]) == []


async def test_a_start_of_an_earlier_release_resets_the_readers(machine, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(timelines, "begin_next", lambda db: None)
        await machine.restart()
    await machine.restart()
    assert (await machine.feed.read(machine.readers[0].cursor, 9)).is_reset


async def test_a_damaged_record_of_timelines_resets_the_readers(machine):
    await damage(machine.journal, "UPDATE followed SET journal = replace(journal, 'ded', 'det')")
    await machine.restart()
    assert (await machine.feed.read(machine.readers[0].cursor, 9)).is_reset


async def test_a_cursor_survives_a_limited_number_of_starts(machine, monkeypatch):
    monkeypatch.setattr(timelines, "ENDED_MAX", 1)
    cursor = machine.readers[0].cursor
    await machine.restart()
    assert not (await machine.feed.read(cursor, 9)).is_reset
    await machine.restart()
    assert (await machine.feed.read(cursor, 9)).is_reset


async def test_a_cursor_from_beyond_the_journal_is_reset(machine):
    page = await machine.feed.read(FeedCursor(machine.feed.head.timeline, 99, 99), 9)
    assert page.is_reset
    assert [row.repository for row in page.rows] == KEYS


async def test_a_damaged_number_does_not_hide_later_changes(machine):
    reader = machine.readers[0]
    await machine.commit(KEYS[0])
    await damage(machine.journal, "UPDATE registers SET sequence = 999 WHERE sequence = 6")
    await machine.check(reader)
    await machine.commit(KEYS[1])
    assert KEYS[1] in await machine.check(reader)


async def test_a_waiting_reader_wakes_when_a_commit_is_written_and_causes_no_write(machine):
    cursor = machine.feed.head
    commits = machine.journal.commits
    waiting = asyncio.create_task(machine.feed.wait(cursor))
    written = machine.journal.write(commit(machine.next_change(KEYS[0])), at_ms=1, later=True)
    assert (await machine.feed.read(cursor, 9, flush=False)).rows == ()
    await asyncio.sleep(0.01)
    assert not waiting.done()
    assert machine.journal.commits == commits

    await asyncio.gather(machine.journal.flush(), written)
    await asyncio.wait_for(waiting, 10)


async def test_a_waiting_reader_wakes_for_a_reset(machine):
    waiting = asyncio.create_task(machine.feed.wait(machine.feed.head))
    await asyncio.sleep(0)
    await machine.journal.integrity.reindex()
    await asyncio.wait_for(waiting, 10)


async def test_the_hash_tree_sees_a_change_that_reuses_a_forgotten_number(machine):
    async def grown():
        root, _ = await asyncio.gather(machine.journal.tree.grow(99), machine.journal.flush())
        return root

    await grown()
    await machine.forget(KEYS[-1])
    await machine.commit(KEYS[0])
    leaves = [Leaf(key, history[-1].position) for key, history in machine.histories.items()]
    assert await grown() == HashTree(leaves).hash()
