"""Tests the outcomes of pushes, creations and deletions on complete nodes, including when a disk,
peer or client fails."""

import asyncio
import gc
import time
from collections import Counter
from collections.abc import AsyncIterator
from typing import Any

import pytest

from node.common.ports.errors import DiskFailed, DiskFull, DiskRefused, StorageError
from node.protocol.consensus.acceptor import AcceptOp, CommitOp, PromiseOp
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.events import Committed, Event, Written
from node.protocol.messages import Commit, Message, Prepare, Promise, Vote
from node.protocol.model.ids import NodeId, RefName
from node.protocol.model.names import RepositoryName
from node.protocol.model.reasons import Reason
from node.records.access.rules import Credential
from node.service.read.reads import Consistency
from node.service.write.command import Command
from tests.support.in_process.insides import rows, unanswered
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    oid,
    one_repository,
    push_to,
    simulated,
)

COMMITTED = OutcomeKind.COMMITTED
ABORTED = OutcomeKind.ABORTED
UNKNOWN = OutcomeKind.UNKNOWN
REJECTED = OutcomeKind.REJECTED
LONGEST_S = 2.0 + 0.6 + 0.1
"""The maximum duration of a write: the deadline, plus the time for an abort, plus a small
margin."""


@simulated
async def test_a_push_through_any_node_reaches_all_disks() -> None:
    async with InProcessCluster() as cluster:
        assert (await cluster.create(B)).kind is COMMITTED
        for number, node in enumerate((A, B, C, A), start=1):
            outcome = await cluster.push(node, number, number - 1, content=b"pack %d" % number)
            assert outcome.kind == COMMITTED
            assert outcome.confirmed == 3
        await cluster.settle()
        assert len(await cluster.positions()) == 1
        assert all(
            len(box.store.repositories[str(NAME)].packs) == 4 for box in cluster.boxes.values()
        )


@pytest.mark.parametrize(("refs", "committed"), [(2_500, False), (10_000, True)])
@simulated
async def test_a_push_of_many_refs_waits_longer_for_its_votes(refs: int, committed: bool) -> None:
    async with one_repository(outage_wait_s=0) as cluster:
        cluster.network.rule = lambda sender, to, message: (
            15.0 if isinstance(message, Vote) else 0.003
        )
        commands = [
            Command(ref=f"refs/tags/v{number}", old=oid(0), new=oid(1)) for number in range(refs)
        ]
        outcome = await push_to(cluster[A].service, NAME, commands, b"pack")
        assert (outcome.kind is COMMITTED) is committed, outcome.reason


@simulated
async def test_the_old_default_branch_can_be_deleted_after_the_default_is_changed() -> None:
    async with one_repository() as cluster:
        topic = RefName("refs/heads/topic")
        await cluster.push(A, 1, ref=topic)  # the first branch becomes the default
        await cluster.push(B, 2)
        assert (await cluster.push(B, 0, 1, ref=topic)).kind is REJECTED
        set_head = cluster[C].service.pushes.set_head
        absent = await set_head(NAME, RefName("refs/heads/absent"), by=Credential())
        assert absent.kind is REJECTED
        assert "refs/heads/absent is not a branch" in absent.reason
        assert (await set_head(NAME, MAIN, by=Credential())).kind is COMMITTED
        assert (await cluster.push(B, 0, 1, ref=topic)).kind is COMMITTED
        await cluster.settle()
        assert len(await cluster.positions()) == 1
        assert {box.store.repositories[str(NAME)].head for box in cluster.boxes.values()} == {MAIN}


@simulated
async def test_promises_and_votes_are_sent_only_after_they_are_durable() -> None:
    async with InProcessCluster() as cluster:
        broken: list[str] = []

        def watch(sender: NodeId, to: NodeId, message: Message) -> float:
            repository = getattr(message, "repository", None)
            record = rows(cluster[sender].journal).get(repository)
            match message:
                case Promise(ballot=ballot) if record is None or record.record.promised < ballot:
                    broken.append(f"{sender} sends {message}")
                case Vote(kind=kind, ballot=ballot) if kind.value == "yes":
                    if record is None or record.record.accepted_ballot < ballot:
                        broken.append(f"{sender} sends {message}")
                case Prepare(ballot=ballot):
                    if record is None or record.record.accepted_ballot < ballot:
                        broken.append(f"{sender} sends {message}")
                case Commit(position=position):
                    records = [
                        row.record
                        for node in (A, B, C)
                        if (row := rows(cluster[node].journal).get(repository))
                    ]
                    holders = [
                        each
                        for each in records
                        if position in (each.committed, each.in_doubt and each.in_doubt.position)
                    ]
                    # A commit implies that a quorum has stored the change (J1).
                    if len(holders) < 2:
                        broken.append(f"{sender} sends {message}")
            return 0.003

        cluster.network.rule = watch
        await cluster.create()
        for number in range(1, 8):
            await cluster.push((A, B, C)[number % 3], number, number - 1, content=b"%d" % number)
        assert not broken
        kinds = Counter(
            kind for (_, kind), count in cluster.network.sent.items() for _ in range(count)
        )
        assert kinds["Vote"] > 10
        assert kinds["Promise"] > 1
        assert kinds["Commit"] > 10


@simulated
async def test_both_state_machines_get_every_version_once_and_in_order(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    from node.protocol.consensus.coordinator import Coordinator
    from node.protocol.consensus.voter import Voter

    heard: dict[int, list[int]] = {}
    wrong: list[str] = []
    for machine in (Voter, Coordinator):
        handle: Any = machine.handle

        def told(self: Any, event: Event, now: float, handle: Any = handle) -> Any:
            versions = heard.setdefault(id(self), [])
            if isinstance(event, Committed):
                versions.append(event.register.position.version)
            elif isinstance(event, Written) and event.record.committed.version > max(
                versions, default=0
            ):
                wrong.append(f"{event.op} was told before the change that it stands on")
            return handle(self, event, now)

        monkeypatch.setattr(machine, "handle", told)
    async with one_repository() as cluster:
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Commit) and to == C else 0.002
        )
        pushes = (
            cluster.push((A, B)[n % 2], 1, ref=RefName(f"refs/heads/b{n}")) for n in range(20)
        )
        assert all(outcome.kind is COMMITTED for outcome in await asyncio.gather(*pushes))
        await cluster.settle()
        assert len(await cluster.positions()) == 1
        top = (await cluster[A].replica()).register.position.version
        assert not wrong
        assert list(heard.values()).count(list(range(1, top + 1))) == 6
        assert all(each == list(range(1, len(each) + 1)) for each in heard.values())


@simulated
async def test_a_push_commits_without_delay_when_one_peer_is_down() -> None:
    async with one_repository() as cluster:
        await cluster[C].crash()
        await cluster.settle(3.0)
        began = asyncio.get_running_loop().time()
        outcome = await cluster.push(A, 1, content=b"x")
        assert outcome.kind == COMMITTED
        assert outcome.confirmed == 2
        assert asyncio.get_running_loop().time() - began < 0.2


@simulated
async def test_a_push_without_a_majority_fails_promptly_and_lists_the_unreachable_nodes() -> None:
    async with one_repository(outage_wait_s=0) as cluster:
        cluster.network.cut = {frozenset((A, B)), frozenset((A, C))}
        began = asyncio.get_running_loop().time()
        outcome = await cluster.push(A, 1, content=b"x")
        assert outcome.kind in (UNKNOWN, ABORTED)
        assert asyncio.get_running_loop().time() - began <= LONGEST_S
        assert "node-2" in outcome.reason
        assert "node-3" in outcome.reason
        await cluster.settle()
        began = asyncio.get_running_loop().time()
        cluster.network.sent.clear()
        refused = await cluster.push(A, 1, ref=RefName("refs/heads/other"), content=b"x")
        assert refused.kind == ABORTED
        assert refused.sent is False
        assert asyncio.get_running_loop().time() - began < 0.1
        assert not cluster.network.sent[A, "Prepare"]


FAILING = ("PromiseOp", "AcceptOp", "CommitOp")


@pytest.mark.slow
@pytest.mark.parametrize("op", FAILING)
@pytest.mark.parametrize(
    "error", [StorageError("fsync failed"), DiskRefused("disk full"), RuntimeError("a bug")]
)
@simulated
async def test_a_client_is_answered_in_time_if_any_local_write_fails(
    op: str, error: Exception
) -> None:
    async with InProcessCluster(outage_wait_s=0) as cluster:
        await cluster.create(B)
        await cluster.push(B, 1, content=b"first")
        await cluster.settle(1)
        _fail(cluster, A, op, error)
        began = asyncio.get_running_loop().time()
        outcome = await cluster.push(A, 2, 1, content=b"second")
        assert asyncio.get_running_loop().time() - began <= LONGEST_S
        if op == "CommitOp":
            assert outcome.kind is COMMITTED, "a quorum has accepted it (J1)"
        elif op != "AcceptOp":
            # The peers accept beside the failing node, and may finish the change (C15).
            assert outcome.kind in (ABORTED, UNKNOWN)
        # The other nodes continue without the failed node, and agree on the outcome of the push.
        main = await cluster.main(B)
        assert main in {COMMITTED: (2,), ABORTED: (1,), UNKNOWN: (1, 2)}[outcome.kind]
        assert (await cluster.push(B, 3, main, content=b"third")).kind is COMMITTED
        await cluster.settle()
        assert await cluster.main(C) == 3


@pytest.mark.parametrize("op", FAILING)
@simulated
async def test_a_failing_journal_on_one_peer_does_not_delay_pushes(op: str) -> None:
    async with one_repository() as cluster:
        _fail(cluster, C, op, StorageError("fsync failed"))
        for number in range(1, 5):
            outcome = await cluster.push(
                (A, B)[number % 2], number, number - 1, content=b"%d" % number
            )
            assert outcome.kind is COMMITTED
        assert await cluster.main(B) == 4
        await cluster.settle(5)
        replica = await cluster[C].replica()
        assert not unanswered(replica), "every request was answered"


@simulated
async def test_a_journal_is_used_again_after_a_transient_failure() -> None:
    async with one_repository() as cluster:
        await cluster.settle()

        async def pack() -> AsyncIterator[bytes]:
            cluster[A].journal.failure = StorageError("a moment")
            asyncio.get_running_loop().call_later(
                0.5, lambda: setattr(cluster[A].journal, "failure", None)
            )
            yield b"x"

        await push_to(cluster[A].service, NAME, [Command(MAIN, oid(0), oid(1))], pack())
        await cluster.settle()
        main = await cluster.main(A)
        assert (await cluster.push(A, 7, main, content=b"y")).kind is COMMITTED
        await cluster.settle()
        assert len(await cluster.positions()) == 1


@simulated
async def test_a_change_that_cannot_be_applied_at_once_is_applied_later() -> None:
    async with one_repository() as cluster:
        cluster[B].store.failures["apply"] = DiskRefused("disk failure: a moment")
        asyncio.get_running_loop().call_later(1.0, cluster[B].store.failures.clear)
        assert (await cluster.push(A, 1, content=b"x")).kind is COMMITTED
        assert await cluster.main(B) == 1
        assert not (await cluster[B].replica()).aside


@simulated
async def test_applying_a_change_is_retried_after_an_internal_error() -> None:
    async with one_repository() as cluster:
        await cluster.settle(3)
        cluster[B].store.failures["apply"] = ValueError("a fault of ours")
        assert (await cluster.push(A, 1, content=b"x")).kind is COMMITTED
        await cluster.settle(1)
        cluster[B].store.failures.clear()
        assert await cluster.main(B) == 1
        cluster[B].store.failures["apply"] = ValueError("a fault of ours")
        assert (await cluster.push(A, 2, 1, content=b"y")).kind is COMMITTED
        await cluster.settle(20)
        assert "a fault of ours" in str((await cluster[B].replica()).aside)
        assert len(await cluster.positions()) == 2


@simulated
async def test_a_replica_is_set_aside_until_a_restart_if_its_disk_keeps_failing() -> None:
    async with one_repository() as cluster:
        cluster[B].store.failures["apply"] = DiskFailed("disk failure: input/output error")
        assert (await cluster.push(A, 1, content=b"x")).kind is COMMITTED
        await cluster.settle(20)
        replica = await cluster[B].replica()
        assert "cannot be applied" in str(replica.aside)
        assert "cannot be applied" in cluster[B].service.status.state().problem
        assert (await cluster.push(A, 2, 1, content=b"y")).kind is COMMITTED, "the other two go on"
        began = asyncio.get_running_loop().time()
        with pytest.raises(Exception, match="set aside"):
            await cluster.main(B)
        assert asyncio.get_running_loop().time() - began < 0.1
        await cluster[B].crash()
        cluster[B].store.failures.clear()
        await cluster[B].start()
        await cluster.settle()
        assert await cluster.main(B) == 2
        assert len(await cluster.positions()) == 1


@simulated
async def test_a_push_is_answered_even_if_the_receiving_node_cannot_apply_it() -> None:
    async with one_repository() as cluster:
        cluster[A].store.failures["apply"] = DiskRefused("disk failure")
        began = asyncio.get_running_loop().time()
        assert (await cluster.push(A, 1, content=b"x")).kind is COMMITTED
        assert asyncio.get_running_loop().time() - began <= LONGEST_S


@simulated
async def test_a_push_completes_after_its_client_disconnects() -> None:
    async with one_repository() as cluster:
        cluster.network.rule = lambda sender, to, message: 0.2
        client = asyncio.create_task(cluster.push(A, 1, content=b"x"))
        await asyncio.sleep(0.1)
        client.cancel()
        await asyncio.gather(client, return_exceptions=True)
        await cluster.settle()
        assert await cluster.main(B) == 1
        replica = await cluster[A].replica()
        assert not unanswered(replica)
        assert not replica.busy


@simulated
async def test_a_request_is_not_submitted_if_its_record_cannot_be_stored() -> None:
    async with one_repository() as cluster:

        def overloaded(record: object) -> None:
            raise DiskRefused("journal overloaded")

        journal = cluster[A].journal
        kept = journal.keep_transaction
        journal.keep_transaction = overloaded  # type: ignore[method-assign, assignment]
        pushed = await cluster.push(A, 1, content=b"x")
        created = await cluster.create(A, RepositoryName("alice", "other"))
        assert pushed.kind == ABORTED
        assert pushed.sent is False
        assert created.kind == ABORTED
        assert created.sent is False
        journal.keep_transaction = kept  # type: ignore[method-assign]
        await cluster.settle(5)
        assert not (await cluster[A].replica()).busy
        assert await cluster.main(B) == 0


@simulated
async def test_a_node_with_a_nearly_full_disk_votes_no_and_gives_the_reason() -> None:
    async with one_repository() as cluster:
        cluster[B].store.free = cluster[C].store.free = 1024
        outcome = await cluster.push(A, 1, content=b"x")
        assert outcome.kind is ABORTED
        assert "disk full" in outcome.reason
        cluster[C].store.free = 1 << 40
        await cluster.settle(1)
        outcome = await cluster.push(A, 1, content=b"x")
        assert outcome.kind is COMMITTED
        assert {str(vote) for vote in outcome.votes} >= {"node-2 refused: disk full"}
        with pytest.raises(DiskFull):
            await cluster.push(B, 2, 1)


@simulated
async def test_names_that_differ_only_in_case_refer_to_one_repository() -> None:
    shouted = RepositoryName("Alice", "Project")
    async with one_repository() as cluster:
        assert (await cluster.create(B, shouted)).kind is REJECTED
        assert (await cluster.push(C, 1, name=shouted)).kind is COMMITTED
        assert (await cluster.read(B, shouted)).name == "alice/project"
        assert (await cluster.delete(B, shouted)).kind is COMMITTED
        assert (await cluster.create(C, shouted)).kind is COMMITTED
        assert (await cluster.read(A, shouted)).name == "Alice/Project"


@simulated
async def test_idempotent_retries_on_different_nodes_create_only_one_repository() -> None:
    async with InProcessCluster() as cluster:
        cluster.network.rule = lambda sender, to, message: 0.01
        outcomes = await asyncio.gather(
            *(cluster.create(node, key="k1") for node in (A, B, C, A, B, C))
        )
        assert {outcome.kind for outcome in outcomes} == {COMMITTED}
        assert len({outcome.txn for outcome in outcomes}) == 1
        assert {outcome.position for outcome in outcomes} == {outcomes[0].position}
        deleted = [await cluster.delete(node, key="k2") for node in (B, C)]
        assert [outcome.kind for outcome in deleted] == [COMMITTED, COMMITTED]
        assert deleted[0].txn == deleted[1].txn
        assert (await cluster.create(C, key="k2")).kind is REJECTED, "the key was a deletion's"
        assert (await cluster.create(C, key="k3")).kind is COMMITTED
        await cluster.settle()
        # These are the two creations, and the deletion with its label.
        assert (await cluster[A].replica()).register.position.version == 4


@simulated
async def test_exactly_one_of_several_concurrent_pushes_to_a_ref_succeeds() -> None:
    async with one_repository() as cluster:
        now = 0
        for number in range(1, 21):
            began = asyncio.get_running_loop().time()
            rivals = {
                2 * number: cluster.push(A, 2 * number, now),
                2 * number + 1: cluster.push(B, 2 * number + 1, now),
            }
            outcomes = dict(zip(rivals, await asyncio.gather(*rivals.values()), strict=True))
            assert asyncio.get_running_loop().time() - began <= LONGEST_S
            winners = [value for value, outcome in outcomes.items() if outcome.kind is COMMITTED]
            assert len(winners) == 1, outcomes
            loser = next(outcome for outcome in outcomes.values() if outcome.kind is not COMMITTED)
            assert loser.code_of(MAIN) in (Reason.REF_EXISTS, Reason.REF_MOVED)
            now = winners[0]
        await cluster.settle()
        assert len(await cluster.positions()) == 1


@pytest.mark.slow
@simulated
async def test_the_cost_of_a_push_is_linear_in_the_number_of_its_refs() -> None:
    """Searching all refs for each new ref would block every node's event loop for over a second at
    5,000 refs."""
    async with one_repository() as cluster:

        async def cost(refs: int) -> float:
            commands = [
                Command(f"refs/tags/{refs}/{number}", oid(0), oid(number))
                for number in range(1, refs + 1)
            ]
            began = time.thread_time()
            outcome = await push_to(cluster[A].service, NAME, commands)
            assert outcome.kind is COMMITTED
            return time.thread_time() - began

        gc.disable()  # collecting the garbage of earlier tests would distort the timing
        try:
            few = await cost(1000)
            many = await cost(8000)
        finally:
            gc.enable()
        assert many < 24 * few, f"8,000 refs took {many:.2f} s, 1,000 took {few:.2f} s"
        assert len((await cluster.read(C)).refs) == 9000


@simulated
async def test_shutdown_answers_waiting_clients_and_stops_every_task() -> None:
    async with one_repository() as cluster:
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Prepare) else 0.001
        )
        waiting = [
            asyncio.create_task(cluster.push(A, 1, ref=RefName(f"refs/heads/b{n}")))
            for n in range(3)
        ]
        await asyncio.sleep(0.5)
        began = asyncio.get_running_loop().time()
        runtime = cluster[A].release()
        await runtime.stop()
        assert asyncio.get_running_loop().time() - began < 1.0
        outcomes = await asyncio.gather(*waiting)
        assert {outcome.kind for outcome in outcomes} == {UNKNOWN}
        assert all("stopping" in outcome.reason for outcome in outcomes)
        cluster.network.rule = lambda sender, to, message: 0.001
        await cluster.settle()
        await cluster[A].start()
        await cluster.settle()
        assert len(await cluster.positions()) == 1
        for outcome in outcomes:
            record = await cluster[B].service.outcomes.transaction(outcome.txn, by=Credential())
            assert record is not None, "what became of it is known on another node"


@simulated
async def test_a_local_read_never_waits() -> None:
    async with one_repository() as cluster:
        await cluster.push(A, 1)
        await cluster.settle(1)
        cluster.network.cut = {frozenset((C, A)), frozenset((C, B))}
        assert (await cluster.push(A, 2, 1)).kind is COMMITTED
        began = asyncio.get_running_loop().time()
        assert await cluster.main(C, Consistency.LOCAL) == 1
        assert asyncio.get_running_loop().time() == began


def _fail(cluster: InProcessCluster, node: NodeId, op: str, error: Exception) -> None:
    """Makes all later journal writes of type ``op`` fail on ``node``."""
    journal = cluster[node].journal
    write: Any = journal.write
    kinds = {"PromiseOp": PromiseOp, "AcceptOp": AcceptOp, "CommitOp": CommitOp}

    def failing(written: Any, **kwargs: Any) -> Any:
        if not isinstance(written, kinds[op]):
            return write(written, **kwargs)
        refused = asyncio.get_running_loop().create_future()
        refused.get_loop().call_later(0.001, refused.set_exception, error)
        return refused

    journal.write = failing  # type: ignore[method-assign]
