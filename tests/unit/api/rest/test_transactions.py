"""A hidden transaction is indistinguishable from a nonexistent one, both in the response and in the
queries sent to peers."""

from collections import Counter
from contextlib import suppress

import pytest

from api.rest.repositories.transactions import find, state_of
from node.common.ports.errors import RepositoryAbsent
from node.protocol.consensus.outcome import Base
from node.protocol.model.ids import NodeId, RepoId, TxnId
from node.protocol.model.names import RepositoryName
from node.records.access.rules import AccessRefused, Credential
from tests.support.in_process.runtime import NAME, A, B, C, InProcessCluster, simulated
from tests.support.values.access import user

OPERATOR = Credential(operator=A)
EVE = Credential.of("eve-all")
OWN = RepositoryName.parse("eve/own")
NONE = TxnId("none")
BEATS = ("Ping", "Pong")


async def furnish(cluster: InProcessCluster) -> dict[str, TxnId]:
    """Creates transactions that are hidden from the user eve."""
    service = cluster[A].service
    rights = await service.edits.edit(OPERATOR, {"alice": user("alice"), "eve": user("eve")})
    private = await service.names.create(NAME, by=OPERATOR, head=None, key=None)
    await service.names.create(OWN, by=OPERATOR, head=None, key=None)
    again = RepositoryName.parse("eve/again")
    earlier = await service.names.create(again, by=OPERATOR, head=None, key=None)
    await service.names.delete(again, by=OPERATOR, key=None, permanent=True)
    await cluster.settle(1)
    return {"rights": rights.txn, "private": private.txn, "before a deletion": earlier.txn}


async def steps(
    cluster: InProcessCluster, node: NodeId, txn: TxnId, base: Base | None
) -> tuple[object, dict[str, int]]:
    """Looks up a transaction. Returns the result, and the node's sent messages counted by kind."""
    await cluster.settle(1)
    before = Counter(cluster.network.sent)
    record = None
    with suppress(RepositoryAbsent):
        record = await find(cluster[node].service, EVE, txn, base, admin=False)
    asked = {
        kind: n
        for (sender, kind), n in (cluster.network.sent - before).items()
        if sender == node and kind not in BEATS
    }
    if record is None:
        return None, asked
    # The ballot in ``settled_by`` increases with each query.
    return state_of(record) | {"transaction_id": "", "settled_by": record.settled_by[:40]}, asked


@pytest.mark.parametrize("node", [A, B], ids=["its own node", "another node"])
@pytest.mark.parametrize(
    "base",
    [None, Base(OWN.key, 0), Base(OWN.key, 1), Base(RepoId("eve/absent"), 0), Base(NAME.key, 0)],
    ids=["no base", "own, old", "own, newest", "own, absent", "private"],
)
@simulated
async def test_hidden_and_nonexistent_transactions_are_indistinguishable(
    node: NodeId, base: Base | None
) -> None:
    async with InProcessCluster(access="tokens", access_max_age_s=600) as cluster:
        hidden = await furnish(cluster)
        await steps(cluster, node, NONE, base)  # the first query makes this node the coordinator
        nothing = await steps(cluster, node, NONE, base)
        assert nothing[1]["Transaction"] >= 2
        for what, txn in hidden.items():
            assert await find(cluster[node].service, OPERATOR, txn, None, admin=True)
            assert await steps(cluster, node, txn, base) == nothing, what


@simulated
async def test_a_transaction_is_never_reported_as_absent_without_a_majority() -> None:
    async with InProcessCluster(access="tokens") as cluster:
        hidden = await furnish(cluster)
        cluster.network.cut |= {frozenset((A, B)), frozenset((A, C))}
        for txn in (NONE, hidden["private"]):
            with pytest.raises(AccessRefused, match="cannot confirm access rights"):
                await find(cluster[A].service, EVE, txn, None, admin=False)


@simulated
async def test_a_grant_applies_immediately_even_on_a_lagging_node() -> None:
    async with InProcessCluster(access="tokens", access_max_age_s=600) as cluster:
        hidden = await furnish(cluster)
        cluster.network.cut |= {frozenset((A, C)), frozenset((B, C))}
        await cluster[A].service.edits.edit(OPERATOR, {NAME.key: {"grants": {"eve": "read"}}})
        await cluster.settle(0.05)
        cluster.network.cut.clear()
        assert not cluster[C].service.access.state.repository(NAME.key).grants
        assert await find(cluster[C].service, EVE, hidden["private"], None, admin=False)
