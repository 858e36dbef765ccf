"""An early claim does not interrupt a change that the coordinator has not seen yet (C13)."""

import pytest

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import Prepare, TransportRequest
from node.protocol.model.ids import NodeId
from tests.support.in_process import insides
from tests.support.in_process.runtime import NAME, A, B, cluster_with_repository, simulated


@simulated
async def test_c13_a_node_that_owes_a_vote_does_not_claim_early(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with cluster_with_repository(settle_s=3) as cluster:
        assert (await cluster.push(A, 1, content=b"first")).kind is OutcomeKind.COMMITTED
        await cluster.settle(3)
        replica = await insides.replicas(cluster[B].runtime).get(NAME.key)
        request = replica.request
        last_round = replica.coordinator.last_round
        allowed = list[bool]()

        def announce_during_the_vote(
            sender: NodeId, number: str, message: TransportRequest, obstacle: str = ""
        ) -> None:
            request(sender, number, message, obstacle)
            if isinstance(message, Prepare):
                allowed.append(insides.may_claim_early(replica))
                replica.expect_push()

        monkeypatch.setattr(replica, "request", announce_during_the_vote)
        assert (await cluster.push(A, 2, 1, content=b"second")).kind is OutcomeKind.COMMITTED
        assert allowed == [True]
        assert replica.coordinator.last_round == last_round

        await cluster.settle(3)
        replica.expect_push()
        assert replica.coordinator.last_round > last_round
