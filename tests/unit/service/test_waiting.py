"""A push waits for slow nodes and gives up on silent ones. It says what it waits for, and takes no turn without its client."""

import asyncio

import pytest

from node.ports.errors import Busy
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Commit, Query
from node.protocol.model.ids import RefName
from node.service.read.reads import Consistency
from tests.support.in_process.runtime import NAME, A, B, C, cluster_with_repository, simulated
from tests.support.waiting import until


async def read_for_a_push(cluster, node):
    reads = cluster[node].service.reads
    async with reads.unless_silent(NAME, 0.3):
        return await reads.read(NAME, Consistency.LINEARIZABLE)


@simulated
async def test_the_read_before_a_push_waits_for_a_change_that_is_slow_to_arrive():
    async with cluster_with_repository() as cluster:
        cluster.network.rule = lambda sender, to, message: 1.5 if to == B and not isinstance(message, Query) else 0.001
        version = (await cluster.push(A, 1)).position.version
        began_at = cluster[B].clock.now()
        # The peers answer at once, but the download of the change takes time.
        cluster.network.rule = lambda sender, to, message: 0.001 if isinstance(message, Query) or sender != B else 0.8
        assert (await read_for_a_push(cluster, B)).position.version == version
        assert cluster[B].clock.now() - began_at > 0.3


@simulated
async def test_the_read_before_a_push_waits_for_slow_answers_if_a_change_is_in_doubt():
    async with cluster_with_repository() as cluster:
        cluster.network.rule = lambda sender, to, message: {Commit: 0.7, Query: 0.5}.get(type(message), 0.001)
        version = (await cluster.push(A, 1)).position.version
        assert (await cluster[B].replica()).in_doubt
        assert (await read_for_a_push(cluster, B)).position.version == version


@simulated
async def test_the_read_before_a_push_gives_up_on_silent_peers():
    async with cluster_with_repository() as cluster:
        await cluster.settle(1)
        cluster.network.rule = lambda sender, to, message: None
        began_at = cluster[A].clock.now()
        with pytest.raises(TimeoutError):
            await read_for_a_push(cluster, A)
        assert cluster[A].clock.now() - began_at == pytest.approx(0.3)


@simulated
async def test_a_write_waits_for_a_slot_until_the_majority_is_gone():
    async with cluster_with_repository(repository_writes_max=1) as cluster:
        limiter = cluster[A].service.writes.limiter
        async with limiter.turn(NAME.key):
            pushing = asyncio.create_task(cluster.push(A, 1))
            await asyncio.sleep(30)
        assert (await pushing).kind is OutcomeKind.COMMITTED
        async with limiter.turn(NAME.key):
            pushing = asyncio.create_task(cluster.push(A, 2, 0, ref=RefName("refs/heads/late")))
            await until(lambda: limiter.load.waiting, 1, 0.001)
            cluster.network.down |= {B, C}
            with pytest.raises(Busy, match=r"waited (5|10) s"):
                await pushing
