"""Generates an AsyncAPI 3 document of all broker messages, from the tables that the code itself
uses.

Exchanges, queues and their arguments come from ``topology.py``, kinds and sizes from ``kinds.py``,
and the envelope from ``codec.py``. Bodies come from the message classes, and properties and headers
from ``publisher.py``. Messages sent over direct HTTP are not included.
``make generate-asyncapi`` writes this document for one node to ``docs/asyncapi.json``.

Each AMQP message is one envelope. The last word of its routing key names the content: one message
of that kind, or several.
"""

from collections.abc import Sequence
from inspect import cleandoc, get_annotations, getdoc
from typing import Any

import msgspec

from broker.codec import MESSAGES_BYTES_MAX, MESSAGES_MAX, VERSION, VERSIONS, Envelope, Item
from broker.kinds import MANY, REPLIES, REQUESTS, TRANSPORT_REPLIES, TRANSPORT_REQUESTS, Kind
from broker.publisher import EXPIRATION_MS, NAMED_MAX, VERSIONED
from broker.topology import (
    DEAD_QUEUE,
    EXCHANGE,
    INSPECT_QUEUE,
    VHOST,
    Queue,
    Topology,
    for_cluster,
    inbox,
    replies,
)
from node.protocol.messages import Claim, Prepare
from node.protocol.model.ids import NodeId
from node.protocol.recovery.epochs import JournalEpoch

EXAMPLE = NodeId("node-1")
INSPECT_LENGTH = 1000
KINDS = (*TRANSPORT_REQUESTS, *TRANSPORT_REPLIES)
REQUEST_WORDS = (*(kind.word for kind in TRANSPORT_REQUESTS), REQUESTS)
REPLY_WORDS = (*(kind.word for kind in TRANSPORT_REPLIES), REPLIES)
ANYTHING = "anything"
_SCHEMAS = "#/components/schemas/{name}"


def document() -> dict[str, Any]:
    """Returns the document for a cluster, with the queues of one node.
    Other nodes' queues differ only in the node ID."""
    topology = for_cluster([EXAMPLE], INSPECT_LENGTH)
    return {
        "asyncapi": "3.0.0",
        "info": {
            "title": "gitquorum between nodes",
            "version": str(VERSION),
            "description": (
                "Claim, prepare, abort and commit, and their replies, as signed JSON envelopes "
                "through RabbitMQ. The broker is not trusted: it may lose, "
                "duplicate or delay any message."
            ),
        },
        "defaultContentType": "application/json",
        "servers": {
            "rabbitmq": {
                "host": "127.0.0.1:5672",
                "pathname": f"/{VHOST}",
                "protocol": "amqp",
                "protocolVersion": "0.9.1",
                "description": (
                    "RabbitMQ 3.10 to 4.x; every node has a broker user with the node's name."
                ),
                "security": [{"type": "userPassword"}],
            }
        },
        "channels": _channels(topology),
        "operations": _operations(),
        "components": {
            "messages": {
                **{kind.word: _single(kind) for kind in KINDS},
                REQUESTS: _several(REQUESTS, TRANSPORT_REQUESTS),
                REPLIES: _several(REPLIES, TRANSPORT_REPLIES),
                ANYTHING: _anything(),
            },
            "schemas": _schemas(),
        },
    }


# ---------------------------------------------------------------- channels


def _channels(topology: Topology) -> dict[str, Any]:
    queues = {queue.name: queue for queue in (*topology.queues, topology.inspect) if queue}
    keys: dict[str, list[str]] = {}
    for binding in (*topology.bindings, *topology.inspect_bindings):
        keys.setdefault(binding.queue, []).append(f"{binding.source}: {binding.key}")
    everything = REQUEST_WORDS + REPLY_WORDS
    return {
        "requests": _routed("Requests from one node to another.", REQUEST_WORDS),
        "answers": _routed("Answers, addressed to the sender of the request.", REPLY_WORDS),
        "inbox": _queue(
            queues[inbox(EXAMPLE)], keys, "Where requests for a node arrive.", REQUEST_WORDS
        ),
        "replies": _queue(
            queues[replies(EXAMPLE)],
            keys,
            "Where answers to a node's own requests arrive.",
            REPLY_WORDS,
        ),
        "inspect": _queue(
            queues[INSPECT_QUEUE],
            keys,
            "Copies of the latest messages, for inspection.",
            everything,
        ),
        "deadLetters": _queue(
            queues[DEAD_QUEUE],
            keys,
            "Messages that were invalid, forged, expired or dropped from a full queue, "
            "with RabbitMQ's x-death headers.",
            (ANYTHING,),
        ),
    }


def _routed(description: str, words: tuple[str, ...]) -> dict[str, Any]:
    return {
        "address": "{sender}.{receiver}.{kind}",
        "description": description,
        "parameters": {
            "sender": {
                "description": (
                    "The node that sends; a dot in its id is written %2E. A node can publish only "
                    "under its own id, but a queue can dead-letter under any. "
                    "The signature and user_id identify the sender."
                )
            },
            "receiver": {"description": "The node that receives; a dot in its id is written %2E."},
            "kind": {"enum": list(words)},
        },
        "messages": _references(words),
        "bindings": {
            "amqp": {
                "is": "routingKey",
                "exchange": {
                    "name": EXCHANGE,
                    "type": "topic",
                    "durable": True,
                    "autoDelete": False,
                    "vhost": VHOST,
                },
            }
        },
    }


def _queue(
    queue: Queue, keys: dict[str, list[str]], description: str, words: tuple[str, ...]
) -> dict[str, Any]:
    name = queue.name.replace(EXAMPLE, "{node}")
    described: dict[str, Any] = {
        "address": name,
        "description": description,
        "messages": _references(words),
        "bindings": {
            "amqp": {
                "is": "queue",
                "queue": {
                    "name": queue.name,
                    "durable": True,
                    "exclusive": False,
                    "autoDelete": False,
                    "vhost": VHOST,
                },
            }
        },
        "x-arguments": dict(queue.arguments),
        "x-bindings": keys[queue.name],
    }
    if name != queue.name:
        described["parameters"] = {"node": {"description": "A node's id."}}
    return described


def _references(words: tuple[str, ...]) -> dict[str, Any]:
    return {word: {"$ref": f"#/components/messages/{word}"} for word in words}


# ---------------------------------------------------------------- operations


def _operations() -> dict[str, Any]:
    """Returns the operations of a node, and those of a person who inspects the traffic."""
    found: dict[str, Any] = {}
    for word in REQUEST_WORDS:
        found[f"send{word.capitalize()}"] = {
            **_sent(word, "requests", f"Send a request to another node: {word}."),
            "reply": {
                "channel": {"$ref": "#/channels/replies"},
                "messages": _of("replies", REPLY_WORDS),
            },
        }
        found[f"receive{word.capitalize()}"] = {
            "action": "receive",
            "channel": {"$ref": "#/channels/inbox"},
            "summary": (
                f"Receive a request: {word}. It is acknowledged soon, "
                "and answered when its effects are durable."
            ),
            "messages": _of("inbox", (word,)),
            "reply": {
                "channel": {"$ref": "#/channels/answers"},
                "messages": _of("answers", REPLY_WORDS),
            },
            "bindings": {"amqp": {"ack": True}},
        }
    del found["sendCommit"]["reply"], found["receiveCommit"]["reply"]
    found["receiveCommit"]["summary"] = (
        "Receive a commit. It is acknowledged soon, and has no reply."
    )
    for word in REPLY_WORDS:
        found[f"send{word.capitalize()}"] = _sent(word, "answers", f"Answer a request: {word}.")
    for operation, channel, words in (
        ("lookAtTraffic", "inspect", REQUEST_WORDS + REPLY_WORDS),
        ("lookAtDeadLetters", "deadLetters", (ANYTHING,)),
    ):
        found[operation] = {
            "action": "receive",
            "channel": {"$ref": f"#/channels/{channel}"},
            "summary": "For operators: read the messages, and requeue them all.",
            "messages": _of(channel, words),
            "bindings": {"amqp": {"ack": False}},
        }
    return found


def _sent(word: str, channel: str, summary: str) -> dict[str, Any]:
    return {
        "action": "send",
        "channel": {"$ref": f"#/channels/{channel}"},
        "summary": summary,
        "messages": _of(channel, (word,)),
        "bindings": {
            "amqp": {
                "expiration": EXPIRATION_MS,
                "mandatory": True,
                "deliveryMode": 1,
                "timestamp": True,
            }
        },
    }


def _of(channel: str, words: tuple[str, ...]) -> list[dict[str, str]]:
    return [{"$ref": f"#/channels/{channel}/messages/{word}"} for word in words]


# ---------------------------------------------------------------- messages


def _message(
    word: str, name: str, summary: str, *, messages: Any, headers: Any, bytes_max: int
) -> dict[str, Any]:
    """Returns the AsyncAPI message object for an envelope."""
    return {
        "name": name,
        "title": word.capitalize(),
        "summary": summary,
        "contentType": "application/json",
        "correlationId": {
            "description": (
                "A request carries its own id. "
                "A reply carries the id of the request that it answers."
            ),
            "location": "$message.payload#/letters/0/id",
        },
        "headers": headers,
        "payload": _payload({"type": "array", **messages}),
        "bindings": {"amqp": {"messageType": name}},
        "x-bytes-max": bytes_max,
    }


def _single(kind: Kind) -> dict[str, Any]:
    """Describes an envelope with one message."""
    messages = {"items": _tagged(kind), "minItems": 1, "maxItems": 1}
    summary = cleandoc(getdoc(kind.message) or "")
    about = _about(kind)
    # A claim names a version only after a handover.
    optional = ("version",) if kind.message is Claim else ()
    headers = _headers(about, [name for name in about if name not in optional])
    return _message(
        kind.word, kind.name, summary, messages=messages, headers=headers, bytes_max=kind.bytes_max
    )


def _several(word: str, kinds: Sequence[Kind]) -> dict[str, Any]:
    """Describes an envelope with several messages."""
    messages = {
        "items": {"oneOf": [_tagged(kind) for kind in kinds]},
        "minItems": 2,
        "maxItems": MESSAGES_MAX,
    }
    counts = {
        kind.word: {"type": "integer", "minimum": 1, "description": "Messages of this kind."}
        for kind in kinds
    }
    names = {"type": "array", "items": {"type": "string"}}
    about = {
        "repositories": {
            **names,
            "maxItems": NAMED_MAX,
            "description": f"The first {NAMED_MAX} repositories in the messages.",
        }
    }
    if word == REPLIES:
        about["answers"] = {**names, "description": "The ids of the requests that it answers."}
    headers = _headers(counts | about, list(about))
    summary = (
        f"Several {'replies' if word == REPLIES else 'requests'} to one node, "
        "which were made at the same moment."
    )
    return _message(
        word, MANY, summary, messages=messages, headers=headers, bytes_max=MESSAGES_BYTES_MAX
    )


def _anything() -> dict[str, Any]:
    return {
        "name": ANYTHING,
        "title": "Anything",
        "summary": "A dead letter: an envelope, or any bytes that somebody published.",
        "headers": {"type": "object"},
        "payload": {},
    }


def _about(kind: Kind) -> dict[str, Any]:
    """Returns the header schemas for an envelope with one message of this kind."""
    names = set(get_annotations(kind.message))
    found: dict[str, Any] = {"repository": {"type": "string"}}
    if "ballot" in names:
        pattern = r"^[0-9]+\.[A-Za-z0-9._-]*\.[0-9]+$"
        found["ballot"] = {
            "type": "string",
            "pattern": pattern,
            "description": "Round, node, attempt.",
        }
    if kind.message is Prepare or names & set(VERSIONED):
        found["version"] = {
            "type": "integer",
            "description": "The version of the repository that it is about.",
        }
    if "deadline_s" in names:
        found["deadline_s"] = {
            "type": "string",
            "description": "How long the sender waits for the reply.",
        }
    return found


def _headers(properties: dict[str, Any], required: list[str]) -> dict[str, Any]:
    """Returns the schema of the headers, which are unsigned and only for inspection.
    RabbitMQ adds its own ``x-`` headers."""
    return {
        "type": "object",
        "properties": {"sender": {"type": "string"}, "receiver": {"type": "string"}, **properties},
        "required": ["sender", "receiver", *required],
        "patternProperties": {"^x-": {}},
        "additionalProperties": False,
    }


def _payload(messages: dict[str, Any]) -> dict[str, Any]:
    """Returns the schema of the envelope around these messages."""
    signature = {
        "type": "string",
        "contentEncoding": "base64",
        "description": "The sender's Ed25519 signature of all preceding bytes.",
    }
    return _described(
        Envelope, v={"enum": list(VERSIONS.values())}, letters=messages, signature=signature
    )


def _tagged(kind: Kind) -> dict[str, Any]:
    body = {"$ref": _SCHEMAS.format(name=kind.message.__name__)}
    return _described(Item, kind={"const": kind.name}, body=body)


def _described(wire: type, **properties: dict[str, Any]) -> dict[str, Any]:
    """Returns the schema of a class of ``codec.py``, with the given properties overridden."""
    _, components = msgspec.json.schema_components([wire], ref_template=_SCHEMAS)
    schema = _draft_07(components[wire.__name__])
    kept = {name: value for name, value in schema.items() if name not in ("title", "description")}
    return {**kept, "properties": {**schema["properties"], **properties}}


def _schemas() -> dict[str, Any]:
    """Returns the schemas of the bodies and their types.
    A node ignores unknown fields, so fields can be added."""
    _, components = msgspec.json.schema_components(
        [JournalEpoch, *(kind.message for kind in KINDS)], ref_template=_SCHEMAS
    )
    return {name: _plain(components[name]) for name in sorted(components)}


def _plain(schema: dict[str, Any]) -> dict[str, Any]:
    told = {"description": cleandoc(schema["description"])} if "description" in schema else {}
    return {**_draft_07(schema), **told}


def _draft_07(schema: Any) -> Any:
    """Converts a schema to draft 7, which AsyncAPI uses: a tuple's ``prefixItems`` become a list in
    ``items``."""
    if isinstance(schema, list):
        return [_draft_07(each) for each in schema]
    if not isinstance(schema, dict):
        return schema
    plain = {name: _draft_07(value) for name, value in schema.items()}
    if "prefixItems" in plain:
        plain["items"] = plain.pop("prefixItems")
        plain["additionalItems"] = False
    return plain
