"""Tests when nodes move replicas automatically, and the limits on those moves."""

import asyncio

import pytest

from node.cluster.moves.plan import next_step
from node.cluster.moves.rebalancer import AT_ONCE
from node.cluster.peers.catalog import Catalog
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Prepare
from node.protocol.model.names import RepositoryName
from node.records.access.records import ACCESS_REPOSITORY
from node.service.cluster.nodes import PlacementUpdate
from tests.support.in_process.moves import LARGE, Placed
from tests.support.in_process.runtime import NAME, A, simulated
from tests.support.metrics import Figures


@pytest.mark.parametrize(
    ("voters", "wanted", "down", "after", "urgency"),
    [
        ("abc", "abc", "c", None, None),
        ("abc", "abd", "", "abd", "BALANCE"),
        ("abc", "abd", "d", None, None),
        ("abc", "ade", "c", "abd", "BALANCE"),
        ("abc", "ade", "bc", None, None),
        ("abg", "ade", "g", "abd", "REPAIR"),
        ("abr", "ade", "", "abd", "DRAIN"),
        ("abg", "ab", "g", None, None),
        ("a", "abc", "", "abc", "REPAIR"),
        ("abc", "abcde", "", "abcd", "REPAIR"),
        ("abcde", "abc", "", "abce", "BALANCE"),
        ("abcde", "abc", "a", None, None),
    ],
)
def test_a_handover_never_drops_a_needed_copy(voters, wanted, down, after, urgency):
    states = dict.fromkeys("abcde", "active") | {"g": "gone", "r": "draining"}
    step = next_step(voters, wanted, states.keys() - set(down), states, 3)
    assert (("".join(sorted(step.nodes)), step.urgency.name) if step else (None, None)) == (
        after,
        urgency,
    )


async def filled(cluster, count, content=LARGE):
    names = [RepositoryName("acme", f"r{number}") for number in range(count)]
    for name in names:
        await cluster.create(A, name)
        outcome = await cluster.push(
            cluster.voters(name).nodes[0], 1, name=name, content=content + name.key.encode()
        )
        assert outcome.kind is OutcomeKind.COMMITTED
    return names


def total(cluster, metric):
    figures = [Figures.of(box.runtime) for box in cluster.boxes.values() if box.up]
    return sum(each(metric) for each in figures if metric in each)


@pytest.mark.long
@simulated
async def test_the_copies_of_a_dead_node_are_recreated_automatically():
    async with Placed(6, replace_after_s=8) as cluster:
        names = [NAME, *await filled(cluster, 6)]
        dead = cluster.first
        await cluster.rebalanced()
        lost = sum(dead in cluster.voters(name).nodes for name in (*names, ACCESS_REPOSITORY))
        await cluster[dead].crash()
        earlier = total(cluster, "handovers_total")
        await cluster.settle(5)
        assert total(cluster, "under_replicated") == lost > 1
        await cluster.wait_for(
            lambda: (
                not any(
                    cluster.progress(node).under_replicated
                    for node in cluster.nodes
                    if node != dead
                )
            )
        )
        for name in names:
            assert cluster.holders(name) == set(cluster.voters(name).nodes)
            assert len(cluster.holders(name)) == 3
        assert total(cluster, "handovers_total") - earlier == lost
        assert total(cluster, "moved_bytes_total") >= (lost - 1) * len(LARGE)


@simulated
async def test_changing_the_replica_count_affects_repositories_but_not_access_records():
    async with Placed() as cluster:
        for replicas in (1, 4):
            await cluster[A].service.nodes.set_placement(
                "operator", PlacementUpdate(replicas or "all")
            )
            await cluster.rebalanced()
            assert cluster.holders() == set(cluster.voters().nodes)
            assert len(cluster.holders()) == replicas
        assert cluster.voters().number == 4, "one voter became three in one step"
        await cluster[A].service.nodes.set_placement("operator", PlacementUpdate(3))
        await cluster.begin_move()
        await cluster.rebalanced()
        assert cluster.leaver in cluster.holders(ACCESS_REPOSITORY) - set(
            cluster.voters(ACCESS_REPOSITORY).nodes
        )


@pytest.mark.long
@simulated
async def test_a_node_receives_at_most_two_copies_at_a_time():
    async with Placed(move_bytes_per_s=1024**2) as cluster:
        await cluster.begin_move()
        await cluster.moved()
        await filled(cluster, 7, LARGE * 10)
        await cluster.move_back()
        transfers = cluster[cluster.leaver].runtime.activity.transfers
        await cluster.wait_for(lambda: transfers.incoming.keys() - {ACCESS_REPOSITORY.key})
        assert total(cluster, "moves_pending")
        before = transfers.received_bytes
        at_once = set()
        for _ in range(15):
            await asyncio.sleep(0.1)
            at_once.add(len(transfers.incoming))
        assert max(at_once) == 2
        assert 1e6 <= transfers.received_bytes - before < 2.7e6


@simulated
async def test_a_nearly_full_node_accepts_replicas_for_a_drain_but_not_for_rebalancing():
    async with Placed() as cluster:
        for box in cluster.boxes.values():
            box.store.used_share = lambda: 0.9
        await cluster.begin_move()
        await cluster.moved()
        await cluster.move_back()
        await cluster.wait_for(
            lambda: any(
                "more than 85% full" in cluster.progress(node).problem for node in cluster.nodes
            )
        )
        assert cluster.leaver not in cluster.holders()


@simulated
async def test_a_drain_also_moves_a_repository_that_is_listed_but_was_never_created(monkeypatch):
    async with Placed() as cluster:
        # The rebalancer must find the entry without reading the whole list.
        monkeypatch.delattr(Catalog, "ids")
        name = RepositoryName("acme", "unborn")
        cluster.lose(
            lambda _, to, message: isinstance(message, Prepare) and message.repository == name.key
        )
        assert (await cluster.create(A, name)).kind is OutcomeKind.ABORTED
        cluster.heal()
        leaver = cluster.voters(name).nodes[-1]
        await cluster.drain(leaver)
        await cluster.rebalanced()
        assert leaver not in cluster.voters(name).nodes
        assert not cluster.holders(name)
        assert (await cluster.create(A, name)).kind is OutcomeKind.COMMITTED


@pytest.mark.slow
@simulated
async def test_client_traffic_delays_optional_large_moves_but_not_draining(
    monkeypatch,
):
    monkeypatch.setattr("node.cluster.moves.rebalancer.BALANCE_REST_SHARE", 10**6)
    monkeypatch.setattr("node.cluster.replica.transfer.moves.SMALL_VERSIONS_MAX", 0)
    monkeypatch.setattr("node.cluster.moves.rebalancer.BALANCE_REST_S_MAX", 1000)
    async with Placed(3) as cluster:
        names = await filled(cluster, 12, b"")
        writing = True
        for box in cluster.boxes.values():
            box.runtime.activity.transfers.clients_wait = lambda: writing

        def on(node):
            return sum(node in cluster.voters(name).nodes for name in names)

        new = await cluster.add_node()
        await cluster.settle(10)
        assert 0 < on(new) <= 3 * AT_ONCE
        writing = False
        await cluster.rebalanced()
        assert on(new) > 3 * AT_ONCE
        writing = True
        await cluster.drain(new)
        await cluster.settle(15)
        assert on(new) == 0


@pytest.mark.slow
@pytest.mark.parametrize("down", [False, True])
@simulated
async def test_client_traffic_cannot_postpone_replica_moves_forever(monkeypatch, down):
    monkeypatch.setattr("node.cluster.moves.rebalancer.BALANCE_REST_SHARE", 10**6)
    monkeypatch.setattr("node.cluster.replica.transfer.moves.SMALL_VERSIONS_MAX", 0)
    monkeypatch.setattr("node.cluster.moves.rebalancer.BALANCE_REST_S_MAX", 1000 if down else 8)
    async with Placed(3) as cluster:
        names = await filled(cluster, 12, b"")
        for box in cluster.boxes.values():
            box.runtime.activity.transfers.clients_wait = lambda: True
        new = await cluster.add_node()
        await cluster.settle(3)
        moved = sum(new in cluster.voters(name).nodes for name in names)
        assert 0 < moved <= 3 * AT_ONCE
        if down:
            await cluster[cluster.nodes[2]].crash()
        await cluster.settle(9)
        assert sum(new in cluster.voters(name).nodes for name in names) > moved
