"""``repo recover``: a repository continues under a new id after two of its three voters are
lost."""

import asyncio

import pytest

from node.records.access.rules import Credential
from node.service.quorum_loss.reports import RecoveryRefused
from tests.support.in_process.lost_disks import COMMITTED, FIVE, D, E, created_on
from tests.support.in_process.runtime import MAIN, A, B, C, InProcessCluster, number, simulated


@simulated
async def test_a_recovered_repository_gets_the_original_name_once_it_has_three_voters():
    async with InProcessCluster(FIVE, replicas=3) as cluster:
        name = await created_on(cluster, A, B, C)

        def recover(node=C, accept_loss=True):
            return cluster[node].service.recovery.recover("operator", name, accept_loss=accept_loss)

        def lists(node=C):
            return cluster[node].service.access.state.lists

        await cluster.settle(1)
        await cluster[A].crash()
        with pytest.raises(RecoveryRefused, match="needs no recovery"):
            await recover()
        await cluster[B].crash()
        await cluster.settle(3)
        assert not cluster[C].service.access._may_be_recovered(name.key), (
            "an outage alone costs local reads no question"
        )
        with pytest.raises(RecoveryRefused, match="--from node-3"):
            await recover(D)
        with pytest.raises(RecoveryRefused, match="node drain"):
            await recover()
        await cluster.drain(A, C)
        await cluster.drain(B, C)
        plan = await recover(accept_loss=False)
        assert plan.state == "planned"
        assert plan.version == 2
        assert plan.lost_voters == (A, B)
        assert list(lists().entries) == [name.key]

        assert (await recover()).state == "copying"
        assert lists().id_of(name.key) == name.key
        await cluster.settle(5)
        assert (await recover()).state == "done"
        new = lists().resolve(name)
        assert new.key == plan.new_id
        assert str(new) == str(name)
        assert name.key in {lists(node).id_of(name.key) for node in (D, E)}, (
            "some node has not heard of it yet"
        )
        resolved = await asyncio.gather(
            *(cluster[node].service.access.resolve(name, Credential()) for node in (D, E))
        )
        assert {each.key for each in resolved} == {new.key}
        assert (await cluster[C].replica(new)).voters.nodes == (C, D, E)
        assert (await cluster.push(C, 2, 1, content=b"2", name=new)).kind is COMMITTED
        assert number((await cluster.read(E, new)).refs[MAIN].oid) == 2

        await cluster.rebalanced(C)
        await cluster[C].service.nodes.remove("operator", B)
        await cluster[A].start()
        await cluster.settle(3)
        assert lists(A).id_of(name.key) == new.key
        # Although most old voters are up again.
        assert (await cluster.push(A, 3, 1, name=name)).kind is not COMMITTED
