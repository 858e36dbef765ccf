"""Helpers for tests of scrubbing and repair.
They create a repository in a simulated cluster, and read scrub results."""

from contextlib import asynccontextmanager
from typing import Any

from node.cluster.repair.scrub import ScrubState
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.ids import NodeId
from tests.support.in_process.runtime import NAME, A, B, InProcessCluster

FAST: dict[str, Any] = {"scrub_bytes_per_s": 1e9}
KEY = NAME.key


def scrub(cluster: InProcessCluster, node: NodeId) -> ScrubState:
    return cluster[node].runtime.integrity.state()


async def look(cluster: InProcessCluster, node: NodeId, seconds: float = 5.0) -> ScrubState:
    runtime = cluster[node].runtime
    runtime.integrity.begin(None)
    await cluster.settle(seconds)
    return runtime.integrity.state()


@asynccontextmanager
async def cluster_with_pushes(**settings):
    """Three nodes that scrub quickly, and have applied two pushes."""
    async with InProcessCluster(**FAST, **settings) as cluster:
        await pushed(cluster)
        yield cluster


async def pushed(cluster: InProcessCluster) -> None:
    await cluster.create()
    assert (await cluster.push(A, 1, content=b"first")).kind is OutcomeKind.COMMITTED
    assert (await cluster.push(B, 2, 1, content=b"second")).kind is OutcomeKind.COMMITTED
    await cluster.settle(3)
