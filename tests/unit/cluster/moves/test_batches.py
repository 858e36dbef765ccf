"""Small repositories are moved, caught up and restored together, and the rebalancer reads only
what has changed."""

import asyncio
from collections import Counter, defaultdict
from contextlib import contextmanager
from itertools import pairwise
from unittest.mock import patch

import pytest

from node.cluster.membership import restorer
from node.cluster.moves import census, ranges, rebalancer
from node.cluster.peers.peers import Peers
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import AcceptorRecords, CheckCopy, Commit, History, MakeCopy, Prepare
from node.protocol.model.names import RepositoryName
from node.protocol.reports import Progress
from tests.support.fakes.fakes import LATENCY_S
from tests.support.in_process.lost_disks import lose_disk, restored
from tests.support.in_process.moves import Placed
from tests.support.in_process.runtime import A, B, C, simulated

NAMES = [RepositoryName("acme", f"r{number:02}") for number in range(40)]


async def fill(cluster):
    for name in NAMES:
        assert (await cluster.create(A, name)).kind is OutcomeKind.COMMITTED
    await cluster.settle(5)


async def push_to_all(cluster):
    pushes = (cluster.push(A, 1, name=name, content=name.key.encode()) for name in NAMES)
    assert {outcome.kind for outcome in await asyncio.gather(*pushes)} == {OutcomeKind.COMMITTED}


@contextmanager
def counted_requests():
    """Counts the round trips about ``NAMES`` by kind."""
    count = Counter()
    request, query_batch = Peers.request, Peers.query_batch

    def note(message):
        count[type(message)] += getattr(message, "repository", "").startswith("acme/")

    def one(self, to, message, **options):
        note(message)
        return request(self, to, message, **options)

    def many(self, to, queries, **options):
        note(next(iter(queries)))
        return query_batch(self, to, queries, **options)

    with patch.object(Peers, "request", one), patch.object(Peers, "query_batch", many):
        yield count


def on(cluster, node):
    return [name for name in NAMES if node in cluster.voters(name).nodes]


@pytest.mark.slow
@simulated
async def test_moves_share_their_requests():
    async with Placed(3) as cluster:
        await fill(cluster)
        await push_to_all(cluster)
        await cluster.settle(5)
        with counted_requests() as requests:
            new = await cluster.add_node()
            await cluster.rebalanced()
        moved = len(on(cluster, new))
        assert moved > 20
        assert all(cluster.holders(name) == set(cluster.voters(name).nodes) for name in NAMES)
        # Alone, a move takes one, five and two of these.
        assert 0 < requests[MakeCopy] < moved / 2
        assert 0 < requests[CheckCopy] < 2 * moved
        assert 0 < requests[History] < moved


@pytest.mark.slow
@simulated
async def test_a_repository_that_cannot_be_copied_holds_up_no_other(monkeypatch):
    monkeypatch.setattr("node.cluster.moves.rebalancer.BATCH", 4)
    async with Placed(4) as cluster:
        await fill(cluster)
        leaver = cluster.nodes[3]
        stuck, *_ = on(cluster, leaver)
        lost = cluster.lose(lambda _, to, it: type(it) is History and it.repository == stuck.key)
        await cluster.drain(leaver)
        await cluster.settle(20)
        assert lost
        assert on(cluster, leaver) == [stuck]
        cluster.heal()
        await cluster.rebalanced()
        assert on(cluster, leaver) == []


@pytest.mark.slow
@simulated
async def test_a_batch_is_followed_by_a_pause_while_clients_write(monkeypatch):
    monkeypatch.setattr(rebalancer, "BATCH_BESIDE_CLIENTS", 1)
    async with Placed(3) as cluster:
        await fill(cluster)
        for box in cluster.boxes.values():
            box.runtime.activity.transfers.clients_wait = lambda: True
        copy_s = 0.5
        asked_at = []

        def slow_copies(sender, _, message):
            if type(message) is not MakeCopy or not message.repository.startswith("acme/"):
                return LATENCY_S
            if sender == A:
                asked_at.append(asyncio.get_running_loop().time())
            return copy_s

        cluster.network.rule = slow_copies
        await cluster.add_node()
        await cluster.wait_for(lambda: len(asked_at) > 3)
        assert min(later - earlier for earlier, later in pairwise(asked_at)) >= 2 * copy_s


@pytest.mark.slow
@simulated
async def test_no_voter_takes_over_from_one_that_is_still_moving(monkeypatch):
    monkeypatch.setattr(rebalancer, "BATCH", 1)
    monkeypatch.setattr(rebalancer, "SMALL_AT_ONCE", 1)
    monkeypatch.setattr(rebalancer, "STEP_IN_S", 4.0)
    monkeypatch.setattr(census, "STEP_IN_S", 4.0)
    async with Placed(4) as cluster:
        await fill(cluster)
        askers = defaultdict(set)

        def slow_copies(sender, _, message):
            if type(message) is not MakeCopy or not message.repository.startswith("acme/"):
                return LATENCY_S
            askers[message.repository].add(sender)
            return 1.0 if sender == A else LATENCY_S

        cluster.network.rule = slow_copies
        await cluster.drain(cluster.nodes[3])
        await cluster.rebalanced()
        assert sum(A in each for each in askers.values()) > census.STEP_IN_S + 1
        assert {len(each) for each in askers.values()} == {1}


@pytest.mark.slow
@simulated
async def test_a_repository_that_cannot_be_restored_holds_up_no_other(monkeypatch):
    monkeypatch.setattr("node.service.cluster.peer_requests.SUMMARY_PAGE", 4)
    async with Placed(3, anti_entropy_interval_s=3600.0) as cluster:
        stuck, *_, last = names = NAMES[:10]
        for name in names:
            await cluster.create(A, name)
        await cluster.settle(5)

        def is_lost(_, to, message):
            if type(message) is History:
                return message.repository == stuck.key
            return to == B and type(message) in (Prepare, Commit) and message.repository == last.key

        lost = cluster.lose(is_lost)
        await lose_disk(cluster[B])
        await cluster.wait_for(lambda: list(cluster[B].journal.epochs.unrestored) == [stuck.key])
        assert (await cluster.push(A, 1, name=last)).kind is OutcomeKind.COMMITTED
        await cluster.settle(10)
        assert lost
        assert list(cluster[B].journal.epochs.unrestored) == [stuck.key]
        assert cluster[B].store.repositories[str(last)].refs


@pytest.mark.slow
@simulated
async def test_catching_up_and_rejoining_share_their_requests():
    async with Placed(3) as cluster:
        await fill(cluster)
        await cluster[C].crash()
        await cluster.settle(5)
        await push_to_all(cluster)

        def has_pushes(node):
            stored = cluster[node].store.repositories
            return all(str(name) in stored and stored[str(name)].refs for name in NAMES)

        with counted_requests() as requests:
            await cluster[C].start()
            await cluster.wait_for(lambda: has_pushes(C))
        assert 0 < requests[History] < len(NAMES) / 4

        await cluster.settle(5)
        with counted_requests() as requests:
            await lose_disk(cluster[B])
            await restored(cluster[B])
        assert has_pushes(B)
        assert 0 < requests[History] < len(NAMES) / 4


@pytest.mark.slow
@simulated
async def test_comparisons_with_peers_do_not_break_up_the_batches_of_a_rejoin(monkeypatch):
    monkeypatch.setattr(restorer, "PAGE", 4)
    async with Placed(3, anti_entropy_interval_s=2.0) as cluster:
        await fill(cluster)
        await cluster.settle(5)
        alone = set()

        def slow_surveys(_, __, message):
            if type(message) is not AcceptorRecords:
                return LATENCY_S
            asked = message.repositories or ()
            if len(asked) == 1 and len(cluster[B].journal.epochs.unrestored) > restorer.PAGE:
                alone.update(asked)
            return 1.0

        cluster.network.rule = slow_surveys
        await lose_disk(cluster[B])
        await cluster.wait_for(lambda: not cluster[B].journal.epochs.unrestored)
        assert alone.isdisjoint(name.key for name in NAMES)
        assert all(cluster.holders(name) == {A, B, C} for name in NAMES)


def test_ranges_that_become_due_together_are_read_in_turns():
    found = ranges.Ranges()
    starts = [f"{number:04}" for number in range(2 * ranges.DUE_RANGES_MAX + 1)]
    for start in starts:
        found.put(start, ranges.Tally(again_at=60.0))
    assert found.due(59.0) == []

    turns = []
    for _ in range(3):
        assert found.again_at <= 60.0
        turns.append(found.due(60.0))
        for start in turns[-1]:
            found.put(start, ranges.Tally(again_at=120.0))
    assert [len(turn) for turn in turns] == [ranges.DUE_RANGES_MAX, ranges.DUE_RANGES_MAX, 1]
    assert [start for turn in turns for start in turn] == starts


@pytest.mark.slow
@simulated
async def test_a_change_is_counted_by_reading_only_its_neighbors(monkeypatch):
    monkeypatch.setattr(census, "PAGE", 6)
    monkeypatch.setattr(ranges, "QUEUED_RANGES_MAX", 1)
    inspect = census.Census._inspect

    async def counted_again():
        """Returns the counts, after checking that a pass arrives at the same."""
        await cluster.settle(15)
        counts = {node: cluster.progress(node) for node in cluster.nodes}
        for box in cluster.boxes.values():
            box.runtime.activity.transfers.progress = Progress()
            box.runtime.placement.rebalancer.enter()
        await cluster.settle(3)
        assert {node: cluster.progress(node) for node in cluster.nodes} == counts
        return sum(each.voting for each in counts.values())

    async with Placed(3) as cluster:
        await fill(cluster)
        with patch.object(census.Census, "_inspect", autospec=True, side_effect=inspect) as read:
            await cluster.create(A, RepositoryName("acme", "r20a"))
            await cluster.settle(5)
            assert 0 < read.call_count <= 3 * 2
            read.reset_mock()
            await push_to_all(cluster)
            await cluster.settle(5)
            assert read.call_count == 0
        assert await counted_again() == 3 * (len(NAMES) + 2)

        await cluster.delete(A, NAMES[7])
        await cluster.add_node()
        await cluster.rebalanced()
        assert await counted_again() == 3 * (len(NAMES) + 1)
