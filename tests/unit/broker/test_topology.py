"""Tests the broker topology: the nodes' declarations, the contents of definitions.json, and the
broker users' permissions."""

import re
from base64 import b64decode
from hashlib import sha256
from typing import Any

import pytest

from broker.kinds import REPLIES, REQUESTS, TRANSPORT_REPLIES, TRANSPORT_REQUESTS
from broker.topology import (
    DEAD_EXCHANGE,
    DEAD_QUEUE,
    DELIVERIES_MAX,
    EXCHANGE,
    INSPECT_QUEUE,
    INSPECTIONS_MAX,
    NODE_CHANNELS_MAX,
    NODE_CONNECTIONS_MAX,
    OPERATOR,
    OPERATOR_CHANNELS_MAX,
    OPERATOR_CONNECTIONS_MAX,
    SPARE_QUEUES_MAX,
    VHOST,
    QueueType,
    definitions,
    for_cluster,
    for_node,
    inbox,
    permissions,
    replies,
    routing_key,
)
from node.protocol.model.ids import NodeId

MEMBERS = [NodeId("node-1"), NodeId("node.2"), NodeId("node-3")]
REQUEST_WORDS = (*(kind.word for kind in TRANSPORT_REQUESTS), REQUESTS)
REPLY_WORDS = (*(kind.word for kind in TRANSPORT_REPLIES), REPLIES)
PASSWORDS = {**{str(node): f"secret of {node}" for node in MEMBERS}, OPERATOR: "look"}


def emitted() -> dict[str, Any]:
    return definitions(MEMBERS, PASSWORDS, 1000)


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_the_broker_definitions_match_what_the_nodes_declare(queue_type: QueueType) -> None:
    parts = [for_node(node, 1000, queue_type) for node in MEMBERS]
    queues = {
        q.name: dict(q.arguments) for part in parts for q in (*part.queues, part.inspect) if q
    }
    bindings = {
        (b.source, b.queue, b.key)
        for part in parts
        for b in (*part.bindings, *part.inspect_bindings)
    }
    exchanges = {(e.name, e.type) for part in parts for e in part.exchanges}
    data = definitions(MEMBERS, PASSWORDS, 1000, queue_type=queue_type)
    assert {q["name"]: q["arguments"] for q in data["queues"]} == queues
    assert {(b["source"], b["destination"], b["routing_key"]) for b in data["bindings"]} == bindings
    assert {(e["name"], e["type"]) for e in data["exchanges"]} == exchanges
    assert all(
        item["durable"] and not item["auto_delete"] for item in data["queues"] + data["exchanges"]
    )


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_every_queue_has_the_requested_type_and_limits_on_length_bytes_and_age(
    queue_type: QueueType,
) -> None:
    for queue in definitions(MEMBERS, PASSWORDS, 1000, queue_type=queue_type)["queues"]:
        arguments = queue["arguments"]
        assert arguments["x-queue-type"] == queue_type
        assert (
            min(arguments[name] for name in ("x-max-length", "x-max-length-bytes", "x-message-ttl"))
            > 0
        )
        assert arguments["x-overflow"] == "drop-head"


def test_quorum_queues_have_explicit_settings() -> None:
    for queue in definitions(MEMBERS, PASSWORDS, 1000, queue_type="quorum")["queues"]:
        arguments = queue["arguments"]
        shelf = queue["name"] in (INSPECT_QUEUE, DEAD_QUEUE)
        assert arguments["x-delivery-limit"] == (INSPECTIONS_MAX if shelf else DELIVERIES_MAX)
        assert arguments["x-quorum-initial-group-size"] == 3
        assert arguments["x-queue-leader-locator"] == "balanced"
        assert (
            ("x-dead-letter-strategy" in arguments)
            == ("x-dead-letter-exchange" in arguments)
            == (not shelf)
        )


def test_broker_users_and_the_vhost_have_the_expected_limits() -> None:
    data = emitted()
    limits = {user["name"]: user["limits"] for user in data["users"]}
    for node in MEMBERS:
        assert limits[node] == {
            "max-connections": NODE_CONNECTIONS_MAX,
            "max-channels": NODE_CHANNELS_MAX,
        }
    assert limits[OPERATOR] == {
        "max-connections": OPERATOR_CONNECTIONS_MAX,
        "max-channels": OPERATOR_CHANNELS_MAX,
    }
    (parameter,) = data["parameters"]
    assert parameter["vhost"] == VHOST
    assert parameter["component"] == "vhost-limits"
    assert parameter["name"] == "limits"
    # The vhost's limit is the sum of the users' limits, so no user can be locked out by the others.
    assert parameter["value"]["max-connections"] == sum(
        each["max-connections"] for each in limits.values()
    )
    assert parameter["value"]["max-queues"] == len(data["queues"]) + SPARE_QUEUES_MAX


def test_every_consumed_queue_has_a_dead_letter_exchange() -> None:
    data = {q["name"]: q["arguments"] for q in emitted()["queues"]}
    for node in MEMBERS:
        assert (
            data[inbox(node)]["x-dead-letter-exchange"]
            == data[replies(node)]["x-dead-letter-exchange"]
            == DEAD_EXCHANGE
        )


def test_the_inspect_queue_can_be_resized_or_disabled() -> None:
    (inspect,) = (
        q for q in definitions(MEMBERS, PASSWORDS, 42)["queues"] if q["name"] == INSPECT_QUEUE
    )
    assert inspect["arguments"]["x-max-length"] == 42
    without = definitions(MEMBERS, PASSWORDS, 0)
    assert INSPECT_QUEUE not in {q["name"] for q in without["queues"]}
    assert INSPECT_QUEUE not in {b["destination"] for b in without["bindings"]}
    assert for_node(MEMBERS[0], 0).inspect is None


def matches(binding: str, key: str) -> bool:
    """Implements AMQP topic matching, without ``#``."""
    pattern = binding.split(".")
    words = key.split(".")
    return len(pattern) == len(words) and all(
        p in ("*", w) for p, w in zip(pattern, words, strict=True)
    )


def test_a_message_is_routed_only_to_the_receiver_queue_and_the_inspect_queue() -> None:
    topology = for_cluster(MEMBERS, 1000)
    every = (*topology.bindings, *topology.inspect_bindings)
    for sender in MEMBERS:
        for receiver in MEMBERS:
            for words, queue in ((REQUEST_WORDS, inbox), (REPLY_WORDS, replies)):
                for word in words:
                    key = routing_key(sender, receiver, word)
                    reached = sorted(
                        b.queue for b in every if b.source == EXCHANGE and matches(b.key, key)
                    )
                    assert reached == sorted([queue(receiver), INSPECT_QUEUE])


def test_every_dead_letter_is_routed_to_the_dead_letter_queue() -> None:
    topology = for_cluster(MEMBERS, 1000)
    dead = [b for b in topology.bindings if b.source == DEAD_EXCHANGE]
    for sender in MEMBERS:
        for receiver in MEMBERS:
            for word in REQUEST_WORDS + REPLY_WORDS:
                assert [
                    b.queue for b in dead if matches(b.key, routing_key(sender, receiver, word))
                ] == [DEAD_QUEUE]


def test_a_message_for_a_node_without_queues_matches_no_binding() -> None:
    topology = for_cluster(MEMBERS[:2], 1000)
    key = routing_key(MEMBERS[0], MEMBERS[2], REQUESTS)
    every = (*topology.bindings, *topology.inspect_bindings)
    assert not [b for b in every if b.source == EXCHANGE and matches(b.key, key)]


def test_a_node_has_permissions_only_for_its_own_resources() -> None:
    for node in MEMBERS:
        mine = permissions(node)
        part = for_node(node, 1000)
        own = [*(q.name for q in part.queues if not q.shared), INSPECT_QUEUE]
        shared = [*(e.name for e in part.exchanges), *(q.name for q in part.queues if q.shared)]
        assert own == [inbox(node), replies(node), INSPECT_QUEUE]
        assert shared == [EXCHANGE, DEAD_EXCHANGE, DEAD_QUEUE]
        for name in own + shared:
            assert bool(re.search(mine.configure, name)) == (name in own), (
                "what one may configure one may delete"
            )
            assert re.search(mine.write, name)
        foreign = [queue(other) for other in MEMBERS if other != node for queue in (inbox, replies)]
        for name in [
            *foreign,
            "amq.default",
            "",
            "amq.topic",
            "gitquorum.other",
            inbox(node) + "x",
            "x" + inbox(node),
        ]:
            assert not any(re.search(p, name) for p in (mine.configure, mine.write, mine.read))
        assert not re.search(mine.read, INSPECT_QUEUE)
        assert re.search(mine.read, inbox(node))
        assert re.search(mine.read, replies(node))


def test_a_dot_in_a_node_id_is_not_a_wildcard() -> None:
    assert not re.search(permissions(NodeId("node.2")).read, inbox(NodeId("node-2")))
    assert routing_key(NodeId("a.b"), NodeId("c"), REQUESTS).count(".") == 2


def test_a_node_may_publish_and_bind_only_under_its_own_name() -> None:
    for node in MEMBERS:
        topics = {exchange: (write, read) for exchange, write, read in permissions(node).topics}
        write, read = topics[EXCHANGE]
        for other in MEMBERS:
            for word in REQUEST_WORDS + REPLY_WORDS:
                assert bool(re.search(write, routing_key(node, other, word)))
                assert bool(re.search(write, routing_key(other, node, word))) == (other == node)
            for binding in (*for_node(other, 10).bindings, *for_node(other, 10).inspect_bindings):
                assert bool(re.search(topics[binding.source][1], binding.key)) == (other == node)
            for key in (routing_key(other, node, REQUESTS), routing_key(node, other, REQUESTS)):
                assert not re.search(topics[DEAD_EXCHANGE][0], key), (
                    "dead letters are the broker's to write"
                )
        assert not re.search(read, "#")
        assert not re.search(topics[DEAD_EXCHANGE][1], "#")


def test_passwords_are_stored_as_valid_salted_hashes() -> None:
    for user in emitted()["users"]:
        raw = b64decode(user["password_hash"])
        assert raw[4:] == sha256(raw[:4] + PASSWORDS[user["name"]].encode()).digest()
        assert user["hashing_algorithm"] == "rabbit_password_hashing_sha256"
    assert not any(secret in str(emitted()) for secret in PASSWORDS.values())


def test_the_operator_can_read_the_inspect_queue_but_cannot_write() -> None:
    (entry,) = (p for p in emitted()["permissions"] if p["user"] == OPERATOR)
    assert re.search(entry["read"], INSPECT_QUEUE)
    assert not re.search(entry["read"], inbox(MEMBERS[0]))
    assert entry["configure"] == entry["write"] == "^$"


def test_every_node_needs_a_broker_password_and_an_unreserved_name() -> None:
    with pytest.raises(ValueError, match=r"password for node\.2"):
        definitions(MEMBERS, {"node-1": "x", "node-3": "y"}, 10)
    with pytest.raises(ValueError, match="operator"):
        definitions([NodeId(OPERATOR)], {OPERATOR: "x"}, 10)
