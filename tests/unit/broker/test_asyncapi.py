"""The AsyncAPI document conforms to the AsyncAPI schema, is complete, and is strict enough to
reject invalid messages."""

import json
from collections.abc import Iterator
from typing import Any

import pytest
from jsonschema_rs import Draft7Validator, ValidationError

from broker.kinds import BY_MESSAGE, REPLIES, REQUESTS, TRANSPORT_REQUESTS
from broker.topology import definitions
from node.protocol.messages import Message
from node.protocol.model.ids import NodeId
from tests import ROOT
from tests.support.asyncapi_check import validator
from tests.support.values.broker import EVERY_KIND, codec, keyrings, tag_all
from tools.asyncapi import KINDS, document

SCHEMA = ROOT / "tests" / "schemas" / "asyncapi-3.0.0.json"
ONE = NodeId("node-1")
TWO = NodeId("node-2")
SAMPLES = {
    BY_MESSAGE[type(message)].word: message
    for message in EVERY_KIND
    if BY_MESSAGE[type(message)] in KINDS
}


def test_the_document_is_valid_asyncapi_3() -> None:
    schema = Draft7Validator(json.loads(SCHEMA.read_text()))
    schema.validate(document())
    for broken in (
        {"asyncapi": "2.0.0"},
        {"operations": {"x": {"action": "shout"}}},
        {"channels": {"a": {"address": 5}}},
    ):
        with pytest.raises(ValidationError):
            schema.validate({**document(), **broken})


def references(node: object) -> Iterator[str]:
    if isinstance(node, dict):
        if isinstance(node.get("$ref"), str):
            yield node["$ref"]
        for value in node.values():
            yield from references(value)
    elif isinstance(node, list):
        for value in node:
            yield from references(value)


def test_every_reference_in_the_asyncapi_document_is_valid() -> None:
    page = document()
    for reference in references(page):
        found: Any = page
        for part in reference.removeprefix("#/").split("/"):
            found = found[part]
        assert found, reference
    for name, operation in page["operations"].items():
        for side in (operation, operation.get("reply", operation)):
            channel = side["channel"]["$ref"]
            assert all(
                message["$ref"].startswith(f"{channel}/messages/") for message in side["messages"]
            ), name


def test_the_documented_queues_match_the_broker_definitions() -> None:
    made = {
        queue["name"]: queue["arguments"]
        for queue in definitions([ONE], {"node-1": "x"}, 1000)["queues"]
    }
    channels = document()["channels"].values()
    told = {
        each["bindings"]["amqp"]["queue"]["name"]: each["x-arguments"]
        for each in channels
        if "x-arguments" in each
    }
    assert told == made


def test_only_gitquorum_and_rabbitmq_headers_are_allowed() -> None:
    one = {"sender": "node-1", "receiver": "node-2", "repository": "a/b", "ballot": "3.node-1.1"}
    many = {
        "sender": "node-1",
        "receiver": "node-2",
        "repositories": ["a/b"],
        "answers": ["1", "2"],
        "vote": 2,
    }
    for headers, known, needed in (
        (validator("refused", "headers"), one, "ballot"),
        (validator(REPLIES, "headers"), many, "answers"),
        (
            validator(REQUESTS, "headers"),
            {name: many[name] for name in ("sender", "receiver", "repositories")},
            "sender",
        ),
    ):
        for added in (
            {},
            {"x-delivery-count": 1},
            {"x-death": [{"count": 1}], "x-first-death-queue": "gitquorum.node-2.inbox"},
        ):
            headers.validate({**known, **added})
        without = {name: value for name, value in known.items() if name != needed}
        for spoilt in (without, {**known, "more": 1}, {**known, "ax-death": 1}):
            with pytest.raises(ValidationError):
                headers.validate(spoilt)


def test_a_dead_letter_message_may_have_any_payload() -> None:
    assert list(document()["channels"]["deadLetters"]["messages"]) == ["anything"]
    for payload in (None, "bytes", {"v": 2}):
        validator("anything", "payload").validate(payload)
    validator("anything", "headers").validate({"x-first-death-reason": "rejected", "whatever": 1})


def envelope(*messages: Message) -> dict[str, Any]:
    (sealed,) = codec(ONE, keyrings(ONE, TWO)).seal_all(TWO, tag_all(*messages))
    return json.loads(sealed.data)


@pytest.mark.parametrize("word", [kind.word for kind in KINDS])
def test_the_schema_accepts_sealed_messages_and_rejects_corrupted_ones(word: str) -> None:
    payload = validator(word, "payload")
    good = envelope(SAMPLES[word])
    payload.validate(good)
    (tagged,) = good["letters"]
    (other,) = (kind.name for kind in KINDS if kind.word == ("vote" if word != "vote" else "claim"))
    spoilt_letters = (
        {**tagged, "kind": other},
        {**tagged, "id": 1},
        {**tagged, "more": 1},
        {
            **tagged,
            "body": {name: value for name, value in tagged["body"].items() if name != "repository"},
        },
        {**tagged, "body": {**tagged["body"], "repository": 5}},
    )
    for spoilt in (
        {**good, "v": 1},
        {**good, "more": 1},
        {name: value for name, value in good.items() if name != "signature"},
        {**good, "life": {**good["life"], "incarnation": "1"}},
        {**good, "incarnations": [["node-1", 1, 2]]},
        {**good, "letters": []},
        {**good, "letters": [tagged, tagged]},
        *({**good, "letters": [each]} for each in spoilt_letters),
    ):
        with pytest.raises(ValidationError):
            payload.validate(spoilt)


@pytest.mark.parametrize("word", [REQUESTS, REPLIES])
def test_the_schema_accepts_a_batch_only_on_the_matching_channel(word: str) -> None:
    payload = validator(word, "payload")
    requests = envelope(*(SAMPLES[kind.word] for kind in TRANSPORT_REQUESTS))
    replies = envelope(*(SAMPLES[kind.word] for kind in KINDS if kind not in TRANSPORT_REQUESTS))
    good, other = (requests, replies) if word == REQUESTS else (replies, requests)
    payload.validate(good)
    for spoilt in (
        other,
        {**good, "letters": good["letters"][:1]},
        {**good, "letters": good["letters"] * 22},
    ):
        with pytest.raises(ValidationError):
            payload.validate(spoilt)
