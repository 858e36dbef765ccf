"""Tests what happens if a replica is reloaded or set aside while a read is waiting for a slot or a
version."""

import asyncio

import pytest

from node.common.ports.errors import ReadUnavailable, RepositoryAbsent
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.messages import Query
from node.service.read.reads import Consistency
from tests.support.in_process.insides import replicas
from tests.support.in_process.runtime import NAME, A, B, InProcessCluster, simulated

COMMITTED = OutcomeKind.COMMITTED


@pytest.mark.parametrize("look", [False, True])
def test_a_queued_read_uses_the_current_replica(look: bool) -> None:
    """If the replica is repaired and reloaded during the wait, the read must not report the replica
    as set aside."""

    @simulated
    async def reads() -> None:
        async with InProcessCluster(reads_max=1, repository_reads_max=1) as cluster:
            await cluster.create()
            if look:
                await cluster.delete()
            await cluster.settle(3)
            cluster.network.rule = lambda sender, to, message: (
                0.4 if isinstance(message, Query) else 0.001
            )
            first = asyncio.create_task(_outcome(cluster, look))
            await cluster.settle(0.1)
            second = asyncio.create_task(_outcome(cluster, look))
            await cluster.settle(0.1)
            old = await cluster[B].replica()
            new = await replicas(cluster[B].runtime).reload(NAME.key, "this replica was repaired")
            assert old is not new
            await asyncio.gather(first, return_exceptions=True)
            assert await second == (0 if look else 1)

    reads()


async def _outcome(cluster: InProcessCluster, look: bool) -> int:
    """Returns the version that a read finds, or 0 if ``require_exists`` finds no repository."""
    if not look:
        return (await cluster.read(B)).position.version
    with pytest.raises(RepositoryAbsent):
        await cluster[B].service.reads.require_exists(NAME, Consistency.LINEARIZABLE)
    return 0


@pytest.mark.parametrize("consistency", list(Consistency))
def test_a_waiting_read_is_not_served_once_its_replica_is_set_aside(
    consistency: Consistency,
) -> None:
    """The version and the alarm arrive in the same iteration of the event loop."""

    @simulated
    async def refused() -> None:
        async with InProcessCluster() as cluster:
            await cluster.create()
            await cluster.settle(3)
            replica = await cluster[B].replica()
            add = replica._applier.add

            def added(*args: object) -> None:
                add(*args)
                replica.set_aside(SetAside(Cause.HISTORY, "a test"))  # before the reader resumes

            replica._applier.add = added  # type: ignore[method-assign, assignment]
            cluster.network.rule = lambda sender, to, message: (
                0.04 if type(message).__name__ == "Commit" else 0.001
            )
            assert (await cluster.push(A, 1, content=b"first")).kind is COMMITTED
            with pytest.raises(ReadUnavailable, match="a test"):
                await cluster.read(B, NAME, consistency, 2)

    refused()
