"""Tests how each node reports running, unknown and settled transactions, before and after a
crash."""

import asyncio

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Abort, Commit, Message, Prepare, Vote
from node.protocol.model.ids import NodeId, RefName, TxnId
from node.records.access.rules import Credential
from tests.support.in_process.insides import transactions
from tests.support.in_process.outcomes import record_of, vanish
from tests.support.in_process.runtime import (
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    cluster_with_repository,
    simulated,
)
from tests.support.waiting import until

COMMITTED = OutcomeKind.COMMITTED
ABORTED = OutcomeKind.ABORTED
UNKNOWN = OutcomeKind.UNKNOWN
MAIN_OTHER = RefName("refs/heads/other")
QUICK = 0.001


@simulated
async def test_every_node_reports_a_committed_transaction_with_its_votes_and_phases() -> None:
    async with cluster_with_repository() as cluster:
        outcome = await cluster.push(A, 1, content=b"x")
        await cluster.settle(1)
        for node in (A, B, C):
            record = await record_of(cluster, node, outcome.txn)
            assert record.outcome == COMMITTED
            assert record.position == outcome.position
            assert record.node == A
            assert {vote.node for vote in record.votes if vote.vote == "yes"} == {A, B, C}
            assert {"queue", "prepare", "decide"} <= record.phases_ms.keys()
        await cluster[A].crash()
        await cluster.settle(3)
        record = await record_of(cluster, B, outcome.txn)
        # From history, the certificate's votes.
        assert record.outcome == COMMITTED
        assert len(record.votes) == 2


@simulated
async def test_a_recreated_repository_does_not_show_the_transactions_of_its_predecessor() -> None:
    async with InProcessCluster() as cluster:
        outcomes = [
            await cluster.create(),
            await cluster.push(A, 1),
            await cluster.delete(),
            await cluster.create(),
        ]
        outcomes.append(await cluster.push(B, 2))
        await cluster.settle(1)
        service = cluster[A].service

        async def seen(**more: bool) -> tuple[list[int], list[bool]]:
            history = await service.inspector.history(NAME, 0, 9, **more)
            known = [
                await service.outcomes.transaction(outcome.txn, by=Credential(), **more) is not None
                for outcome in outcomes
            ]
            return [entry.change.position.version for entry in history], known

        assert await seen() == ([5, 6], [False, False, True, True, True])
        assert await seen(earlier=True) == ([1, 2, 3, 4, 5, 6], [True] * 5)


@simulated
async def test_a_running_transaction_has_no_outcome_yet_on_any_node() -> None:
    async with cluster_with_repository() as cluster:
        cluster.network.rule = lambda sender, to, message: (
            0.3 if isinstance(message, Prepare) else QUICK
        )
        txn = cluster[A].next_txn
        pushing = asyncio.create_task(cluster.push(A, 1))
        await asyncio.sleep(0.1)
        assert (await record_of(cluster, A, txn)).outcome is None
        assert (await record_of(cluster, C, txn)).outcome is None
        assert (await pushing).kind is COMMITTED


@simulated
async def test_the_receiving_node_eventually_records_the_outcome_of_an_undecided_push() -> None:
    async with cluster_with_repository() as cluster:
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Prepare | Abort) else QUICK
        )
        outcome = await cluster.push(A, 1, content=b"x")
        assert outcome.kind is UNKNOWN
        record = await record_of(cluster, A, outcome.txn)
        assert record.outcome == UNKNOWN
        assert record.settled_by == ""
        cluster.network.rule = lambda sender, to, message: QUICK
        await cluster.settle()
        record = await record_of(cluster, A, outcome.txn)
        assert record.outcome in (COMMITTED, ABORTED)
        assert record.settled_by
        assert record.settled_at_ms
        assert (await cluster.main(B) == 1) == (record.outcome is COMMITTED)
        assert (await record_of(cluster, B, outcome.txn)).outcome is record.outcome


@simulated
async def test_a_push_commits_everywhere_if_its_coordinator_dies_after_the_votes() -> None:
    async with cluster_with_repository() as cluster:
        cluster.network.rule = lambda sender, to, message: None if to == A else QUICK
        txn = cluster[A].next_txn
        pushing: asyncio.Task[object] = asyncio.create_task(cluster.push(A, 1, content=b"x"))
        await asyncio.sleep(0.05)
        await vanish(cluster, pushing, A)
        cluster.network.rule = lambda sender, to, message: QUICK
        await cluster.settle(6)
        record = await record_of(cluster, B, txn)
        assert record.outcome is COMMITTED
        assert "decided by node-" in record.settled_by
        await cluster[A].start()
        await cluster.settle()
        record = await record_of(cluster, A, txn)
        assert record.outcome is COMMITTED
        assert "decided by node-" in record.settled_by
        assert "decided by node-1" not in record.settled_by


@simulated
async def test_a_push_known_only_to_a_dead_coordinator_is_not_reported_as_aborted() -> None:
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.rule = lambda sender, to, message: None if sender == A else QUICK
        txn = cluster[A].next_txn
        pushing: asyncio.Task[object] = asyncio.create_task(cluster.push(A, 1, content=b"x"))
        await asyncio.sleep(0.05)
        await cluster[A].journal.flush()
        await vanish(cluster, pushing, A)
        cluster.network.rule = lambda sender, to, message: QUICK
        await cluster.settle(6)
        assert await cluster[B].service.outcomes.transaction(txn, by=Credential()) is None
        assert (await cluster.push(B, 2, content=b"y")).kind is COMMITTED
        await cluster[A].start()
        await cluster.settle()
        for node in (A, B, C):
            assert await cluster.main(node) == 2
            record = await record_of(cluster, node, txn)
            assert record.outcome is ABORTED, "another change took its place"
            assert record.settled_by


@simulated
async def test_a_restarted_coordinator_learns_the_outcome_settled_by_other_nodes() -> None:
    """A crashes with a change that only it has accepted.
    After its restart, every node reports the same outcome."""
    async with cluster_with_repository(settle_s=1) as cluster:
        # A's own acceptance is durable, but its prepare reaches no peer before the crash.
        cluster.network.rule = lambda sender, to, message: (
            None if sender == A and isinstance(message, Prepare) else QUICK
        )
        txn = cluster[A].next_txn
        pushing: asyncio.Task[object] = asyncio.create_task(cluster.push(A, 1, content=b"x"))
        await asyncio.sleep(0.05)
        await cluster[A].journal.flush()
        await vanish(cluster, pushing, A)
        await cluster[A].start()
        cluster.network.rule = lambda sender, to, message: QUICK
        await cluster.settle()
        record = await record_of(cluster, A, txn)
        assert record.outcome in (ABORTED, COMMITTED)
        assert record.settled_by
        for node in (B, C):
            assert (await record_of(cluster, node, txn)).outcome is record.outcome
        assert (await cluster.main(B) == 1) == (record.outcome is COMMITTED)


@simulated
async def test_an_abort_can_be_looked_up_while_the_original_node_is_down() -> None:
    """C accepted the change, but B accepted an abort at a higher ballot.
    Only B and C learn the final outcome."""
    async with cluster_with_repository(settle_s=1) as cluster:

        def rule(sender: NodeId, to: NodeId, message: Message) -> float | None:
            lost = {(Prepare, B), (Abort, C), (Vote, A)}
            return None if (type(message), to) in lost else QUICK

        cluster.network.rule = rule
        aborting = await cluster[B].replica()
        before = aborting.voter.record.accepted_ballot
        txn = cluster[A].next_txn
        pushing: asyncio.Task[object] = asyncio.create_task(cluster.push(A, 1, content=b"x"))
        await until(lambda: aborting.voter.record.accepted_ballot > before)
        assert (await cluster[C].replica()).in_doubt
        await vanish(cluster, pushing, A)
        cluster.network.rule = lambda sender, to, message: QUICK
        await cluster.settle(8)
        assert await cluster.main(C) == 0
        for node in (B, C):
            record = await record_of(cluster, node, txn)
            assert record.outcome == ABORTED
            assert record.node == A
            assert "blocking set" in record.settled_by
        await cluster[A].start()
        await cluster.settle()
        assert (await record_of(cluster, A, txn)).outcome is ABORTED


@simulated
async def test_the_outcome_is_unknown_if_a_node_crashes_before_proposing_a_push() -> None:
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.cut = {frozenset((A, B)), frozenset((A, C))}
        txn = cluster[A].next_txn
        await cluster.push(B, 5, content=b"another node owns the round now")
        pushing: asyncio.Task[object] = asyncio.create_task(cluster.push(A, 1, content=b"x"))
        await asyncio.sleep(0.1)
        await cluster[A].journal.flush()
        await vanish(cluster, pushing, A)
        await cluster[A].start()
        record = await record_of(cluster, A, txn)
        assert record.outcome is UNKNOWN
        assert "stopped before" in record.reason


@simulated
async def test_a_retried_push_can_be_looked_up_by_its_first_and_last_ids() -> None:
    async with cluster_with_repository() as cluster:
        outcomes = await asyncio.gather(cluster.push(A, 1), cluster.push(B, 2), cluster.push(C, 3))
        retried = [outcome for outcome in outcomes if "." in outcome.txn]
        await cluster.settle(2)
        for outcome in outcomes:
            first = TxnId(outcome.txn.partition(".")[0])
            taker = next(node for node in (A, B, C) if first in transactions(cluster[node].journal))
            assert (await record_of(cluster, taker, first)).outcome is outcome.kind
        for outcome in retried:
            if outcome.kind is COMMITTED:
                assert (await record_of(cluster, B, outcome.txn)).outcome is COMMITTED


@simulated
async def test_a_retried_push_can_be_looked_up_by_its_first_id_after_a_crash(monkeypatch) -> None:
    """A retry gets a new ID, but the client knows only the first ID (C6).
    The test stops node A from delegating the retry."""
    monkeypatch.setattr("node.service.write.writes.may_delegate", lambda *_: False)
    async with cluster_with_repository(settle_s=1) as cluster:
        replica = await cluster[A].replica()
        txn = cluster[A].next_txn
        moved = False

        def rule(sender: NodeId, to: NodeId, message: Message) -> float | None:
            nonlocal moved
            if isinstance(message, Prepare) and sender == A:
                if message.change.txns[0] == txn:
                    return None
                moved = True
            return None if to == A and moved else QUICK

        cluster.network.rule = rule
        pushing: asyncio.Task[object] = asyncio.create_task(cluster.push(A, 1, content=b"x"))
        await asyncio.sleep(0.1)
        # Another change is committed at that version, so A's change is aborted and retried under a
        # new ID.
        rival = await cluster.push(B, 9, content=b"y", ref=MAIN_OTHER)
        assert rival.kind is COMMITTED
        for _ in range(400):
            if moved:
                break
            await asyncio.sleep(0.005)
        assert moved, "it was tried again"
        await asyncio.sleep(0.05)
        await cluster[A].journal.flush()
        await vanish(cluster, pushing, A)
        cluster.network.rule = lambda sender, to, message: QUICK
        await cluster.settle(8)
        await cluster[A].start()
        await cluster.settle()
        assert await cluster.main(B) == 1
        record = await record_of(cluster, A, txn)
        assert record.outcome is COMMITTED
        assert "tried again as" in record.reason
        assert (await record_of(cluster, A, TxnId(f"{txn}.2"))).retry_of == txn
        del replica


@simulated
async def test_the_record_still_names_the_settling_node_after_the_coordinator_answers_late() -> (
    None
):
    async with cluster_with_repository(settle_s=1) as cluster:

        def rule(sender: NodeId, to: NodeId, message: Message) -> float | None:
            return None if to == A or isinstance(message, Commit | Abort) else QUICK

        cluster.network.rule = rule
        outcome = await cluster.push(A, 1, content=b"x")
        assert outcome.kind is UNKNOWN
        cluster.network.rule = lambda sender, to, message: QUICK
        await cluster.settle()
        record = await record_of(cluster, A, outcome.txn)
        assert record.outcome is COMMITTED
        assert record.settled_by
        assert record.settled_at_ms
