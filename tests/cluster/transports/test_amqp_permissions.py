"""Tries each operation that is forbidden to a node's broker user, over plain AMQP, and checks the
error code.

A node's user cannot read another node's queue or publish as that node. Operations that are still
allowed are tested too. ``docs/run/broker.md`` summarizes both.
"""

import asyncio
import json
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager
from typing import Any
from urllib.error import HTTPError

import pika
import pytest
from pika.exceptions import ChannelClosedByBroker

from broker import consumer as consuming
from broker.topology import (
    DEAD_EXCHANGE,
    DEAD_QUEUE,
    EXCHANGE,
    INSPECT_QUEUE,
    NODE_CHANNELS_MAX,
    NODE_CONNECTIONS_MAX,
    OPERATOR,
    SPARE_QUEUES_MAX,
    VHOST,
    QueueType,
    inbox,
    replies,
    routing_key,
    vhost_limits,
)
from node.common.ports.transport import TaggedMessage
from node.protocol.messages import Refused
from tests.support.cluster.amqp import consumer, counters
from tests.support.cluster.brokers import ADMIN, GHOST, MEMBERS, ONE, THREE, TWO, Broker
from tests.support.cluster.sources import sources
from tests.support.cluster.transports import PATIENCE_S, amqp_cluster, codec, seen
from tests.support.values.broker import claim
from tests.support.waiting import until

pytestmark = pytest.mark.cluster

Act = Callable[[Any], object]

ACCESS_REFUSED = 403
PRECONDITION_FAILED = 406
NOT_ALLOWED = 530
KIND = "prepare"
FOR_TWO = "*.node%2E2.prepare"


def from_node(user: str) -> pika.BasicProperties:
    return pika.BasicProperties(user_id=user)


READING: dict[str, Act] = {
    "get from another's inbox": lambda c: c.basic_get(inbox(TWO)),
    "get from another's replies": lambda c: c.basic_get(replies(TWO)),
    "consume another's inbox": lambda c: c.basic_consume(inbox(TWO), lambda *_: None),
    "consume another's replies": lambda c: c.basic_consume(replies(TWO), lambda *_: None),
    "get from gitquorum.inspect": lambda c: c.basic_get(INSPECT_QUEUE),
    "get from gitquorum.dead-letters": lambda c: c.basic_get(DEAD_QUEUE),
    "bind its own queue to what is meant for another": lambda c: c.queue_bind(
        inbox(ONE), EXCHANGE, FOR_TWO
    ),
    "bind its own queue to everything": lambda c: c.queue_bind(inbox(ONE), EXCHANGE, "#"),
    "bind its own queue to another's dead letters": lambda c: c.queue_bind(
        inbox(ONE), DEAD_EXCHANGE, "*.node%2E2.*"
    ),
    "bind its own queue to all dead letters": lambda c: c.queue_bind(
        inbox(ONE), DEAD_EXCHANGE, "#"
    ),
    "bind an exchange to everything": lambda c: c.exchange_bind(DEAD_EXCHANGE, EXCHANGE, "#"),
}
WRITING: dict[str, Act] = {
    "publish in another's name": lambda c: c.basic_publish(
        EXCHANGE, routing_key(TWO, ONE, KIND), b"x", from_node(ONE)
    ),
    "publish into another's queue by the default exchange": lambda c: c.basic_publish(
        "", inbox(TWO), b"x"
    ),
    "publish by amq.topic": lambda c: c.basic_publish(
        "amq.topic", routing_key(ONE, TWO, KIND), b"x"
    ),
    "publish a dead letter": lambda c: c.basic_publish(
        DEAD_EXCHANGE, routing_key(ONE, TWO, KIND), b"x"
    ),
    "purge another's inbox": lambda c: c.queue_purge(inbox(TWO)),
    "purge gitquorum.inspect": lambda c: c.queue_purge(INSPECT_QUEUE),
}
CHANGING: dict[str, Act] = {
    "declare another's queue": lambda c: c.queue_declare(inbox(TWO), durable=True),
    "declare a queue of any other name": lambda c: c.queue_declare("mine", durable=True),
    "declare an exchange of any other name": lambda c: c.exchange_declare("mine", "fanout"),
    "delete another's queue": lambda c: c.queue_delete(inbox(TWO)),
    "delete the exchange of all": lambda c: c.exchange_delete(EXCHANGE),
    "delete the exchange of the dead letters": lambda c: c.exchange_delete(DEAD_EXCHANGE),
    "delete gitquorum.dead-letters": lambda c: c.queue_delete(DEAD_QUEUE),
    "bind another's queue": lambda c: c.queue_bind(inbox(TWO), EXCHANGE, "*.node-1.prepare"),
    "unbind another's queue": lambda c: c.queue_unbind(inbox(TWO), EXCHANGE, FOR_TWO),
    "unbind another's traffic from gitquorum.inspect": lambda c: c.queue_unbind(
        INSPECT_QUEUE, EXCHANGE, "*.node%2E2.*"
    ),
}
REFUSED = READING | WRITING | CHANGING
FORGED = "publish with another's user_id"
OWN = "*.node-1.*"
ALLOWED: dict[str, Act] = {
    "bind gitquorum.dead-letters with its own word": lambda c: c.queue_bind(
        DEAD_QUEUE, EXCHANGE, OWN
    ),
    "bind gitquorum.dead with its own word": lambda c: c.exchange_bind(
        DEAD_EXCHANGE, EXCHANGE, OWN
    ),
    "reject what it sent to itself": lambda c: reject_own(c),
    "let its own inbox dead-letter in another's name": lambda c: dead_letter_as(
        c, routing_key(THREE, TWO, KIND)
    ),
}
"""Operations that are allowed, perhaps surprisingly.
``docs/run/broker.md`` explains the consequences."""
GUEST = "log in as guest"
MANAGEMENT = "ask the management UI"


def connect(broker: Broker, user: str) -> pika.BlockingConnection:
    return pika.BlockingConnection(pika.URLParameters(broker.url(user)))


def refusal(broker: Broker, user: str, act: Act) -> tuple[int, str]:
    """Tries ``act`` as ``user``. Returns the code and text of the broker's refusal.
    The code is 0 if the broker allows it."""
    with closing(connect(broker, user)) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        try:
            act(channel)
        except ChannelClosedByBroker as closed:
            return closed.reply_code, closed.reply_text
    return 0, ""


def reject_own(channel: Any) -> None:
    channel.basic_publish(EXCHANGE, routing_key(ONE, ONE, KIND), b"x", from_node(ONE))
    reject_one(channel)


def reject_one(channel: Any) -> None:
    """Rejects the next message in node-1's inbox, which sends it to that queue's dead-letter
    exchange."""
    give_up_at = time.monotonic() + PATIENCE_S
    while (method := channel.basic_get(inbox(ONE))[0]) is None:
        assert time.monotonic() < give_up_at, "nothing came"
    channel.basic_reject(method.delivery_tag, requeue=False)


def dead_letter_as(channel: Any, key: str, arguments: Mapping[str, Any] | None = None) -> None:
    """Recreates node-1's inbox so that rejected messages go to the shared exchange with routing key
    ``key``."""
    forging = {"x-dead-letter-exchange": EXCHANGE, "x-dead-letter-routing-key": key}
    channel.queue_delete(inbox(ONE))
    channel.queue_declare(inbox(ONE), durable=True, arguments={**(arguments or {}), **forging})
    for word in ("claim", "prepare"):
        channel.queue_bind(inbox(ONE), EXCHANGE, f"*.node-1.{word}")


def told(broker: Broker, what: str, code: int, words: str) -> None:
    print(f"\nRabbitMQ {broker.version}: {what}: {code} {words}")  # noqa: T201  # shown by pytest -rP


@pytest.mark.parametrize("what", REFUSED)
def test_broker_refuses_a_forbidden_operation_of_a_node_user(broker: Broker, what: str) -> None:
    code, words = refusal(broker, ONE, REFUSED[what])
    told(broker, what, code, words)
    assert code == ACCESS_REFUSED, words
    assert words.startswith("ACCESS_REFUSED")


def test_a_forged_user_id_is_refused(broker: Broker) -> None:
    key = routing_key(ONE, THREE, KIND)
    code, words = refusal(
        broker, ONE, lambda c: c.basic_publish(EXCHANGE, key, b"x", from_node(TWO))
    )
    told(broker, FORGED, code, words)
    assert code == PRECONDITION_FAILED
    assert "user_id property set to 'node.2' but authenticated user was 'node-1'" in words


@pytest.mark.parametrize("user", [ONE, OPERATOR])
def test_the_refused_operations_succeed_for_a_user_with_permission(
    broker: Broker, user: str
) -> None:
    """Shows that the refusals in the other tests are caused by missing permissions, not by
    malformed operations."""
    allowed = (
        {
            "get from its own inbox": lambda c: c.basic_get(inbox(ONE)),
            "bind its own queue to what is meant for it": lambda c: c.queue_bind(
                inbox(ONE), EXCHANGE, "*.node-1.prepare"
            ),
            "publish in its own name": lambda c: c.basic_publish(
                EXCHANGE, routing_key(ONE, TWO, KIND), b"x", from_node(ONE)
            ),
            "purge its own inbox": lambda c: c.queue_purge(inbox(ONE)),
        }
        if user == ONE
        else {"get from gitquorum.inspect": READING["get from gitquorum.inspect"]}
    )
    for what, act in allowed.items():
        assert refusal(broker, user, act) == (0, ""), what
    broker.purge()


@pytest.mark.parametrize("what", ALLOWED)
def test_a_node_user_can_perform_the_operations_documented_as_allowed(
    broker: Broker, what: str
) -> None:
    """Nobody should rely on the broker to block these operations."""
    try:
        assert refusal(broker, ONE, ALLOWED[what]) == (0, "")
    finally:
        with closing(connect(broker, ADMIN)) as connection:
            connection.channel().queue_unbind(DEAD_QUEUE, EXCHANGE, OWN)
            connection.channel().exchange_unbind(DEAD_EXCHANGE, EXCHANGE, OWN)
        broker.purge()


@pytest.mark.long
@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
async def test_dead_lettering_cannot_be_used_to_impersonate_a_node(
    broker: Broker, queue_type: QueueType
) -> None:
    """Dead-lettering bypasses topic permissions, but it preserves ``user_id``, and signatures
    cannot be forged."""
    key = routing_key(THREE, TWO, "claim")
    captured = codec(THREE).seal(TWO, TaggedMessage("1", claim("node-3"))).data
    signed_by_one = json.loads(codec(ONE).seal(TWO, TaggedMessage("1", claim("node-3"))).data)
    lie = json.dumps({**signed_by_one, "sender": THREE}, separators=(",", ":")).encode()
    honest = codec(ONE).seal(TWO, TaggedMessage("1", claim())).data

    def forge(channel: Any) -> None:
        dead_letter_as(channel, key, {"x-queue-type": queue_type})
        for body, properties in (
            (captured, from_node(ONE)),
            (captured, None),
            (lie, from_node(ONE)),
            (honest, from_node(ONE)),
        ):
            channel.basic_publish(EXCHANGE, routing_key(ONE, ONE, "claim"), body, properties)
            reject_one(channel)

    def forged(messages: list[dict[str, Any]]) -> list[dict[str, Any]]:
        return [each for each in messages if each["routing_key"] == key]

    async with amqp_cluster(broker, queue_type) as cluster:
        two = await cluster.start(TWO)
        assert await asyncio.to_thread(refusal, broker, ONE, forge) == (0, "")
        copies = forged(
            await seen(broker, INSPECT_QUEUE, lambda messages: len(forged(messages)) == 4)
        )
        assert [each["properties"].get("user_id") for each in copies] == [ONE, None, ONE, ONE], (
            "the broker carried all four"
        )
        await until(lambda: two.requests, PATIENCE_S, 0.02)
        await until(lambda: counters(two)["dead lettered"] == 3, PATIENCE_S, 0.02)
        # Captured ones; the lie.
        assert counters(two)["wrong user"] == 2
        assert counters(two)["refused"] == 1
        assert cluster.received(TWO).refused == {"bad signature": 1}
        assert two.requests == [(ONE, claim())], (
            "a key is no sender: what node-1 signed is node-1's, whatever it says"
        )
    await asyncio.to_thread(broker.purge)


@pytest.mark.long
def test_the_operator_can_read_the_inspect_and_dead_letter_queues_but_no_others(
    broker: Broker,
) -> None:
    shelves = {
        "get from gitquorum.inspect",
        "get from gitquorum.dead-letters",
        "purge gitquorum.inspect",
    }
    for what, act in REFUSED.items():
        # Permission to read a queue includes purging it.
        expected = 0 if what in shelves else ACCESS_REFUSED
        assert refusal(broker, OPERATOR, act)[0] == expected, what


TRY = """
import sys, pika
try:
    connection = pika.BlockingConnection(pika.URLParameters(sys.argv[1]))
    for _ in range(int(sys.argv[2])):
        connection.channel()
except pika.exceptions.AMQPError as error:
    print(repr(error))
"""


def refused_when_opening(url: str, channels: int = 0) -> str:
    """Opens a connection and its channels, and returns the broker's refusal.
    Uses a subprocess, since pika leaks sockets."""
    done = subprocess.run(
        [sys.executable, "-c", TRY, url, str(channels)],
        capture_output=True,
        text=True,
        timeout=30,
        check=True,
    )
    return done.stdout.strip()


HOLD = """
import sys, time, pika
held, give_up_at = [], time.monotonic() + 60
while len(held) < int(sys.argv[2]):
    try:
        held.append(pika.BlockingConnection(pika.URLParameters(sys.argv[1])))
    except pika.exceptions.AMQPError:
        if time.monotonic() > give_up_at:
            raise
        time.sleep(0.2)
print("held", flush=True)
sys.stdin.read()
for connection in held:
    connection.close()
"""


@contextmanager
def holding(url: str, connections: int) -> Iterator[None]:
    """Keeps the given number of connections open, in a separate process."""
    command = [sys.executable, "-c", HOLD, url, str(connections)]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as holder:
        assert holder.stdin is not None
        assert holder.stdout is not None
        try:
            assert holder.stdout.readline() == "held\n", "they are fewer than a user may have"
            yield
        finally:
            holder.stdin.close()
            holder.wait(timeout=30)


def in_the_end(attempt: Callable[[], str], wanted: str) -> str:
    """Retries until the attempt fails with an error that contains ``wanted``, or until it succeeds
    if ``wanted`` is empty. Retries are needed because RabbitMQ updates its connection and channel
    counts with a delay."""
    give_up_at = time.monotonic() + PATIENCE_S
    while True:
        words = attempt()
        if (wanted in words if wanted else not words) or time.monotonic() > give_up_at:
            return words
        time.sleep(0.5)


def test_the_broker_refuses_guest_logins_and_ui_logins_by_nodes(broker: Broker) -> None:
    source = sources().users
    if not source or not source.killable:
        pytest.skip("who else has an account on a broker that was given is not ours to say")
    words = refused_when_opening(f"amqp://guest:guest@{broker.host}:{broker.amqp_port}/{VHOST}")
    told(broker, GUEST, ACCESS_REFUSED, words)
    assert f"({ACCESS_REFUSED})" in words
    with pytest.raises(HTTPError) as unauthorized:
        broker.api("overview", user=ONE)
    told(broker, MANAGEMENT, unauthorized.value.code, "")
    assert unauthorized.value.code == 401
    assert "guest" not in {user["name"] for user in broker.api("users")}


async def test_a_node_connects_even_if_the_broker_refuses_passive_declares(broker, monkeypatch):
    """RabbitMQ 4.2.6 and 4.3.0 require the configure permission for passive declares.
    Active declares cause the same 403."""
    make_missing = consuming._make_missing
    checked = []

    async def strictly(session, act, what):
        checked.append(what)
        await make_missing(session, lambda channel, done, passive: act(channel, done, False), what)

    monkeypatch.setattr(consuming, "_make_missing", strictly)
    async with amqp_cluster(broker) as cluster:
        one, _ = [await cluster.start(node) for node in (ONE, TWO)]
        assert isinstance(await one.ask(TWO, claim()), Refused)
    assert "exchange gitquorum" in checked


def test_a_node_that_leaks_connections_or_channels_is_limited_without_affecting_peers(
    broker: Broker,
) -> None:
    """Uses the otherwise unused ``GHOST`` account, because closed connections briefly count toward
    an account's limits."""
    refused = f"({NOT_ALLOWED})"
    leaks = broker.url(GHOST)
    assert in_the_end(lambda: refused_when_opening(leaks, channels=NODE_CHANNELS_MAX), "") == ""
    words = in_the_end(lambda: refused_when_opening(leaks, channels=NODE_CHANNELS_MAX + 1), refused)
    told(broker, "one channel too many", NOT_ALLOWED, words)
    assert refused in words
    assert f"the maximum allowed user limit of ({NODE_CHANNELS_MAX})" in words
    with holding(leaks, NODE_CONNECTIONS_MAX):
        words = in_the_end(lambda: refused_when_opening(leaks), refused)
        told(broker, "one connection too many", NOT_ALLOWED, words)
        assert refused in words
        assert f"user connection limit ({NODE_CONNECTIONS_MAX}) is reached" in words
        # Half the limit, since channels closed by other tests may still be counted.
        room = NODE_CHANNELS_MAX // 2
        assert refused_when_opening(broker.url(TWO), channels=room) == ""


def test_vhost_accepts_extra_queues_only_up_to_its_limit(broker: Broker) -> None:
    limit = vhost_limits(MEMBERS).queues
    assert limit is not None

    def declare_too_many(channel: Any) -> None:
        for number in range(limit + 1):
            channel.queue_declare(f"by-hand-{number}", durable=True, arguments={"x-max-length": 1})

    try:
        code, words = refusal(broker, ADMIN, declare_too_many)
        told(broker, "one queue too many", code, words)
        assert code == PRECONDITION_FAILED
        names = [queue["name"] for queue in broker.api(f"queues/{VHOST}?columns=name")]
        assert len(names) == limit
        assert sum(name.startswith("by-hand-") for name in names) >= SPARE_QUEUES_MAX
    finally:
        broker.purge()


def test_the_live_broker_has_the_limits_defined_in_the_topology(broker: Broker) -> None:
    (vhost,) = broker.api(f"vhost-limits/{VHOST}")
    assert vhost["value"] == dict(vhost_limits(MEMBERS))
    limits = {each["user"]: each["value"] for each in broker.api("user-limits")}
    for node in MEMBERS:
        assert limits[node] == {
            "max-connections": NODE_CONNECTIONS_MAX,
            "max-channels": NODE_CHANNELS_MAX,
        }


@pytest.mark.long
async def test_deleting_the_inspect_queue_does_not_affect_other_nodes(broker: Broker) -> None:
    """The inspect queue is the only shared resource that a node may delete.
    A node deletes it to apply a new length."""
    async with amqp_cluster(broker) as cluster:
        two = await cluster.start(TWO)
        three = await cluster.start(THREE)
        answer = await asyncio.to_thread(
            refusal, broker, ONE, lambda c: c.queue_delete(INSPECT_QUEUE)
        )
        assert answer == (0, "")
        assert isinstance(await two.ask(THREE, claim("node.2")), Refused)
        assert three.transport.up
        before = consumer(two).reconnects
        consumer(two).session.lose("a test")
        await until(
            lambda: consumer(two).reconnects > before and two.transport.up, PATIENCE_S, 0.02
        )
        assert INSPECT_QUEUE in {
            queue["name"] for queue in await asyncio.to_thread(broker.api, f"queues/{VHOST}")
        }
