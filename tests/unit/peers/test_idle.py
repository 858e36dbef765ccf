"""An idle cluster sends heartbeats less often, and returns to the normal rate on any activity."""

import pytest

from node.peers.heartbeats import IDLE_BEATS, IDLE_SLOWER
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
        assert await pings(cluster, 10 * beat_s) >= (9 if what == "a dead peer" else 2 * 9)
