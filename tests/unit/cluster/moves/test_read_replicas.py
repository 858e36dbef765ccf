"""Non-voting replicas in other regions: where they are placed, how they stay current, and what they
serve."""

import asyncio

import pytest

from node.common.ports.errors import ReadUnavailable
from node.protocol.messages import Commit, Prepare
from node.protocol.model.names import RepositoryName
from node.records.access.records import ACCESS_REPOSITORY, RecordRefused
from node.records.access.rules import Credential
from node.records.catalog.node_edits import NodeChangeRefused
from node.service.cluster.nodes import NodeUpdate
from node.service.read.reads import Bounded, Consistency
from tests.support.fakes.fakes import Network
from tests.support.in_process.regions import Regions
from tests.support.in_process.runtime import NAME, A, simulated
from tests.support.metrics import Figures

HOME = {"node-1", "node-2", "node-3"}
OTHER = RepositoryName("alice", "other")


@pytest.mark.long
@simulated
async def test_each_repository_has_one_non_voting_replica_in_the_other_region():
    async with Regions() as cluster:
        assert cluster.holders() == {*HOME, cluster.replica}
        assert set(cluster.voters().nodes) == set(cluster.voters(ACCESS_REPOSITORY).nodes) == HOME
        await cluster.create(A, OTHER)
        await cluster.settle(30)  # heartbeats slow down
        await cluster.advance(1, OTHER)
        await cluster.advance(2)
        await cluster.settle(0.5)
        assert await cluster.main(cluster.replica, Consistency.LOCAL) == 2
        await cluster.settle(3)
        assert cluster.holders(OTHER) == {*HOME, *cluster.read_replicas(OTHER)}
        assert sum(Figures.of(cluster[node].runtime)("read_replicas") for node in cluster.far) == 2
        assert {
            sender for sender, kind in cluster.network.sent if kind in ("Promise", "Vote")
        } <= HOME


@pytest.mark.long
@simulated
async def test_heartbeats_announce_a_change_if_its_commit_message_was_lost():
    async with Regions() as cluster:
        lost = cluster.lose(
            lambda _, to, message: to in cluster.far and isinstance(message, Commit)
        )
        await cluster.advance(2)
        await cluster.create(A, OTHER)
        await cluster.advance(1, OTHER)
        await cluster.settle(10)
        assert lost["Commit"]
        assert await cluster.main(cluster.replica, Consistency.LOCAL) == 2
        assert cluster.holders(OTHER) == {*HOME, *cluster.read_replicas(OTHER)}


@simulated
async def test_a_linearizable_or_versioned_read_sees_a_push_just_acknowledged_at_home():
    async with Regions() as cluster:
        await cluster.main(cluster.replica, Bounded(10))
        await cluster.advance(2)
        version = (await cluster.read(A)).position.version
        assert await cluster.main(cluster.replica, Bounded(10), version) == 2
        for number in range(3, 12):
            await cluster.advance(number)
            assert await cluster.main(cluster.replica) == number


@simulated
async def test_a_bounded_read_is_served_locally_only_within_its_staleness_bound():
    async with Regions() as cluster:
        first = Bounded(10)
        assert await cluster.main(cluster.replica, first) == 1
        assert first.age_s == 0
        cluster.linked = False
        await cluster.advance(2)
        await cluster.settle(5)
        later = Bounded(10)
        assert await cluster.main(cluster.replica, later) == 1
        assert later.age_s > 5 + cluster.round_trip_s, "B1: it counts from the question"
        for consistency, at_least in ((Bounded(4), 0), (Consistency.LINEARIZABLE, 0)):
            with pytest.raises(ReadUnavailable):
                await cluster.main(cluster.replica, consistency, at_least)
        cluster[cluster.replica].clock.ahead_ms = -3_600_000
        await cluster.settle(5)
        with pytest.raises(ReadUnavailable):
            await cluster.main(cluster.replica, Bounded(10))
        assert await cluster.main(cluster.replica, Consistency.LOCAL) == 1
        assert Figures.of(cluster[cluster.replica].runtime)("behind_seconds") > 8
        cluster.linked = True
        await cluster.settle(5)
        assert await cluster.main(cluster.replica, Bounded(10)) == 2
        assert Figures.of(cluster[cluster.replica].runtime)("behind_seconds") == 0


@simulated
async def test_reads_go_to_the_nearest_copy_and_writes_go_to_the_voters():
    async with Regions() as cluster:

        async def first_choice(node, *, write):
            return await anext(cluster[node].service.routing.voters(NAME.key, write=write))

        routing = cluster[cluster.replica].service.routing
        assert await routing.pin(NAME.key, read=True) is True
        assert await routing.pin(NAME.key) is False
        assert not await cluster[cluster.neighbor].service.routing.pin(NAME.key, read=True)
        assert await first_choice(cluster.neighbor, write=False) == cluster.replica
        assert await first_choice(cluster.neighbor, write=True) == cluster.first
        await cluster[cluster.replica].crash()
        await cluster.settle(6)
        assert await first_choice(cluster.neighbor, write=False) in HOME


@pytest.mark.long
@simulated
async def test_read_replicas_are_added_and_removed_as_the_cluster_changes():
    async with Regions() as cluster:
        for count, holders in ((2, cluster.far), (0, []), (1, [cluster.replica])):
            await cluster.place(read_replicas=count)
            await cluster.rebalanced()
            assert cluster.holders() == {*HOME, *holders}
        await cluster.drain(cluster.replica)
        await cluster.rebalanced()
        assert cluster.holders() == {*HOME, cluster.neighbor}
        await cluster.delete()
        await cluster.wait_for(lambda: not cluster.holders())
        await cluster.create()
        await cluster.advance(1)
        await cluster.wait_for(lambda: cluster.holders() == {*HOME, cluster.neighbor})


@simulated
async def test_a_node_with_a_full_disk_forwards_reads_to_another_node():
    async with Regions() as cluster:
        full = cluster[cluster.neighbor]
        full.store.free_bytes = lambda: 0
        await cluster.place(read_replicas=2)
        await cluster.wait_for(lambda: "no room" in cluster.progress(full.node).problem)
        await cluster.advance(2)
        await cluster.settle(5)
        assert full.node not in cluster.holders()
        cluster[cluster.replica].store.free_bytes = lambda: 0
        assert not await cluster[cluster.replica].service.routing.pin(NAME.key, read=True)
        cluster.linked = False
        await cluster.settle(8)
        assert await cluster[cluster.replica].service.routing.pin(NAME.key, read=True), (
            "an old copy is better than none"
        )


@simulated
async def test_a_read_replica_that_has_lost_its_disk_is_recreated():
    async with Regions() as cluster:
        await cluster[cluster.replica].crash()
        cluster[cluster.replica].wipe()
        await cluster.advance(2)
        await cluster[cluster.replica].start()
        await cluster.wait_for(lambda: cluster.replica in cluster.holders())
        assert await cluster.main(cluster.replica) == 2


@pytest.mark.long
@simulated
async def test_a_read_replica_is_replaced_if_it_dies_but_not_if_its_region_is_partitioned():
    async with Regions(replace_after_s=8) as cluster:
        cluster.linked = False
        await cluster.settle(30)
        assert not cluster[A].runtime.nodes.current.having("gone")
        cluster.linked = True
        await cluster[cluster.replica].crash()
        await cluster.wait_for(lambda: cluster.neighbor in cluster.holders())


@pytest.mark.long
@simulated
async def test_the_home_region_can_be_changed_for_a_repository_or_the_whole_cluster():
    async with Regions(far=3) as cluster:
        await cluster[cluster.replica].service.names.create(
            OTHER, by=Credential(), head=None, key=None, home="eu"
        )
        assert set(cluster.voters(OTHER).nodes) == set(cluster.far)
        await cluster.wait_for(lambda: len(cluster.holders(OTHER) & HOME) == 1)
        await cluster.place(home="eu")
        await cluster.rebalanced()
        assert (
            set(cluster.voters().nodes)
            == set(cluster.voters(ACCESS_REPOSITORY).nodes)
            == set(cluster.far)
        )
        assert len(cluster.holders() & HOME) == 1
        assert await cluster.main(cluster.read_replicas()[0]) == 1


@simulated
async def test_a_wrong_region_is_refused_and_changes_nothing():
    async with Regions() as cluster:
        service = cluster[A].service
        before = cluster[A].runtime.cluster.catalog.version
        with pytest.raises(RecordRefused, match="no region 'ue'; this cluster has: us, eu"):
            await service.names.create(OTHER, by=Credential(), head=None, key=None, home="ue")
        with pytest.raises(RecordRefused, match="lower-case"):
            await service.nodes.update("operator", cluster.replica, NodeUpdate(region="EU West"))
        with pytest.raises(RecordRefused, match="no region 'ue'; this cluster has: eu, us"):
            await cluster.place(home="ue")
        with pytest.raises(RecordRefused, match="add --new-region"):
            service.nodes.check_region("ue")
        with pytest.raises(NodeChangeRefused, match="out of the home region"):
            await service.nodes.update("operator", A, NodeUpdate(region="eu"))
        with pytest.raises(NodeChangeRefused, match="eu has too few active nodes"):
            await cluster.place(home="eu")
        with pytest.raises(NodeChangeRefused, match="too few active nodes"):
            await cluster.drain(A)
        await asyncio.sleep(1)
        assert cluster[A].runtime.cluster.catalog.version == before


@pytest.mark.slow
@pytest.mark.parametrize(
    ("down_s", "ahead_ms", "serves"),
    [(10, 0, True), (130, 0, False), (10, -1_000_000, False), (130, -80_000, False)],
)
@simulated
async def test_a_partitioned_node_uses_only_unexpired_access_records_after_a_restart(
    down_s, ahead_ms, serves
):
    async with Regions(access_max_age_s=120) as cluster:
        box = cluster[cluster.replica]
        loop = asyncio.get_running_loop()
        await cluster.settle(60)
        await box.service.access.refresh()  # an open cluster asks a majority only on demand
        cluster.linked = False
        await box.crash()
        loop.jump(down_s)
        box.clock.ahead_ms = ahead_ms
        await box.start()
        await cluster.settle(2)
        assert box.service.access._age.acceptable is serves
        if serves:
            loop.jump(110)
            await cluster.settle(10)
            assert not box.service.access._age.acceptable


@pytest.mark.long
@simulated
async def test_messages_outside_the_home_region_bypass_the_broker():
    cluster = Regions(far=3)
    cluster.fallback = Network()
    async with cluster:
        cluster.network.log.clear()
        await cluster[cluster.replica].service.names.create(
            OTHER, by=Credential(), head=None, key=None, home="eu"
        )
        await cluster.advance(2)
        brokered = {
            node
            for *ends, message in cluster.network.log
            if isinstance(message, Prepare | Commit)
            for node in ends
        }
        assert brokered == HOME
        assert any(
            isinstance(message, Prepare) and {*ends} <= {*cluster.far}
            for *ends, message in cluster.fallback.log
        )
