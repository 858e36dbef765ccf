"""Tests gaps: changes that are committed but not applied. A gap blocks later changes.
Repairs start from durable state."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace

import pytest

from node.common.ports.errors import (
    DamagedPart,
    DiskFailed,
    DiskFull,
    JournalDamaged,
    PackRefused,
    ReadUnavailable,
)
from node.protocol.consensus.acceptor import CommitOp
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.messages import InlinePack
from node.protocol.model.change import Change, Needs
from node.protocol.model.register import Register
from node.protocol.recovery.epochs import MemberState
from node.service.read.reads import Consistency
from tests.support.in_process.insides import repair, replicas, rows
from tests.support.in_process.maintenance import FAST, KEY
from tests.support.in_process.runtime import (
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    cluster_with_repository,
    simulated,
)

COMMITTED = OutcomeKind.COMMITTED


async def gapped(cluster: InProcessCluster) -> None:
    """Creates a gap on B: version 2 is committed but not applied, and its pack is missing from B's
    disk."""
    await cluster.create()
    await cluster.settle(3)
    cluster[B].store.failures["apply"] = DiskFull("disk full")
    assert (await cluster.push(A, 1, content=b"L" * 600_000)).kind is COMMITTED
    await cluster.settle(2)
    assert (await cluster[B].replica()).register.position.version == 2
    await cluster[B].crash()
    cluster[B].store.failures.clear()
    cluster[B].store.staged.clear()


@simulated
async def test_a_replica_fetches_lost_objects_before_it_applies_later_changes() -> None:
    async with InProcessCluster(**FAST) as cluster:
        await gapped(cluster)
        await cluster[B].start()
        await cluster.settle(1)
        assert (await cluster.push(A, 2, 1, content=b"small")).kind is COMMITTED
        await cluster.settle(10)
        assert await cluster.main(B) == 2
        packs = cluster[B].store.repositories[str(NAME)].packs
        assert packs.keys() == cluster[A].store.repositories[str(NAME)].packs.keys()
        assert len(await cluster.positions()) == 1


@simulated
async def test_the_scrub_closes_a_gap_in_an_idle_repository() -> None:
    async with InProcessCluster(**FAST) as cluster:
        await gapped(cluster)
        await cluster[B].start()
        cluster[B].runtime.integrity.begin(None)
        await cluster.settle(30)
        assert cluster[B].store.repositories[str(NAME)].packs
        assert len(await cluster.positions()) == 1


@simulated
async def test_later_changes_are_not_served_until_the_missing_objects_are_found() -> None:
    async with InProcessCluster(**FAST) as cluster:
        await gapped(cluster)
        kept = {}
        for node in (A, C):
            kept[node] = dict(cluster[node].store.repositories[str(NAME)].packs)
            cluster[node].store.repositories[str(NAME)].packs.clear()
            cluster[node].store.staged.clear()
        await cluster[B].start()
        await cluster.settle(1)
        assert (await cluster.push(A, 2, 1, content=b"small")).kind is COMMITTED
        await cluster.settle(5)
        for consistency in Consistency:
            with pytest.raises(ReadUnavailable):
                await cluster.read(B, NAME, consistency)
        for node in (A, C):
            cluster[node].store.repositories[str(NAME)].packs.update(kept[node])
        await cluster.settle(60)
        assert await cluster.main(B) == 2


async def stage_lost(cluster: InProcessCluster) -> None:
    """Deletes B's staged packs after B has voted, just before B applies a large pack."""
    await cluster.create()
    await cluster.settle(3)
    store = cluster[B].store
    apply = store.apply

    async def struck(
        changes: Sequence[Change], after: Register, packs: Sequence[InlinePack]
    ) -> None:
        store.apply = apply  # type: ignore[method-assign]
        store.staged.clear()
        await apply(changes, after, packs)

    store.apply = struck  # type: ignore[method-assign]
    assert (await cluster.push(A, 1, content=b"L" * 600_000)).kind is COMMITTED


@simulated
async def test_a_pack_that_is_lost_between_vote_and_apply_is_fetched() -> None:
    """The replica must recover without a restart of its node."""
    async with InProcessCluster(**FAST) as cluster:
        await stage_lost(cluster)
        await cluster.settle(1)
        assert await cluster.main(B) == 1


@pytest.mark.parametrize("deleted", [False, True])
@simulated
async def test_a_replica_waits_for_a_lost_pack_unless_the_repository_is_deleted(
    deleted: bool,
) -> None:
    async with InProcessCluster(**FAST) as cluster:
        await stage_lost(cluster)
        cluster[B].store.failures["stage_downloaded"] = PackRefused("a test says so")
        await cluster.settle(60)
        replica = await cluster[B].replica()
        assert replica.aside is None
        assert replica.applied == 1
        if deleted:
            assert (await cluster.delete(A)).kind is COMMITTED
        else:
            cluster[B].store.failures.clear()
        await cluster.settle(10)
        assert replica.applied == (4 if deleted else 2), "a deletion begins with a label"


@pytest.mark.parametrize("update_first", [False, True])
@simulated
async def test_a_deletion_ends_the_search_for_unavailable_objects(update_first: bool) -> None:
    """With ``update_first``, another change commits before the deletion.
    The search must end in that case too."""
    async with InProcessCluster(**FAST) as cluster:
        await gapped(cluster)
        for node in (A, C):
            cluster[node].store.repositories[str(NAME)].packs.clear()
            cluster[node].store.staged.clear()
        await cluster[B].start()
        await cluster.settle(1)
        if update_first:
            assert (await cluster.push(A, 2, 1, content=b"small")).kind is COMMITTED
        assert (await cluster.delete(A)).kind is COMMITTED
        await cluster.create(A)
        await cluster.settle(60)
        assert len(await cluster.positions()) == 1


@pytest.mark.slow
@simulated
async def test_a_gap_survives_a_rejoin_and_is_closed_afterwards() -> None:
    """Fetching later history must not close the gap, or linearizable reads would be served while
    objects are missing."""
    async with InProcessCluster(**FAST) as cluster:
        await gapped(cluster)
        pushes = 300  # three pages of history
        for number in range(2, pushes):
            assert (await cluster.push(A, number, number - 1)).kind is COMMITTED
        await cluster.settle(2)
        box = cluster[B]
        box.journal.epochs.member_record = replace(
            box.journal.epochs.member_record, state=MemberState.REJOINING, reason="a test says so"
        )
        await box.start()
        await cluster.settle(30)
        assert await cluster.main(B) == pushes - 1
        packs = box.store.repositories[str(NAME)].packs
        assert packs.keys() == cluster[A].store.repositories[str(NAME)].packs.keys()


@simulated
async def test_a_reloaded_replica_rewrites_its_files_after_a_failed_sync() -> None:
    """A rejoin reloads the replica.
    After a failed fsync, the files are durable only if they are rewritten and synced again."""
    async with cluster_with_repository(settle_s=3, **FAST) as cluster:
        box = cluster[B]
        calls: list[str] = []
        lay = box.store.write_objects
        sync = box.store.sync

        async def laid(register: Register, needs: Needs, packs: Sequence[InlinePack]) -> None:
            calls.extend(f"write {register.packs[pack.name].version} anew" for pack in needs.packs)
            await lay(register, needs, packs)

        async def synced(name: str) -> None:
            calls.append("sync failed" if box.store.failures else "sync")
            await sync(name)

        box.store.write_objects = laid  # type: ignore[method-assign]
        box.store.sync = synced  # type: ignore[method-assign]
        box.store.failures["sync"] = DiskFull("disk full")
        assert (await cluster.push(A, 1, content=b"first")).kind is COMMITTED
        await cluster.settle(0.1)
        await (await box.replica()).sync(0.5)
        assert calls == ["sync failed"]
        box.runtime.membership.lose("a test says so")
        await cluster.settle(1)
        box.store.failures.clear()
        await cluster.settle(10)
        assert not box.runtime.membership.refusal
        assert (await cluster.push(A, 2, 1, content=b"second")).kind is COMMITTED
        await cluster.settle(10)
        assert "write 2 anew" in calls[: calls.index("sync")]


@simulated
async def test_a_deletion_is_not_reapplied_over_later_changes_after_a_full_disk() -> None:
    """Reapplying the deletion would discard the only local copy of later packs, and stop reads and
    syncs."""
    async with cluster_with_repository(settle_s=3, **FAST) as cluster:
        box = cluster[B]
        box.store.failures["sync"] = DiskFull("disk full")
        assert (await cluster.delete(A)).kind is COMMITTED
        assert (await cluster.create(A)).kind is COMMITTED
        assert (await cluster.push(A, 1, content=b"L" * 600_000)).kind is COMMITTED
        await cluster.settle(5.5)
        assert not box.store.staged, "the stage has let go of it"
        fetched = cluster.network.sent[B, "Download"]
        box.store.failures.clear()
        await cluster.settle(120)
        assert await cluster.main(B) == 1
        assert box.store.repositories[str(NAME)].packs
        assert cluster.network.sent[B, "Download"] == fetched
        await box.journal.flush()
        assert not await box.journal.unsynced()


@simulated
async def test_a_missing_pack_is_fetched_before_it_is_rewritten() -> None:
    async with cluster_with_repository(settle_s=3, **FAST) as cluster:
        box = cluster[B]
        box.store.failures["sync"] = DiskFull("disk full")
        assert (await cluster.push(A, 1, content=b"L" * 600_000)).kind is COMMITTED
        await cluster.settle(2)
        await (await box.replica()).sync(0.1)
        box.store.repositories[str(NAME)].packs.clear()
        box.store.staged.clear()
        box.store.failures.clear()
        await cluster.settle(30)
        assert box.store.repositories[str(NAME)].packs
        assert await cluster.main(B) == 1
        await box.journal.flush()
        assert not await box.journal.unsynced()


# ---------------------------------------------------------------- repair


@simulated
async def test_a_change_committed_during_a_repair_is_not_assumed_to_be_applied() -> None:
    """The replica learns a change while it is being repaired.
    The disk is full, so the change commits but is not applied."""
    async with cluster_with_repository(**FAST) as cluster:
        assert (await cluster.push(A, 1, content=b"first")).kind is COMMITTED
        await cluster.settle(3)
        box = cluster[B]
        go = asyncio.Event()
        replica = await box.replica()
        cluster.network.down.add(B)
        assert (await cluster.push(A, 2, 1, content=b"second")).kind is COMMITTED
        (entry,) = await cluster[A].journal.history(KEY, 2, 1)
        (pack,) = entry.change.packs
        (inline,) = cluster[A].store.inline([pack])

        async def learn() -> None:
            await go.wait()
            box.store.failures["apply"] = DiskFull("disk full")
            await box.store.stage_inline([(pack, inline)])
            await replica._writer._write_with(
                CommitOp(KEY, entry.change), entry.certificate, (inline,)
            )

        replica._tasks.spawn(learn())
        look = box.store.checker.verify_objects

        async def looked(name: str) -> None:
            found = await look(name)
            go.set()
            await asyncio.sleep(0.01)
            assert found is None

        box.store.checker.verify_objects = looked  # type: ignore[method-assign]
        box.store.repositories[str(NAME)].refs.clear()
        await repair(box.runtime).run(
            KEY, [], await box.store.checker.verify_refs(replica.register)
        )
        box.store.failures.clear()
        cluster.network.down.clear()
        await cluster.settle(20)
        packs = box.store.repositories[str(NAME)].packs
        assert packs.keys() == cluster[A].store.repositories[str(NAME)].packs.keys()
        assert len(await cluster.positions()) == 1


@simulated
async def test_a_replica_stays_set_aside_despite_a_concurrent_load() -> None:
    async with cluster_with_repository(settle_s=3, **FAST) as cluster:
        box = cluster[B]
        await replicas(box.runtime).leave("a test")
        stop = box.journal.set_aside

        async def stopped(*arguments: str) -> None:
            await box.replica()  # simulates a concurrent read
            await stop(*arguments)  # type: ignore[arg-type]

        box.journal.set_aside = stopped  # type: ignore[method-assign, assignment]
        await repair(box.runtime)._set_aside(KEY, SetAside(Cause.DAMAGED, "a test says so"))
        assert (await box.replica()).aside == SetAside(Cause.DAMAGED, "a test says so")


@simulated
async def test_a_repair_rewrites_its_files_if_a_full_disk_caused_a_failed_fsync() -> None:
    """After a failed fsync, the files are readable but not durable.
    A second fsync cannot help, because no page is dirty."""
    async with cluster_with_repository(**FAST) as cluster:
        assert (await cluster.push(A, 1, content=b"first")).kind is COMMITTED
        await cluster.settle(3)
        box = cluster[B]
        calls: list[str] = []
        write_refs = box.store.write_refs
        sync = box.store.sync

        async def written(register: Register) -> None:
            calls.append("write")
            await write_refs(register)

        async def synced(name: str) -> None:
            calls.append("sync")
            await sync(name)

        box.store.write_refs = written  # type: ignore[method-assign]
        box.store.sync = synced  # type: ignore[method-assign]
        box.store.repositories[str(NAME)].refs.clear()
        box.store.failures["sync"] = DiskFull("disk full")
        box.runtime.integrity.begin(None)
        await cluster.settle(5)
        assert box.runtime.integrity.state().repaired == 0
        calls.clear()
        box.store.failures.clear()
        await cluster.settle(60)
        assert box.runtime.integrity.state().repaired == 1
        assert calls[-2:] == ["write", "sync"]
        assert not box.journal.failed


@simulated
async def test_a_failed_fsync_during_a_repair_stops_voting_and_is_not_retried() -> None:
    async with cluster_with_repository(**FAST) as cluster:
        assert (await cluster.push(A, 1, content=b"first")).kind is COMMITTED
        await cluster.settle(3)
        box = cluster[B]
        box.store.repositories[str(NAME)].refs.clear()
        box.store.failures["sync"] = DiskFailed("disk failure: Input/output error")
        box.runtime.integrity.begin(None)
        await cluster.settle(5)
        box.store.failures.clear()
        assert "made durable" in box.journal.failed
        await cluster.settle(60)
        assert box.runtime.integrity.state().repaired == 0
        await box.crash()


@pytest.mark.parametrize("alone", [False, True])
@simulated
async def test_a_state_repair_does_not_delete_a_recreated_repository(alone: bool) -> None:
    """The repair resets the synced version, but must not replay the old deletion, which would
    remove the only local packs."""
    async with cluster_with_repository(**FAST) as cluster:
        await cluster.delete(A)
        await cluster.create()
        assert (await cluster.push(A, 1, content=b"first")).kind is COMMITTED
        await cluster.settle(5)
        box = cluster[B]
        await box.journal.flush()
        box.store.small.clear()
        before = dict(box.store.repositories[str(NAME)].packs)
        assert before
        assert not await box.journal.unsynced()
        integrity = box.journal.integrity
        repair_value = integrity.repair_value

        async def repaired(value: Register) -> bool:
            row = rows(box.journal)[KEY]
            row.synced = 0
            row.aside = SetAside(
                Cause.DAMAGED, "the journal was repaired, the repository is looked at"
            )
            return await repair_value(value)

        integrity.repair_value = repaired  # type: ignore[method-assign]
        if alone:
            await cluster[A].crash()
            await cluster[C].crash()
        fetched = cluster.network.sent[B, "Download"]
        box.journal.damaged[KEY, DamagedPart.VALUE, 0] = JournalDamaged(
            KEY, DamagedPart.VALUE, "a test says so"
        )
        await cluster.settle(120)
        assert box.store.repositories[str(NAME)].packs == before
        assert cluster.network.sent[B, "Download"] == fetched
