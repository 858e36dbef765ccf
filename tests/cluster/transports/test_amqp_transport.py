"""Tests behavior specific to RabbitMQ: permissions, dead letters, the inspect queue, and broker
restarts."""

import asyncio
import json
import time
from collections.abc import AsyncIterator
from contextlib import closing
from dataclasses import replace
from typing import Any

import pika
import pytest
import pytest_asyncio

from broker.amqp import AmqpTransport
from broker.codec import Codec
from broker.kinds import REPLIES, REQUESTS
from broker.topology import (
    DEAD_EXCHANGE,
    DEAD_QUEUE,
    EXCHANGE,
    INSPECT_QUEUE,
    OPERATOR,
    VHOST,
    inbox,
    routing_key,
)
from node.common.ports.errors import PeerUnreachable
from node.common.ports.transport import TaggedMessage
from node.protocol.messages import Refused
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.recovery.epochs import JournalEpoch
from tests.support.cluster.amqp import (
    connect,
    consumer,
    counters,
    dead_lettered,
    publish,
    publisher,
)
from tests.support.cluster.brokers import (
    ADMIN,
    ONE,
    PASSWORDS,
    THREE,
    TWO,
    Broker,
    broker_definitions,
)
from tests.support.cluster.transports import (
    PATIENCE_S,
    AmqpCluster,
    MessagingNode,
    amqp_cluster,
    codec,
    seen,
    yes,
)
from tests.support.values.broker import REPO, claim, prepare, tag_all
from tests.support.waiting import until

pytestmark = pytest.mark.cluster


@pytest_asyncio.fixture
async def cluster(broker: Broker) -> AsyncIterator[AmqpCluster]:
    async with amqp_cluster(broker) as started:
        yield started


async def test_a_prepare_message_can_be_read_from_the_inspect_queue_repeatedly(
    cluster: AmqpCluster,
) -> None:
    """The headers describe the message for inspection, and a reply identifies the request that it
    answers (M6)."""
    one = await cluster.start(ONE)
    _ = await cluster.start(TWO)
    await one.ask(TWO, prepare(pack_bytes=100))
    for _ in range(2):
        found = await seen(cluster.broker, INSPECT_QUEUE, lambda messages: len(messages) >= 2)
        (asked,) = (item for item in found if item["properties"]["type"] == "gitquorum.prepare.v1")
        properties = asked["properties"]
        (tagged,), sender = of(asked)
        assert asked["routing_key"] == "node-1.node%2E2.prepare"
        assert properties["message_id"] == properties["correlation_id"] == tagged["id"]
        assert properties["reply_to"] == "gitquorum.node-1.replies"
        assert properties["app_id"] == "gitquorum"
        assert properties["user_id"] == "node-1"
        assert sender == "node-1"
        assert properties["content_type"] == "application/json"
        assert "delivery_mode" not in properties, "it does not outlive the broker"
        assert abs(properties["timestamp"] - time.time()) < 60
        headers = properties["headers"]
        assert headers["sender"] == "node-1"
        assert headers["receiver"] == "node.2"
        assert headers["repository"] == "alice/project"
        assert headers["version"] == 1
        assert headers["ballot"] == "3.node-1.1"
        assert headers["deadline_s"] == "2.000"
        assert tagged["body"]["change"]["requests"][0]["txn"] == "tx-1"
        (answer,) = (item for item in found if item["properties"]["type"] == "gitquorum.refused.v1")
        assert answer["properties"]["correlation_id"] == properties["message_id"]


def of(message: dict[str, Any]) -> tuple[list[dict[str, Any]], str]:
    """Returns an envelope's messages and the envelope's sender."""
    envelope = json.loads(message["payload"])
    return envelope["letters"], envelope["sender"]


@pytest.mark.long
async def test_envelope_with_several_messages_has_readable_headers(cluster: AmqpCluster) -> None:
    """The headers count the message kinds, and list the repositories and the answered requests
    (M6)."""
    one = await cluster.start(ONE)
    _ = await cluster.start(TWO)
    others = [replace(claim(), repository=RepoId(f"alice/number-{number}")) for number in range(20)]
    await asyncio.gather(*one.post(TWO, prepare(), claim(), prepare(txn="tx-2"), *others))
    found = await seen(cluster.broker, INSPECT_QUEUE, lambda messages: len(messages) >= 2)
    assert [each["properties"]["type"] for each in found] == ["gitquorum.mail.v1"] * 2
    asked, answered = found
    assert [asked["routing_key"], answered["routing_key"]] == [
        routing_key(ONE, TWO, REQUESTS),
        routing_key(TWO, ONE, REPLIES),
    ]
    headers = asked["properties"]["headers"]
    ids = [tagged["id"] for tagged in of(asked)[0]]
    assert headers["prepare"] == 2
    assert headers["claim"] == 21
    assert headers["repositories"] == [REPO, *(f"alice/number-{number}" for number in range(9))]
    assert asked["properties"]["message_id"] == answered["properties"]["correlation_id"] == ids[0]
    assert answered["properties"]["headers"]["answers"] == ids
    assert answered["properties"]["headers"]["refused"] == 23


async def test_malformed_message_is_dead_lettered_and_traffic_continues(
    cluster: AmqpCluster,
) -> None:
    one = await cluster.start(ONE)
    two = await cluster.start(TWO)
    key = routing_key(ONE, TWO, "prepare")
    await asyncio.to_thread(publish, cluster.broker, ONE, key, b"\xff not an envelope")
    await until(lambda: dead_lettered(two) == 1, PATIENCE_S, 0.02)
    assert isinstance(await one.ask(TWO, claim()), Refused)
    assert cluster.received(TWO).refused == {"malformed": 1}
    (dead,) = await seen(cluster.broker, DEAD_QUEUE, bool)
    assert dead["properties"]["headers"]["x-first-death-reason"] == "rejected"


async def test_valid_message_published_by_another_broker_user_is_rejected(
    cluster: AmqpCluster,
) -> None:
    two = await cluster.start(TWO)
    sealed = codec(ONE).seal(TWO, TaggedMessage("1", claim()))
    await asyncio.to_thread(publish, cluster.broker, "node-3", "node-3.node%2E2.claim", sealed.data)
    await until(lambda: counters(two)["wrong user"] == 1, PATIENCE_S, 0.02)
    assert not two.deliveries


async def test_message_from_an_older_epoch_is_not_dead_lettered(cluster: AmqpCluster) -> None:
    """A correct node may send a message and restart before it arrives (R4)."""
    before, now = (
        codec(ONE, epoch=JournalEpoch(1, "journal", boot, f"start-{boot}", 5, 5)) for boot in (1, 2)
    )
    one = await cluster.start(ONE, its_codec=now)
    two = await cluster.start(TWO)
    assert isinstance(await one.ask(TWO, claim()), Refused)
    late = before.seal(TWO, TaggedMessage("late", claim(round_=2)))
    await asyncio.to_thread(publish, cluster.broker, ONE, routing_key(ONE, TWO, "claim"), late.data)
    await until(lambda: counters(two)["outdated"] == 1, PATIENCE_S, 0.02)
    assert len(two.requests) == 1
    assert dead_lettered(two) == 0


@pytest.mark.long
async def test_each_node_has_two_connections_with_readable_names(cluster: AmqpCluster) -> None:
    await cluster.start(ONE)

    def names() -> set[str]:
        found = cluster.broker.api("connections")
        return {item.get("client_properties", {}).get("connection_name", "") for item in found}

    wanted = {"gitquorum node-1 publish", "gitquorum node-1 consume"}
    for _ in range(600):
        if wanted <= await asyncio.to_thread(names):
            return
        await asyncio.sleep(0.1)
    raise AssertionError(await asyncio.to_thread(names))


async def test_a_deleted_queue_is_declared_again(cluster: AmqpCluster) -> None:
    one = await cluster.start(ONE)
    two = await cluster.start(TWO)
    before = consumer(two).reconnects
    await asyncio.to_thread(cluster.broker.api, f"queues/{VHOST}/{inbox(TWO)}", method="DELETE")
    await until(lambda: consumer(two).reconnects > before and two.transport.up, PATIENCE_S, 0.02)
    assert isinstance(await one.ask(TWO, claim()), Refused)


@pytest.mark.long
async def test_nodes_declare_the_full_topology_when_they_share_a_user(cluster: AmqpCluster) -> None:
    """When only a broker's URL is configured, no definitions are loaded, so the nodes must declare
    the topology."""

    def shape() -> tuple[dict[str, Any], set[tuple[str, str, str]], dict[str, str]]:
        queues = {q["name"]: q["arguments"] for q in cluster.broker.api(f"queues/{VHOST}")}
        bindings = cluster.broker.api(f"bindings/{VHOST}")
        exchanges = {
            e["name"]: e["type"]
            for e in cluster.broker.api(f"exchanges/{VHOST}")
            if "gitquorum" in e["name"]
        }
        return (
            queues,
            {(b["source"], b["destination"], b["routing_key"]) for b in bindings if b["source"]},
            exchanges,
        )

    data = broker_definitions()
    said = (
        {q["name"]: q["arguments"] for q in data["queues"]},
        {(b["source"], b["destination"], b["routing_key"]) for b in data["bindings"]}
        - {(DEAD_EXCHANGE, DEAD_QUEUE, "*.ghost.*")},
        {e["name"]: e["type"] for e in data["exchanges"]},
    )
    for queue in said[0]:
        await asyncio.to_thread(cluster.broker.api, f"queues/{VHOST}/{queue}", method="DELETE")
    for exchange in said[2]:
        await asyncio.to_thread(
            cluster.broker.api, f"exchanges/{VHOST}/{exchange}", method="DELETE"
        )
    assert await asyncio.to_thread(shape) == ({}, set(), {})
    one, *_ = [
        await cluster.start(node, url=cluster.broker.url(ADMIN)) for node in (ONE, TWO, THREE)
    ]
    assert await asyncio.to_thread(shape) == said
    assert isinstance(await one.ask(TWO, claim()), Refused)


async def test_nodes_work_when_the_dead_letter_queue_is_missing(cluster: AmqpCluster) -> None:
    await asyncio.to_thread(cluster.broker.api, f"queues/{VHOST}/{DEAD_QUEUE}", method="DELETE")
    one = await cluster.start(ONE)
    two = await cluster.start(TWO)
    await asyncio.to_thread(
        publish, cluster.broker, ONE, routing_key(ONE, TWO, "prepare"), b"no envelope"
    )
    await until(lambda: dead_lettered(two) == 1, PATIENCE_S, 0.02)
    assert isinstance(await one.ask(TWO, claim()), Refused)
    # Recreates the queue, which the next test may need.
    await asyncio.to_thread(cluster.broker.purge)


async def test_the_inspect_queue_is_resized_when_its_length_setting_changes(
    cluster: AmqpCluster,
) -> None:
    def lengths() -> list[int]:
        queues = cluster.broker.api(f"queues/{VHOST}")
        return [q["arguments"]["x-max-length"] for q in queues if q["name"] == INSPECT_QUEUE]

    for wanted, expected in ((5, [5]), (0, []), (1000, [1000])):
        one = await cluster.start(ONE, inspect_length=wanted)
        assert await asyncio.to_thread(lengths) == expected
        await one.transport.stop()


async def test_the_inspect_queue_keeps_only_the_latest_messages(cluster: AmqpCluster) -> None:
    one = await cluster.start(ONE, inspect_length=5)
    _ = await cluster.start(TWO, inspect_length=5)
    for number in range(1, 21):
        await one.ask(TWO, claim(round_=number))

    def newest(messages: list[dict[str, Any]]) -> bool:
        rounds = [
            each["properties"]["headers"].get("ballot", "").split(".")[0] for each in messages
        ]
        return len(messages) == 5 and rounds[-2] == "20"

    assert len(await seen(cluster.broker, INSPECT_QUEUE, newest)) == 5
    await cluster.start(NodeId("node-3"))


async def test_valid_deliveries_are_acknowledged_even_when_mixed_with_invalid_ones(
    cluster: AmqpCluster,
) -> None:
    """One acknowledgement covers several deliveries; an invalid delivery between them is rejected
    separately."""
    two = await cluster.start(TWO)
    good = [
        codec(ONE).seal(TWO, tagged).data
        for tagged in tag_all(*(claim(round_=number) for number in range(1, 601)))
    ]

    def publish_all() -> None:
        with closing(connect(cluster.broker, ONE)) as connection:
            channel = connection.channel()
            for number, body in enumerate(good):
                for each in (body, b"bad") if number % 100 == 50 else (body,):
                    channel.basic_publish(
                        EXCHANGE,
                        routing_key(ONE, TWO, "claim"),
                        each,
                        pika.BasicProperties(user_id=ONE),
                    )

    await asyncio.to_thread(publish_all)
    await until(lambda: len(two.requests) == 600, PATIENCE_S, 0.02)
    assert dead_lettered(two) == 6
    await two.transport.stop()
    assert (
        await asyncio.to_thread(
            cluster.broker.api, f"queues/{VHOST}/{inbox(TWO)}/get", method="POST", body=LOOK
        )
        == []
    )


LOOK = {"count": 10, "ackmode": "ack_requeue_true", "encoding": "auto"}


@pytest.mark.long
async def test_lost_connection_is_reopened_and_messages_flow_again(cluster: AmqpCluster) -> None:
    one = await cluster.start(ONE)
    two = await cluster.start(TWO)
    for link in (consumer(two), publisher(two), consumer(one), publisher(one)):
        before = link.reconnects
        link.session.lose("a test")
        await until(
            lambda link=link, n=before: (
                link.reconnects > n and one.transport.up and two.transport.up
            ),
            PATIENCE_S,
            0.02,
        )
        assert isinstance(await one.ask(TWO, claim()), Refused)


async def test_exception_in_a_callback_does_not_close_the_connection(
    cluster: AmqpCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    one = await cluster.start(ONE)
    two = await cluster.start(TWO)

    def broken(self: Codec, data: bytes) -> None:
        raise RuntimeError("a bug")

    before = consumer(two).reconnects
    with monkeypatch.context() as patch:
        patch.setattr(Codec, "open", broken)
        one.post(TWO, claim())
        await until(lambda: consumer(two).session.callback_errors == 1, PATIENCE_S, 0.02)
    assert isinstance(await one.ask(TWO, claim()), Refused)
    assert consumer(two).reconnects == before


async def test_a_blocked_publisher_fails_fast_and_says_why(cluster: AmqpCluster) -> None:
    one = await cluster.start(ONE)
    _ = await cluster.start(TWO)
    publisher(one)._set_state(blocked="blocked by the broker: low on memory")
    with pytest.raises(PeerUnreachable, match="low on memory"):
        one.post(TWO, claim())
    assert not one.transport.up
    assert "low on memory" in one.transport.detail
    publisher(one)._set_state(blocked="")
    assert isinstance(await one.ask(TWO, claim()), Refused)


async def test_publisher_stops_when_the_broker_does_not_read(
    cluster: AmqpCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("broker.publisher.UNSENT_BYTES_MAX", 1024 * 1024)
    one = await cluster.start(ONE)
    _ = await cluster.start(TWO)
    replies = []
    with pytest.raises(PeerUnreachable, match="the broker reads too slowly"):  # noqa: PT012
        while len(replies) < 100:  # without an await, the event loop cannot write anything
            replies += one.post(TWO, prepare(pack_bytes=500_000))
    assert len(replies) >= 2
    async with asyncio.timeout(PATIENCE_S):
        await asyncio.gather(*replies)
    assert isinstance(await one.ask(TWO, claim()), Refused)


async def test_unreachable_broker_is_reported_without_the_password() -> None:
    url = f"amqp://node-1:{'geheim'}@127.0.0.1:1/gitquorum"
    transport = AmqpTransport(codec(ONE), url=url, members=[ONE, TWO], inspect_length=10)
    one = MessagingNode(ONE, transport, yes)
    await transport.start(one)
    await until(lambda: "refused" in transport.detail, PATIENCE_S, 0.02)
    assert not transport.up
    assert "127.0.0.1:1/gitquorum" in transport.detail
    assert "geheim" not in transport.detail + repr(transport)
    with pytest.raises(PeerUnreachable):
        one.post(TWO, claim())
    await transport.stop()


async def test_wrong_broker_password_is_reported(broker: Broker) -> None:
    url = broker.url(ONE).replace("password%20of", "wrong")
    transport = AmqpTransport(codec(ONE), url=url, members=[ONE, TWO], inspect_length=10)
    await transport.start(MessagingNode(ONE, transport, yes))
    await until(
        lambda: "ACCESS_REFUSED" in transport.detail or "uthentication" in transport.detail,
        PATIENCE_S,
        0.02,
    )
    await transport.stop()


async def test_operator_can_use_the_management_ui_but_not_read_inboxes(broker: Broker) -> None:
    assert PASSWORDS[OPERATOR]
    overview = await asyncio.to_thread(broker.api, "overview", user=OPERATOR)
    assert overview["rabbitmq_version"]
    with pytest.raises(OSError, match=r"40[013]"):
        await asyncio.to_thread(broker.look, inbox(ONE), 1, OPERATOR)
