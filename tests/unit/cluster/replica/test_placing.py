"""A commit takes effect before it is journaled, and before the repository on disk is updated
(J1–J3, F1–F3)."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Any

import pytest

from node.cluster.replica.syncer import DEFERRED_DELAYS, SYNC_DELAY_S
from node.common.ports.errors import DiskFull, DiskRefused, ReadUnavailable, StorageError
from node.protocol.consensus.acceptor import CommitOp
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Commit, History, Message, Vote
from node.protocol.model.ids import NodeId, Oid, RefName
from node.service.read.reads import Consistency
from node.service.read.upload_pack import UploadPackRequest
from node.storage.journal.group_commit import LINGER_S
from tests.support.in_process.insides import rows
from tests.support.in_process.runtime import (
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    cluster_with_repository,
    oid,
    simulated,
)

COMMITTED = OutcomeKind.COMMITTED
MAIN = RefName("refs/heads/main")
NODES = (A, B, C)


def written(cluster: InProcessCluster, node: NodeId) -> int:
    """Returns the version written to the journal.
    Querying the journal itself would flush its queue."""
    return rows(cluster[node].journal)[NAME.key].record.committed.version


def on_disk(cluster: InProcessCluster, node: NodeId) -> Oid | None:
    return cluster[node].store.repositories[str(NAME)].refs.get(MAIN)


async def fetched(
    cluster: InProcessCluster, node: NodeId, consistency: Consistency = Consistency.LINEARIZABLE
) -> None:
    register = await cluster.read(node, NAME, consistency)
    pieces: Any = cluster[node].service.fetches.upload_pack(
        register, UploadPackRequest(b"request", "", b"request")
    )
    async with aclosing(pieces):
        async for _ in pieces:
            pass


def full_after_accepting(cluster: InProcessCluster, node: NodeId) -> None:
    def rule(sender: NodeId, to: NodeId, message: Message) -> float:
        if sender == node and isinstance(message, Vote):
            cluster[node].journal.failure = DiskFull("disk full")
        return 0.001

    cluster.network.rule = rule


@simulated
async def test_j1_consecutive_pushes_cost_each_node_one_transaction() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        before = [cluster[node].journal.commits for node in NODES]
        for number in range(1, 11):
            assert (
                await cluster.push(A, number, number - 1, content=b"%d" % number)
            ).kind is COMMITTED
            assert written(cluster, A) == number, "the client has not waited for its commit"
            assert await cluster.main(B) == number
        assert all(
            cluster[node].journal.commits - then <= 20
            for node, then in zip(NODES, before, strict=True)
        )
        await cluster.settle(LINGER_S + 0.05)
        assert [written(cluster, node) for node in NODES] == [11] * 3


@simulated
async def test_j1_an_acknowledged_push_survives_if_all_nodes_lose_the_unjournaled_commit() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        assert (await cluster.push(A, 1, content=b"first")).kind is COMMITTED
        for node in NODES:
            cluster[node].journal._queue.clear()
        assert [written(cluster, node) for node in NODES] == [1] * 3
        cluster.network.rule = lambda sender, to, message: None
        for node in NODES:
            await cluster[node].crash()
        assert [written(cluster, node) for node in NODES] == [1] * 3
        cluster.network.rule = lambda sender, to, message: 0.001
        await asyncio.gather(cluster[B].start(), cluster[C].start())
        await cluster.settle(1)
        assert await cluster.main(B) == 1
        await cluster.settle(3)
        assert on_disk(cluster, C) == oid(1)


@simulated
async def test_j2_f1_a_full_disk_delays_both_the_commit_and_its_ref_updates() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        full_after_accepting(cluster, C)
        assert (await cluster.push(A, 1, content=b"first")).kind is COMMITTED
        await cluster.settle(5)
        assert written(cluster, C) == 1
        assert on_disk(cluster, C) is None
        assert (await cluster[C].replica()).busy, "J3: it stays in memory"
        assert await cluster.main(C, Consistency.LOCAL) == 0, "reads get what git can serve"
        await fetched(cluster, C, Consistency.LOCAL)
        assert (await cluster.push(A, 2, 1, content=b"second")).confirmed == 2
        cluster.network.rule = lambda sender, to, message: 0.001
        cluster[C].journal.failure = None
        await cluster.settle(10)
        assert written(cluster, C) == 3
        assert on_disk(cluster, C) == oid(2)


@simulated
async def test_j2_a_replica_stops_voting_if_a_commit_fails_with_a_storage_error() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        journal = cluster[C].journal
        write = cluster[C].journal._write

        def failing(op: object, *args: Any) -> Any:
            if isinstance(op, CommitOp):
                raise StorageError("a row is wrong")
            return write(op, *args)

        journal._write = failing
        assert (await cluster.push(A, 1, content=b"first")).kind is COMMITTED
        outcome = await cluster.push(A, 2, 1, content=b"second")
        assert outcome.kind == COMMITTED
        assert outcome.confirmed == 2
        await cluster.settle(10)
        assert "version 2 cannot be written" in str((await cluster[C].replica()).aside)
        assert on_disk(cluster, C) is None, "F1"


@simulated
async def test_j3_a_peer_can_fetch_all_announced_history() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        await cluster.push(A, 1, content=b"first")
        assert written(cluster, A) == 1
        page = await cluster[A].runtime.serving.on_question(C, History(NAME.key, 1, 10))
        assert [entry.change.position for entry in page.entries] == [page.committed]


@simulated
async def test_f2_every_node_can_serve_a_fetch_right_after_a_push() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        await cluster.push(A, 1, content=b"first")
        for node in NODES:
            assert on_disk(cluster, node) is None
            await fetched(cluster, node)
            assert on_disk(cluster, node) == oid(1)
            assert written(cluster, node) == 2


@simulated
async def test_f2_files_are_written_while_a_client_reads_the_refs() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        await cluster.push(A, 1, content=b"first")
        cluster[B].service.fetches.expect_fetch(await cluster.read(B))
        await cluster.settle(SYNC_DELAY_S / 10)
        assert on_disk(cluster, B) == oid(1)
        assert on_disk(cluster, C) is None


@simulated
async def test_f2_a_fetch_is_refused_if_the_repository_files_cannot_be_written() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        cluster[B].store.failures["apply"] = DiskFull("disk full")
        await cluster.push(A, 1, content=b"first")
        with pytest.raises(ReadUnavailable, match="cannot write the files"):
            await fetched(cluster, B)


@simulated
async def test_f1_f2_git_can_check_a_push_before_earlier_ref_updates_reach_the_disk() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        await cluster.push(A, 1, content=b"first")
        store = cluster[A].store
        receive = cluster[A].store.receive
        seen = []

        async def watched(*args: Any, **kwargs: Any) -> Any:
            quarantine = await receive(*args, **kwargs)
            packs = [pack.pack for pack in store.repositories[str(NAME)].packs.values()]
            seen.append((packs, on_disk(cluster, A), written(cluster, A)))
            return quarantine

        store.receive = watched
        await cluster.push(A, 2, 1, content=b"second")
        assert seen == [([b"first"], None, 1)]


@simulated
async def test_f1_objects_of_a_change_in_doubt_are_not_written_out() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Commit) else 0.001
        )
        await cluster.push(A, 1, content=b"first")
        replica = await cluster[B].replica()
        await replica.write_out_objects()
        assert replica.in_doubt
        assert not cluster[B].store.repositories[str(NAME)].packs


@simulated
async def test_f3_the_journal_keeps_packs_until_the_repository_is_synced() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        store = cluster[B].store
        apply = cluster[B].store.apply
        runs = []

        async def counted(changes: Any, *args: Any) -> None:
            if changes[0].repository == NAME.key:
                runs.append(len(changes))
            await apply(changes, *args)

        store.apply = counted
        store.failures["sync"] = DiskFull("disk full")
        outcomes = [
            await cluster.push(A, number, number - 1, content=b"%d" % number)
            for number in range(1, 6)
        ]
        packs = [outcome.change.packs[0] for outcome in outcomes]
        await cluster.settle(DEFERRED_DELAYS * SYNC_DELAY_S + 0.5)
        assert runs in ([5], [4, 1]), "the last commit may be recorded after the first run"
        assert all([await cluster[B].journal.inline_pack(pack) for pack in packs])
        store.failures.clear()
        await cluster.settle(10)
        await cluster[B].journal.flush()
        assert not any([await cluster[B].journal.inline_pack(pack) for pack in packs])


@simulated
async def test_a_node_updates_its_repositories_on_disk_before_it_stops() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        await cluster.push(A, 1, content=b"first")
        await cluster[A].release().stop()
        assert on_disk(cluster, A) == oid(1)


@simulated
async def test_a_push_is_rejected_if_its_repository_is_recreated_during_the_upload() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        await cluster.push(A, 1, content=b"first")
        store = cluster[A].store
        receive = cluster[A].store.receive

        async def slow(*args: Any, **kwargs: Any) -> AsyncIterator[Any]:
            store.receive = receive
            quarantine = await receive(*args, **kwargs)
            assert (await cluster.delete(A)).kind is (await cluster.create(A)).kind is COMMITTED
            return quarantine

        store.receive = slow
        outcome = await cluster.push(A, 2, content=b"stands on the first")
        assert outcome.kind == OutcomeKind.REJECTED
        assert "created again" in outcome.reason


@simulated
async def test_j2_a_busy_journal_does_not_cause_a_replica_to_be_set_aside() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        assert (await cluster.push(A, 1, content=b"first")).kind is COMMITTED
        cluster[A].journal.failure = DiskRefused("journal overloaded")
        await cluster.settle(30)
        cluster[A].journal.failure = None
        await cluster.settle(30)
        assert await cluster.main(A) == 1
        assert on_disk(cluster, A) == oid(1)
