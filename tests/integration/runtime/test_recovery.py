"""Nodes converge and lose nothing after outages, restarts, eviction of idle replicas and invalid
messages."""

import asyncio
import copy
import random

import pytest

from node.cluster.replica import replicas as registry_module
from node.common.ports.errors import DamagedPart, DiskRefused, JournalDamaged, StorageError
from node.common.ports.journal import Loaded
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.messages import Commit, Download, History, HistoryPage, Prepare, Vote
from node.protocol.model.ids import Ballot, NodeId, RefName, RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.quorum import VoterSet
from node.records.access.records import ACCESS_REPOSITORY
from tests.support.fakes.fakes import pack_of
from tests.support.in_process.insides import loaded, peers, replicas, rows
from tests.support.in_process.messaging import reply_to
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
from tests.support.values.git import moved

COMMITTED = OutcomeKind.COMMITTED
OTHER = RefName("refs/heads/other")


def named(number: int) -> RepositoryName:
    return RepositoryName("alice", f"r{number}")


async def restart(cluster: InProcessCluster, node: NodeId) -> None:
    await cluster[node].crash()
    await cluster[node].start()


@simulated
async def test_a_node_that_was_down_catches_up_automatically_while_pushes_continue() -> None:
    async with InProcessCluster() as cluster:
        for number in range(5):
            await cluster.create(A, named(number))
        await cluster[C].crash()
        await cluster.settle(3)
        values = dict.fromkeys(range(5), 0)

        async def push_on(count: int) -> None:
            for step in range(count):
                number = step % 5
                outcome = await cluster.push(
                    (A, B)[step % 2],
                    values[number] + 1,
                    values[number],
                    content=b"%d %d" % (number, step),
                    name=named(number),
                )
                assert outcome.kind is COMMITTED
                values[number] += 1

        await push_on(40)
        await cluster[C].start()
        await asyncio.gather(push_on(40), cluster.settle(5))
        await cluster.settle(5)
        for number in range(5):
            assert len(await cluster.positions(named(number))) == 1
        assert not cluster[C].service.status.state().problem


@simulated
async def test_catch_up_skips_the_old_packs_of_a_recreated_repository() -> None:
    async with cluster_with_repository() as cluster:
        await cluster.push(A, 1, content=b"small, seen by all")
        await cluster.settle(3)
        await cluster[C].crash()
        await cluster.settle(3)
        await cluster.push(A, 2, 1, content=b"L" * 600_000)
        await cluster.push(B, 3, 2, content=b"small")
        await cluster.settle(3)
        assert (await cluster.delete(B)).kind is COMMITTED
        await cluster.create(A)
        await cluster.push(A, 9, content=b"M" * 600_000)
        await cluster.settle(3)
        await cluster[C].start()
        await cluster.settle(10)
        assert not (await cluster[C].replica()).aside
        assert await cluster.main(C) == 9
        assert len(await cluster.positions()) == 1
        assert len(cluster[C].store.repositories[str(NAME)].packs) == 1


@simulated
async def test_a_node_can_restart_if_it_crashed_while_catching_up_on_a_deletion() -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        await cluster[C].crash()
        await cluster.settle(3)
        await cluster.push(A, 2, content=b"L" * 600_000)
        await cluster.settle(3)
        await cluster.delete(B)
        await cluster.settle(3)
        journal = cluster[C].journal
        write = cluster[C].journal.write
        moves = 0

        async def write_one(op: object, **kwargs: object) -> object:
            nonlocal moves
            moves += type(op).__name__ == "CommitOp" and op.repository == NAME.key
            if moves > 1:
                raise StorageError("power cut")
            return await write(op, **kwargs)  # type: ignore[arg-type]

        journal.write = lambda op, **kwargs: asyncio.ensure_future(write_one(op, **kwargs))
        await cluster[C].start()
        await cluster.settle(3)
        assert (await cluster[C].replica()).register.position.version == 2
        await cluster[C].crash()
        journal.write = write  # type: ignore[method-assign]
        await cluster[C].start()
        await cluster.settle(5)
        assert len(await cluster.positions()) == 1
        assert str(NAME) not in cluster[C].store.repositories


@simulated
async def test_catch_up_continues_when_peers_fail_to_serve_a_pack() -> None:
    async with cluster_with_repository(settle_s=2) as cluster:
        await cluster[C].crash()
        await cluster.push(A, 1, content=b"L" * 600_000)
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, History | HistoryPage) else 0.001
        )
        await cluster[C].start()
        await cluster.settle(60)
        assert (await cluster[C].replica()).applied == 1
        cluster.network.rule = lambda sender, to, message: 0.001
        await cluster.settle(6)
        assert len(await cluster.positions()) == 1


@simulated
async def test_catch_up_does_not_spin_when_the_journal_refuses_writes() -> None:
    async with cluster_with_repository() as cluster:
        await cluster[C].crash()
        await cluster.settle(3)
        await cluster.push(A, 1, content=b"x")
        await cluster[C].start()
        cluster[C].journal.failure = DiskRefused("disk full")
        cluster.network.sent.clear()
        await cluster.settle(30)
        assert cluster.network.sent[C, "History"] < 60
        cluster[C].journal.failure = None
        await cluster.settle(6)
        assert len(await cluster.positions()) == 1


@simulated
async def test_a_lagging_node_needs_no_certificate_to_learn_a_committed_change() -> None:
    """B misses the commit message but infers the commit (V2).
    C then learns the change from the position that B reports."""
    async with cluster_with_repository(settle_s=2) as cluster:
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Commit) or to == C else 0.001
        )
        assert (await cluster.push(A, 1, content=b"x")).kind is COMMITTED
        # A crashes before it decides the next change. B infers from that change's base that the
        # previous change committed.
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Commit) or to in (C, A) else 0.001
        )
        pushing = asyncio.create_task(cluster.push(A, 2, 1, content=b"y"))
        await asyncio.sleep(0.05)
        assert (await cluster[B].replica()).register.position.version == 2
        await cluster[A].crash()
        await asyncio.gather(pushing, return_exceptions=True)
        cluster.network.rule = lambda sender, to, message: 0.001
        await cluster.settle(10)
        assert (await cluster[C].replica()).register.position.version >= 2
        assert await cluster.main(C) >= 1


@simulated
async def test_every_acknowledged_push_survives_the_crash_of_all_nodes() -> None:
    async with cluster_with_repository() as cluster:
        for number in range(1, 11):
            assert (
                await cluster.push(
                    (A, B, C)[number % 3], number, number - 1, content=b"%d" % number
                )
            ).kind is COMMITTED
        for node in (A, B, C):
            await cluster[node].crash()
        for node in (A, B, C):
            await cluster[node].start()
        await cluster.settle(10)
        assert [await cluster.main(node) for node in (A, B, C)] == [10, 10, 10]
        assert len(await cluster.positions()) == 1


@simulated
async def test_replay_applies_an_unsynced_deletion_followed_by_a_creation() -> None:
    async with cluster_with_repository() as cluster:
        await cluster.push(A, 1, content=b"old")
        for box in cluster.boxes.values():
            box.store.failures["sync"] = DiskRefused("not now")
        before = copy.deepcopy(cluster[A].store.repositories)
        await cluster.delete(A)
        await cluster.create(A)
        await cluster.push(A, 5, content=b"new")
        await cluster.settle(1)
        await cluster[A].crash()
        # Simulate a power cut: unsynced writes are rolled back.
        cluster[A].store.repositories = before
        cluster[A].store.failures.clear()
        await cluster[A].start()
        disk = cluster[A].store.repositories[str(NAME)]
        assert [len(disk.packs), len(disk.refs)] == [1, 1]
        await cluster.settle(5)
        assert len(await cluster.positions()) == 1


@simulated
async def test_a_failed_sync_is_tried_again_until_it_succeeds() -> None:
    async with cluster_with_repository() as cluster:
        cluster[A].store.failures["sync"] = DiskRefused("not now")
        await cluster.push(A, 1, content=b"x")
        await cluster.settle(5)
        assert await cluster[A].journal.unsynced()
        cluster[A].store.failures.clear()
        await cluster.settle(20)
        await cluster[A].journal.flush()
        assert not await cluster[A].journal.unsynced()


@simulated
async def test_idle_replicas_are_evicted_unless_they_are_in_doubt(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(registry_module, "REPLICAS_MAX", 3)
    async with InProcessCluster() as cluster:
        for number in range(6):
            await cluster.create(A, named(number))
        await cluster.settle(5)
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Prepare) else 0.001
        )
        doubtful = await cluster[A].replica(named(0))
        pushing = asyncio.create_task(cluster.push(A, 1, name=named(0)))
        await asyncio.sleep(0.1)
        for number in range(1, 6):
            await cluster[A].replica(named(number))
        assert await cluster[A].replica(named(0)) is doubtful
        await pushing
        await cluster.settle(10)
        cluster.network.rule = lambda sender, to, message: 0.001
        await cluster.create(A, named(7))
        assert len(loaded(cluster[A].runtime).keys() - {ACCESS_REPOSITORY.key}) <= 3
        for number in range(6):
            assert (await cluster.push(B, 3, name=named(number), ref=OTHER)).kind is COMMITTED
        await cluster.settle(5)
        for number in range(6):
            assert len(await cluster.positions(named(number))) == 1


@simulated
async def test_a_repository_that_fails_to_load_does_not_block_the_recovery_of_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Two repositories have undecided changes.
    The first has a damaged row, but the second must still be settled."""
    async with InProcessCluster() as cluster:
        for number in (0, 1):
            await cluster.create(A, named(number))
        await cluster.settle(3)
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Vote) else 0.001
        )
        pushes = [asyncio.create_task(cluster.push(A, 1, name=named(number))) for number in (0, 1)]
        await cluster.settle(0.1)
        for node in (A, B, C):
            await cluster[node].crash()
        for push in pushes:
            push.cancel()
        journal = cluster[B].journal
        assert sorted(await journal.in_doubt()) == [named(0).key, named(1).key]
        load = journal.load

        async def damaged(repository: RepoId, members: VoterSet) -> Loaded:
            if repository == named(0).key:
                raise JournalDamaged(repository, DamagedPart.REFS, "a test says so")
            return await load(repository, members)

        monkeypatch.setattr(journal, "load", damaged)
        cluster.network.rule = lambda sender, to, message: 0.001
        await cluster[B].start()
        await cluster.settle(1)
        assert replicas(cluster[B].runtime).peek(named(1).key) is not None, (
            "whoever is loaded settles"
        )


@simulated
async def test_a_replica_is_not_evicted_during_a_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(registry_module, "REPLICAS_MAX", 2)
    async with cluster_with_repository(settle_s=5) as cluster:
        for number in range(5):
            await cluster.create(A, named(number))
        await cluster.settle(5)
        cluster.network.rule = lambda sender, to, message: 0.2
        reading = asyncio.create_task(cluster.read(B))
        await asyncio.sleep(0.05)
        replica = await cluster[B].replica()
        for number in range(5):
            await cluster[B].replica(named(number))
        assert await cluster[B].replica() is replica
        await reading


@simulated
async def test_an_evicted_replica_has_no_timer_or_tasks() -> None:
    async with cluster_with_repository(settle_s=5) as cluster:
        replica = await cluster[A].replica()
        assert not replica.busy
        await replica.close()
        assert replica._timer is None or replica._timer.cancelled()
        cluster.network.sent.clear()
        replica.suspect(frozenset((B, C)))
        replica.catch_up(99, (B,))
        assert not replica._tasks


@simulated
async def test_a_replica_is_never_evicted_while_it_is_set_aside() -> None:
    async with cluster_with_repository(settle_s=5) as cluster:
        replica = await cluster[A].replica()
        replica.alarm("a test", set_aside=True)
        await cluster.settle(1)
        assert replica.busy
        assert rows(cluster[A].journal)[NAME.key].aside == SetAside(Cause.HISTORY, "a test")


@simulated
async def test_an_exception_in_the_state_machine_takes_the_replica_out_of_service() -> None:
    async with cluster_with_repository(settle_s=2) as cluster:
        replica = await cluster[B].replica()
        handle = replica.voter.handle

        def broken(event: object, now: float) -> object:
            if type(event).__name__ == "Requested":
                raise KeyError("a bug")
            return handle(event, now)  # type: ignore[arg-type]

        replica.voter.handle = broken  # type: ignore[method-assign, assignment]
        assert (await cluster.push(A, 1, content=b"x")).kind is COMMITTED
        assert "internal error" in str(replica.aside)
        assert "internal error" in cluster[B].service.status.state().problem


@simulated
async def test_waiting_requests_are_answered_at_once_when_a_replica_is_set_aside() -> None:
    async with cluster_with_repository(settle_s=2) as cluster:
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Download) else 0.001
        )
        replica = await cluster[B].replica()
        runtime = cluster[B].runtime
        assert runtime is not None
        pack, _ = pack_of(b"L" * 600_000)
        change = moved(replica.register, {"refs/heads/main": oid(1)}, packs=[pack])
        voters = replica.register.voters
        ballot = Ballot(99, A, 1)
        prepare = Prepare(NAME.key, voters.digest, ballot, change, voters.majority, 2.0)
        waiting = asyncio.create_task(reply_to(runtime, A, prepare))
        await asyncio.sleep(0.1)
        assert not waiting.done()
        replica.alarm("a test", set_aside=True)
        assert "a test" in (await asyncio.wait_for(waiting, 0.1)).reason  # type: ignore[union-attr]


@simulated
async def test_a_node_keeps_catching_up_after_a_storage_error() -> None:
    async with cluster_with_repository() as cluster:
        await cluster[C].crash()
        await cluster.push(A, 1, content=b"x")
        load = cluster[C].journal.load

        async def failing(*args: object) -> object:
            raise StorageError("a moment")

        await cluster[C].start()
        cluster[C].journal.load = failing  # type: ignore[method-assign, assignment]
        await cluster.settle(3)
        cluster[C].journal.load = load  # type: ignore[method-assign]
        await cluster.settle(5)
        assert len(await cluster.positions()) == 1


@simulated
async def test_a_silent_peer_is_suspected_until_it_replies() -> None:
    async with InProcessCluster() as cluster:
        cluster.network.cut = {frozenset((A, C))}
        await cluster.settle(2.5)
        states = {peer.node: peer.state for peer in cluster[A].service.status.state().peers}
        assert states == {B: "alive", C: "suspected"}
        cluster.network.cut = set()
        await cluster.settle(2.5)
        assert {peer.state for peer in cluster[A].service.status.state().peers} == {"alive"}
        assert cluster.network.sent[A, "Ping"] < 60


@simulated
async def test_stopping_closes_the_journal_even_if_an_earlier_step_fails() -> None:
    async with InProcessCluster() as cluster:
        runtime = cluster[A].release()
        closed: list[str] = []
        close = cluster[A].journal.close

        async def note() -> None:
            closed.append("journal")
            await close()

        async def fail() -> None:
            raise OSError("the broker library fell over")

        cluster[A].journal.close = note  # type: ignore[method-assign]
        peers(runtime).transport.stop = fail  # type: ignore[method-assign]
        with pytest.raises(OSError, match="fell over"):
            await runtime.stop()
        assert closed == ["journal"]


@simulated
async def test_random_crashes_never_lose_acknowledged_pushes_or_apply_aborted_pushes() -> None:
    chance = random.Random(7)
    async with cluster_with_repository() as cluster:
        committed: set[int] = set()
        aborted: set[int] = set()
        cluster.network.rule = lambda sender, to, message: (
            None if chance.random() < 0.03 else chance.random() * 0.03
        )
        ended = False

        async def write(first: int) -> None:
            for number in range(first, 400, 4):
                up = [node for node in (A, B, C) if cluster[node].up]
                if ended or not up:
                    break
                ref = RefName(f"refs/heads/b{number}")
                pushing = asyncio.create_task(
                    cluster.push(chance.choice(up), number, ref=ref, content=b"%d" % number)
                )
                try:
                    outcome = await pushing
                except AssertionError, asyncio.CancelledError:
                    continue
                by_outcome = {COMMITTED: committed, OutcomeKind.ABORTED: aborted}
                by_outcome.get(outcome.kind, set()).add(number)
                if outcome.kind is not COMMITTED:
                    # Without this pause, all remaining pushes would fail during one outage.
                    await asyncio.sleep(0.3)

        async def crash() -> None:
            for _ in range(6):
                await asyncio.sleep(chance.random() * 3)
                victim = chance.choice((A, B, C))
                await cluster[victim].crash()
                await asyncio.sleep(chance.random() * 4)
                await cluster[victim].start()

        writers = [asyncio.create_task(write(first)) for first in range(1, 5)]
        await crash()
        ended = True
        await asyncio.gather(*writers, return_exceptions=True)
        cluster.network.rule = lambda sender, to, message: 0.001
        await cluster.settle(30)
        assert len(await cluster.positions()) == 1
        refs = {int(ref.removeprefix("refs/heads/b")) for ref in (await cluster.read(B)).refs}
        assert committed <= refs, f"lost {committed - refs}"
        assert not aborted & refs, f"appeared {aborted & refs}"
        assert committed, "the test must push something"
        for node in (A, B, C):
            replica = await cluster[node].replica()
            assert not replica.aside
            assert not replica.in_doubt
            assert not replica.busy, (
                f"{replica!r} {replica._tasks} {replica._messaging.owed} {replica._answers}"
            )
