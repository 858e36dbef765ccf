"""A node is ready only once its peers count it, and leaves its load balancers before it stops
serving."""

import asyncio

import pytest

from node.service.cluster.balancers import REMOVAL_NOTICE_S, REMOVAL_S, STOP_NOTICE_S
from tests.support.in_process.moves import Placed, node_ids
from tests.support.in_process.pods import Pods
from tests.support.in_process.runtime import A, B, C, InProcessCluster, simulated


@pytest.mark.parametrize("count", [3, 6])
@simulated
async def test_a_restarted_pod_is_not_ready_until_every_peer_reaches_it(count):
    async with Pods(node_ids(count)) as cluster:
        await cluster.settle(5)
        await cluster.replace(C)
        await cluster.settle(8)
        assert not cluster.is_ready(C)
        cluster.stale = {(B, C)}
        await cluster.settle(8)
        assert cluster[C].service.status.state().uncounted_by == (B,)
        assert [node for node in cluster.nodes if not cluster.is_ready(node)] == [C]
        cluster.stale.clear()
        await cluster.settle(5)
        assert cluster.is_ready(C)


@simulated
async def test_a_pod_waits_for_a_peer_that_only_the_others_reach():
    async with Pods() as cluster:
        await cluster.replace(C)
        cluster.stale = {(B, C), (C, B)}
        await cluster.settle(8)
        assert cluster[C].service.status.state().uncounted_by == (B,)


@simulated
async def test_a_pod_that_reaches_no_peer_supposes_for_a_while_that_they_are_up(monkeypatch):
    monkeypatch.setattr("node.service.cluster.arrival.ALONE_S", 10)
    async with Pods() as cluster:
        cluster.stale = {(C, A), (C, B)}
        await cluster.replace(C)
        await cluster.settle(8)
        assert cluster[C].service.status.state().uncounted_by == (A, B)
        await cluster.settle(3)
        assert not cluster[C].service.status.state().uncounted_by


@pytest.mark.parametrize("trouble", ["none", "dead", "partitioned", "unable to connect", "wiped"])
@simulated
async def test_pods_that_start_together_become_ready_whatever_is_wrong_with_one_of_them(trouble):
    async with Pods() as cluster:
        for node in cluster.nodes:
            await cluster[node].crash()
        if trouble == "partitioned":
            cluster.network.cut = {frozenset((C, A)), frozenset((C, B))}
        elif trouble == "unable to connect":
            cluster.stale = {(C, A), (C, B)}
        elif trouble == "wiped":
            cluster[C].wipe()
        await asyncio.gather(
            *(cluster[node].start() for node in ((A, B) if trouble == "dead" else (A, B, C)))
        )
        await cluster.settle(5)
        assert cluster.is_ready(A)
        assert cluster.is_ready(B)


@simulated
async def test_a_single_pod_is_ready():
    async with Pods((A,)) as cluster:
        await cluster.settle(5)
        assert cluster.is_ready(A)


@simulated
async def test_a_pod_that_was_counted_stays_ready():
    async with Pods() as cluster:
        await cluster.settle(2)
        cluster.stale = {(A, B), (B, C), (C, A)}
        await cluster.settle(8)
        assert cluster[A].runtime.cluster.peers.suspected == {B}
        assert all(map(cluster.is_ready, cluster.nodes))


@simulated
async def test_a_machine_that_a_peer_cannot_reach_waits_only_briefly():
    async with InProcessCluster() as cluster:
        await cluster[C].crash()
        cluster.network.cut = {frozenset((B, C))}
        await cluster.settle(5)
        await cluster[C].start()
        await cluster.settle(1)
        assert not cluster[C].runtime.readiness.passes_probe("read")
        await cluster.settle(5)
        assert cluster[C].runtime.readiness.passes_probe("read")


@pytest.mark.parametrize("probes", [1, 2])
@simulated
async def test_a_stopping_node_keeps_its_port_open_only_for_a_load_balancer(probes):
    async with InProcessCluster() as cluster:
        readiness = cluster[A].runtime.readiness
        assert all(readiness.passes_probe("read") for _ in range(probes))
        cluster[A].runtime.drain()
        await cluster.settle(STOP_NOTICE_S - 1)
        assert readiness.passes_probe("read") is False
        assert readiness.is_still_balanced == (probes == 2)
        await cluster.settle(2)
        assert not readiness.is_still_balanced


@pytest.mark.parametrize("completed", [True, False])
@simulated
async def test_a_node_fails_its_probe_long_before_it_is_removed(monkeypatch, completed):
    removal_s = REMOVAL_NOTICE_S + 5
    assert removal_s < REMOVAL_S, "the real limit outlasts the notice too"
    monkeypatch.setattr("node.service.cluster.peer_heartbeats.REMOVAL_S", removal_s)
    async with Placed() as cluster:
        node = cluster.nodes[-1]
        await cluster.drain(node)
        await cluster.rebalanced()
        readiness = cluster[node].runtime.readiness
        assert all(readiness.passes_probe("read") for _ in range(2))
        removal = asyncio.create_task(cluster[A].service.nodes.remove("operator", node))
        await cluster.settle(1)
        assert not readiness.passes_probe("read")
        await cluster.settle(REMOVAL_NOTICE_S - 2)
        assert readiness.accepts_clients("write")
        assert cluster[A].runtime.nodes.state(node) == "draining"
        if completed:
            await removal
        else:
            removal.cancel()
        await cluster.settle(removal_s)
        assert readiness.passes_probe("read") is not completed
