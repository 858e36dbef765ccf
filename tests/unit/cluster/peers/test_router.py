"""Tests routing between complete nodes in simulated time.
The broker and the HTTP fallback use separate networks."""

import asyncio

import pytest

from node.cluster.peers.router import HEDGE_S
from node.protocol.messages import Prepare, TransportReply, TransportRequest, Vote
from tests.support.fakes.fakes import LATENCY_S, Network
from tests.support.in_process.runtime import A, B, C, InProcessCluster, simulated

NODES = (A, B, C)


def with_fallback():
    cluster = InProcessCluster()
    cluster.fallback = Network()
    return cluster


def lose(cluster, when=lambda sender, to, message: True):
    """Makes the broker drop the matching messages, without closing any connection."""

    def rule(sender, to, message):
        return (
            None
            if isinstance(message, TransportRequest | TransportReply) and when(sender, to, message)
            else LATENCY_S
        )

    cluster.network.rule = rule


def repair(cluster):
    cluster.network.rule = lambda *_: LATENCY_S
    cluster.network.without_broker()


async def push(cluster, node=A):
    """Pushes once, and returns the push's duration in simulated time."""
    old = await cluster.main(node)
    loop = asyncio.get_running_loop()
    began = loop.time()
    outcome = await cluster.push(node, old + 1, old)
    assert outcome.kind.value == "committed", outcome
    return loop.time() - began


FAULTS = {
    "dead": lambda cluster: cluster.network.without_broker(*NODES),
    "dead for the coordinator": lambda cluster: cluster.network.without_broker(A),
    "dead for the voters": lambda cluster: cluster.network.without_broker(B, C),
    "frozen": lose,
    "frozen for one sender": lambda cluster: lose(cluster, lambda sender, to, message: sender == A),
    "one queue frozen": lambda cluster: lose(cluster, lambda sender, to, message: to == A),
    "votes lost": lambda cluster: lose(
        cluster, lambda sender, to, message: isinstance(message, Vote)
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("after_s", [LATENCY_S / 2, 1.5 * LATENCY_S, 3 * LATENCY_S])
@pytest.mark.parametrize("fault", FAULTS)
@simulated
async def test_pushes_use_http_until_the_broker_recovers(fault, after_s):
    async with with_fallback() as cluster:
        await cluster.create(A)
        await push(cluster)
        assert not cluster.fallback.log, "the broker is the default path"
        asyncio.get_running_loop().call_later(after_s, FAULTS[fault], cluster)
        assert max([await push(cluster, node) for node in (A, A, B, C, A)]) < 1
        assert await push(cluster) < HEDGE_S / 2, "only the first push waits"
        assert cluster.fallback.log
        repair(cluster)
        for _ in range(2):
            await cluster.settle(2)
            cluster.fallback.log.clear()
            for node in NODES:
                await push(cluster, node)
        assert not cluster.fallback.log


@simulated
async def test_a_frozen_broker_does_not_accumulate_a_backlog():
    async with with_fallback() as cluster:
        await cluster.create(A)
        lose(cluster)
        await push(cluster)
        await cluster.settle(2)
        cluster.network.log.clear()
        for _ in range(20):
            await push(cluster)
        prepared = sorted(
            to for _, to, message in cluster.network.log if isinstance(message, Prepare)
        )
        assert prepared == [B, C]


@simulated
async def test_late_duplicates_from_the_broker_have_no_effect():
    async with with_fallback() as cluster:
        await cluster.create(A)
        cluster.network.rule = lambda sender, to, message: (
            5 if isinstance(message, TransportRequest) else LATENCY_S
        )
        for node in NODES * 2:
            await push(cluster, node)
        await cluster.settle()
        assert [await cluster.main(node) for node in NODES] == [6, 6, 6]
        assert len(await cluster.positions()) == 1


@simulated
async def test_nodes_start_without_the_broker_and_report_its_absence():
    cluster = with_fallback()
    cluster.network.without_broker(*NODES)
    async with cluster:
        assert (await cluster.create(A)).confirmed == 3
        state = cluster[A].runtime.service.status.state()
        assert state.write_ready is True
        assert state.transport_up is False
        assert state.on_fallback == (B, C)
        assert all(words in state.problem for words in ("no broker", "over HTTP"))
