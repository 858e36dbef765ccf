"""Adding, changing and removing nodes, in simulated time."""

import asyncio

import pytest
from msgspec.structs import replace

from node.common.crypto.keys import KeyRefused
from node.protocol.model.names import RepositoryName
from node.records.access.records import RecordRefused
from node.records.catalog.node_edits import NodeChangeRefused
from node.service.cluster.nodes import NodeUpdate, PlacementUpdate
from tests.support.in_process.levels import PREVIOUS
from tests.support.in_process.runtime import MAIN, A, B, C, InProcessCluster, oid, simulated

D = "node-4"
E = "node-5"
BY = "operator"
KEY = "11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo="
NAMES = [RepositoryName("acme", f"r{number}") for number in range(4)]
QUIET = {"replicas": 3, "heartbeat_s": 1.0, "suspect_after_s": 2.0}


def states(cluster, node):
    return {box.runtime.nodes.state(node) for box in cluster.boxes.values() if box.up}


async def fill(cluster):
    for name in NAMES:
        assert (await cluster.create(A, name)).position
        assert (await cluster.push(A, 1, name=name)).position


@pytest.mark.slow
@simulated
async def test_the_first_node_can_leave_after_the_cluster_has_grown():
    async with InProcessCluster((A,), **QUIET) as cluster:
        await fill(cluster)
        for _ in range(3):
            await cluster.add_node()
        await cluster.drain(A, B)
        with pytest.raises(NodeChangeRefused, match="still"):
            await cluster[B].service.nodes.remove(BY, A)
        await cluster.rebalanced(B)
        for _ in range(2):
            await cluster[B].service.nodes.remove(BY, A)
        await cluster[A].crash()
        await cluster[B].crash()
        await cluster[B].start()
        await cluster.settle(3)
        assert [peer.node for peer in cluster[B].service.status.state().peers] == [C, D]
        signed = (A, b"text", cluster.signers[A].sign(b"text"))
        assert cluster.signers[B].verify(*signed) is False
        assert cluster.signers[B].verify_history(*signed) is True
        for name in NAMES:
            assert (await cluster.push(B, 2, 1, name=name)).position
            assert (await cluster.read(D, name)).refs[MAIN].oid == oid(2)
        with pytest.raises(NodeChangeRefused, match="was removed"):
            await cluster[B].service.nodes.add(BY, A, (await cluster.new_machine())[1])


@simulated
async def test_bad_input_changes_nothing():
    async with InProcessCluster() as cluster:
        nodes = cluster[A].service.nodes
        _, record = await cluster.new_machine()

        async def refused(reason, change, *arguments):
            with pytest.raises((NodeChangeRefused, RecordRefused, KeyRefused), match=reason):
                await change(BY, *arguments)

        before = cluster[A].journal.sequence, cluster[A].data.nodes
        await refused("in use", nodes.add, B, record)
        for reason, wrong in {
            "address of node-2": {"url": "http://127.0.0.1:3002/"},
            "not an http": {"url": "git4"},
            "belongs to node-1": {"public_keys": cluster.members[0].public_keys},
            "not an Ed25519": {"public_keys": ("x",)},
            "weight": {"weight": 0},
            "zone": {"zone": "a b"},
        }.items():
            await refused(reason, nodes.add, D, replace(record, **wrong))
        await refused("too few", nodes.update, B, NodeUpdate(draining=True))
        await refused("not a member", nodes.update, E, NodeUpdate(zone="a"))
        await refused("is active", nodes.remove, B)
        await refused("between 1", nodes.set_placement, PlacementUpdate(replicas=0))
        await refused("use --key", nodes.invite, D, record)
        cluster[D].clock.ahead_ms = 3_600_000
        await refused("clock", nodes.add, D, record)
        cluster[D].journal.levels.current = PREVIOUS
        await refused("too old", nodes.add, D, record)
        await cluster[D].crash()
        await refused("must run at", nodes.add, D, record)
        await cluster[C].crash()
        await refused("must run at", nodes.update, C, NodeUpdate(url="http://127.0.0.1:3009"))
        assert (cluster[A].journal.sequence, cluster[A].data.nodes) == before


@simulated
async def test_placement_changes_are_refused_with_a_fixed_quorum_size():
    async with InProcessCluster(quorum="2") as cluster:
        with pytest.raises(NodeChangeRefused, match="numeric quorum"):
            await cluster[A].service.nodes.set_placement(BY, PlacementUpdate(replicas=3))


@simulated
async def test_a_new_node_is_not_active_until_all_running_nodes_can_reach_it():
    async with InProcessCluster(**QUIET) as cluster:
        cluster.network.cut.add(frozenset((C, D)))
        await cluster[A].service.nodes.add(BY, *await cluster.new_machine())
        await cluster.settle(15)
        assert states(cluster, D) == {"joining"}
        assert (await cluster[B].service.nodes.survey()).nodes[-1].problem
        cluster.network.cut.clear()
        await cluster.settle()
        assert states(cluster, D) == {"active"}


@simulated
async def test_concurrent_drains_cannot_leave_too_few_nodes():
    async with InProcessCluster((A, B, C, D), **QUIET) as cluster:
        ends = await asyncio.gather(
            cluster.drain(C, A), cluster.drain(D, B), return_exceptions=True
        )
        assert {type(end) for end in ends} == {type(None), NodeChangeRefused}
        await cluster[A].service.nodes.update(
            BY, (C, D)[ends.index(None)], NodeUpdate(draining=False)
        )
        assert cluster[A].data.nodes.having("active") == (A, B, C, D)


@pytest.mark.long
@simulated
async def test_only_one_unreachable_node_at_a_time_is_marked_as_gone():
    async with InProcessCluster((A, B, C, D, E), replace_after_s=10, **QUIET) as cluster:
        await fill(cluster)
        cluster.network.cut.add(frozenset((A, D)))
        await cluster.settle(25)
        assert states(cluster, D) == {"active"}, "the others still hear it"
        await cluster[A].crash()
        cluster.network.cut.clear()
        await cluster.settle(25)
        assert states(cluster, A) == {"gone"}
        await cluster.rebalanced(B)
        for name in NAMES:
            assert sum(str(name) in cluster[node].store.repositories for node in (B, C, D, E)) == 3
        await cluster[E].crash()
        await cluster.settle(25)
        assert states(cluster, E) == {"active"}
        await cluster[A].start()
        await cluster.settle(15)
        assert states(cluster, A) == {"active"}
        assert states(cluster, E) == {"gone"}
        await cluster.rebalanced(B)
        await cluster[B].service.nodes.remove(BY, E)
        assert cluster[B].runtime.nodes.members == (A, B, C, D)


@simulated
async def test_a_node_is_not_marked_as_gone_if_no_other_node_can_take_its_replicas():
    async with InProcessCluster(replace_after_s=5, **QUIET) as cluster:
        await fill(cluster)
        await cluster[C].crash()
        await cluster.settle(20)
        assert cluster[A].runtime.nodes.version == 1
        assert states(cluster, C) == {"active"}


@simulated
async def test_an_update_to_a_node_takes_precedence_over_the_members_setting():
    async with InProcessCluster(**QUIET) as cluster:
        await fill(cluster)
        await cluster[C].crash()
        await cluster[A].service.nodes.update(
            BY, B, NodeUpdate(url="http://127.0.0.1:3009", public_key=KEY)
        )
        await cluster[C].start()
        known = cluster[C].runtime.nodes.records[B]
        assert known.url == "http://127.0.0.1:3009"
        assert known.public_keys == (KEY,)
        assert known.retired_keys == cluster.members[1].public_keys


@simulated
async def test_a_node_publishes_the_keys_from_its_own_settings():
    async with InProcessCluster(**QUIET) as cluster:
        await fill(cluster)
        await cluster[C].crash()
        *others, own = cluster.members
        cluster.members = (*others, own.model_copy(update={"public_keys": (*own.public_keys, KEY)}))
        await cluster[C].start()
        await cluster.settle(15)
        assert cluster[A].data.nodes.version == 2
        assert cluster[A].data.nodes.nodes[C].public_keys == (*own.public_keys, KEY)
