"""Tests anti-entropy in simulated time.
It must find missed changes, set divergent replicas aside, and be cheap when idle."""

import asyncio

from node.protocol.consensus.acceptor import CommitOp
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import Change, ChangeKind, RefUpdate, Request
from node.protocol.model.ids import ZERO_OID, RefName, TxnId
from node.protocol.model.names import RepositoryName
from tests.support.in_process.insides import followed
from tests.support.in_process.runtime import (
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    NodeId,
    cluster_with_repository,
    oid,
    simulated,
)

OFTEN = {"anti_entropy_interval_s": 5.0}


def questions(cluster: InProcessCluster, node: NodeId) -> int:
    return cluster[node].runtime.repairs.anti_entropy.questions


@simulated
async def test_nodes_that_agree_compare_only_the_root_hash() -> None:
    async with InProcessCluster(**OFTEN) as cluster:
        for number in range(20):
            await cluster.create(A, RepositoryName("alice", f"r{number}"))
        await cluster.settle(10)
        before = [questions(cluster, node) for node in (A, B, C)]
        await cluster.settle(120)
        assert [questions(cluster, node) for node in (A, B, C)] == before


@simulated
async def test_a_missed_change_is_found_and_fetched() -> None:
    """Simulates a lost page of summaries by moving the follower's bookmark past the change."""
    async with cluster_with_repository(**OFTEN) as cluster:
        await cluster.push(A, 1)
        await cluster.settle(3)
        cluster.network.down.add(C)
        await cluster.push(A, 2, 1)
        for seen in followed(cluster[C].runtime):
            seen.sequence = 1_000
        cluster.network.down.discard(C)
        await cluster.settle(30)
        assert len(await cluster.positions()) == 1
        assert questions(cluster, C) >= 1


@simulated
async def test_a_slow_comparison_is_not_joined_by_another() -> None:
    async with cluster_with_repository(settle_s=3, **OFTEN) as cluster:
        anti_entropy = cluster[C].runtime.repairs.anti_entropy
        peers = list[NodeId]()
        ended = asyncio.Event()

        async def compare(peer: NodeId, root: str) -> None:
            peers.append(peer)
            await ended.wait()

        anti_entropy._compare = compare  # type: ignore[method-assign]
        await cluster.settle(30)
        assert sorted(peers) == [A, B]
        ended.set()
        await cluster.settle(15)
        assert len(peers) > 2


@simulated
async def test_the_replica_with_the_minority_digest_is_set_aside_and_rebuilt() -> None:
    async with cluster_with_repository(**OFTEN) as cluster:
        await cluster.push(A, 1)
        await cluster.settle(3)
        base = (await cluster[C].replica()).register.position
        update = RefUpdate(RefName("refs/heads/other"), ZERO_OID, oid(9))
        wrong = Change(
            NAME.key, base, ChangeKind.UPDATE, (Request(TxnId("wrong"), "nobody", C, 1, (update,)),)
        )
        await cluster[C].crash()
        await cluster[C].journal.write(CommitOp(NAME.key, wrong), at_ms=1)
        cluster.network.down.add(C)
        assert (await cluster.push(A, 2, 1)).kind is OutcomeKind.COMMITTED
        await cluster[C].start()
        await cluster.settle(60)
        assert not (await cluster[A].replica()).aside
        assert not (await cluster[B].replica()).aside
        assert len(await cluster.positions()) == 1, "C has the history of the others"
        (rescued,) = cluster[C].store.rescued.values()
        assert rescued.refs[RefName("refs/heads/other")] == oid(9), "what it had is kept"
        assert cluster[C].journal.identity.incarnation == 2
        assert (await cluster.push(C, 3, 2)).kind is OutcomeKind.COMMITTED


@simulated
async def test_building_the_hash_tree_does_not_delay_heartbeat_replies() -> None:
    async with cluster_with_repository(settle_s=3, **OFTEN) as cluster:
        box = cluster[C]
        made = asyncio.Event()
        await box.crash()
        grow = box.journal.tree.grow

        async def slowly(limit: int) -> str | None:
            await made.wait()
            return await grow(limit)

        box.journal.tree.grow = slowly  # type: ignore[method-assign]
        await box.start()
        await cluster.settle(20)
        assert C not in cluster[A].runtime.cluster.peers.suspected
        assert box.runtime.repairs.anti_entropy.root() == ""
        made.set()
        await cluster.settle(3)
        assert (
            box.runtime.repairs.anti_entropy.root()
            == cluster[A].runtime.repairs.anti_entropy.root()
            != ""
        )
