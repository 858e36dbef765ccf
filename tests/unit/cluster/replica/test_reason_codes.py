"""A refusal keeps its code on its way from the coordinator to the client, to the record and to
other nodes."""

import asyncio

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.model.reasons import Reason
from node.service.write.command import Command
from tests.support.in_process.runtime import (
    MAIN,
    NAME,
    OPERATOR,
    A,
    B,
    C,
    cluster_with_repository,
    oid,
    push_to,
    simulated,
)


@simulated
async def test_each_refused_ref_has_its_code_in_the_outcome_and_in_the_record_that_a_peer_reads():
    async with cluster_with_repository() as cluster:
        await cluster.push(A, 1)
        commands = [Command(MAIN, oid(5), oid(6)), Command("refs/heads/gone", oid(5), oid(6))]
        outcome = await push_to(cluster[A].service, NAME, commands)
        assert [outcome.code_of(each.ref) for each in commands] == [
            Reason.REF_MOVED,
            Reason.REF_ABSENT,
        ]
        record = await cluster[B].service.outcomes.transaction(outcome.txn, by=OPERATOR)
        assert record.reason_code == "ref-moved"
        assert dict(record.ref_codes) == {MAIN: "ref-moved", commands[1].ref: "ref-absent"}


@simulated
async def test_a_missing_quorum_has_one_code_whether_or_not_the_peers_are_suspected_yet():
    async with cluster_with_repository(settle_s=1) as cluster:
        cluster.network.rule = lambda sender, to, message: None
        first = await cluster.push(A, 1)
        await asyncio.sleep(10)
        assert cluster[A].runtime.cluster.peers.suspected == {B, C}
        second = await cluster.push(A, 1)
        assert first.sent is True
        assert second.sent is False
        assert second.kind == OutcomeKind.ABORTED
        assert first.code is second.code is Reason.NO_QUORUM
