"""Tests quorum queues on one live broker: it accepts every queue argument, and the transport keeps
its guarantees.

Quorum queues exist to survive the loss of a broker. Testing that needs a RabbitMQ cluster; see
``docs/run/broker.md``.
"""

import asyncio
import time
from collections.abc import AsyncIterator
from contextlib import closing
from typing import Any

import pika
import pytest
import pytest_asyncio

from broker.topology import DEAD_QUEUE, DELIVERIES_MAX, INSPECT_QUEUE, VHOST, inbox, routing_key
from node.protocol.messages import Refused
from tests.support.cluster.amqp import dead_lettered, publish
from tests.support.cluster.brokers import ADMIN, GHOST, ONE, THREE, TWO, Broker, broker_definitions
from tests.support.cluster.transports import PATIENCE_S, AmqpCluster, amqp_cluster, seen
from tests.support.values.broker import claim, prepare
from tests.support.waiting import until

pytestmark = [pytest.mark.cluster, pytest.mark.slow]


@pytest_asyncio.fixture
async def cluster(broker: Broker) -> AsyncIterator[AmqpCluster]:
    async with amqp_cluster(broker, "quorum") as started:
        yield started


@pytest.mark.long
async def test_broker_accepts_every_queue_argument_and_creates_the_declared_queues(
    cluster: AmqpCluster,
) -> None:
    """The nodes declare the queues themselves.
    The broker would close their channel on an unknown argument."""
    wanted = {queue["name"]: queue["arguments"] for queue in broker_definitions("quorum")["queues"]}
    for name in wanted:
        await asyncio.to_thread(cluster.broker.api, f"queues/{VHOST}/{name}", method="DELETE")
    for node in (ONE, TWO, THREE):
        await cluster.start(node, url=cluster.broker.url(ADMIN))
    found = await asyncio.to_thread(cluster.broker.api, f"queues/{VHOST}")
    assert {queue["name"]: queue["arguments"] for queue in found} == wanted
    assert {queue["type"] for queue in found} == {"quorum"}


async def test_the_transport_works_with_quorum_queues(cluster: AmqpCluster) -> None:
    one = await cluster.start(ONE)
    _ = await cluster.start(TWO)
    assert isinstance(await one.ask(TWO, prepare(pack_bytes=100_000)), Refused)
    one.post(GHOST, claim())
    await until(lambda: one.lost == [(GHOST, "ghost has no queue at the broker")], PATIENCE_S, 0.02)
    for _ in range(3):
        found = await seen(cluster.broker, INSPECT_QUEUE, lambda messages: len(messages) >= 2)
        assert sorted(each["properties"]["type"] for each in found) == [
            "gitquorum.prepare.v1",
            "gitquorum.refused.v1",
        ]


@pytest.mark.long
async def test_the_inspect_queue_can_be_read_repeatedly_without_loss(cluster: AmqpCluster) -> None:
    """By default, RabbitMQ 4 would drop a message after 20 deliveries."""
    one = await cluster.start(ONE)
    _ = await cluster.start(TWO)
    await one.ask(TWO, claim())
    for _ in range(DELIVERIES_MAX + 5):
        assert (
            len(await seen(cluster.broker, INSPECT_QUEUE, lambda messages: len(messages) >= 2)) == 2
        )


async def test_the_inspect_queue_keeps_only_the_latest_messages(cluster: AmqpCluster) -> None:
    one = await cluster.start(ONE, inspect_length=5)
    _ = await cluster.start(TWO, inspect_length=5)
    for number in range(1, 11):
        await one.ask(TWO, claim(round_=number))
    assert len(await seen(cluster.broker, INSPECT_QUEUE, lambda messages: len(messages) == 5)) == 5


@pytest.mark.long
async def test_malformed_message_is_dead_lettered(cluster: AmqpCluster) -> None:
    one = await cluster.start(ONE)
    two = await cluster.start(TWO)
    await asyncio.to_thread(
        publish, cluster.broker, ONE, routing_key(ONE, TWO, "prepare"), b"no envelope"
    )
    await until(lambda: dead_lettered(two) == 1, PATIENCE_S, 0.02)
    assert isinstance(await one.ask(TWO, claim()), Refused)

    (tagged,) = await seen(cluster.broker, DEAD_QUEUE, bool)
    assert tagged["properties"]["headers"]["x-first-death-reason"] == "rejected"


@pytest.mark.long
async def test_repeatedly_requeued_request_is_eventually_dead_lettered(
    cluster: AmqpCluster,
) -> None:
    """A request that crashes its node on every delivery must not be redelivered forever."""

    def take(channel: Any, *, expected: bool) -> int | None:
        """Returns the next delivery's tag, or ``None`` on a timeout.
        Polls because a quorum queue requeues with a delay."""
        give_up_at = time.monotonic() + (PATIENCE_S if expected else 5.0)
        while time.monotonic() < give_up_at:
            method, _, _ = channel.basic_get(inbox(TWO))
            if method is not None:
                return int(method.delivery_tag)
            time.sleep(0.01)
        return None

    def come_back() -> int:
        """Gets and requeues the message, like a node that crashes on it.
        Returns the number of deliveries."""
        with closing(
            pika.BlockingConnection(pika.URLParameters(cluster.broker.url(ADMIN)))
        ) as connection:
            channel = connection.channel()
            channel.confirm_delivery()
            channel.basic_publish("", inbox(TWO), b"poison")
            times = 0
            while times <= 2 * DELIVERIES_MAX:
                tag = take(channel, expected=times <= DELIVERIES_MAX)
                if tag is None:
                    break
                channel.basic_reject(tag, requeue=True)
                times += 1
        return times

    assert await asyncio.to_thread(come_back) == DELIVERIES_MAX + 1, (
        "the first delivery, and as many returns"
    )


@pytest.mark.long
async def test_the_error_for_a_queue_of_the_wrong_type_names_the_queue(
    cluster: AmqpCluster,
) -> None:
    cluster.queue_type = "classic"
    with pytest.raises(TimeoutError):
        await cluster.start(ONE, timeout_s=1.0)
    (one,) = cluster.transports
    await until(lambda: "PRECONDITION_FAILED" in one.detail, PATIENCE_S, 0.02)
    assert f"for queue '{inbox(ONE)}'" in one.detail
    await asyncio.to_thread(cluster.broker.api, f"queues/{VHOST}/{inbox(ONE)}", method="DELETE")
    await asyncio.to_thread(
        cluster.broker.api, f"queues/{VHOST}/gitquorum.node-1.replies", method="DELETE"
    )
    await until(lambda: one.up, PATIENCE_S, 0.02)
