"""An exception in a background task aborts only the current iteration. /health reports the error
for a while."""

import asyncio
from collections.abc import Iterator
from typing import Any
from unittest.mock import AsyncMock

import pytest
from structlog.testing import capture_logs

from broker import connection
from broker.connection import Link
from node.common.backoff import Backoff
from node.common.jobs import LOG_EVERY_S, SHOWN_S, Loop, Periodic, Supervisor
from node.common.ports.errors import StorageError
from node.protocol.events import Suspected
from node.protocol.messages import Ping
from node.protocol.model.ids import NodeId
from tests.support.in_process.insides import peers
from tests.support.in_process.runtime import (
    A,
    B,
    C,
    InProcessCluster,
    cluster_with_repository,
    simulated,
)
from tests.support.waiting import until


@pytest.fixture(autouse=True)
def _logs() -> Iterator[None]:
    with capture_logs():
        yield


@simulated
async def test_a_failing_background_task_keeps_running_and_its_logging_is_rate_limited() -> None:
    supervisor = Supervisor()
    rounds = 0

    async def work() -> None:
        nonlocal rounds
        rounds += 1
        if rounds <= 200:
            raise KeyError("a bug")

    with capture_logs() as logs:
        await supervisor.run(Loop("a test", work))
    assert rounds == 201
    assert 200 / LOG_EVERY_S <= len(logs) <= 200 / LOG_EVERY_S + 1
    assert all(
        line["event"] == "task failed" and isinstance(line["exc_info"], KeyError) for line in logs
    )
    assert "a test, 200 times" in supervisor.problem
    assert "KeyError('a bug')" in supervisor.problem
    await asyncio.sleep(SHOWN_S)
    assert supervisor.problem == ""


@simulated
async def test_a_broken_replica_does_not_stop_the_failure_detector() -> None:
    """If a state machine raises an exception when a peer is suspected, the node's heartbeats must
    continue."""
    async with cluster_with_repository(settle_s=2) as cluster:
        replica = await cluster[A].replica()

        handle = replica.voter.handle

        def broken(event: Any, now: float) -> Any:
            if isinstance(event, Suspected):
                raise KeyError("a bug")
            return handle(event, now)

        replica.voter.handle = broken  # type: ignore[method-assign]
        # The first iteration sets the replica aside; the second runs with the replica in that
        # state.
        for _ in range(2):
            await cluster[C].crash()
            await cluster.settle(5)
            assert cluster[A].service.status.state().peers[1].state == "suspected"
            await cluster[C].start()
            await cluster.settle(5)
            assert cluster[A].service.status.state().peers[1].state == "alive"


@simulated
async def test_a_peer_stays_suspected_while_pinging_it_raises_an_exception() -> None:
    async with InProcessCluster() as cluster:
        await cluster.settle(2)
        asking: Any = peers(cluster[A].runtime)
        ask = asking.request

        async def broken(to: NodeId, message: Any, *, timeout_s: float) -> Any:
            if to == B and isinstance(message, Ping):
                raise RuntimeError("a bug")
            return await ask(to, message, timeout_s=timeout_s)

        asking.request = broken
        await cluster.settle(10)
        state = cluster[A].service.status.state()
        assert {peer.node: peer.state for peer in state.peers} == {B: "suspected", C: "alive"}
        assert all(words in state.problem for words in ("internal error", "heartbeats to node-2"))
        asking.request = ask
        await cluster.settle(3)
        assert {peer.state for peer in cluster[A].service.status.state().peers} == {"alive"}
        await cluster.settle(SHOWN_S)
        assert cluster[A].service.status.state().problem == ""


@pytest.mark.parametrize("what", ["transport", "disk", "scrub", "seen"])
def test_every_background_task_of_a_node_survives_a_bug(what: str) -> None:
    simulated(_outlasts)(what)


async def _outlasts(what: str) -> None:
    async with InProcessCluster() as cluster:
        await cluster[A].crash()
        box = cluster[A]
        rounds = 0

        def faulty(*args: Any, **kwargs: Any) -> Any:
            nonlocal rounds
            rounds += 1
            raise KeyError("a bug")

        with pytest.MonkeyPatch.context() as patch:
            match what:
                case "transport":
                    patch.setattr("node.cluster.peers.peers.Peers._changed", faulty)
                case "disk":
                    one_round = Periodic._round
                    patch.setattr(
                        Periodic,
                        "_round",
                        lambda job: faulty() if job.name == "disk" else one_round(job),
                    )
                case "scrub":
                    patch.setattr(type(box.journal.integrity), "aside", faulty)
                case _:
                    patch.setattr(type(box.journal.epochs), "keep_seen", faulty)
            await box.start()
            await cluster.settle(20)
            assert rounds > (10 if what == "disk" else 2)
            assert "internal error in the job" in box.service.status.state().problem
        await cluster.settle(70)
        assert box.service.status.state().problem == ""
        assert {peer.state for peer in box.service.status.state().peers} == {"alive"}


@pytest.mark.slow
@simulated
async def test_a_rejoin_interrupted_by_a_bug_begins_again(monkeypatch: pytest.MonkeyPatch) -> None:
    async with cluster_with_repository() as cluster:
        await cluster[B].crash()
        cluster[B].wipe()
        with monkeypatch.context() as patch:

            def broken(*args: object) -> None:
                raise KeyError("a bug")

            patch.setattr("node.protocol.recovery.rejoin.Rejoin.handle", broken)
            await cluster[B].start()
            await cluster.settle(7)
            assert "internal error" in cluster[B].service.status.state().problem
        await until(
            lambda: cluster[B].service.status.state().member_state == "member", 20.0, every_s=0.1
        )


async def test_a_connection_to_the_broker_survives_a_bug(monkeypatch: pytest.MonkeyPatch) -> None:
    rounds = 0

    class Broken:
        def __init__(self, *args: object) -> None:
            nonlocal rounds
            rounds += 1
            raise KeyError("a bug")

    monkeypatch.setattr(connection, "Session", Broken)
    monkeypatch.setattr(connection, "RETRY", Backoff(0.001, 2.0))

    async def set_up(session: object) -> None:
        raise StorageError("never")

    link = Link("amqp://a:b@127.0.0.1:1/", "a test", set_up, asyncio.Event(), AsyncMock())
    link.start()
    async with asyncio.timeout(10):
        while rounds < 3:  # noqa: ASYNC110
            await asyncio.sleep(0.001)
    assert "internal error" in link.problem
    await link.stop()
