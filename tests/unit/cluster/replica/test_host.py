"""If a replica's state machine raises an exception, all waiting requests are still answered and no
resources leak."""

import asyncio
from collections.abc import Sequence

import pytest

from node.cluster.replica.host import ReplicaHost
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.consensus.set_aside import SetAside
from node.protocol.effects import Effect
from node.protocol.events import Event, Received, Requested, Submitted, Tick
from tests.support.in_process.insides import rows, unanswered
from tests.support.in_process.runtime import NAME, A, B, C, cluster_with_repository, simulated

COMMITTED = OutcomeKind.COMMITTED
ABORTED = OutcomeKind.ABORTED
UNKNOWN = OutcomeKind.UNKNOWN


def breaks(replica: ReplicaHost, machine: str, *events: type) -> None:
    handle = getattr(replica, machine).handle

    def broken(event: Event, now: float) -> Sequence[Effect]:
        if isinstance(event, events):
            raise ValueError("a fault of ours")
        return handle(event, now)

    getattr(replica, machine).handle = broken


@pytest.mark.parametrize("also", [Tick, SetAside])
def test_a_request_is_answered_even_if_it_caused_an_exception_in_the_voter(also: type) -> None:
    """Otherwise the request would hold a server slot until the replica was closed."""

    @simulated
    async def answered() -> None:
        async with cluster_with_repository(settle_s=3) as cluster:
            replica = await cluster[B].replica()
            breaks(replica, "voter", Requested, also)
            assert (await cluster.push(A, 1, content=b"first")).kind is COMMITTED
            await cluster.settle(10)
            assert not unanswered(replica)
            assert str(replica.aside).startswith("internal error")
            await cluster[B].journal.flush()
            assert rows(cluster[B].journal)[NAME.key].aside == replica.aside
            assert (await cluster.push(C, 2, 1)).kind is COMMITTED

    answered()


@pytest.mark.parametrize("also", [Tick, SetAside])
@pytest.mark.parametrize("event", [Submitted, Received])
def test_a_client_gets_an_unknown_outcome_if_its_coordinator_raises(
    event: type, also: type
) -> None:
    """The client must not wait for ever.
    The change may have been sent, so it must not be reported as aborted."""

    @simulated
    async def answered() -> None:
        async with cluster_with_repository(settle_s=3) as cluster:
            replica = await cluster[B].replica()
            breaks(replica, "coordinator", event, also)
            outcome = await asyncio.wait_for(cluster.push(B, 1), 10)
            # The coordinator reports that it failed before sending anything.
            if (event, also) == (Received, Tick):
                assert outcome.kind == ABORTED
                assert outcome.sent is False
            else:
                assert outcome.kind is UNKNOWN
                assert "internal error" in outcome.reason
            assert not unanswered(replica)
            again = await asyncio.wait_for(cluster.push(B, 2), 10)
            assert again.kind is UNKNOWN or (again.kind is ABORTED and not again.sent)
            await cluster.settle(10)
            assert not unanswered(replica)
            assert (await cluster.push(A, 3)).kind is COMMITTED

    answered()
