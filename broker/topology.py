"""Exchanges, queues, bindings, users and permissions, as data: what nodes declare, and the content
of ``definitions.json``.

There is one topic exchange. The key of every message is ``<sender>.<receiver>.<kind>``. So the
broker itself can refuse a node that publishes in another's name (topic permissions), and a queue is
bound only to messages for its node. A key is only for routing and proves nothing: a node that
recreates its own inbox can choose any key for its dead letters, and RabbitMQ checks no permission
for that. The signature identifies the sender, and so does ``user_id``, which the broker validates
and dead-lettering preserves.

Every queue is bounded in length, bytes and age. Every argument is written out, so nothing depends
on a server's defaults (RabbitMQ 4 may default to quorum queues, and gives them a delivery limit).
Classic queues are the default; quorum queues are for a RabbitMQ cluster, where queues should
outlive a broker. Users and vhost have limits, so that one broken node cannot exhaust the broker.

``gitquorum.inspect`` receives a copy of the traffic through its own bindings, one per receiver,
declared together with that receiver's queues. A single binding ``#`` would be simpler. But then
every message would be routable, and ``mandatory`` could never report a receiver that has no queue.

A node declares its own queues at every reconnect, and its user may configure only these, so it
cannot delete other nodes' queues. The inspect queue is the exception, since its length is a node's
setting. ``definitions`` creates the exchanges and the dead-letter queue. A node creates them only
if they are missing and its user has permission, as when all nodes share one user.
"""

import os
import re
from base64 import b64encode
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from hashlib import sha256
from typing import Any, Literal

from broker.kinds import REPLIES, REQUESTS, TRANSPORT_REPLIES, TRANSPORT_REQUESTS
from node.protocol.model.ids import NodeId

VHOST = "gitquorum"
EXCHANGE = "gitquorum"
DEAD_EXCHANGE = "gitquorum.dead"
DEAD_QUEUE = "gitquorum.dead-letters"
INSPECT_QUEUE = "gitquorum.inspect"
OPERATOR = "gitquorum-operator"
"""The broker user for human operators.
It may read ``gitquorum.inspect`` and the dead letters, and use the management UI."""

_MINUTE_MS = 60_000
_WEEK_MS = 7 * 24 * 60 * _MINUTE_MS
_MIB = 1024 * 1024
QUEUE_LENGTH_MAX = 10_000
QUEUE_BYTES_MAX = 256 * _MIB
DEAD_LENGTH_MAX = 1_000
SHELF_BYTES_MAX = 64 * _MIB
"""The size limit of the inspect queue and the dead-letter queue, which only people read."""

QueueType = Literal["classic", "quorum"]
QUORUM_MEMBERS = 3
"""Replicas of a quorum queue. RabbitMQ 3.10 defaults to five, 4.x to three."""
DELIVERIES_MAX = 20
"""How many times a message is redelivered before it is dead-lettered.
This stops a message that keeps crashing its receiver."""
INSPECTIONS_MAX = 1_000_000
"""The delivery limit of the queues that people inspect.
It is high, because every inspection requeues all messages."""

NODE_CONNECTIONS_MAX = 16
"""The connection limit per node, so that a leak cannot affect other nodes. A node needs only two
connections. But after a partition, old connections linger for about 18 s, and the node may
reconnect several times in that period."""
NODE_CHANNELS_MAX = 64
"""The channel limit per node: four per connection.
A node needs two channels, plus three while it declares its queues."""
OPERATOR_CONNECTIONS_MAX = 16
OPERATOR_CHANNELS_MAX = 64
"""The management UI opens one connection and one channel for every inspection."""
SPARE_QUEUES_MAX = 16
"""How many queues an operator may add by hand, besides those in ``for_cluster``.
Nodes may not declare extra queues."""


@dataclass(frozen=True, slots=True)
class Exchange:
    name: str
    type: str = "topic"


@dataclass(frozen=True, slots=True)
class Queue:
    """A durable queue. It only carries notifications to nodes, and is never the source of truth."""

    name: str
    arguments: Mapping[str, Any]
    shared: bool = False
    """Whether all nodes share the queue.
    A node creates a shared queue only if it is missing and its user has permission."""


@dataclass(frozen=True, slots=True)
class Binding:
    source: str
    queue: str
    key: str


@dataclass(frozen=True, slots=True)
class Topology:
    """Everything in the vhost, or the part of it that one node declares."""

    exchanges: tuple[Exchange, ...]
    queues: tuple[Queue, ...]
    bindings: tuple[Binding, ...]
    inspect: Queue | None = None
    """The inspect queue.
    It is kept separate, because its length is a setting and the protocol never depends on it."""
    inspect_bindings: tuple[Binding, ...] = ()


@dataclass(frozen=True, slots=True)
class Permissions:
    """One user's permissions, as RabbitMQ regular expressions.
    Each entry of ``topics`` is (exchange, write, read)."""

    user: str
    configure: str
    write: str
    read: str
    topics: tuple[tuple[str, str, str], ...] = field(default=())


@dataclass(frozen=True, slots=True)
class BrokerLimits:
    """The limits on open connections, channels and queues, for one user or for the whole vhost."""

    connections: int
    channels: int | None = None
    """The channel limit, which applies only to users."""
    queues: int | None = None
    """The queue limit, which applies only to vhosts."""

    def __iter__(self) -> Iterator[tuple[str, int]]:
        """Yields the limits that are set, under RabbitMQ's names for them."""
        named = {
            "max-connections": self.connections,
            "max-channels": self.channels,
            "max-queues": self.queues,
        }
        return iter((name, value) for name, value in named.items() if value is not None)


def inbox(node: NodeId) -> str:
    """The queue for the claim, prepare, abort and commit messages sent to ``node``."""
    return f"gitquorum.{node}.inbox"


def replies(node: NodeId) -> str:
    """The queue for the answers to ``node``'s own requests."""
    return f"gitquorum.{node}.replies"


def routing_key(sender: NodeId, receiver: NodeId, word: str) -> str:
    """Builds a routing key.
    ``word`` is a kind's word, or ``REQUESTS`` or ``REPLIES`` for several messages."""
    return f"{_word(sender)}.{_word(receiver)}.{word}"


def for_node(node: NodeId, inspect_length: int, queue_type: QueueType = "classic") -> Topology:
    """Returns what ``node`` declares when it connects: the shared parts, and its own queues."""
    return for_cluster([node], inspect_length, queue_type)


def for_cluster(
    members: Sequence[NodeId], inspect_length: int, queue_type: QueueType = "classic"
) -> Topology:
    """The whole topology. With ``inspect_length`` 0 there is no inspect queue."""
    consumed = _kind(queue_type, DELIVERIES_MAX, dead_letters=True)
    shelf = _kind(queue_type, INSPECTIONS_MAX)
    dead_bounds = _bounds(DEAD_LENGTH_MAX, SHELF_BYTES_MAX, _WEEK_MS)
    node_bounds = _bounds(QUEUE_LENGTH_MAX, QUEUE_BYTES_MAX, _MINUTE_MS)
    inspect_bounds = _bounds(inspect_length, SHELF_BYTES_MAX, _WEEK_MS)

    queues = [Queue(DEAD_QUEUE, dead_bounds | shelf, shared=True)]
    bindings = []
    watched = []
    for node in members:
        for queue, kinds, several in (
            (inbox(node), TRANSPORT_REQUESTS, REQUESTS),
            (replies(node), TRANSPORT_REPLIES, REPLIES),
        ):
            queues.append(Queue(queue, node_bounds | consumed))
            words = [kind.word for kind in kinds] + [several]
            bindings += [Binding(EXCHANGE, queue, f"*.{_word(node)}.{word}") for word in words]
        bindings.append(Binding(DEAD_EXCHANGE, DEAD_QUEUE, _any_key(node)))
        watched.append(Binding(EXCHANGE, INSPECT_QUEUE, _any_key(node)))

    inspect = Queue(INSPECT_QUEUE, inspect_bounds | shelf) if inspect_length else None
    return Topology(
        exchanges=(Exchange(EXCHANGE), Exchange(DEAD_EXCHANGE)),
        queues=tuple(queues),
        bindings=tuple(bindings),
        inspect=inspect,
        inspect_bindings=tuple(watched) if inspect else (),
    )


def permissions(node: NodeId) -> Permissions:
    """Returns the minimum broker permissions that a node needs to declare its topology
    (``for_node``) and exchange messages.

    Declaring a queue requires write permission on its dead-letter exchange. Binding a queue
    requires write permission on the queue, and read permission on the exchange and the topic. So a
    node cannot subscribe to another node's messages or dead letters. The configure permission also
    allows deletion, but it covers only one shared object: the inspect queue.

    A node must be able to redeclare and rebind anything that was deleted. As a side effect, it can
    change its queues' arguments, and even set a dead-letter key that names another node. It can
    also bind shared queues and exchanges to its id.
    """
    own = "|".join(re.escape(queue) for queue in (inbox(node), replies(node)))
    shared = "|".join(
        re.escape(name) for name in (EXCHANGE, DEAD_EXCHANGE, DEAD_QUEUE, INSPECT_QUEUE)
    )
    word = re.escape(_word(node))
    in_own_name = rf"^{word}\.[^.]+\.[a-z]+$"
    for_own_name = rf"^\*\.{word}\.([a-z]+|\*)$"
    return Permissions(
        user=str(node),
        configure=f"^({own}|{re.escape(INSPECT_QUEUE)})$",
        write=f"^({own}|{shared})$",
        read=f"^({own}|{re.escape(EXCHANGE)}|{re.escape(DEAD_EXCHANGE)})$",
        topics=((EXCHANGE, in_own_name, for_own_name), (DEAD_EXCHANGE, "^$", for_own_name)),
    )


def operator_permissions() -> Permissions:
    shelves = "|".join(re.escape(name) for name in (INSPECT_QUEUE, DEAD_QUEUE))
    return Permissions(OPERATOR, configure="^$", write="^$", read=f"^({shelves})$")


def node_limits() -> BrokerLimits:
    return BrokerLimits(NODE_CONNECTIONS_MAX, channels=NODE_CHANNELS_MAX)


def operator_limits() -> BrokerLimits:
    return BrokerLimits(OPERATOR_CONNECTIONS_MAX, channels=OPERATOR_CHANNELS_MAX)


def vhost_limits(members: Sequence[NodeId]) -> BrokerLimits:
    """Returns the vhost's limits.
    They cover all users' connections, the cluster's queues, and a few spare queues."""
    queues = len(for_cluster(members, 1).queues) + 1
    return BrokerLimits(
        len(members) * NODE_CONNECTIONS_MAX + OPERATOR_CONNECTIONS_MAX,
        queues=queues + SPARE_QUEUES_MAX,
    )


def definitions(
    members: Sequence[NodeId],
    passwords: Mapping[str, str],
    inspect_length: int,
    *,
    queue_type: QueueType = "classic",
) -> dict[str, Any]:
    """``definitions.json`` for RabbitMQ 3.10 and 4.x: vhost, users, permissions, limits, policies,
    and the whole topology.

    ``passwords`` has the password of every member, and of ``OPERATOR`` if that user is wanted. Only
    salted hashes are written.
    """
    missing = sorted(set(members) - set(passwords))
    if missing:
        raise ValueError(f"no broker password for {', '.join(missing)}")
    if OPERATOR in members:
        raise ValueError(
            f"{OPERATOR!r} cannot be a node's id: "
            "the name is reserved for the operator's broker user"
        )

    granted = [permissions(node) for node in members]
    users = [_user(str(node), passwords[node], [], node_limits()) for node in members]
    if OPERATOR in passwords:
        granted.append(operator_permissions())
        users.append(_user(OPERATOR, passwords[OPERATOR], ["monitoring"], operator_limits()))
    topology = for_cluster(members, inspect_length, queue_type)
    queues = list(topology.queues)
    if topology.inspect:
        queues.append(topology.inspect)

    return {
        "vhosts": [{"name": VHOST}],
        "users": users,
        "permissions": [
            {
                "user": p.user,
                "vhost": VHOST,
                "configure": p.configure,
                "write": p.write,
                "read": p.read,
            }
            for p in granted
        ],
        "topic_permissions": [
            {"user": p.user, "vhost": VHOST, "exchange": exchange, "write": write, "read": read}
            for p in granted
            for exchange, write, read in p.topics
        ],
        "parameters": [
            {
                "vhost": VHOST,
                "component": "vhost-limits",
                "name": "limits",
                "value": dict(vhost_limits(members)),
            },
        ],
        "policies": [_policy()],
        "exchanges": [_exchange(exchange) for exchange in topology.exchanges],
        "queues": [_queue(queue) for queue in queues],
        "bindings": [
            _binding(binding) for binding in (*topology.bindings, *topology.inspect_bindings)
        ],
    }


def definitions_of_new(node: str, password: str, members: Sequence[NodeId]) -> dict[str, Any]:
    """Returns the definitions that add a node to a running broker.
    They add a user and raise the limits, but add no queue."""
    alone = definitions([NodeId(node)], {node: password}, 0)
    alone["parameters"][0]["value"] = dict(vhost_limits(members))
    return {
        part: alone[part] for part in ("users", "permissions", "topic_permissions", "parameters")
    }


def _word(node: NodeId) -> str:
    """Encodes a node id as one word of a routing key.
    Dots separate words, so they are percent-encoded. Ids have no ``%``."""
    return node.replace(".", "%2E")


def _any_key(node: NodeId) -> str:
    """Returns a binding key that matches all messages to ``node``.
    It matches dead letters too, as their keys do not change."""
    return f"*.{_word(node)}.*"


def _bounds(length: int, size_bytes: int, age_ms: int) -> dict[str, Any]:
    # drop-head discards the oldest messages, which are the least useful. Their senders are not
    # notified; they wait for votes.
    return {
        "x-max-length": length,
        "x-max-length-bytes": size_bytes,
        "x-message-ttl": age_ms,
        "x-overflow": "drop-head",
    }


def _kind(
    queue_type: QueueType, deliveries_max: int, *, dead_letters: bool = False
) -> dict[str, Any]:
    """Returns the queue arguments for this queue type.
    They are explicit because RabbitMQ 3.10 and 4.x differ in defaults."""
    dead_lettering = {"x-dead-letter-exchange": DEAD_EXCHANGE} if dead_letters else {}
    if queue_type == "classic":
        return {"x-queue-type": "classic", **dead_lettering}
    if dead_letters:
        # Losing a dead letter is acceptable. At-least-once delivery would also require a different
        # x-overflow.
        dead_lettering["x-dead-letter-strategy"] = "at-most-once"
    return {
        "x-queue-type": "quorum",
        "x-delivery-limit": deliveries_max,
        "x-quorum-initial-group-size": QUORUM_MEMBERS,
        "x-queue-leader-locator": "balanced",
        **dead_lettering,
    }


def _policy() -> dict[str, Any]:
    """A policy that also limits queues added by hand.
    If a queue has its own limit, RabbitMQ applies the lower of the two."""
    return {
        "vhost": VHOST,
        "name": "gitquorum-bounds",
        "pattern": r"^gitquorum\.",
        "apply-to": "queues",
        "priority": 0,
        "definition": {
            "max-length": QUEUE_LENGTH_MAX,
            "max-length-bytes": QUEUE_BYTES_MAX,
            "overflow": "drop-head",
        },
    }


def _exchange(exchange: Exchange) -> dict[str, Any]:
    return {
        "name": exchange.name,
        "vhost": VHOST,
        "type": exchange.type,
        "durable": True,
        "auto_delete": False,
        "internal": False,
        "arguments": {},
    }


def _queue(queue: Queue) -> dict[str, Any]:
    return {
        "name": queue.name,
        "vhost": VHOST,
        "durable": True,
        "auto_delete": False,
        "arguments": dict(queue.arguments),
    }


def _binding(binding: Binding) -> dict[str, Any]:
    return {
        "source": binding.source,
        "vhost": VHOST,
        "destination": binding.queue,
        "destination_type": "queue",
        "routing_key": binding.key,
        "arguments": {},
    }


def _user(name: str, password: str, tags: list[str], limits: BrokerLimits) -> dict[str, Any]:
    salt = os.urandom(4)
    hashed = b64encode(salt + sha256(salt + password.encode()).digest()).decode()
    return {
        "name": name,
        "password_hash": hashed,
        "hashing_algorithm": "rabbit_password_hashing_sha256",
        "tags": tags,
        "limits": dict(limits),
    }
