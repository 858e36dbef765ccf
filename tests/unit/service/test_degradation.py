"""When a node counts as degraded, where it forwards requests, and when it fails its probe."""

import asyncio
from contextlib import nullcontext

import pytest
from msgspec import structs

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import History
from node.protocol.unset import UNSET
from node.service.cluster.peer_heartbeats import PeerHeartbeats
from node.service.health.degradation import Cause
from node.service.routing import Elsewhere, RoutedRequest, require_local
from tests.support.in_process.runtime import NAME, A, B, C, cluster_with_repository, simulated
from tests.support.metrics import Figures
from tests.support.waiting import until

IDLE_S = 60.0


def cause(cluster, node):
    return cluster[node].service.status.state().degraded


def stand_ins(cluster):
    found = {
        node: set(box.service.routing.stand_ins(NAME.key))
        for node, box in cluster.boxes.items()
        if box.up
    }
    return {node: others for node, others in found.items() if others}


def failing_probes(cluster):
    return {
        node
        for node, box in cluster.boxes.items()
        if box.up and not box.runtime.readiness.passes_probe("read")
    }


def fill(cluster, *nodes):
    for node in nodes:
        cluster[node].store.free = 0


def measurements(cluster, monkeypatch):
    """Returns a list that gets a node's ID whenever that node measures its write delay."""
    made = []
    for node, box in cluster.boxes.items():

        def measure(node=node, original=box.journal.measure_write_delay):
            made.append(node)
            return original()

        monkeypatch.setattr(box.journal, "measure_write_delay", measure)
    return made


@simulated
async def test_a_stalled_disk_is_noticed_before_its_write_ends_and_recovers_in_an_idle_cluster(
    monkeypatch,
):
    async with cluster_with_repository(settle_s=IDLE_S) as cluster:
        made = measurements(cluster, monkeypatch)
        cluster[C].journal.write_s = 5.0
        assert (await cluster.push(A, 1)).kind is OutcomeKind.COMMITTED
        await until(lambda: stand_ins(cluster), 1.0, 0.05)
        await asyncio.sleep(IDLE_S)
        assert stand_ins(cluster) == {C: {A, B}}
        assert failing_probes(cluster) == set()
        assert (
            cluster[C].service.status.state().problem.startswith("disk slow: a write takes 5.0 s")
        )
        assert Figures.of(cluster[C].runtime)("degraded", cause="disk_slow") == 1
        # Healthy nodes measure only to confirm a suspicion.
        assert made.count(A) == 1
        assert made.count(B) == 1

        cluster[C].journal.write_s = 0.0
        await until(lambda: not stand_ins(cluster), 30, 0.5)
        assert Figures.of(cluster[C].runtime)("degraded") == 0
        made.clear()
        await asyncio.sleep(IDLE_S)
        assert not made


@pytest.mark.parametrize(("write_s", "forwarded"), [(0.2, False), (5.0, True)])
@simulated
async def test_a_new_write_waits_to_see_whether_the_running_sync_is_a_stall(write_s, forwarded):
    async with cluster_with_repository(settle_s=IDLE_S) as cluster:
        cluster[C].journal.write_s = write_s
        clock = cluster[C].clock
        pushing = asyncio.create_task(cluster.push(A, 1))
        await until(lambda: cluster[C].journal.write_delay_s > 0.05, 1.0, 0.01)
        began_at = clock.now()
        with (
            RoutedRequest(cluster[C].service.routing, movable=True),
            pytest.raises(Elsewhere) if forwarded else nullcontext(),
        ):
            await require_local(NAME.key)
        assert 0.1 < clock.now() - began_at < min(write_s, 1.0)
        await pushing


@pytest.mark.parametrize("write_s", [0.3, 0.6, 1.5, 5.0])
@simulated
async def test_equally_slow_nodes_never_forward_even_if_only_one_has_written(monkeypatch, write_s):
    async with cluster_with_repository(settle_s=IDLE_S) as cluster:
        made = measurements(cluster, monkeypatch)
        for box in cluster.boxes.values():
            box.journal.write_s = write_s
        await cluster[C].journal.measure_write_delay()
        for number in range(600):
            if number == 300:
                assert len(made) <= 6, "the measurements end once all nodes know their delay"
                pushing = asyncio.create_task(cluster.push(A, 1))
            assert stand_ins(cluster) == {}
            assert failing_probes(cluster) == set()
            await asyncio.sleep(0.1)
        await pushing


@simulated
async def test_two_slow_nodes_forward_to_the_fast_one_and_stop_when_it_dies():
    async with cluster_with_repository(settle_s=2) as cluster:
        cluster[B].journal.write_s = cluster[C].journal.write_s = 0.9
        await cluster.push(A, 1)
        await asyncio.sleep(10)
        assert stand_ins(cluster) == {B: {A}, C: {A}}
        await cluster[A].crash()
        await asyncio.sleep(10)
        assert cause(cluster, B) is None
        assert stand_ins(cluster) == {}
        assert failing_probes(cluster) == set()


@simulated
async def test_a_full_node_prefers_a_healthy_voter_to_a_slow_one_and_is_never_a_stand_in():
    async with cluster_with_repository(settle_s=2) as cluster:
        cluster[B].journal.write_s = 0.9
        await cluster.push(A, 1)
        fill(cluster, C)
        await asyncio.sleep(10)
        assert cluster[C].service.routing.stand_ins(NAME.key) == [A, B]
        assert stand_ins(cluster) == {B: {A}, C: {A, B}}


@simulated
async def test_full_nodes_stay_in_the_load_balancer_together_but_not_alone():
    async with cluster_with_repository() as cluster:
        fill(cluster, A, B, C)
        await asyncio.sleep(10)
        assert cause(cluster, A) == Cause.DISK_FULL
        assert stand_ins(cluster) == {}
        assert failing_probes(cluster) == set()
        await cluster[B].crash()
        await cluster[C].crash()
        await until(lambda: failing_probes(cluster) == {A}, 10, 0.5)
        cluster[A].store.free = 2**40
        assert not failing_probes(cluster)


@simulated
async def test_a_full_node_fails_its_probe_beside_nodes_of_an_earlier_release(monkeypatch):
    async def without_condition(self, *arguments, pong=PeerHeartbeats.pong):
        return structs.replace(await pong(self, *arguments), condition=UNSET)

    monkeypatch.setattr(PeerHeartbeats, "pong", without_condition)
    async with cluster_with_repository() as cluster:
        fill(cluster, C)
        assert stand_ins(cluster) == {}
        assert failing_probes(cluster) == {C}


@simulated
async def test_a_node_forwards_for_a_lagging_replica_and_is_degraded_if_the_lag_lasts():
    async with cluster_with_repository() as cluster:
        await cluster[C].crash()
        await cluster.push(A, 1)
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, History) else 0.001
        )
        await cluster[C].start()
        await asyncio.sleep(5)
        assert cause(cluster, C) is None
        assert stand_ins(cluster) == {C: {A, B}}
        await asyncio.sleep(10)
        assert cause(cluster, C) == Cause.BEHIND
        assert failing_probes(cluster) == set()
        cluster.network.rule = lambda sender, to, message: 0.001
        await asyncio.sleep(30)
        assert cause(cluster, C) is None
        assert stand_ins(cluster) == {}
