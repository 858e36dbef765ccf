"""Sends 200 concurrent pushes to nodes with low limits.
Checks that all are answered, nothing leaks, and latency recovers."""

import asyncio
import statistics
from collections import Counter

import pytest

from node.cluster.peers.retry_budget import FLOOR_PER_S, RATIO, TOKENS_MAX
from node.common.ports.errors import Busy, NotAMember
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.events import Submitted
from node.protocol.messages import Claim, Message, Prepare, Refused
from node.protocol.model.change import ChangeKind, Request
from node.protocol.model.ids import Ballot, RefName, TxnId
from node.protocol.model.names import RepositoryName
from node.service.read.reads import Consistency
from tests.support.in_process.insides import replicas, unanswered
from tests.support.in_process.messaging import reply_to
from tests.support.in_process.runtime import (
    NAME,
    A,
    B,
    InProcessCluster,
    cluster_with_repository,
    simulated,
)

LIMITS = {"writes_max": 8, "repository_writes_max": 4, "writes_waiting_max": 40, "turn_wait_s": 1.0}
STORM = 200


def repository(number: int) -> RepositoryName:
    return RepositoryName("alice", f"project-{number}")


async def push(cluster: InProcessCluster, number: int, name: RepositoryName) -> Outcome | Busy:
    try:
        return await cluster.push(
            A, number, 0, ref=RefName(f"refs/heads/{number}"), content=b"%d" % number, name=name
        )
    except Busy as busy:
        return busy


async def latency(cluster: InProcessCluster, first: int) -> float:
    took = []
    for number in range(first, first + 10):
        began_at = asyncio.get_running_loop().time()
        outcome = await push(cluster, number, NAME)
        assert isinstance(outcome, Outcome)
        assert outcome.kind is OutcomeKind.COMMITTED
        took.append(asyncio.get_running_loop().time() - began_at)
    return statistics.median(took)


@pytest.mark.long
@pytest.mark.parametrize("repositories", [1, 50])
@pytest.mark.parametrize("votes_s", [0.001, 0.7], ids=["quick votes", "slow votes"])
@simulated
async def test_every_push_in_a_burst_is_answered_and_no_resources_leak(
    repositories: int, votes_s: float
) -> None:
    async with cluster_with_repository(**LIMITS) as cluster:
        names = [NAME, *(repository(number) for number in range(1, repositories))]
        for name in names[1:]:
            await cluster.create(A, name)
        before = await latency(cluster, 1000)

        def rule(sender: object, to: object, message: Message) -> float:
            return votes_s if isinstance(message, Prepare) else 0.001

        cluster.network.rule = rule
        began_at = asyncio.get_running_loop().time()
        answers = await asyncio.gather(
            *(push(cluster, number, names[number % repositories]) for number in range(1, STORM + 1))
        )
        took_s = asyncio.get_running_loop().time() - began_at
        counts = Counter("busy" if isinstance(each, Busy) else each.kind.value for each in answers)
        print(  # noqa: T201
            f"{repositories} repositories, votes after {votes_s} s: "
            f"{dict(counts)} in {took_s:.2f} s"
        )
        assert sum(counts.values()) == STORM
        assert counts["busy"], "the limit must have been felt"
        assert counts["committed"] >= LIMITS["repository_writes_max"]
        assert not counts["unknown"]
        assert took_s < 10
        for busy in (each for each in answers if isinstance(each, Busy)):
            assert "try again in a second" in str(busy)

        cluster.network.rule = lambda sender, to, message: 0.001
        service = cluster[A].service
        assert repr(service.writes.limiter).startswith("<Limiter writes: 0/8 run, 0 wait")
        shown = {ref for name in names for ref in (await cluster.read(A, name)).refs}
        for number, answer in enumerate(answers, start=1):
            committed = isinstance(answer, Outcome) and answer.kind is OutcomeKind.COMMITTED
            assert (f"refs/heads/{number}" in shown) == committed, (
                "what was refused has not happened"
            )
        assert await latency(cluster, 2000) <= before * 1.5
        replica = await cluster[A].replica()
        assert not unanswered(replica)
        assert not replica.coordinator.busy


@simulated
async def test_a_burst_of_pushes_to_one_repository_does_not_block_other_repositories() -> None:
    async with cluster_with_repository(**LIMITS) as cluster:
        await cluster.create(A, repository(1))
        await cluster.settle(1)

        def rule(sender: object, to: object, message: Message) -> float:
            return 0.5 if isinstance(message, Prepare) and message.repository == NAME.key else 0.001

        cluster.network.rule = rule
        storm = [asyncio.create_task(push(cluster, number, NAME)) for number in range(1, STORM)]
        await asyncio.sleep(0.01)
        began_at = asyncio.get_running_loop().time()
        calm = await push(cluster, 7777, repository(1))
        await cluster.read(A, repository(1))
        assert isinstance(calm, Outcome)
        assert calm.kind is OutcomeKind.COMMITTED
        assert asyncio.get_running_loop().time() - began_at < 0.2
        await asyncio.gather(*storm)


@simulated
async def test_every_read_in_a_burst_is_answered() -> None:
    async with InProcessCluster(
        reads_max=8, repository_reads_max=4, reads_waiting_max=40, turn_wait_s=1.0
    ) as cluster:
        await cluster.create(A)
        await cluster.settle(1)

        async def read() -> str:
            try:
                await cluster.read(A)
            except Busy as busy:
                return "busy" if "try again" in str(busy) else "?"
            return "served"

        counts = Counter(await asyncio.gather(*(read() for _ in range(STORM))))
        assert counts == {"served": 24, "busy": 176}
        assert (await cluster.read(A, NAME, Consistency.LOCAL)).exists, (
            "local reads wait for nobody"
        )


@pytest.mark.long
@simulated
async def test_retries_to_a_silent_peer_stay_within_the_budget() -> None:
    """If each of 75 in-doubt repositories retried twice a second, the node would send 300 messages
    a second."""
    async with InProcessCluster(writes_max=1000) as cluster:
        names = [repository(number) for number in range(75)]
        for name in names:
            await cluster.create(A, name)
        await cluster.settle(3)
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Prepare) else 0.001
        )
        pushes = [asyncio.create_task(push(cluster, 1, name)) for name in names]
        await asyncio.sleep(0.4)
        cluster.network.sent.clear()
        await asyncio.gather(*pushes)
        again = cluster.network.sent[A, "Prepare"]
        print(f"{again} repetitions of {2 * len(names)} prepares in three seconds")  # noqa: T201
        assert 100 <= again <= 2 * len(names) * RATIO + TOKENS_MAX + 3 * FLOOR_PER_S


@simulated
async def test_a_queued_push_is_answered_even_if_its_replica_is_reloaded() -> None:
    """A repair reloads the replica.
    A push submitted to the closed replica would wait for ever and never release its slot."""
    async with cluster_with_repository(repository_writes_max=1, turn_wait_s=5.0) as cluster:
        cluster.network.rule = lambda sender, to, message: (
            0.5 if isinstance(message, Prepare) else 0.001
        )
        first = asyncio.create_task(push(cluster, 1, NAME))
        await asyncio.sleep(0.1)
        second = asyncio.create_task(push(cluster, 2, NAME))
        await asyncio.sleep(0.1)
        await replicas(cluster[A].runtime).reload(NAME.key, "this replica is being repaired")
        async with asyncio.timeout(20):
            answers = await asyncio.gather(first, second)
        assert all(isinstance(answer, Outcome) for answer in answers)
        assert answers[1].kind is OutcomeKind.COMMITTED  # type: ignore[union-attr]
        assert repr(cluster[A].service.writes.limiter).startswith("<Limiter writes: 0/")


@simulated
async def test_requesting_a_replica_during_a_reload_returns_the_reloaded_replica() -> None:
    """If the new replica were loaded while the old one was still writing a commit, the new replica
    would miss that commit."""
    async with cluster_with_repository() as cluster:
        table = replicas(cluster[A].runtime)
        old = await cluster[A].replica()
        loading = asyncio.create_task(table.reload(NAME.key, "this replica is being repaired"))
        await asyncio.sleep(0)
        again = asyncio.create_task(table.reload(NAME.key, "this replica is being repaired"))
        asked = [asyncio.create_task(table.get(NAME.key)) for _ in range(3)]
        first, second, *got = await asyncio.gather(loading, again, *asked)
        assert old is not second
        assert first is not second
        assert set(got) == {second}
        assert table.peek(NAME.key) is second
        assert not table._loading


@simulated
async def test_a_closed_replica_refuses_requests_immediately() -> None:
    """A rejoin closes all replicas.
    A caller that has just obtained a replica must not wait for ever for an answer."""
    async with cluster_with_repository() as cluster:
        replica = await cluster[A].replica()
        runtime = cluster[A].runtime
        assert runtime is not None
        await replica.close("this node rejoins")
        record = replica.voter.record
        now = asyncio.get_running_loop().time()
        claim = Claim(
            NAME.key, replica.register.voters.digest, Ballot(record.promised.round + 1, B, 0), 1.0
        )
        submitted = Submitted(ChangeKind.UPDATE, Request(TxnId("tx-1"), "alice", A, 0), now + 2.0)
        refused = await asyncio.wait_for(reply_to(runtime, B, claim), 10)
        assert isinstance(refused, Refused)
        assert "this node rejoins" in refused.reason
        with pytest.raises(NotAMember, match="this node rejoins"):
            await asyncio.wait_for(replica.submit(submitted), 10)
        assert not replica.busy or replica.aside
