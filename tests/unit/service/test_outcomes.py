"""Tests who may look up an unknown outcome, and who may trigger its resolution."""

import pytest

from node.protocol.consensus.outcome import Base, OutcomeKind
from node.protocol.model.ids import RepoId, TxnId
from node.protocol.model.names import RepositoryName
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import AccessRefused, Credential
from tests.support.in_process.runtime import NAME, OPERATOR, A, B, C, InProcessCluster, simulated
from tests.support.values.access import user

ABORTED = OutcomeKind.ABORTED
UNKNOWN = OutcomeKind.UNKNOWN
NEWEST = -1
"""Stands for the present version of the access records."""


async def furnish(cluster: InProcessCluster) -> TxnId:
    """Creates two users and a repository.
    Returns the ID of the transaction that created the repository."""
    await cluster[A].service.edits.edit(OPERATOR, {"alice": user("alice"), "eve": user("eve")})
    created = await cluster[A].service.names.create(NAME, by=OPERATOR, head=None, key=None)
    await cluster.settle(1)
    cluster.network.sent.clear()
    return TxnId(created.txn)


@pytest.mark.parametrize(
    ("secret", "base", "told"),
    [
        ("alice-write", Base(NAME.key, 1), ABORTED),
        ("alice-read", Base(NAME.key, 1), UNKNOWN),
        ("alice-read", Base(NAME.key, 0), ABORTED),
        ("eve-all", Base(NAME.key, 0), None),
        ("eve-all", Base(NAME.key, 1), None),
        ("eve-all", Base(NAME.key, 99), None),
        ("eve-all", Base(RepoId("alice/absent"), 0), None),
        ("eve-all", Base(ACCESS_REPOSITORY.key, NEWEST), ABORTED),
        ("eve-read", Base(ACCESS_REPOSITORY.key, NEWEST), UNKNOWN),
        ("revoked", Base(ACCESS_REPOSITORY.key, 0), None),
        ("", Base(ACCESS_REPOSITORY.key, 0), None),
    ],
)
@simulated
async def test_settling_a_transaction_requires_write_access(
    secret: str, base: Base, told: OutcomeKind | None
) -> None:
    async with InProcessCluster(access="tokens") as cluster:
        await furnish(cluster)
        if base.version == NEWEST:
            base = Base(base.repository, cluster[B].runtime.cluster.catalog.version)
        record = await cluster[B].service.outcomes.at(
            TxnId("lost"), base, by=Credential.of(secret) if secret else Credential()
        )
        assert (record and record.outcome) is told
        assert bool(cluster.network.sent[B, "Claim"]) == (told is ABORTED and "read" not in secret)


@simulated
async def test_the_owner_of_one_repository_cannot_see_transactions_of_another_repository() -> None:
    async with InProcessCluster(access="tokens") as cluster:
        txn = await furnish(cluster)
        own = RepositoryName.parse("eve/own")
        await cluster[B].service.names.create(own, by=OPERATOR, head=None, key=None)
        record = await cluster[B].service.outcomes.at(
            txn, Base(own.key, 0), by=Credential.of("eve-all")
        )
        assert record.repository == "eve/own"
        assert record.outcome == ABORTED
        assert record.position is None


@simulated
async def test_a_lookup_is_refused_if_access_rights_cannot_be_confirmed() -> None:
    async with InProcessCluster(access="tokens") as cluster:
        await furnish(cluster)
        cluster.network.cut |= {frozenset((A, C)), frozenset((B, C))}
        await cluster.settle(11)
        with pytest.raises(AccessRefused, match="cannot confirm access rights"):
            await cluster[C].service.outcomes.at(
                TxnId("lost"), Base(NAME.key, 0), by=Credential.of("alice-all")
            )
