"""Real messages from gitquorum.inspect match docs/asyncapi.json in payload, headers and properties.

Both queue types are tested, because a quorum queue adds its own headers to a redelivered message.
"""

import asyncio
import json
from collections import Counter
from collections.abc import AsyncIterator
from itertools import cycle
from typing import Any

import pytest
import pytest_asyncio

from broker.kinds import BY_MESSAGE, TRANSPORT_REPLIES, TRANSPORT_REQUESTS
from broker.topology import DEAD_QUEUE, INSPECT_QUEUE
from node.protocol.messages import Commit
from tests.support.asyncapi_check import validator
from tests.support.cluster.broker_operator import Management
from tests.support.cluster.brokers import ONE, TWO, Broker
from tests.support.cluster.harness import Cluster, Work
from tests.support.cluster.transports import AmqpCluster, amqp_cluster, codec, seen
from tests.support.values.broker import EVERY_KIND, claim
from tools.asyncapi import REPLY_WORDS, REQUEST_WORDS, document

pytestmark = pytest.mark.cluster

SAMPLES: dict[Any, Any] = {BY_MESSAGE[type(message)]: message for message in EVERY_KIND}


def checked(messages: list[dict[str, Any]]) -> Counter[str]:
    """Validates the messages against the document, and counts them by the last word of their
    routing keys."""
    page = document()
    found = Counter[str]()
    for each in messages:
        properties = each["properties"]
        word = each["routing_key"].split(".")[-1]
        described = page["components"]["messages"][word]
        payload = json.loads(each["payload"])
        validator(word, "payload").validate(payload)
        validator(word, "headers").validate(properties["headers"])
        assert (
            properties["type"] == described["bindings"]["amqp"]["messageType"] == described["name"]
        )
        assert properties["content_type"] == described["contentType"]
        assert properties["correlation_id"] == payload["letters"][0]["id"]
        sent = page["operations"][f"send{word.capitalize()}"]["bindings"]["amqp"]
        assert properties.get("delivery_mode", 1) == sent["deliveryMode"]
        assert properties["expiration"] == str(sent["expiration"])
        assert properties["timestamp"] > 0
        assert (
            max(len(json.dumps(tagged["body"])) for tagged in payload["letters"])
            <= described["x-bytes-max"]
        )
        found[word] += 1
    return found


@pytest_asyncio.fixture(params=["classic", "quorum"])
async def cluster(request: pytest.FixtureRequest, broker: Broker) -> AsyncIterator[AmqpCluster]:
    async with amqp_cluster(broker, request.param) as started:
        yield started


@pytest.mark.long
async def test_every_message_kind_matches_the_document_through_a_real_broker(
    cluster: AmqpCluster,
) -> None:
    answers = cycle(SAMPLES[kind] for kind in TRANSPORT_REPLIES)
    one = await cluster.start(ONE)
    await cluster.start(
        TWO, lambda sender, message: None if isinstance(message, Commit) else next(answers)
    )
    requests: list[Any] = [SAMPLES[kind] for kind in TRANSPORT_REQUESTS]
    for message in requests:
        await asyncio.wait(
            one.post(TWO, message), timeout=0.5 if isinstance(message, Commit) else 5
        )
    await asyncio.wait(one.post(TWO, *requests), timeout=5, return_when=asyncio.FIRST_COMPLETED)
    messages = len(REQUEST_WORDS + REPLY_WORDS)
    for _ in range(2):
        looked = await seen(cluster.broker, INSPECT_QUEUE, lambda looked: len(looked) >= messages)
        assert checked(looked) == dict.fromkeys(REQUEST_WORDS + REPLY_WORDS, 1)
    added = {
        name for each in looked for name in each["properties"]["headers"] if name.startswith("x-")
    }
    print(f"\n{cluster.queue_type}: headers that RabbitMQ added: {sorted(added)}")  # noqa: T201
    assert ("x-delivery-count" in added) == (cluster.queue_type == "quorum")


async def test_dead_lettering_adds_headers_and_keeps_the_original_ones(
    cluster: AmqpCluster,
) -> None:
    one = await cluster.start(ONE, its_codec=codec(ONE, "another cluster"))
    _ = await cluster.start(TWO)
    one.post(TWO, claim())
    (tagged,) = await seen(cluster.broker, DEAD_QUEUE, bool)
    headers = tagged["properties"]["headers"]
    assert headers["x-first-death-reason"] == "rejected"
    for word in ("claim", "anything"):
        validator(word, "headers").validate(headers)
        validator(word, "payload").validate(json.loads(tagged["payload"]))


@pytest.mark.long
def test_messages_of_a_running_cluster_match_the_document(
    own_rabbitmq: Cluster, work: Work
) -> None:
    """To produce every checked message kind reliably, the test pushes through each node, and again
    with two nodes paused."""
    name = own_rabbitmq.create(label="asyncapi")
    for node in (1, 2, 3, 1):
        work.commit()
        work.git("push", own_rabbitmq.url(node, name), "HEAD:main")
    work.commit()
    for _ in range(4):
        # An earlier pause would make node 1 suspect and skip both peers.
        work.hook("pre-push", own_rabbitmq.will_be_paused(2, 3))
        refused = work.git("push", own_rabbitmq.url(1, name), "HEAD:main", ok=False)
        own_rabbitmq.resume(2)
        own_rabbitmq.resume(3)
        if "nothing was sent" not in refused.err:
            break
        # Git was slow, so node 1 noticed that its peers were paused and had nothing to abort. Try
        # again.
        own_rabbitmq.wait_ready()
    own_rabbitmq.agree(name, timeout_s=60)
    messages = Management(own_rabbitmq).messages()
    about = [each for each in messages if each["properties"]["headers"].get("repository") == name]
    found = checked(messages)
    print(f"\n{len(messages)} messages, {len(about)} of them of this test: {dict(found)}")  # noqa: T201
    assert {"claim", "promise", "prepare", "vote", "commit", "abort"} <= set(checked(about))
