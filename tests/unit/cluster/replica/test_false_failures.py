"""A forwarded push keeps one ID through all its attempts.
No failed attempt is reported as the outcome of the push (C6)."""

import asyncio

import pytest

from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.messages import Abort, Prepare, Vote
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import TxnId, as_forwarded
from node.protocol.model.reasons import Reason
from node.service.routing import RoutedRequest
from node.service.write.command import Command
from node.service.write.writes import SUBMISSIONS_MAX
from tests.support.in_process.outcomes import ABORTED, COMMITTED, UNKNOWN, lose, record_of, vanish
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    A,
    B,
    C,
    InProcessCluster,
    oid,
    push_to,
    simulated,
)
from tests.support.waiting import until

TXN = as_forwarded(TxnId("20270101-5d0c41f2a6b97e83c1d4"))


async def forwarded_push(cluster):
    service = cluster[A].service
    with RoutedRequest(service.routing, via=C):
        return await push_to(service, NAME, [Command(MAIN, oid(0), oid(1))], txn=TXN)


@simulated
async def test_an_aborted_first_attempt_is_not_reported_if_the_second_attempt_commits():
    async with InProcessCluster() as cluster:
        await cluster.create(A)
        await cluster.settle(1)
        a = await cluster[A].replica()
        b = await cluster[B].replica()
        lose(
            cluster, lambda sender, _, message: sender == A and isinstance(message, Prepare | Abort)
        )
        pushing = asyncio.create_task(forwarded_push(cluster))
        await until(lambda: a.in_doubt, 1, 0.001)
        # B stands in for a node that has settled the first attempt, while its own push takes that
        # version.
        await cluster[B].runtime.activity.transactions.settle(
            a.voter.record.in_doubt, ABORTED, "settled by node-2"
        )
        lose(cluster, lambda sender, to, message: A in (sender, to))
        assert (await cluster.push(B, 5, ref="refs/heads/other")).kind is COMMITTED
        lose(cluster, lambda _, to, message: to == A and isinstance(message, Vote) and b.in_doubt)
        await until(lambda: b.in_doubt and b.voter.record.in_doubt.txns == (f"{TXN}.2",), 5, 0.001)
        await vanish(cluster, pushing, A)
        assert (await record_of(cluster, B, TXN)).outcome is UNKNOWN
        await cluster.settle(8)
        assert await cluster.main(C) == 1
        for node in (B, C):
            assert (await record_of(cluster, node, TXN)).outcome is COMMITTED


@pytest.mark.parametrize(
    "reason", [Reason.RELABELED.sentence(), Reason.GC_BEGAN.sentence()], ids=["renamed", "swept"]
)
@simulated
async def test_a_push_that_is_checked_again_is_neither_reported_as_rejected_nor_delegated(
    reason, monkeypatch
):
    """A late answer to the first delegation could be taken for the answer to a second one, because
    both have one ID."""

    async def rejecting_once(submitted, watch):
        attempts.append(submitted.may_delegate)
        if len(attempts) > 1:
            seen.append((await record_of(cluster, B, TXN)).outcome)
            return await submit(submitted, watch)
        recorder.begin(NAME.key, ChangeKind.UPDATE, submitted.request, watch)
        rejected = Outcome(OutcomeKind.REJECTED, TXN, reason=reason, sent=False)
        recorder.end(TXN, rejected)
        return rejected

    async with InProcessCluster() as cluster:
        await cluster.create(A)
        replica = await cluster[A].replica()
        recorder = cluster[A].runtime.activity.transactions
        attempts = []
        seen = []
        submit = replica.submit
        monkeypatch.setattr(replica, "submit", rejecting_once)
        outcome = await forwarded_push(cluster)
        assert outcome.kind == COMMITTED
        assert outcome.txn == TXN
        assert attempts == [True, False]
        assert seen == [UNKNOWN]


@pytest.mark.parametrize("forwarded", [False, True])
@simulated
async def test_renames_and_sweeps_share_one_limit_on_submissions_and_time_and_one_rule_for_the_id(
    forwarded, monkeypatch
):
    async def rejecting(submitted, watch):
        attempts.append(submitted)
        await asyncio.sleep(5)
        reason = Reason.GC_BEGAN if len(attempts) % 2 else Reason.RELABELED
        return Outcome(
            OutcomeKind.REJECTED,
            f"{submitted.request.txn}.{submitted.tries + 1}",
            reason=reason.sentence(),
        )

    async with InProcessCluster() as cluster:
        await cluster.create(A)
        attempts = []
        began_at = cluster[A].clock.now()
        monkeypatch.setattr(await cluster[A].replica(), "submit", rejecting)
        outcome = await (forwarded_push(cluster) if forwarded else cluster.push(A, 1))
        assert outcome.code == Reason.GC_BEGAN
        assert len(attempts) == SUBMISSIONS_MAX
        assert len({each.request.txn for each in attempts}) == (1 if forwarded else SUBMISSIONS_MAX)
        assert [each.tries for each in attempts] == ([1, 2, 3] if forwarded else [1, 1, 1]), (
            "an aborted ID is not used again"
        )
        assert [each.patient_until for each in attempts] == pytest.approx(
            [began_at + 60] * SUBMISSIONS_MAX, abs=0.1
        )
