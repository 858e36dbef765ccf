"""Every ``unknown`` outcome can be resolved, even if the coordinator loses its disk.
An ``aborted`` outcome is final."""

import asyncio
import random
from collections import Counter
from dataclasses import replace

import pytest

from node.cluster.replica.transactions.settling import SETTLE_EVERY_S
from node.common.ports.errors import NodeError, VersionNotReached
from node.protocol.consensus.outcome import DELEGATED, Base, Outcome, OutcomeKind
from node.protocol.messages import Abort, Claim, Commit, Message, Prepare, Query, Vote
from node.protocol.model.ids import NodeId, RefName, RepoId, TxnId
from node.records.access.rules import Credential
from tests.support.in_process.outcomes import ABORTED, COMMITTED, QUICK, UNKNOWN, ask, lose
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

OTHER = RefName("refs/heads/other")


async def lose_disk(cluster: InProcessCluster, node: NodeId) -> None:
    await cluster[node].crash()
    cluster[node].wipe()
    lose(cluster)


async def unknown_that_nobody_got(cluster: InProcessCluster) -> Outcome:
    """Pushes through A while all prepares and aborts are dropped, then wipes A's disk.
    Returns the unknown outcome."""
    lose(cluster, lambda sender, to, message: isinstance(message, Prepare | Abort))
    told = await cluster.push(A, 1, content=b"x")
    assert told.kind is UNKNOWN
    await lose_disk(cluster, A)
    return told


@simulated
async def test_a_push_is_aborted_for_good_if_no_surviving_node_received_it() -> None:
    async with cluster_with_repository() as cluster:
        told = await unknown_that_nobody_got(cluster)
        assert told.base == Base(NAME.key, 1)
        assert await cluster[B].service.outcomes.transaction(told.txn, by=Credential()) is None
        prepare = next(
            message for *_, message in reversed(cluster.network.log) if isinstance(message, Prepare)
        )
        for node in (B, C):
            record = await ask(cluster, node, told)
            assert record.outcome == ABORTED
            assert "blocking set" in record.settled_by
        for node in (B, C):
            (await cluster[node].replica()).request(A, "late", prepare)
        await cluster[A].start()
        await cluster.settle()
        assert (await ask(cluster, A, told)).outcome is ABORTED
        assert [await cluster.main(node) for node in (A, B, C)] == [0, 0, 0]


@simulated
async def test_a_displaced_push_is_reported_as_aborted_once_a_majority_runs() -> None:
    """The base may be mistyped, and a node alone cannot rule out a later one."""
    async with cluster_with_repository() as cluster:
        told = await unknown_that_nobody_got(cluster)
        await cluster.push(B, 2, ref=OTHER)
        await cluster[C].crash()
        assert (await ask(cluster, B, told)).outcome is UNKNOWN

        await cluster[C].start()
        await cluster.settle(3)
        record = await ask(cluster, B, told)
        assert record.outcome is ABORTED
        assert all(words in record.settled_by for words in ("another change", "version 2"))


@simulated
async def test_without_a_majority_the_outcome_stays_unknown() -> None:
    async with cluster_with_repository() as cluster:
        told = await unknown_that_nobody_got(cluster)
        await cluster[C].crash()
        record = await ask(cluster, B, told)
        assert record.outcome == UNKNOWN
        assert "needs 2 of 3 voters" in record.reason


@simulated
async def test_a_push_is_reported_as_committed_if_one_surviving_voter_accepted_it() -> None:
    async with cluster_with_repository(settle_s=1) as cluster:
        lose(
            cluster,
            lambda sender, to, m: (
                isinstance(m, Abort | Vote | Claim) or (isinstance(m, Prepare) and to == B)
            ),
        )
        told = await cluster.push(A, 1, content=b"x")
        await lose_disk(cluster, A)
        record = await ask(cluster, B, told)
        assert record.position is not None
        assert told.kind == UNKNOWN
        assert record.outcome == COMMITTED
        assert record.position.version == 2
        assert await cluster.main(B) == 1


@simulated
async def test_an_abort_of_an_earlier_push_does_not_prove_that_a_later_push_was_aborted() -> None:
    """B and C accepted an earlier abort on the same base.
    A is down but still has the push, which is committed later."""
    async with cluster_with_repository(settle_s=1) as cluster:
        earlier = await ask(cluster, B, Outcome(UNKNOWN, TxnId("earlier"), base=Base(NAME.key, 1)))
        assert earlier.outcome is ABORTED
        lose(cluster, lambda sender, to, message: isinstance(message, Prepare | Abort))
        txn = cluster[A].next_txn
        pushing = asyncio.create_task(cluster.push(A, 1, content=b"x"))
        await asyncio.sleep(0.5)
        await cluster[A].crash()
        told = await pushing
        assert told.kind == UNKNOWN
        assert told.txn == txn
        assert told.base == Base(NAME.key, 1)
        lose(cluster, lambda sender, to, message: isinstance(message, Claim | Abort))
        assert (await ask(cluster, B, told)).outcome is UNKNOWN
        lose(cluster, lambda sender, to, message: C in (sender, to))
        await cluster[A].start()
        await cluster.settle()
        assert (await ask(cluster, B, told)).outcome is COMMITTED


@simulated
async def test_an_abort_accepted_only_locally_does_not_settle_a_push() -> None:
    async with cluster_with_repository() as cluster:
        told = await unknown_that_nobody_got(cluster)
        lose(cluster, lambda sender, to, message: isinstance(message, Abort))
        assert (await ask(cluster, B, told)).outcome is UNKNOWN
        accepted = (await cluster[B].replica()).voter.record.accepted
        assert accepted is not None
        assert accepted.ballot.node == B
        assert accepted.change is None


@pytest.mark.parametrize("how", ["its time is over", "its node stops"])
@simulated
async def test_a_retried_push_reports_the_id_and_base_of_its_last_attempt(how: str) -> None:
    """The first try is aborted on base 1, and the second is committed on base 2."""
    async with cluster_with_repository(settle_s=1) as cluster:
        first = cluster[A].next_txn
        lose(
            cluster,
            lambda sender, to, m: (
                (isinstance(m, Prepare) and sender == A) or (isinstance(m, Vote) and to == A)
            ),
        )
        pushing = asyncio.create_task(cluster.push(A, 1, content=b"x"))
        await asyncio.sleep(0.1)
        assert (await cluster.push(B, 9, ref=OTHER)).kind is COMMITTED
        lose(
            cluster,
            lambda sender, to, m: (
                isinstance(m, Abort) or (isinstance(m, Vote | Commit | Claim) and sender != A)
            ),
        )
        replica = await cluster[C].replica()
        await until(lambda: replica.in_doubt and replica.register.position.version == 2)
        if how == "its time is over":
            await asyncio.wait([pushing])
        await lose_disk(cluster, A)
        told = await pushing
        assert told.kind == UNKNOWN
        assert told.txn == f"{first}.2"
        assert told.base == Base(NAME.key, 2)
        assert (await ask(cluster, B, told)).outcome is COMMITTED
        assert await cluster.main(B) == 1


@simulated
async def test_looking_up_a_committed_push_with_a_wrong_base_never_reports_an_abort() -> None:
    async with cluster_with_repository() as cluster:
        await cluster.push(A, 1)
        done = await cluster.push(A, 2, 1)
        assert (await ask(cluster, B, replace(done, base=Base(NAME.key, 1)))).outcome is COMMITTED
        assert await ask(cluster, B, replace(done, base=Base(RepoId("alice/other"), 0))) is None
        with pytest.raises(VersionNotReached):
            await ask(cluster, B, Outcome(UNKNOWN, TxnId("other"), base=Base(NAME.key, 99)))


@simulated
async def test_unknown_outcomes_can_be_resolved_across_creations_and_deletions() -> None:
    async with InProcessCluster() as cluster:
        lose(cluster, lambda _, to, m: isinstance(m, Prepare | Abort) and m.repository == NAME.key)
        creation = await cluster.create(A)
        assert creation.kind == UNKNOWN
        assert creation.base == Base(NAME.key, 0)
        await lose_disk(cluster, A)
        assert (await ask(cluster, B, creation)).outcome is ABORTED
        await cluster[A].start()
        await cluster.settle()
        await cluster.create(A)
        lost = await unknown_that_nobody_got(cluster)
        done = replace(await cluster.push(B, 2), base=Base(NAME.key, 1))
        await cluster.delete(B)
        await cluster.create(B)
        await cluster[A].start()
        await cluster.settle()
        for node in (A, B, C):
            records = [await ask(cluster, node, told) for told in (creation, lost, done)]
            assert [record.outcome for record in records] == [ABORTED, ABORTED, COMMITTED]
            assert not any(record.actor or record.votes for record in records), (
                "they are an earlier repository's"
            )


@simulated
async def test_many_concurrent_lookups_cause_few_proposals() -> None:
    async with cluster_with_repository() as cluster:
        began_at = cluster[B].clock.now()
        for batch in range(5):
            asked = [
                Outcome(UNKNOWN, TxnId(f"t{batch}-{number}"), base=Base(NAME.key, 1))
                for number in range(20)
            ]
            assert {
                record.outcome
                for record in await asyncio.gather(*(ask(cluster, B, told) for told in asked))
            } == {ABORTED}
        assert (
            cluster.network.sent[B, "Abort"] / 2
            <= 1 + (cluster[B].clock.now() - began_at) / SETTLE_EVERY_S
        )


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [3, pytest.param(5, marks=pytest.mark.long)])
@simulated
async def test_reported_outcomes_stay_consistent_under_random_faults(nodes: int) -> None:
    """Messages are lost or late while pushes compete, coordinators crash or lose their disks, and
    all nodes are queried."""
    chance = random.Random(nodes)
    seen = Counter[str]()
    for _ in range(12):
        async with InProcessCluster(
            tuple(NodeId(f"node-{number + 1}") for number in range(nodes))
        ) as cluster:
            await _random_faults(cluster, chance, seen)
    assert (
        min(seen[what] for what in ("committed", "aborted", "unknown", "wiped", "delegated")) > 0
    ), seen


async def _random_faults(
    cluster: InProcessCluster, chance: random.Random, seen: Counter[str]
) -> None:
    def rule(sender: NodeId, to: NodeId, message: Message) -> float | None:
        loss = 0.2 if isinstance(message, Query) else 0.0
        if isinstance(message, Prepare | Abort | Vote | Commit):
            loss = 0.6
        if chance.random() < loss:
            return None
        return (
            chance.choice((QUICK, QUICK, 0.05, 1.0, 4.0))
            if isinstance(message, Prepare | Abort | Vote)
            else QUICK
        )

    async def push(number: int, node: NodeId) -> None:
        await asyncio.sleep(chance.random())
        ref = RefName(f"refs/heads/b{number}")
        try:
            told = (
                await cluster.push(node, number + 1, ref=ref, content=b"%d" % number)
                if cluster[node].up
                else None
            )
        except NodeError:
            return
        if told is not None and told.kind is UNKNOWN:
            unknown[ref] = told
            while not calm:
                await asyncio.sleep(chance.random())
                await note(
                    ref, chance.choice([box.node for box in cluster.boxes.values() if box.up])
                )

    async def note(ref: RefName, node: NodeId) -> None:
        try:
            outcome = (await ask(cluster, node, unknown[ref])).outcome
        except NodeError:  # the node is rejoining, or has crashed in the meantime
            assert not calm
        else:
            answers.append((ref, outcome))

    unknown: dict[RefName, Outcome] = {}
    answers: list[tuple[RefName, OutcomeKind | None]] = []
    calm = False
    victim = chance.choice(cluster.nodes)
    await cluster.create(victim)
    await cluster.settle(1)
    cluster.network.rule = rule
    takers = [victim, victim, *chance.sample(cluster.nodes, chance.randrange(3))]
    pushes = [asyncio.create_task(push(number, node)) for number, node in enumerate(takers)]
    await asyncio.sleep(chance.uniform(1.1, 4))
    await cluster[victim].crash()
    if chance.random() < 0.6:
        cluster[victim].wipe()
        seen["wiped"] += 1
    await asyncio.sleep(chance.uniform(0, 6))
    await cluster[victim].start()
    await asyncio.sleep(6)
    lose(cluster)
    await cluster.settle(15)
    calm = True
    await asyncio.gather(*pushes)
    for ref, told in unknown.items():
        seen["delegated"] += told.base.version >= DELEGATED
        for node in cluster.nodes:
            await note(ref, node)
            assert answers[-1][1] in (COMMITTED, ABORTED)
    await cluster.push(victim, 99, ref=OTHER)
    refs = (await cluster.read(victim)).refs
    for ref, outcome in answers:
        assert outcome in (UNKNOWN, COMMITTED if ref in refs else ABORTED), (
            ref,
            unknown[ref],
            answers,
        )
        seen[outcome.value] += 1
