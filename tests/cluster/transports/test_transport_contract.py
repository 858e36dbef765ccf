"""``ports.Transport`` gives the same guarantees over RabbitMQ and over direct HTTP."""

import asyncio
import re
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest
import pytest_asyncio

from node.common.ports.errors import PeerUnreachable
from node.protocol.messages import Claim, Refused, TransportReply, TransportRequest
from node.protocol.model.ids import NodeId
from tests.support.cluster.brokers import GHOST, ONE, THREE, TWO, Broker
from tests.support.cluster.transports import PATIENCE_S, RINGS, amqp_cluster, codec, direct_cluster
from tests.support.in_process.stalls import ignore_stalls
from tests.support.values.broker import claim, keyrings, prepare, refused
from tests.support.waiting import until

pytestmark = pytest.mark.cluster


@pytest_asyncio.fixture(params=["rabbitmq", "direct"])
async def cluster(
    request: pytest.FixtureRequest, brokers: Callable[[], Broker]
) -> AsyncIterator[Any]:
    before = set(asyncio.all_tasks())
    if request.param == "rabbitmq":
        async with amqp_cluster(await asyncio.to_thread(brokers)) as started:
            yield started
    else:
        async with direct_cluster() as started:
            yield started
    await asyncio.sleep(0)
    left = asyncio.all_tasks() - before - {asyncio.current_task()}
    assert not left, f"the transport left tasks behind: {left}"


def silent(sender: NodeId, message: TransportRequest) -> None:
    """Never answers."""


async def test_a_request_reaches_the_peer_and_its_reply_comes_back(cluster: Any) -> None:
    one = await cluster.start(ONE)
    two = await cluster.start(TWO, lambda sender, message: refused(42))
    message = prepare("node-1", pack_bytes=1000)
    assert await one.ask(TWO, message) == refused(42)
    assert two.requests == [(ONE, message)]


@pytest.mark.long
async def test_concurrent_requests_each_receive_their_own_reply(cluster: Any) -> None:
    one = await cluster.start(ONE)
    two = await cluster.start(TWO)
    there = [one.ask(TWO, claim("node-1", number)) for number in range(1, 151)]
    back = [two.ask(ONE, claim("node.2", number)) for number in range(1, 151)]
    answers = await asyncio.gather(*there, *back)
    assert [answer.promised.round for answer in answers] == [*range(1, 151), *range(1, 151)]
    assert not one.unexpected + two.unexpected


async def test_messages_posted_together_arrive_in_batches_of_up_to_64(cluster: Any) -> None:
    one = await cluster.start(ONE)
    two = await cluster.start(TWO)
    async with asyncio.timeout(PATIENCE_S):
        answers = await asyncio.gather(
            *one.post(TWO, *(claim(round_=number) for number in range(1, 101)))
        )
    assert [answer.promised.round for answer in answers] == list(range(1, 101))
    assert sorted(two.deliveries) == sorted(one.deliveries) == [36, 64]


async def test_a_peer_that_never_started_is_reported_unreachable_at_once(cluster: Any) -> None:
    one = await cluster.start(ONE)
    one.post(GHOST, claim())
    await until(lambda: one.lost, PATIENCE_S, 0.02)
    ((node, reason),) = one.lost
    assert node == GHOST
    assert re.search("has no queue at the broker|cannot be reached", reason)
    assert "within" not in reason, "no time limit had to end"


async def test_messages_can_be_sent_only_to_members(cluster: Any) -> None:
    one = await cluster.start(ONE)
    with pytest.raises(PeerUnreachable, match="stranger"):
        one.post(NodeId("stranger"), claim())


async def test_forged_messages_are_dropped_and_counted(cluster: Any) -> None:
    forger = codec(ONE)
    forger._signer = keyrings("node-1")[ONE]
    one = await cluster.start(ONE, its_codec=forger)
    two = await cluster.start(TWO)
    one.post(TWO, claim(), claim())
    await until(lambda: cluster.received(TWO).refused, PATIENCE_S, 0.02)
    assert cluster.received(TWO).refused == {"bad signature": 1}
    assert not two.deliveries


async def test_messages_from_another_cluster_are_refused(cluster: Any) -> None:
    one = await cluster.start(ONE, its_codec=codec(ONE, "other"))
    two = await cluster.start(TWO)
    one.post(TWO, claim())
    await until(lambda: cluster.received(TWO).refused, PATIENCE_S, 0.02)
    assert cluster.received(TWO).refused == {"wrong cluster": 1}
    assert not two.deliveries


async def test_a_forged_reply_is_never_delivered(cluster: Any) -> None:
    liar = codec(TWO)
    one = await cluster.start(ONE)
    _ = await cluster.start(TWO, its_codec=liar)
    assert isinstance(await one.ask(TWO, claim()), Refused)
    liar._signer = type(
        "Wrong", (), {"node": TWO, "sign": RINGS[THREE].sign, "verify": RINGS[TWO].verify}
    )()
    (reply,) = one.post(TWO, claim())
    await until(lambda: cluster.received(ONE).refused, PATIENCE_S, 0.02)
    assert cluster.received(ONE).refused == {"bad signature": 1}
    assert not reply.done()
    assert one.deliveries == [1]


async def test_a_message_can_carry_a_megabyte_of_inline_packs(cluster: Any) -> None:
    one = await cluster.start(ONE)
    two = await cluster.start(TWO)
    message = prepare(pack_bytes=1024 * 1024)
    async with asyncio.timeout(PATIENCE_S):
        await asyncio.gather(*one.post(TWO, claim(), message, claim()))
    assert sorted(two.deliveries) == [1, 1, 1]
    assert (ONE, message) in two.requests


async def test_an_oversized_message_is_dropped_and_the_rest_of_its_batch_is_sent(
    cluster: Any,
) -> None:
    one = await cluster.start(ONE)
    two = await cluster.start(TWO)
    before, too_large, after = one.post(TWO, claim(), prepare(pack_bytes=12 * 1024 * 1024), claim())
    async with asyncio.timeout(PATIENCE_S):
        await asyncio.gather(before, after)
    assert not too_large.done()
    assert len(two.requests) == 2


async def test_a_message_that_is_sent_twice_is_answered_twice(cluster: Any) -> None:
    one = await cluster.start(ONE)
    two = await cluster.start(TWO)
    message = claim(round_=6)
    assert await one.ask(TWO, message) == await one.ask(TWO, message) == refused(6)
    assert two.requests == [(ONE, message)] * 2


@pytest.mark.long
async def test_an_unanswered_request_does_not_block_others(cluster: Any) -> None:
    def handler(sender: NodeId, message: TransportRequest) -> TransportReply | None:
        assert isinstance(message, Claim)
        return None if message.ballot.round % 2 else refused(message.ballot.round)

    one = await cluster.start(ONE)
    _ = await cluster.start(TWO, handler)
    for number in range(1, 101):
        one.post(TWO, claim(round_=2 * number - 1))
        assert await one.ask(TWO, claim(round_=2 * number)) == refused(2 * number)
    assert not one.lost


async def test_messages_posted_before_stop_are_still_sent(cluster: Any) -> None:
    """A node's last votes must not be lost when it shuts down."""
    one = await cluster.start(ONE)
    two = await cluster.start(TWO, silent)
    # A stall must not use up the half second for which a stopping transport still sends.
    ignore_stalls()
    one.post(TWO, claim())
    await one.transport.stop()
    await until(lambda: two.requests, PATIENCE_S, 0.02)


async def test_a_stopped_transport_neither_sends_nor_delivers_messages(cluster: Any) -> None:
    one = await cluster.start(ONE)
    two = await cluster.start(TWO)
    await one.ask(TWO, claim())
    assert one.transport.up
    await one.transport.stop()
    assert not one.transport.up
    with pytest.raises(PeerUnreachable):
        one.post(TWO, claim())
    two.post(ONE, claim("node.2"))
    await one.transport.stop()
    assert not one.requests


async def test_a_restarted_peer_is_reached_again(cluster: Any) -> None:
    one = await cluster.start(ONE)
    two = await cluster.start(TWO)
    await one.ask(TWO, claim())
    if cluster.name == "rabbitmq":
        await two.transport.stop()
        await cluster.start(TWO)
    else:
        await cluster.runners[TWO].cleanup()
        await cluster.listen(TWO)
    assert isinstance(await one.ask(TWO, claim(round_=2)), Refused)
