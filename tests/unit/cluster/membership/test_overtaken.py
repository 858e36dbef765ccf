"""Tests operations that outlive a rejoin.
Each operation began before the rejoin, or in an abandoned rejoin attempt."""

import asyncio
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from node.cluster.membership import rejoin
from node.cluster.membership.restore import Restoring
from node.common.ports.errors import DiskRefused, NodeError, RejoinRefused
from node.common.ports.journal import Loaded
from node.protocol.consensus.acceptor import CommitOp
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.change import Change, ChangeKind, RefUpdate, Request
from node.protocol.model.ids import ZERO_OID, RefName, RepoId, TxnId
from node.protocol.model.names import RepositoryName
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.service.read.reads import Consistency
from tests.support.in_process.insides import replicas
from tests.support.in_process.runtime import NAME, A, B, C, cluster_with_repository, oid, simulated
from tests.support.waiting import until

COMMITTED = OutcomeKind.COMMITTED
OTHER = RepositoryName("zoe", "other")
TOPIC = RefName("refs/heads/topic")
WRONG = Request(TxnId("wrong"), "nobody", B, 1)


@pytest.mark.long
@simulated
async def test_an_abandoned_rejoin_attempt_stops_before_the_next_attempt_begins() -> None:
    """Otherwise a slow rescue in the first attempt would drop rows already restored and counted by
    the second attempt. An attempt restores all repositories only until the lists are complete."""
    async with cluster_with_repository() as cluster:
        await cluster.create(A, OTHER)
        assert (await cluster.push(A, 1)).kind is COMMITTED
        await cluster.settle(2)
        box = cluster[B]
        runtime = box.runtime
        base = (await cluster[B].replica()).register.position
        rescue = box.store.cleanup.rescue
        restore = Restoring.restore
        slow = [True]

        async def rescued(register: Register, label: str) -> str:
            if slow:
                slow.pop()
                await asyncio.sleep(10)
            return await rescue(register, label)

        async def restored(self: Restoring) -> str:
            if self._repository == OTHER.key:
                if box.journal.epochs.member_record.tried == 2:
                    return "not now"  # the restore fails until the first attempt is abandoned
                await asyncio.sleep(15)  # keeps the second attempt running
            return await restore(self)

        runtime.membership.lose("a test says so")
        wrong = Change(NAME.key, base, ChangeKind.DELETE, (WRONG,))
        await box.journal.write(CommitOp(NAME.key, wrong), at_ms=1)
        assert (await cluster.push(A, 2, 1)).kind is COMMITTED
        box.store.cleanup.rescue = rescued  # type: ignore[method-assign]
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Restoring, "restore", restored)
            for source in (A, C):
                patch.setattr(cluster[source].runtime.cluster.catalog, "complete", False)
            patch.setattr(rejoin, "may_be_complete", AsyncMock(return_value=False))
            await until(lambda: not runtime.membership.refusal, 50.0, every_s=0.01)
        assert not slow
        assert box.journal.epochs.epoch.incarnation > 2, "no attempt was abandoned"
        loaded = await box.journal.load(NAME.key, cluster.config(B).voters)
        assert loaded.record.committed == (await cluster[A].replica()).register.position


@simulated
async def test_a_divergent_copy_is_not_served_while_its_restore_outlasts_the_rejoin() -> None:
    """With complete lists, the node is a member again before its repositories are restored."""
    async with cluster_with_repository(settle_s=2) as cluster:
        box = cluster[B]
        base = (await box.replica()).register.position
        rescue = box.store.cleanup.rescue
        may_rescue = asyncio.Event()

        async def rescued(register: Register, label: str) -> str:
            await may_rescue.wait()
            return await rescue(register, label)

        box.runtime.membership.lose("a test says so")
        wrong = Change(NAME.key, base, ChangeKind.DELETE, (WRONG,))
        await box.journal.write(CommitOp(NAME.key, wrong), at_ms=1)
        pushed = await cluster.push(A, 1)
        box.store.cleanup.rescue = rescued  # type: ignore[method-assign]
        await until(lambda: not box.runtime.membership.refusal, 50.0)
        loaded = await box.journal.load(NAME.key, cluster.config(B).voters)
        assert loaded.record.committed == wrong.position
        with pytest.raises(NodeError, match="restor"):
            await cluster.read(B, consistency=Consistency.LOCAL)

        may_rescue.set()
        await until(lambda: NAME.key not in box.journal.epochs.unrestored, 50.0)
        assert (await cluster.read(B, consistency=Consistency.LOCAL)).position == pushed.position


@simulated
async def test_a_rescued_copy_includes_pushes_stored_only_in_the_journal() -> None:
    """Packs that exist only in the journal must be written to the repository before it is
    rescued."""
    async with cluster_with_repository(settle_s=2) as cluster:
        box = cluster[B]
        outcome = await cluster.push(B, 1, content=b"only in the journal")
        assert outcome.kind is COMMITTED
        pack = outcome.change.packs[0].sha256
        base = outcome.position
        assert not box.store.repositories[str(NAME)].packs
        await cluster.settle(0.1)
        cluster.network.rule = lambda sender, to, message: None if B in (sender, to) else 0.001
        box.runtime.membership.lose("a test says so")
        wrong = Change(
            NAME.key,
            base,
            ChangeKind.UPDATE,
            (replace(WRONG, updates=(RefUpdate(TOPIC, ZERO_OID, oid(1)),)),),
        )
        await box.journal.write(CommitOp(NAME.key, wrong), at_ms=1)
        assert (await cluster.push(A, 2, 1)).kind is COMMITTED
        cluster.network.rule = lambda sender, to, message: 0.001
        await until(lambda: box.store.rescued, 50.0)
        (kept,) = box.store.rescued.values()
        assert pack in kept.packs


@simulated
async def test_an_operator_override_writes_the_rejoin_flager_again() -> None:
    """The override cancels the running attempt, which may still clear the marker.
    A crash would then skip the rejoin."""
    async with cluster_with_repository(settle_s=2) as cluster:
        box = cluster[B]
        told = list[str]()
        epochs = box.journal.epochs
        runtime = box.runtime
        mark = epochs.mark_rejoining

        async def marked(reason: str, at_ms: int) -> None:
            await mark(reason, at_ms)
            told.append("marked")

        async def cleared(*_: object) -> None:
            try:
                await asyncio.sleep(3600)
            finally:
                told.append("clearing ended")

        epochs.mark_rejoining = marked  # type: ignore[method-assign, assignment]
        epochs.clear_rejoining = cleared  # type: ignore[method-assign, assignment]
        runtime.membership.lose("a test says so")
        await cluster.settle(10)
        assert told == ["marked"]
        await runtime.membership.rejoin_from(frozenset({A}))
        assert told == ["marked", "clearing ended", "marked"]


@simulated
async def test_the_rejoin_continues_if_an_operator_override_fails_to_write_to_disk() -> None:
    async with cluster_with_repository(settle_s=2) as cluster:
        box = cluster[B]
        runtime = cluster[B].runtime
        cluster.network.rule = lambda sender, to, message: None if B in (sender, to) else 0.001
        runtime.membership.lose("a test says so")
        await cluster.settle(2)
        box.journal.failure = DiskRefused("a test says so")
        with pytest.raises(DiskRefused):
            await runtime.membership.rejoin_from(frozenset({A}))
        box.journal.failure = None
        cluster.network.rule = lambda sender, to, message: 0.001
        await until(lambda: not runtime.membership.refusal, 60.0)


@simulated
async def test_an_operator_override_is_refused_until_the_node_is_ready_to_restore() -> None:
    """Otherwise the node would restore data into a damaged journal that is still being rebuilt."""
    async with cluster_with_repository(settle_s=2) as cluster:
        runtime = cluster[B].runtime
        journal = cluster[B].journal
        done = asyncio.Event()

        async def first() -> None:
            await done.wait()

        tried = journal.epochs.member_record.tried
        runtime.membership.lose("its journal is damaged", first)
        for _ in range(2):  # tries before and after the rejoin marker reaches the disk
            with pytest.raises(RejoinRefused, match="before the rejoin begins"):
                await runtime.membership.rejoin_from(frozenset({A}))
            await cluster.settle(5)
        assert journal.epochs.member_record.tried == tried
        cluster.network.rule = lambda sender, to, message: None if sender == B else 0.001
        done.set()
        await cluster.settle(2)
        await runtime.membership.rejoin_from(frozenset({A}))


@simulated
async def test_a_replica_is_reloaded_if_a_rejoin_happens_while_it_is_loading() -> None:
    """A slow journal read may span a whole rejoin, and its stale result must be discarded."""
    async with cluster_with_repository(settle_s=2) as cluster:
        box = cluster[B]
        await box.crash()
        await box.start()
        await cluster.settle(2)
        runtime = box.runtime
        load = box.journal.load
        slow = [True]
        read = asyncio.Event()
        await replicas(runtime).leave("a test says so")

        async def loaded(repository: RepoId, members: VoterSet) -> Loaded:
            old = await load(repository, members)
            if slow:
                slow.pop()
                await read.wait()
            return old

        box.journal.load = loaded  # type: ignore[method-assign]
        getting = asyncio.create_task(replicas(runtime).get(NAME.key))
        await cluster.settle(0.1)
        assert not slow
        runtime.membership.lose("a test says so")
        assert (await cluster.push(A, 1)).kind is COMMITTED
        await until(lambda: not runtime.membership.refusal)
        assert box.journal.epochs.epoch.incarnation == 2
        read.set()
        assert (await getting).register.position.version == 2
        assert await getting is await box.replica()
