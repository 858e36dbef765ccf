"""Small pushes share one sync of their repository's files.
The time, size and number of such deferrals are bounded."""

import pytest

from node.cluster.replica import syncer
from node.cluster.replica.syncer import DEFERRED_DELAYS, DEFERRED_PACKS_MAX, SYNC_DELAY_S
from node.protocol.model.names import RepositoryName
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    A,
    B,
    InProcessCluster,
    cluster_with_repository,
    oid,
    simulated,
)


async def unsynced(cluster: InProcessCluster) -> int:
    await cluster[B].journal.flush()
    return len(await cluster[B].journal.unsynced())


@simulated
async def test_small_pushes_are_written_out_soon_and_synced_together_later() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        replica = await cluster[B].replica()
        for number in range(1, 11):
            await cluster.push(A, number, number - 1, content=b"%d" % number)
            await cluster.settle(SYNC_DELAY_S)
        await cluster.settle(2 * SYNC_DELAY_S)
        assert cluster[B].store.repositories[str(NAME)].refs[MAIN] == oid(10)
        assert replica.synced == 1
        await cluster.settle((DEFERRED_DELAYS - 11) * SYNC_DELAY_S)
        assert replica.synced == 11
        assert not await unsynced(cluster)


@pytest.mark.parametrize("limit", ["packs", "bytes"])
@simulated
async def test_a_sync_is_not_deferred_beyond_the_limit_on(
    limit: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if limit == "bytes":
        monkeypatch.setattr(syncer, "DEFERRED_BYTES_MAX", 1000)
    async with cluster_with_repository(settle_s=3) as cluster:
        for number in range(1, DEFERRED_PACKS_MAX + 1 if limit == "packs" else 2):
            await cluster.push(
                A, number, number - 1, content=b"%d" % number * (1 if limit == "packs" else 1000)
            )
        await cluster.settle(1.5 * SYNC_DELAY_S)
        assert not await unsynced(cluster)


@simulated
async def test_only_a_limited_number_of_repositories_defer_their_syncs(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(syncer, "DEFERRED_REPOSITORIES_MAX", 2)
    names = [RepositoryName.parse(f"team/app-{number}") for number in range(5)]
    async with InProcessCluster() as cluster:
        for name in names:
            await cluster.create(name=name)
        await cluster.settle(2 * DEFERRED_DELAYS * SYNC_DELAY_S)
        for name in names:
            await cluster.push(A, 1, content=b"first", name=name)
        await cluster.settle(3 * SYNC_DELAY_S)
        assert await unsynced(cluster) == 2


@simulated
async def test_a_node_that_stops_leaves_nothing_to_replay() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        await cluster.push(A, 1, content=b"first")
        await cluster.settle(3 * SYNC_DELAY_S)
        assert await unsynced(cluster)
        await cluster[B].release().stop()
        assert not await unsynced(cluster)
