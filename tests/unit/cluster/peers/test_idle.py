"""An idle cluster sends heartbeats less often, and returns to the normal rate on any activity."""

from random import Random

import pytest

from node.cluster.peers.heartbeats import IDLE_BEATS, IDLE_SLOWER
from tests.support.in_process.runtime import A, B, C, InProcessCluster, simulated


async def pings(cluster: InProcessCluster, seconds: float) -> int:
    before = cluster.network.sent[A, "Ping"]
    await cluster.settle(seconds)
    return cluster.network.sent[A, "Ping"] - before


@pytest.mark.parametrize("what", ["a push", "a look at its health", "a dead peer"])
@simulated
async def test_heartbeats_slow_down_while_the_cluster_is_idle(what: str) -> None:
    async with InProcessCluster() as cluster:
        await cluster.create()
        beat_s = cluster.config(A).heartbeat_s
        await cluster.settle(2 * IDLE_BEATS * beat_s)
        assert await pings(cluster, 10 * IDLE_SLOWER * beat_s) == pytest.approx(2 * 10, abs=2)
        if what == "a push":
            await cluster.push(B, 1, content=b"first")
        elif what == "a look at its health":
            cluster[A].service.status.state()
        else:
            await cluster[C].crash()
            await cluster.settle(IDLE_SLOWER * beat_s + 0.1)
            assert cluster[A].runtime.cluster.peers.suspected == {C}
        assert await pings(cluster, 10 * beat_s) >= (2 * 9 if what == "a look at its health" else 9)


@pytest.mark.parametrize("frozen_after_s", [0.0, 0.4, 0.8])
@simulated
async def test_busy_nodes_take_turns_and_notice_a_frozen_peer_as_early_as_without_turns(
    frozen_after_s: float,
) -> None:
    async with InProcessCluster() as cluster:
        await cluster.create()
        cluster.network.rule = lambda sender, to, message: random.uniform(0.001, 0.005)
        config = cluster.config(A)
        random = Random(0)
        sent = 0
        for number in range(1, 26):
            await cluster.push(B, number, number - 1, content=b"%d" % number)
            if number <= 15:
                sent = 0
            sent += await pings(cluster, 2 * config.heartbeat_s)
        assert 2 * 10 <= sent <= 2 * 13, "the full rate would be 20 pings to each peer"
        await cluster.settle(frozen_after_s)
        cluster.network.rule = lambda sender, to, message: 3600.0 if C in (sender, to) else 0.001
        await cluster.settle(config.heartbeat_s + config.suspect_after_s + 0.02)
        assert cluster[A].runtime.cluster.peers.suspected == {C}
