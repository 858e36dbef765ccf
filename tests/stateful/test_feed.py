"""The feed omits no change while nodes crash, lose their disks and move repositories under writes.

Each node has readers that store their cursors elsewhere, so a cursor outlives the disk. They are
compared with the journal's acceptor records, and at the end with what the clients were told. The
journals are in memory; ``tests/unit/storage/journal/test_feed.py`` tests SQLite's.
"""

import asyncio
import os
import random
from collections import Counter
from contextlib import suppress

import pytest

from node.common.ports.errors import NodeError
from node.protocol.consensus.acceptor import SnapshotOp
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import RefName
from node.protocol.model.names import RepositoryName
from node.protocol.recovery import snapshot
from node.protocol.recovery.epochs import MemberState
from node.service.cluster.nodes import NodeUpdate
from tests.support.fakes.journal import MemoryJournal
from tests.support.feed_reader import FeedReader
from tests.support.in_process.insides import rows
from tests.support.in_process.moves import node_ids
from tests.support.in_process.runtime import InProcessCluster, simulated
from tests.support.waiting import until

pytestmark = pytest.mark.slow

SEEDS = int(os.environ.get("GITQUORUM_TEST_FEED_SEEDS", "2"))
NAMES = [RepositoryName("alice", f"r{number}") for number in range(4)]
EXPECTED = (
    "acknowledged",
    "arrival",
    "continued after a start",
    "deletion",
    "departure",
    "late commit lost",
    "rejoin",
    "reset",
    "snapshot",
    "subscriber checks",
)


def positions(journal):
    """The oracle reads the acceptor records, and no sequence number."""
    committed = {key: row.record.committed for key, row in rows(journal).items()}
    return {key: position for key, position in committed.items() if position.version}


class Subscriber:
    """Notes what one process is told."""

    def __init__(self, box):
        self.told = set()
        self.told_by_journal = set()
        self.before = positions(box.journal)
        self.is_reset = False
        box.runtime.storage.changes.subscribe(self._changed, self._reset)

    def _changed(self, key, effect):
        self.told.add(key)
        if effect is None:
            self.told_by_journal.add(key)

    def _reset(self):
        self.is_reset = True


class Run:
    def __init__(self, cluster, seed, counts):
        self.cluster = cluster
        self.dice = random.Random(seed)
        self.counts = counts
        self.readers = {
            node: [FeedReader(page, counts) for page in (1, 2, 100)] for node in cluster.nodes
        }
        self.subscribers = {node: Subscriber(cluster[node]) for node in cluster.nodes}
        self.incarnations = dict.fromkeys(cluster.nodes, 1)
        self.acknowledged = {}
        self.pushes = 0

    def live_node(self):
        return self.dice.choice([node for node, box in self.cluster.boxes.items() if box.up])

    async def push(self, name):
        self.pushes += 1
        ref = RefName(f"refs/heads/b{self.pushes}")
        with suppress(NodeError):
            outcome = await self.cluster.push(self.live_node(), self.pushes, ref=ref, name=name)
            if outcome.kind is OutcomeKind.COMMITTED:
                self.counts["acknowledged"] += 1
                self.acknowledged[name.key] = outcome.position.version

    async def keep_pushing(self):
        """A push that a crash has interrupted may never return."""
        while True:
            await asyncio.sleep(self.dice.uniform(0.2, 1.5))
            with suppress(TimeoutError):
                async with asyncio.timeout(3):
                    await self.push(self.dice.choice(NAMES[1:]))

    async def keep_reading(self):
        while True:
            await asyncio.sleep(self.dice.uniform(0, 0.5))
            node = self.live_node()
            reader = self.dice.choice(self.readers[node])
            await self.read(node, reader, is_whole=self.dice.random() < 0.5)

    async def read(self, node, reader, *, is_whole):
        """The journal in memory never suspends a read, so nothing changes meanwhile."""
        journal = self.cluster[node].journal
        if self.incarnations[node] != journal.identity.incarnation:
            self.incarnations[node] = journal.identity.incarnation
            self.excuse_resets(node)
        flush = self.dice.random() < 0.2
        if is_whole:
            await reader.read_all(journal.feed, flush=flush)
            assert reader.positions == positions(journal), f"omission on {node}"
            self.counts["comparisons"] += 1
        else:
            await reader.read_page(journal.feed, flush=flush)

    def excuse_resets(self, node):
        for reader in self.readers[node]:
            reader.may_be_reset = True

    async def check_subscribers(self):
        now = {node: positions(self.cluster[node].journal) for node in self.subscribers}
        await asyncio.sleep(1.5)
        for node, subscriber in self.subscribers.items():
            changed = {key for key, _ in subscriber.before.items() ^ now[node].items()}
            if not subscriber.is_reset:
                assert changed <= subscriber.told, f"omission for the jobs of {node}"
                left = subscriber.before.keys() - now[node].keys()
                assert left <= subscriber.told_by_journal, f"departure omitted on {node}"
                self.counts["subscriber checks"] += len(changed)
            subscriber.before = positions(self.cluster[node].journal)
            subscriber.told = {key for key in subscriber.told if self.is_queued(node, key)}
            subscriber.told_by_journal.clear()
            subscriber.is_reset = False

    def is_queued(self, node, key):
        """Such a commit has been announced, but the oracle does not see it yet."""
        return any(write.repository == key for write in self.cluster[node].journal._queue)

    async def start(self, box):
        await box.start()
        self.subscribers[box.node] = Subscriber(box)

    async def crash(self, box):
        await until(lambda: any(write.later for write in box.journal._queue), 120, 0.05)
        self.counts["late commit lost"] += 1
        await box.crash()
        await asyncio.sleep(self.dice.uniform(0, 3))
        await self.start(box)

    async def fall_behind(self, box):
        await box.crash()
        for name in NAMES[1:] * (snapshot.FAR + 2):
            await self.push(name)
        await self.start(box)

    async def wipe(self, box):
        await self._replace_disk(box, None)

    async def roll_back(self, box):
        await box.crash()
        old = box.copy_disk()
        await self.start(box)
        writes = box.journal.epochs.epoch.writes
        await until(lambda: box.journal.epochs.epoch.writes > writes + 3, 120, 0.05)
        await asyncio.sleep(3)
        await self._replace_disk(box, old)

    async def _replace_disk(self, box, old):
        before = box.journal.identity.incarnation
        await box.crash()
        box.wipe()
        if old:
            box.journal, box.store = old
        self.excuse_resets(box.node)
        await self.start(box)
        await until(lambda: box.journal.identity.incarnation > before, 120, 0.05)
        await until(lambda: not box.journal.epochs.unrestored, 120, 0.05)
        assert box.journal.epochs.member_record.state is MemberState.MEMBER
        self.counts["rejoin"] += 1

    async def move(self, box):
        for draining in (True, False):
            before = {node: positions(self.cluster[node].journal) for node in self.cluster.nodes}
            await box.service.nodes.update("operator", box.node, NodeUpdate(draining=draining))
            await asyncio.sleep(2)
            await self.cluster.rebalanced(box.node)
            for node, held in before.items():
                now = positions(self.cluster[node].journal)
                self.counts["departure"] += len(held.keys() - now.keys())
                self.counts["arrival"] += len(now.keys() - held.keys())
            await self.check_subscribers()

    async def delete(self, box):
        assert (await self.cluster.delete(box.node, NAMES[0])).kind is OutcomeKind.COMMITTED
        self.counts["deletion"] += 1
        await asyncio.sleep(2)
        assert (await self.cluster.create(box.node, NAMES[0])).kind is OutcomeKind.COMMITTED

    async def inject_faults(self):
        faults = [self.crash, self.fall_behind, self.wipe, self.roll_back, self.move, self.delete]
        self.dice.shuffle(faults)
        for fault in faults:
            # Only a voter of a repository that gets pushes has queued commits.
            voters = self.cluster[self.live_node()].runtime.nodes.place(NAMES[1].key)
            await fault(self.cluster[self.dice.choice(voters)])
            await asyncio.sleep(self.dice.uniform(3, 6))
            await self.check_subscribers()

    async def check_acknowledged(self):
        await self.cluster.settle(5)
        for node, readers in self.readers.items():
            for reader in readers:
                await self.read(node, reader, is_whole=True)
        for key, version in self.acknowledged.items():
            for node in self.cluster[self.live_node()].runtime.nodes.place(key):
                assert all(each.positions[key].version >= version for each in self.readers[node])


@pytest.mark.parametrize("seed", range(SEEDS))
@simulated
async def test_the_feed_omits_no_change(seed, monkeypatch):
    counts = Counter()
    commit = MemoryJournal._commit

    def counting(journal, row, op, entry):
        counts["snapshot"] += isinstance(op, SnapshotOp)
        commit(journal, row, op, entry)

    monkeypatch.setattr(MemoryJournal, "_commit", counting)
    monkeypatch.setattr(snapshot, "FAR", 2)
    async with InProcessCluster(node_ids(4), replicas=3) as cluster:
        run = Run(cluster, seed, counts)
        for name in NAMES:
            assert (await cluster.create(name=name)).kind is OutcomeKind.COMMITTED
        async with asyncio.TaskGroup() as group:
            clients = [group.create_task(each()) for each in (run.keep_pushing, run.keep_reading)]
            await run.inject_faults()
            for client in clients:
                client.cancel()
        await run.check_acknowledged()
    assert [event for event in EXPECTED if not counts[event]] == []
