"""Tests faults in clusters that have a repository list and at most three nodes."""

import pytest

from node.common.ports.errors import ReadUnavailable
from node.protocol.consensus.outcome import OutcomeKind
from node.records.access.records import ACCESS_REPOSITORY
from tests.support.in_process.names import Client, committed
from tests.support.in_process.runtime import A, B, C, InProcessCluster, simulated
from tests.support.waiting import until

NEW = {"replicas": 3}


async def continue_from_a(cluster):
    """Wipes B and stops C. Then, as an operator, accepts the loss of all data not stored on A."""
    await cluster[B].crash()
    await cluster[C].crash()
    cluster.network.rule = lambda *_: 0.001
    cluster[B].wipe()
    await cluster[A].start()
    await cluster[B].start()
    await cluster.settle(2)
    await cluster[B].runtime.membership.rejoin_from(frozenset({A}))
    await cluster.settle(30)


@simulated
async def test_a_rejoining_node_replaces_its_divergent_repository_list():
    async with InProcessCluster(**NEW) as cluster:
        committed(await Client(cluster).create("acme/kept"))
        await cluster[A].crash()
        committed(await Client(cluster, C).create("acme/lost"))
        await cluster.settle(2)
        await continue_from_a(cluster)
        committed(await Client(cluster).create("acme/later"))
        await cluster[C].start()
        await until(lambda: cluster[C].journal.identity.incarnation > 1, 120, 0.5)
        await cluster.settle(10)
        committed(await Client(cluster, C).push("acme/later", 1))
        assert cluster[C].runtime.cluster.catalog.ids("", 10) == ["acme/kept", "acme/later"]


@pytest.mark.long
@simulated
async def test_the_repository_list_of_the_majority_wins_over_a_longer_divergent_list():
    async with InProcessCluster(**NEW) as cluster:
        committed(await Client(cluster).create("acme/kept"))
        await cluster[A].crash()
        for n in range(4):
            committed(await Client(cluster, C).create(f"acme/lost-{n}"))
        await cluster.settle(2)
        await continue_from_a(cluster)
        committed(await Client(cluster).create("acme/later"))
        await cluster[C].start()
        await cluster.settle(40)
        assert "is based on" in cluster[A].service.status.state().problem
        await cluster[C].crash()
        cluster[C].wipe()
        await cluster[C].start()
        await cluster.settle(30)
        for node in cluster.nodes:
            committed(await Client(cluster, node).create(f"acme/{node}"))
        committed(await Client(cluster, C).push("acme/later", 1))


@simulated
async def test_pushes_continue_after_the_repository_list_loses_a_rename():
    async with InProcessCluster(**NEW) as cluster:
        committed(await Client(cluster).create("acme/web"))
        await cluster.settle(2)
        cluster.network.rule = lambda sender, to, message: (
            None if A in (sender, to) and ACCESS_REPOSITORY.key in repr(message) else 0.001
        )
        renamed = committed(await Client(cluster, C).rename("acme/web", "acme/shop"))
        await cluster.settle(2)
        await cluster[A].crash()
        await continue_from_a(cluster)
        register = (await cluster[A].replica(await Client(cluster).resolve("acme/web"))).register
        assert register.position == renamed.position
        assert register.labeled > cluster[A].runtime.cluster.catalog.version
        committed(await Client(cluster).push("acme/web", 1))


@simulated
async def test_a_repository_cannot_be_deleted_or_renamed_without_a_quorum():
    async with InProcessCluster(quorum="all", **NEW) as cluster:
        client = Client(cluster)
        committed(await client.create("acme/web"))
        await cluster[C].crash()
        await cluster.settle(10)
        assert (await client.delete("acme/web", permanent=True)).kind is OutcomeKind.ABORTED
        with pytest.raises(ReadUnavailable, match="node-3 unreachable"):
            await client.rename("acme/web", "acme/shop")
        assert client.lists.holder("acme/web")


@pytest.mark.parametrize("nodes", [(A,), (A, B)])
@simulated
async def test_an_operator_can_readmit_a_node_without_a_majority_of_peers(nodes):
    async with InProcessCluster(nodes, **NEW) as cluster:
        committed(await Client(cluster).create("acme/web"))
        cluster[A].runtime.membership.lose("a record is damaged")
        await cluster.settle(2)
        await cluster[A].runtime.membership.rejoin_from(frozenset(nodes[1:]))
        await cluster.settle(10)
        committed(await Client(cluster).push("acme/web", 1))
        committed(await Client(cluster).create("acme/new"))
