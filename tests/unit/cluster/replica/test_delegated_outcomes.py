"""Any voter can resolve the ``unknown`` outcome of a delegated push, even after the sender has lost
its disk (C12)."""

import asyncio
from dataclasses import replace

import pytest
from msgspec import structs

from node.cluster.replica.transactions.settling import SETTLE_EVERY_S
from node.protocol.consensus.outcome import DELEGATED, Base, Outcome
from node.protocol.messages import Delegate, Prepare
from node.protocol.model.ids import RefName
from tests.support.in_process.moves import Placed, hand_over
from tests.support.in_process.outcomes import ABORTED, COMMITTED, UNKNOWN, ask
from tests.support.in_process.runtime import NAME, A, B, C, InProcessCluster, simulated
from tests.support.waiting import until

TOPIC = RefName("refs/heads/topic")
HOP_S = 0.01


async def delegated_and_lost(cluster):
    """B delegates a push to A at version 2, then loses its disk.
    Returns B's answer and the undelivered delegation message."""
    await cluster.create()
    await cluster.push(A, 1)
    await cluster.settle(1)
    held = []
    sender = await cluster[B].replica()
    cluster.network.rule = lambda _, to, message: (
        held.append(message) or 60 if isinstance(message, Delegate) else HOP_S
    )
    first = asyncio.create_task(cluster.push(A, 2, 1))
    await until(lambda: sender.in_doubt, 1, 0.001)
    pushing = asyncio.create_task(cluster.push(B, 7, ref=TOPIC, content=b"delegated"))
    await until(lambda: held, 1, 0.001)
    await cluster[B].crash()
    cluster[B].wipe()
    cluster.network.rule = lambda *_: HOP_S
    told = await pushing
    assert told.kind == UNKNOWN
    assert told.base == Base(NAME.key, DELEGATED + 2)
    assert (await first).kind == COMMITTED
    return told, held[0]


async def deliver(cluster, delegation):
    return (await cluster[A].runtime.serving.on_question(B, delegation)).outcome


@pytest.mark.parametrize("busy", [False, True], ids=["idle", "busy"])
@pytest.mark.parametrize("node", [A, C], ids=["owner", "other"])
@simulated
async def test_a_delegated_push_reported_as_aborted_cannot_commit_later(node, busy):
    async def client(number):
        ref = RefName(f"refs/heads/b{number}")
        tip = 0
        while not asking.done():
            assert (await cluster.push(A, tip + 1, tip, ref=ref)).kind is COMMITTED
            tip += 1

    async with InProcessCluster() as cluster:
        told, delegation = await delegated_and_lost(cluster)
        began_at = cluster[A].clock.now()
        asking = asyncio.create_task(ask(cluster, node, told))
        await asyncio.gather(asking, *map(client, range(3 * busy)))
        assert asking.result().outcome is ABORTED
        assert cluster[A].clock.now() - began_at < 2
        assert (await cluster.push(A, 3, 2)).kind is COMMITTED
        assert (await deliver(cluster, delegation)).kind is ABORTED
        assert TOPIC not in (await cluster.read(C)).refs


@simulated
async def test_a_retried_push_can_be_looked_up_by_its_old_or_new_id():
    async with InProcessCluster() as cluster:
        told, delegation = await delegated_and_lost(cluster)
        await cluster.push(A, 3, 2)
        done = await deliver(cluster, structs.replace(delegation, tries=2))
        assert done.txn == f"{told.txn}.2"
        assert done.position.version == 5
        for txn in (done.txn, told.txn):
            record = await ask(cluster, C, replace(told, txn=txn))
            assert record.outcome == COMMITTED
            assert record.position == done.position


@simulated
async def test_a_lookup_waits_while_the_owner_is_still_proposing_a_delegated_push():
    async with InProcessCluster() as cluster:
        told, delegation = await delegated_and_lost(cluster)
        owner = await cluster[A].replica()
        cluster.network.rule = lambda sender, _, message: (
            None if sender == A and isinstance(message, Prepare) else HOP_S
        )
        delivering = asyncio.create_task(deliver(cluster, delegation))
        await until(lambda: owner.in_doubt, 1, 0.001)
        assert (await ask(cluster, C, told)).outcome is ABORTED
        assert (await delivering).kind is ABORTED
        assert TOPIC not in (await cluster.read(C)).refs


@simulated
async def test_a_lookup_reports_unknown_if_it_cannot_settle_the_push(monkeypatch):
    async def skipped(_):
        return gap

    async with InProcessCluster() as cluster:
        told, _ = await delegated_and_lost(cluster)
        settling = cluster[C].service.outcomes._settling
        replica = await cluster[C].replica()
        assert (
            await settling.fate(replica, told.txn, told.base.version, may_settle=False)
        ).kind is UNKNOWN
        assert not cluster.network.sent[C, "Claim"]
        await cluster.push(A, 3, 2)
        monkeypatch.setattr(cluster[C].journal, "skipped", skipped)
        gap = range(2, 4)
        assert "versions after 2" in (await ask(cluster, C, told)).reason
        gap = range(2, 3)
        assert (await ask(cluster, C, told)).outcome is ABORTED
        await cluster[A].crash()
        assert (await ask(cluster, C, told)).outcome is UNKNOWN


@simulated
async def test_concurrent_lookups_of_a_push_do_not_each_claim_a_round():
    async with InProcessCluster() as cluster:
        told, _ = await delegated_and_lost(cluster)
        began_at = cluster[C].clock.now()
        assert {
            each.outcome
            for each in await asyncio.gather(*(ask(cluster, C, told) for _ in range(20)))
        } == {ABORTED}
        assert (
            0
            < cluster.network.sent[C, "Claim"] / 2
            <= 1 + (cluster[C].clock.now() - began_at) / SETTLE_EVERY_S
        )


@simulated
async def test_a_new_voter_resolves_a_push_that_was_delegated_before_the_handover():
    async with Placed() as cluster:
        done = await cluster.push(cluster.first, 7, ref=TOPIC)
        await hand_over(cluster)
        await cluster.settle(5)
        told = [
            Outcome(UNKNOWN, txn, base=Base(NAME.key, DELEGATED + 1)) for txn in (done.txn, "lost")
        ]
        assert [(await ask(cluster, cluster.spare, each)).outcome for each in told] == [
            COMMITTED,
            ABORTED,
        ]
