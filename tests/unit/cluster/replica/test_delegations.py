"""When a repository is busy, nodes delegate their pushes to the owner of the round (C9–C11)."""

import asyncio

import pytest

from node.cluster.replica.transactions.recorder import first_try
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Delegate, Prepare
from node.protocol.model.ids import RefName
from node.protocol.timing import Timing
from node.protocol.unset import UNSET
from node.records.access.rules import Credential
from tests.support.in_process.runtime import NAME, A, B, C, InProcessCluster, simulated
from tests.support.metrics import Figures
from tests.support.waiting import until

HOP_S = 0.01
PUSHES = 5


async def crowd(cluster):
    """Pushes through all three nodes at once, with two clients each.
    Returns the node and the outcome of every push."""

    async def client(node, branch):
        ref = RefName(f"refs/heads/{branch}")
        return [
            (node, await cluster.push(node, n + 1, n, ref=ref, content=f"{branch} {n}".encode()))
            for n in range(PUSHES)
        ]

    await cluster.create()
    await cluster.settle(1)
    cluster.network.rule = lambda *_: HOP_S
    clients = await asyncio.gather(
        *(client(node, f"{node}-{n}") for node in (A, B, C) for n in range(2))
    )
    await cluster.settle(1)
    return [push for pushes in clients for push in pushes]


def delegated(cluster):
    return {
        message.request.txn
        for *_, message in cluster.network.log
        if isinstance(message, Delegate) and message.in_round is not UNSET
    }


async def committed(box):
    """Returns the original transaction ID of every push in the node's history."""
    return [
        first_try(txn)
        for entry in await box.journal.history(NAME.key, 1, 999)
        for txn in entry.change.txns
    ]


@simulated
async def test_a_delegated_push_is_recorded_only_by_the_node_that_the_client_pushed_to():
    async with InProcessCluster() as cluster:
        pushes = await crowd(cluster)
        assert {outcome.kind for _, outcome in pushes} == {OutcomeKind.COMMITTED}
        assert sorted(await committed(cluster[A])) == sorted(
            first_try(outcome.txn) for _, outcome in pushes
        )
        assert len(delegated(cluster)) > len(pushes) / 2
        assert (
            sum(
                Figures.of(box.runtime)("requests_delegated_total")
                for box in cluster.boxes.values()
            )
            > len(pushes) / 2
        )
        for node, outcome in pushes:
            assert [
                box.node
                for box in cluster.boxes.values()
                if await box.journal.transaction(outcome.txn)
            ] == [node]
            record = await cluster[A].service.outcomes.transaction(outcome.txn, by=Credential())
            assert [(vote.vote, vote.after_ms is not None) for vote in record.votes] == [
                ("yes", True)
            ] * 3
            assert record.phases_ms["prepare"] >= 2 * HOP_S * 1000 - 1
            assert {"queue", "prepare", "decide", "answer"} <= record.phases_ms.keys()
        for box in cluster.boxes.values():
            counted = {txn for txn, *_ in box.runtime.activity.transactions.recent_commits}
            assert all((outcome.txn in counted) == (node == box.node) for node, outcome in pushes)


@pytest.mark.parametrize(("fault", "sent"), [("dies", True), ("freezes", False)])
@simulated
async def test_a_delegated_push_commits_exactly_once_if_the_owner_fails(fault, sent):
    """With ``sent``, the owner's prepare reaches the other voters.
    B then finds the push when it recalls the delegation."""
    async with InProcessCluster() as cluster:
        await cluster.create()
        await cluster.push(A, 1)
        await cluster.settle(1)
        owner = await cluster[A].replica()
        sender = await cluster[B].replica()
        cluster.network.rule = lambda *_: HOP_S
        first = asyncio.create_task(cluster.push(A, 2, 1))
        await until(lambda: sender.in_doubt, 1, 0.001)
        txn = cluster[B].next_txn
        began_at = cluster[B].clock.now()
        failed = asyncio.Event()

        def rule(source, to, message):
            """Delays the owner's traffic by three seconds, starting when the owner proposes the
            delegated push."""
            if isinstance(message, Prepare) and source == A and txn in message.change.txns:
                failed.set()
                return HOP_S if sent else 3.0
            return 3.0 if failed.is_set() and A in (source, to) else HOP_S

        cluster.network.rule = rule
        pushing = asyncio.create_task(
            cluster.push(B, 7, ref=RefName("refs/heads/topic"), content=b"delegated")
        )
        await asyncio.wait_for(failed.wait(), 1)
        assert txn in delegated(cluster)
        assert txn in owner.voter.record.in_doubt.txns
        if fault == "dies":
            await until(
                lambda: sender.in_doubt and txn in sender.voter.record.in_doubt.txns, 1, 0.001
            )
            await cluster[A].crash()
        outcome = await pushing
        assert outcome.kind == OutcomeKind.COMMITTED
        assert outcome.txn == (txn if sent else f"{txn}.2")
        assert cluster[B].clock.now() - began_at < Timing().recall_s + Timing().hold_s + 15 * HOP_S

        # A duplicate of the push would now be valid.
        await cluster.push(B, 0, 7, ref=RefName("refs/heads/topic"))
        cluster.network.rule = lambda *_: HOP_S
        if fault == "dies":
            await cluster[A].start()
        await cluster.settle(10)
        await first
        assert (await cluster.push(A, 3, 2)).kind is OutcomeKind.COMMITTED
        await cluster.settle(2)
        for box in cluster.boxes.values():
            assert (await committed(box)).count(txn) == 1


@pytest.mark.parametrize(("deadline_s", "recall_s"), [(1, 0.3), (2, 0.3), (6, 0.9)])
def test_the_wait_before_recalling_a_push_scales_with_the_deadline(deadline_s, recall_s):
    assert InProcessCluster(prepare_timeout_s=deadline_s).config(
        A
    ).timing.recall_s == pytest.approx(recall_s)
