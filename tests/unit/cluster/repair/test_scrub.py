"""Scrub and repair in simulated time: a damaged replica is found, set aside, rebuilt from peers and
readmitted (R3)."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import Any
from unittest.mock import patch

import pytest

from node.cluster.repair.scrub import RETRY, RepairPlan
from node.common.ports.errors import (
    DamagedPart,
    DiskFull,
    JournalDamaged,
    NotAMember,
    ReadUnavailable,
    StorageError,
    WrongKind,
)
from node.common.ports.object_checker import Finding
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.model.ids import Oid, RefName, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register
from node.protocol.recovery.epochs import MemberState
from node.service.read.reads import Consistency
from tests.support.in_process.insides import replicas, rows
from tests.support.in_process.maintenance import FAST, KEY, cluster_with_pushes, look, pushed, scrub
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    cluster_with_repository,
    oid,
    simulated,
)
from tests.support.waiting import until

TWO_DIGESTS = SetAside(Cause.HISTORY, "version 2 has two digests")


@simulated
async def test_scrub_reports_nothing_for_an_intact_repository() -> None:
    async with cluster_with_pushes() as cluster:
        state = await look(cluster, B)
        assert state.found == 0
        assert state.repositories == 2, "one of them is gitquorum/access"
        assert state.skipped == 0
        assert state.running is False
        assert state.ended_at_ms
        assert not cluster[B].journal.integrity.repaired


@simulated
async def test_a_ref_modified_on_disk_is_restored_from_the_journal() -> None:
    async with cluster_with_pushes() as cluster:
        cluster[B].store.repositories[str(NAME)].refs[MAIN] = Oid("f" * 40)
        state = await look(cluster, B)
        assert state.found == 1
        assert state.repaired == 1
        assert cluster[B].store.repositories[str(NAME)].refs[MAIN] == oid(2)
        assert (await cluster[B].replica()).aside is None
        assert (await cluster.push(B, 3, 2)).kind is OutcomeKind.COMMITTED, "it votes again"


@simulated
async def test_a_modified_pack_is_fetched_again_from_an_intact_copy() -> None:
    async with cluster_with_pushes() as cluster:
        for node in (A, B):  # only C keeps intact packs
            packs = cluster[node].store.repositories[str(NAME)].packs
            for sha256, pack in packs.items():
                packs[sha256] = replace(pack, pack=pack.pack[:-1] + b"?")
            cluster[node].store.small.clear()
        state = await look(cluster, B)
        assert state.found == 1, state.reports
        assert state.repaired == 1, state.reports
        whole = cluster[C].store.repositories[str(NAME)].packs
        assert {s: p.pack for s, p in cluster[B].store.repositories[str(NAME)].packs.items()} == {
            s: p.pack for s, p in whole.items()
        }


@simulated
async def test_a_set_aside_replica_is_repaired_when_a_peer_returns() -> None:
    async with cluster_with_pushes() as cluster:
        packs = cluster[B].store.repositories[str(NAME)].packs
        sha256 = next(iter(packs))
        packs[sha256] = replace(packs[sha256], pack=b"wrong")
        cluster[B].store.small.clear()
        cluster.network.down |= {A, C}
        state = await look(cluster, B)
        assert state.found == 1
        assert state.repaired == 0
        assert "cannot be downloaded" in state.reports[-1].problem
        assert str((await cluster[B].replica()).aside).startswith("damaged: pack")
        with pytest.raises(ReadUnavailable):
            await cluster.read(B)
        cluster.network.down.clear()
        await cluster.settle(60)
        assert scrub(cluster, B).repaired == 1
        assert (await cluster.push(B, 3, 2)).kind is OutcomeKind.COMMITTED


@simulated
async def test_a_damaged_replica_is_readmitted_if_its_repository_has_since_been_deleted() -> None:
    """A set-aside replica must learn of the deletion.
    Otherwise it would wait for packs that no longer exist."""
    async with cluster_with_pushes() as cluster:
        cluster[B].store.repositories[str(NAME)].packs.clear()
        for node in (A, B, C):
            cluster[node].store.small.clear()
        cluster.network.down |= {A, C}
        assert (await look(cluster, B)).repaired == 0
        cluster.network.down = {B}
        await cluster.settle(5)
        assert (await cluster.delete(A)).kind is OutcomeKind.COMMITTED
        await cluster.create(A)
        await cluster.settle(5)
        cluster.network.down.clear()
        await cluster.settle(60)
        assert (await cluster[B].replica()).aside is None
        assert (await cluster.push(B, 7)).kind is OutcomeKind.COMMITTED
        assert not (await cluster[B].runtime.integrity.repair(KEY)).found


@simulated
async def test_a_set_aside_replica_neither_votes_nor_serves_until_it_is_readmitted() -> None:
    async with cluster_with_pushes() as cluster:
        replica = await cluster[B].replica()
        replica.set_aside(SetAside(Cause.DAMAGED, "a test says so"))
        await cluster[B].journal.set_aside(KEY, SetAside(Cause.DAMAGED, "a test says so"))
        assert (await cluster.push(A, 3, 2)).kind is OutcomeKind.COMMITTED, "A and C are a quorum"
        await cluster.settle(2)
        with pytest.raises(ReadUnavailable):
            await cluster.read(B)
        shown = {
            view.node: view.state for view in await cluster[A].service.inspector.replicas(NAME)
        }
        assert shown == {A: "current", B: "set aside", C: "current"}
        await cluster[A].crash()
        with pytest.raises(ReadUnavailable):
            await cluster.read(C)  # B's answer does not count
        await cluster[A].start()
        state = await look(cluster, B, 20)
        assert state.repaired == 1
        assert await cluster.main(B, Consistency.LOCAL) == 3


@simulated
async def test_a_repair_interrupted_by_a_crash_resumes_at_the_next_start() -> None:
    async with cluster_with_pushes() as cluster:
        await cluster[B].journal.set_aside(KEY, SetAside(Cause.DAMAGED, "found before the crash"))
        cluster[B].store.repositories[str(NAME)].refs[RefName("refs/heads/ghost")] = oid(1)
        await cluster[B].crash()
        await cluster[B].start()
        await cluster.settle(10)
        assert scrub(cluster, B).repaired == 1
        assert (await cluster[B].replica()).aside is None


@simulated
async def test_the_scrub_repairs_a_replica_that_failed_during_replay() -> None:
    """The replica was set aside during replay and is not loaded.
    The scrub must not wait for the replica to apply changes."""
    async with cluster_with_pushes() as cluster:
        runtime = cluster[B].runtime
        journal = cluster[B].journal
        await replicas(runtime).leave("a start that replayed nothing of it")
        await journal.flush()
        rows(journal)[KEY].synced = 1
        rows(journal)[KEY].aside = SetAside(Cause.DAMAGED, "replay met a row")
        cluster[B].store.repositories[str(NAME)].refs[MAIN] = Oid("f" * 40)
        for node in (A, C):
            await cluster[node].crash()  # otherwise a peer's message could make B load the replica
        state = await look(cluster, B, 60)
        assert state.found == 1, state
        assert state.repaired == 1, state
        assert cluster[B].store.repositories[str(NAME)].refs[MAIN] == oid(2)


@simulated
async def test_a_repair_does_not_clear_an_alarm_about_diverged_history() -> None:
    async with cluster_with_pushes() as cluster:
        await cluster[B].journal.set_aside(KEY, TWO_DIGESTS)
        await cluster[B].crash()
        await cluster[B].start()
        cluster[B].store.repositories[str(NAME)].refs[MAIN] = Oid("f" * 40)
        state = await look(cluster, B)
        assert state.found == 1
        assert state.repaired == 0
        assert "set aside before" in state.reports[-1].problem
        assert (await cluster[B].replica()).aside == TWO_DIGESTS


@simulated
async def test_an_alarm_raised_late_in_a_repair_is_not_cleared(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A repair may clear only the alarm that triggered it."""
    async with cluster_with_pushes() as cluster:
        journal = cluster[B].journal
        plain = journal.flush

        async def flush() -> None:
            """Triggers an alarm at the last moment before the replica would be readmitted."""
            await plain()
            if rows(journal)[KEY].aside and cluster[B].up:
                replica = replicas(cluster[B].runtime).peek(KEY)
                if replica:
                    replica.alarm("version 2 has two digests", set_aside=True)

        monkeypatch.setattr(journal, "flush", flush)
        journal.damaged[KEY, DamagedPart.VALUE, 0] = JournalDamaged(
            KEY, DamagedPart.VALUE, "a test says so"
        )
        state = await look(cluster, B)
        assert state.repaired == 0
        assert f"set aside meanwhile: {TWO_DIGESTS.detail}" in state.reports[0].problem
        await cluster[B].crash()
        monkeypatch.undo()
        await cluster[B].start()
        assert (await cluster[B].replica()).aside == TWO_DIGESTS


@pytest.mark.parametrize(
    "part",
    [
        DamagedPart.HISTORY,
        DamagedPart.CERTIFICATE,
        DamagedPart.VALUE,
        DamagedPart.REFS,
        DamagedPart.INDEX,
    ],
)
def test_a_damaged_row_is_repaired_within_seconds_of_being_read(part: DamagedPart) -> None:
    @simulated
    async def run() -> None:
        async with cluster_with_pushes() as cluster:
            journal = cluster[B].journal
            version = 2 if part in (DamagedPart.HISTORY, DamagedPart.CERTIFICATE) else 0
            damage = JournalDamaged(KEY, part, "a test says so", version)
            journal.damaged[KEY, part, version] = damage
            await cluster.settle(5)
            assert journal.integrity.repaired == [part]
            assert scrub(cluster, B).repaired == 1
            assert (await cluster.push(B, 3, 2)).kind is OutcomeKind.COMMITTED

    run()


@simulated
async def test_a_lost_acceptor_record_requires_a_rejoin_instead_of_a_repair() -> None:
    async with cluster_with_pushes() as cluster:
        damage = JournalDamaged(KEY, DamagedPart.RECORD, "a test says so")
        cluster[B].journal.damaged[KEY, DamagedPart.RECORD, 0] = damage
        await cluster.settle(5)
        state = scrub(cluster, B)
        assert state.found == 1
        assert state.repaired == 0
        assert "rejoin" in state.reports[-1].problem


@simulated
async def test_a_lost_acceptor_record_is_no_longer_reported_after_a_rejoin() -> None:
    async with cluster_with_pushes() as cluster:
        damage = JournalDamaged(KEY, DamagedPart.RECORD, "a test says so")
        cluster[B].journal.damaged[KEY, DamagedPart.RECORD, 0] = damage
        await cluster.settle(60)
        assert cluster[B].service.status.state().member_state == "member"
        assert cluster[B].service.status.state().problem == ""


@simulated
async def test_a_damaged_journal_is_rebuilt_before_the_node_rejoins() -> None:
    """If the node rejoined using the damaged journal, every scrub pass would trigger another rejoin
    until a restart."""
    async with cluster_with_pushes() as cluster:
        box = cluster[B]
        tried = box.journal.epochs.member_record.tried
        rebuild = box.journal.integrity.rebuild
        seen = list[int]()

        async def rebuilt() -> None:
            seen.append(box.journal.epochs.member_record.tried)
            await rebuild()

        box.journal.integrity.rebuild = rebuilt  # type: ignore[method-assign]
        box.journal.integrity.torn = "a page is damaged"
        await look(cluster, B, 60)
        for _ in range(3):
            await look(cluster, B, 60)
        assert seen == [tried], "once, and before another incarnation was asked for"
        assert box.service.status.state().member_state == "member"
        assert box.journal.epochs.epoch.incarnation == 2, "it rejoined once"
        assert scrub(cluster, B).found == 1
        assert (await cluster.push(B, 3, 2)).kind is OutcomeKind.COMMITTED


@simulated
async def test_the_journal_is_checked_even_if_its_repository_list_is_unreadable() -> None:
    """Otherwise every scrub pass would fail at its first query, and the damage would go unnoticed
    until a vote failed."""
    async with cluster_with_pushes() as cluster:
        integrity = cluster[B].journal.integrity
        keys = integrity.keys

        async def broken(after: str, limit: int) -> Sequence[RepoId]:
            if integrity.torn:
                raise JournalDamaged(None, DamagedPart.DATABASE, integrity.torn)
            return await keys(after, limit)

        integrity.keys = broken  # type: ignore[method-assign]
        integrity.torn = "a page is damaged"
        await look(cluster, B, 60)
        assert integrity.torn == ""
        assert cluster[B].service.status.state().member_state == "member"


@simulated
async def test_a_journal_damaged_during_a_rejoin_is_checked_again_afterwards() -> None:
    """The retried check must not treat the journal as a repository with an empty name, or it would
    find no damage."""
    async with cluster_with_pushes() as cluster:
        box = cluster[B]
        cluster.network.down |= {A, C}
        box.journal.epochs.member_record = replace(
            box.journal.epochs.member_record, state=MemberState.REJOINING, reason="before"
        )
        await box.crash()
        box.journal.integrity.torn = "a page is damaged"
        await box.start()
        await cluster.settle(5)
        assert box.journal.integrity.torn, "not while it rejoins"
        cluster.network.down.clear()
        await cluster.settle(120)
        assert box.journal.integrity.torn == ""
        assert box.service.status.state().member_state == "member"


@simulated
async def test_no_repair_runs_during_a_rejoin() -> None:
    """Otherwise an operator's repair would modify rows while they are being restored."""
    async with cluster_with_pushes() as cluster:
        runtime = cluster[B].runtime
        cluster[B].store.repositories[str(NAME)].refs[MAIN] = Oid("f" * 40)
        cluster.network.down |= {A, C}
        runtime.membership.lose("a test says so")
        with pytest.raises(NotAMember):
            await runtime.integrity.repair(KEY)
        await cluster.settle(5)
        with pytest.raises(NotAMember):
            await runtime.integrity.repair(KEY)
        assert not (await cluster[B].journal.load(KEY, cluster.config(B).voters)).aside


@simulated
async def test_a_scrub_pass_stops_when_the_node_starts_rejoining() -> None:
    async with cluster_with_pushes() as cluster:
        await cluster.create(A, RepositoryName("zoe", "last"))
        await cluster.settle(3)
        box = cluster[B]
        verify = box.store.checker.verify_refs
        looked = list[str]()

        async def lost(register: Register) -> Sequence[Finding]:
            looked.append(register.name)
            cluster.network.down.update({A, C})
            box.runtime.membership.lose("a test says so")
            return await verify(register)

        box.store.checker.verify_refs = lost  # type: ignore[method-assign]
        await look(cluster, B)
        assert looked == [str(NAME)]


@simulated
async def test_a_dry_run_reports_what_a_repair_would_do() -> None:
    async with cluster_with_pushes() as cluster:
        box = cluster[B]
        integrity = box.runtime.integrity
        assert (await integrity.examine(KEY)) == RepairPlan((), "")
        await box.journal.set_aside(KEY, TWO_DIGESTS)
        assert f"no repair can fix: {TWO_DIGESTS.detail}" in (await integrity.examine(KEY)).would
        assert (
            await box.journal.integrity.clear_set_aside(
                KEY, SetAside(Cause.DAMAGED, "found before")
            )
            == TWO_DIGESTS
        )
        assert await box.journal.integrity.clear_set_aside(KEY, TWO_DIGESTS) is None
        await box.journal.set_aside(KEY, SetAside(Cause.DAMAGED, "found before"))
        assert "would return to service" in (await integrity.examine(KEY)).would
        box.store.repositories[str(NAME)].refs.clear()
        plan = await integrity.examine(KEY)
        assert len(plan.found) == 1
        assert "set aside and repaired" in plan.would
        box.journal.damaged[KEY, DamagedPart.RECORD, 0] = JournalDamaged(
            KEY, DamagedPart.RECORD, "a test says so"
        )
        assert "would rejoin" in (await integrity.examine(KEY)).would
        box.journal.damaged.clear()


@simulated
async def test_a_bug_in_one_repository_does_not_stop_the_scrub_of_others() -> None:
    async with cluster_with_pushes() as cluster:
        await cluster.create(A, RepositoryName("zoe", "last"))
        await cluster.settle(3)
        box = cluster[B]
        verify = box.store.checker.verify_refs

        async def broken(register: Register) -> Sequence[Finding]:
            if register.repository == KEY:
                raise ValueError("a test says so")
            return await verify(register)

        box.store.checker.verify_refs = broken  # type: ignore[method-assign]
        box.store.repositories["zoe/last"].head = RefName("refs/heads/wrong")
        state = await look(cluster, B)
        assert state.found == 1
        assert state.repaired == 1
        assert state.skipped == 1


@simulated
async def test_an_internal_error_is_still_reported_after_a_restart() -> None:
    """After a restart, the health report must still list the replica, and a repair must be able to
    readmit it."""
    async with cluster_with_pushes() as cluster:
        handle = (await cluster[B].replica()).voter.handle

        def broken(event: object, now: float) -> Any:
            if type(event).__name__ == "Requested":
                raise KeyError("a bug")
            return handle(event, now)  # type: ignore[arg-type]

        (await cluster[B].replica()).voter.handle = broken  # type: ignore[method-assign]
        assert (await cluster.push(A, 3, 2)).kind is OutcomeKind.COMMITTED
        await cluster.settle(2)
        await cluster[B].crash()
        await cluster[B].start()
        await cluster.settle(30)
        runtime = cluster[B].runtime
        assert "alarm on alice/project: internal error" in runtime.service.status.state().problem
        # A scrub does not readmit it automatically.
        assert str((await cluster[B].replica()).aside).startswith("internal error")
        assert "reloaded" in (await runtime.integrity.examine(KEY)).would
        assert (await runtime.integrity.repair(KEY)).problem == ""
        await cluster.settle(5)
        assert runtime.service.status.state().problem == ""
        await cluster[C].crash()
        # The replica votes again.
        assert (await cluster.push(A, 4, 3)).kind is OutcomeKind.COMMITTED
        assert await cluster.main(B) == 4


@pytest.mark.parametrize(
    "fault", [StorageError("git took too long"), ValueError("a fault of ours")]
)
def test_a_set_aside_replica_is_rechecked_soon_after_a_failed_check(fault: Exception) -> None:
    """Without a retry, one failed check would keep the replica set aside until the next full pass,
    six hours later."""

    @simulated
    async def run() -> None:
        async with cluster_with_pushes() as cluster:
            box = cluster[B]
            await box.crash()
            await box.journal.set_aside(KEY, SetAside(Cause.DAMAGED, "replay found something"))
            verify = box.store.checker.verify_objects
            faults = [fault]

            async def looked(name: str) -> Finding | None:
                if faults:
                    raise faults.pop()
                return await verify(name)

            box.store.checker.verify_objects = looked  # type: ignore[method-assign]
            await box.start()
            await cluster.settle(30)
            assert not faults
            assert (await box.replica()).aside is None

    run()


@simulated
async def test_a_failing_git_check_is_retried_with_growing_delays() -> None:
    """Without growing delays, the repository would be read in full every ten minutes,
    indefinitely."""
    async with cluster_with_pushes() as cluster:
        box = cluster[B]

        async def beyond(name: str) -> Finding | None:
            raise StorageError("git fsck could not look: out of memory")

        box.store.checker.verify_objects = beyond  # type: ignore[method-assign]
        integrity = box.runtime.integrity
        integrity._again[KEY] = 0.0, RETRY.longest_s
        assert not await integrity._guarded(KEY)
        assert integrity._again[KEY][1] == 2 * RETRY.longest_s


@simulated
async def test_the_scrub_repairs_a_replica_that_was_set_aside_during_a_short_rejoin() -> None:
    """The scrub polls once a second, and must also notice a rejoin that begins and ends between two
    polls."""
    async with cluster_with_repository(settle_s=3, **FAST) as cluster:
        box = cluster[B]
        box.store.failures["apply"] = DiskFull("disk full")
        assert (await cluster.push(A, 1, content=b"first")).kind is OutcomeKind.COMMITTED
        await cluster.settle(1.8)
        box.store.failures["apply"] = WrongKind("something else is there")
        membership = box.runtime.membership
        began = asyncio.get_running_loop().time()
        membership.lose("a test says so")
        fence = box.runtime.storage.fence
        await until(lambda: not fence.refusal and not fence.unrestored(KEY), every_s=0.01)
        assert asyncio.get_running_loop().time() - began < 1
        box.store.failures.clear()
        await cluster.settle(60)
        assert (await box.replica()).aside is None
        assert scrub(cluster, B).repaired == 1


@simulated
async def test_a_requested_check_of_one_repository_is_not_throttled() -> None:
    """With throttling, an operator would wait six minutes for the check of a 3 GB repository."""
    async with cluster_with_repository(scrub_bytes_per_s=1024.0) as cluster:
        assert (await cluster.push(A, 1, content=b"L" * 8_000_000)).kind is OutcomeKind.COMMITTED
        await cluster.settle(5)
        runtime = cluster[B].runtime
        runtime.integrity.begin(NAME.key)
        await cluster.settle(5)
        state = runtime.integrity.state()
        assert state.running is False
        assert state.repositories == 1
        assert state.bytes_read >= 8_000_000
        assert (await look(cluster, B)).running, "a look at everything keeps its pace"


@simulated
async def test_urgent_checks_do_not_wait_for_a_full_scrub_pass_to_finish() -> None:
    """Waiting for the end of the pass could take hours with large repositories."""
    other = RepositoryName("zoe", "other")
    third = RepositoryName("zoe", "third")
    async with InProcessCluster(scrub_bytes_per_s=1024.0) as cluster:
        for name in (NAME, other, third):
            await cluster.create(A, name)
        assert (await cluster.push(A, 1, content=b"L" * 8_000_000)).kind is OutcomeKind.COMMITTED
        await cluster.settle(5)
        box = cluster[B]
        state = await look(cluster, B)
        assert state.running is True
        assert state.repository == KEY
        damage = JournalDamaged(other.key, DamagedPart.VALUE, "met by a vote")
        box.journal.damaged[other.key, DamagedPart.VALUE, 0] = damage
        box.store.repositories[str(third)].head = RefName("refs/heads/wrong")
        async with asyncio.timeout(60):
            assert (await box.runtime.integrity.repair(third.key)).problem == ""
        await cluster.settle(5)
        assert not box.journal.damages
        state = scrub(cluster, B)
        assert state.found == 2
        assert state.repaired == 2
        # The pass goes on.
        assert state.running is True
        assert state.repository == KEY
        assert state.repositories == 1
        assert state.run == 1


@simulated
async def test_a_repository_is_never_checked_twice_concurrently() -> None:
    async with cluster_with_pushes() as cluster:
        box = cluster[B]
        verify = box.store.checker.verify_objects
        looking = 0
        most = 0

        async def looked(name: str) -> Finding | None:
            nonlocal looking, most
            if name == str(NAME):
                looking += 1
                most = max(most, looking)
                await asyncio.sleep(5)
                looking -= 1
            return await verify(name)

        box.store.checker.verify_objects = looked  # type: ignore[method-assign]
        box.runtime.integrity.begin(None)
        damage = JournalDamaged(KEY, DamagedPart.VALUE, "met by a vote")
        box.journal.damaged[KEY, DamagedPart.VALUE, 0] = damage
        await asyncio.gather(box.runtime.integrity.repair(KEY), box.runtime.integrity.repair(KEY))
        await cluster.settle(30)
        assert most == 1
        assert not box.journal.damages
        assert (await box.replica()).aside is None


@pytest.mark.slow
@simulated
async def test_a_failed_full_pass_is_retried_with_backoff() -> None:
    """Damage that is not tied to a repository starts a full pass.
    A failed pass must not restart every second."""
    async with cluster_with_pushes() as cluster:
        integrity = cluster[B].journal.integrity
        asked = list[str]()

        async def broken(after: str, limit: int) -> Sequence[RepoId]:
            asked.append(after)
            raise StorageError("a test says so")

        keys = integrity.keys
        integrity.keys = broken  # type: ignore[method-assign]
        damage = JournalDamaged(None, DamagedPart.INDEX, "a test says so")
        cluster[B].journal.damaged[None, DamagedPart.INDEX, 0] = damage
        await cluster.settle(300)
        assert 3 <= len(asked) <= 6, len(asked)
        integrity.keys = keys  # type: ignore[method-assign]
        await cluster.settle(600)
        assert not cluster[B].journal.damages


@simulated
async def test_a_repair_is_suspended_during_a_rejoin() -> None:
    """A concurrent repair would write refs during the restore, and would readmit the replica before
    the rejoin was done."""
    async with cluster_with_pushes() as cluster:
        box = cluster[B]
        membership = box.runtime.membership
        repair = box.store.repairer.repair_refs
        ended = list[str]()

        async def slow(register: Register) -> None:
            try:
                await asyncio.sleep(5)
                await repair(register)
            finally:
                ended.append(box.service.status.state().waits_for)

        box.store.repairer.repair_refs = slow  # type: ignore[method-assign]
        box.store.repositories[str(NAME)].refs[MAIN] = Oid("f" * 40)
        await look(cluster, B, 2)
        assert "damaged, being repaired" in box.service.status.state().problem
        membership.lose("a test says so")
        while membership.refusal:  # noqa: ASYNC110  (there is nobody who could tell)
            await asyncio.sleep(0.01)
        assert ended == ["its own disk, to record that"], "before anything is learned"
        await cluster.settle(60)
        assert [report.problem for report in scrub(cluster, B).reports] == [
            "aborted for a rejoin",
            "",
        ]
        assert (await box.replica()).aside is None
        assert box.service.status.state().problem == ""


@simulated
async def test_the_journal_is_checked_once_initially_and_then_weekly_or_on_request(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("node.cluster.repair.scrub.THOROUGH_INTERVAL_S", 100.0)
    cluster = InProcessCluster(scrub_interval_s=10.0)
    integrity = cluster[A].journal.integrity
    integrity.untouched = True
    with patch.object(integrity, "verify_database", wraps=integrity.verify_database) as checks:
        async with cluster:
            await cluster.settle(60)
            assert checks.call_count == 1
            assert scrub(cluster, A).run > 4
            await cluster.settle(70)
            assert checks.call_count == 2
            await look(cluster, A)
            assert checks.call_count == 3


@simulated
async def test_a_routine_scrub_pass_runs_fsck_only_on_changed_repositories() -> None:
    async with InProcessCluster(scrub_interval_s=10.0) as cluster:
        await pushed(cluster)
        await cluster.create(A, RepositoryName("zoe", "idle"))
        await cluster.settle(30)
        store = cluster[A].store
        with patch.object(
            store.checker, "verify_objects", wraps=store.checker.verify_objects
        ) as fsck:
            await cluster.settle(30)
            assert fsck.call_count == 0
            await cluster.push(A, 3, 2, content=b"third")
            await cluster.settle(30)
            assert {call.args[0] for call in fsck.call_args_list} == {str(NAME)}
            await look(cluster, A)
            checked = {call.args[0] for call in fsck.call_args_list}
            assert checked == {str(NAME), "zoe/idle", "gitquorum/access"}
