"""A transaction record shows the duration of each phase, and ``tx show`` identifies the slow voter
and the cause."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any

import pytest

from api.rest.repositories.transactions import state_of
from node.cluster.replica.messaging import Messaging
from node.cluster.replica.transactions.times import PHASES
from node.common import timeline
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.messages import Message, Prepare, Vote
from node.protocol.model.ids import ZERO_OID, NodeId
from node.records.access.rules import Credential
from node.service.write.command import Command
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

QUICK = 0.001


async def shown(cluster: InProcessCluster, outcome: Outcome) -> dict[str, Any]:
    """Fetches the transaction record from node B, and returns it as the API would show it."""
    return state_of(await cluster[B].service.outcomes.transaction(outcome.txn, by=Credential()))


async def ready(cluster: InProcessCluster) -> None:
    cluster.network.rule = lambda sender, to, message: QUICK
    await cluster.create(A)
    await cluster.settle(2)


@pytest.mark.parametrize("slow", [A, B, C])
@simulated
async def test_a_slow_disk_is_identified_for_each_of_twenty_pushes(slow: NodeId) -> None:
    async with InProcessCluster() as cluster:
        await ready(cluster)
        cluster[slow].journal.write_s = 0.05
        for number in range(20):
            body = await shown(
                cluster, await cluster.push(A, number + 1, number, content=b"%d" % number)
            )
            assert timeline.causes(body) == [
                f"It waited {50 if slow == A else 52} ms for {slow}: its disk took 50 ms."
            ]


@simulated
async def test_a_slow_link_is_identified_for_each_of_twenty_pushes() -> None:
    async with InProcessCluster() as cluster:
        await ready(cluster)
        cluster.network.rule = lambda sender, to, message: 0.025 if C in (sender, to) else QUICK
        for number in range(20):
            body = await shown(
                cluster, await cluster.push(A, number + 1, number, content=b"%d" % number)
            )
            (cause,) = timeline.causes(body)
            assert cause.startswith(
                "It waited 50 ms for node-3: the round trip to node-3 took 50 ms"
            )


@simulated
async def test_the_phase_durations_add_up_to_the_total() -> None:
    async with InProcessCluster() as cluster:
        await ready(cluster)
        cluster[A].journal.write_s = 0.003
        cluster[B].journal.write_s = 0.005
        cluster[C].journal.write_s = 0.025
        began_at = cluster[A].clock.now()
        outcome = await cluster.push(A, 1, content=b"x")
        assert cluster[A].clock.now() - began_at == pytest.approx(0.027)
        body = await shown(cluster, outcome)
        assert list(body["phases_ms"]) == list(PHASES[:-1])
        assert list(timeline.picture(body))[3:] == [
            ("prepare", "7.0 ms", "█" * 8, ""),
            ("  node-1", "3.0 ms", "█" * 3, "disk 3.0 ms, work 0.0 ms"),
            ("  node-2", "7.0 ms", "█" * 8, "transit 2.0 ms, disk 5.0 ms, work 0.0 ms"),
            (
                "  node-3",
                "27.0 ms",
                "█" * 30,
                "transit 2.0 ms, disk 25.0 ms, work 0.0 ms; delayed only the answer",
            ),
            ("decide", "0.0 ms", " " * 8 + "█", ""),
            ("answer", "20.0 ms", " " * 8 + "█" * 22, ""),
            ("total", "27.0 ms", "", ""),
        ]


@simulated
async def test_the_delay_is_attributed_to_the_voter_that_completed_the_quorum() -> None:
    async with InProcessCluster() as cluster:
        await ready(cluster)
        cluster[B].journal.write_s = 0.4
        cluster[C].journal.write_s = 0.9
        outcome = await cluster.push(A, 1, content=b"x")
        await cluster.settle(2)
        body = await shown(cluster, outcome)
        assert timeline.causes(body) == ["It waited 402 ms for node-2: its disk took 400 ms."]
        assert [
            step.name for step in timeline.steps(body) if step.remark.endswith("decided without it")
        ] == ["node-3"]


@simulated
async def test_a_vote_received_after_the_client_response_is_added_to_the_record() -> None:
    async with InProcessCluster() as cluster:
        await ready(cluster)
        cluster[C].journal.write_s = 0.3
        outcome = await cluster.push(A, 1, content=b"x")
        assert outcome.confirmed == 2
        assert timeline.causes(await shown(cluster, outcome)) == [
            "It waited 102 ms for node-3, and got no answer."
        ]
        await cluster.settle(1)
        assert timeline.causes(await shown(cluster, outcome)) == [
            "It waited 102 ms for node-3: its disk took 300 ms."
        ]


@pytest.mark.parametrize("way_s", [QUICK / 2, QUICK * 4])
@simulated
async def test_a_full_disk_is_reported_even_if_that_node_votes_after_the_decision(
    way_s: float,
) -> None:
    async with InProcessCluster() as cluster:
        await ready(cluster)
        cluster[C].store.free = 0
        cluster.network.rule = lambda sender, to, message: way_s if C in (sender, to) else QUICK
        body = await shown(cluster, await cluster.push(A, 1, content=b"x"))
        assert body["votes"][2]["after_decision"] == (way_s > QUICK)
        waited = ["The answer waited 100 ms for a yes from node-3."] if way_s > QUICK else []
        assert timeline.causes(body) == [
            "node-3 refused it: disk full.",
            *waited,
        ]


@simulated
async def test_an_aborted_push_records_the_duration_of_its_prepare_and_its_abort() -> None:
    async with InProcessCluster() as cluster:
        await ready(cluster)
        cluster.network.rule = lambda sender, to, message: (
            None if isinstance(message, Prepare) else QUICK
        )
        outcome = await cluster.push(A, 1, content=b"x")
        assert outcome.kind is OutcomeKind.ABORTED
        body = await shown(cluster, outcome)
        assert body["phases_ms"] == {
            "judge": 0,
            "stage": 0,
            "queue": 0,
            "prepare": 2000,
            "abort": 2,
        }
        assert timeline.causes(body) == [
            "It waited 2000 ms for node-2 and node-3, and got no answer."
        ]


@simulated
async def test_the_delay_from_a_lost_prepare_message_is_attributed_to_the_network() -> None:
    async with InProcessCluster(quorum="all") as cluster:
        await ready(cluster)
        lost: list[Message] = []

        def rule(sender: NodeId, to: NodeId, message: Message) -> float | None:
            if isinstance(message, Prepare) and to == C and not lost:
                lost.append(message)
                return None
            return QUICK

        cluster.network.rule = rule
        (cause,) = timeline.causes(await shown(cluster, await cluster.push(A, 1, content=b"x")))
        assert cause.startswith("It waited 502 ms for node-3: the round trip to node-3 took 502 ms")


@simulated
async def test_only_the_total_time_is_shown_for_a_voter_on_an_older_release(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    complete = Messaging._complete_vote

    def older(messages: Messaging, vote: Vote, request: Any) -> Vote:
        return replace(complete(messages, vote, request), held_ms=None, disk_ms=None)

    monkeypatch.setattr(Messaging, "_complete_vote", older)
    async with InProcessCluster() as cluster:
        await ready(cluster)
        cluster[C].journal.write_s = 0.05
        body = await shown(cluster, await cluster.push(A, 1, content=b"x"))
        assert timeline.causes(body) == [
            "It waited 52 ms for node-3, which reported no timing details."
        ]
        picture = timeline.picture(body)
        assert ("  node-3", "52.0 ms", "█" * 30, "delayed only the answer") in picture


@pytest.mark.parametrize("size", [10, 100_000])
@simulated
async def test_the_upload_time_of_the_client_is_not_counted(size: int) -> None:
    async def slowly() -> AsyncIterator[bytes]:
        for piece in (b"a", b"b", b"c"):
            await asyncio.sleep(1)
            yield piece * size

    async with InProcessCluster() as cluster:
        await ready(cluster)
        outcome = await push_to(
            cluster[A].service, NAME, [Command(MAIN, ZERO_OID, oid(1))], slowly()
        )
        phases = (await shown(cluster, outcome))["phases_ms"]
        assert phases["judge"] == 0
        assert (phases["stage"] > 0) == (size > 10), "a large pack is copied before the vote"
