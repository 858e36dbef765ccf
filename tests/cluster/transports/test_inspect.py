"""A prepare message can be read from gitquorum.inspect, and stays in the queue afterwards."""

import json
from collections import Counter
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from tests.support.cluster.broker_operator import QUEUE, VHOST, Management
from tests.support.cluster.harness import Cluster, Work
from tests.support.waiting import wait

pytestmark = pytest.mark.cluster


@pytest.fixture
def management(own_rabbitmq: Cluster) -> Management:
    return Management(own_rabbitmq)


def of(messages: list[dict[str, Any]], name: str, kind: str) -> list[dict[str, Any]]:
    """Returns the messages that have the given kind and refer to the given repository."""
    kept = [each for each in messages if each["properties"].get("type") == kind]
    return [
        each for each in kept if each["properties"]["headers"].get("repository") == name.lower()
    ]


def test_a_prepare_stays_in_the_queue_after_it_is_read(
    own_rabbitmq: Cluster, management: Management, work: Work
) -> None:
    name = own_rabbitmq.create(label="inspect")
    oid = work.commit("seen by people")
    txn = work.git("push", own_rabbitmq.url(1, name), "HEAD:main").transaction

    def of_both() -> list[dict[str, Any]]:
        """Returns the prepare messages, or an empty list until both peers have one.
        Messages may be late or duplicated."""
        found = [
            each
            for each in of(management.messages(), name, "gitquorum.prepare.v1")
            if txn in each["payload"]
        ]
        return found if len({each["routing_key"] for each in found}) > 1 else []

    prepares = wait(of_both, 60, "the push's prepares are in the inspect queue")
    assert {each["routing_key"] for each in prepares} == {
        "node-1.node-2.prepare",
        "node-1.node-3.prepare",
    }
    properties = prepares[0]["properties"]
    (tagged,) = json.loads(prepares[0]["payload"])["letters"]
    assert prepares[0]["exchange"] == "gitquorum"
    assert prepares[0]["payload_encoding"] == "string"
    assert properties["content_type"] == "application/json"
    assert properties["message_id"] == properties["correlation_id"] == tagged["id"]
    assert properties["reply_to"] == "gitquorum.node-1.replies"
    assert properties["app_id"] == "gitquorum"
    assert properties["user_id"] == "node-1"
    sent_at = datetime.fromtimestamp(properties["timestamp"], UTC)
    assert abs(datetime.now(UTC) - sent_at) < timedelta(minutes=5), (
        "a POSIX timestamp in seconds, as AMQP wants it"
    )
    headers = properties["headers"]
    assert headers["repository"] == name
    assert headers["sender"] == "node-1"
    assert int(headers["version"]) == 2
    assert headers["ballot"].split(".")[1] == "node-1"
    assert float(headers["deadline_s"]) > 0, "how long the coordinator counts"
    update = tagged["body"]["change"]["requests"][0]["updates"][0]
    assert update["ref"] == "refs/heads/main"
    assert update["new"] == oid
    payloads = Counter(each["payload"] for each in prepares)
    wait(
        lambda: Counter(each["payload"] for each in of_both() if each["redelivered"]) >= payloads,
        60,
        "the very ones are put back, not new copies",
    )


def test_all_messages_of_a_push_can_be_inspected(
    own_rabbitmq: Cluster, management: Management, work: Work
) -> None:
    name = own_rabbitmq.create(label="inspect")
    work.commit()
    work.git("push", own_rabbitmq.url(2, name), "HEAD:main")
    own_rabbitmq.agree(name)
    wait(
        lambda: len(of(management.messages(), name, "gitquorum.commit.v1")) >= 2,
        60,
        "commits are seen, too",
    )

    def yeses() -> list[tuple[dict[str, Any], dict[str, Any]]]:
        """Pairs each prepare message with its yes vote.
        Late votes may be batched, and a resent prepare gets two votes."""
        messages = management.messages()
        return [
            (prepare, vote)
            for prepare in of(messages, name, "gitquorum.prepare.v1")
            for vote in of(messages, name, "gitquorum.vote.v1")
            if vote["properties"]["correlation_id"] == prepare["properties"]["message_id"]
            and json.loads(vote["payload"])["letters"][0]["body"]["kind"] == "yes"
        ]

    for prepare, vote in wait(yeses, 60, "a vote correlates with its prepare"):
        assert vote["routing_key"].split(".")[1::-1] == prepare["routing_key"].split(".")[:2], (
            "it goes the other way"
        )
        assert vote["properties"]["user_id"] == prepare["routing_key"].split(".")[1]


def test_the_inspecting_user_cannot_change_anything_or_read_inboxes(
    own_rabbitmq: Cluster, management: Management
) -> None:
    published = management.ask(
        "POST",
        f"/api/exchanges/{VHOST}/gitquorum/publish",
        {
            "properties": {},
            "routing_key": "node-1.node-2.prepare",
            "payload": "{}",
            "payload_encoding": "string",
        },
    )
    assert published.status in (400, 401, 403), published
    for method, path in (("DELETE", QUEUE), ("PUT", QUEUE), ("PUT", f"/api/queues/{VHOST}/mine")):
        assert management.ask(method, path, {}).status in (400, 401, 403)
    for node in (1, 2, 3):
        taken = management.ask(
            "POST",
            f"/api/queues/{VHOST}/gitquorum.node-{node}.inbox/get",
            {"count": 1, "ackmode": "ack_requeue_true", "encoding": "auto"},
        )
        assert taken.status in (400, 401, 403), "the protocol's own queues are not for people"
    wait(own_rabbitmq.ready, 60, "the cluster is unharmed")


@pytest.mark.long
def test_a_sweep_empties_the_queue_without_disabling_it(
    own_rabbitmq: Cluster, management: Management, work: Work
) -> None:
    """Messages in the inspect queue could otherwise still contain a password that the sweep removed
    (K3)."""
    name = own_rabbitmq.create(label="swept")

    def receivers(txn: str) -> set[str]:
        return {
            each["routing_key"].split(".")[1]
            for each in management.messages()
            if txn in each["payload"]
        }

    work.commit("a password")
    before = work.git("push", own_rabbitmq.url(1, name), "HEAD:main").transaction
    wait(lambda: len(receivers(before)) > 1, 60, "the push is in the queue")
    own_rabbitmq.cli("repo", "sweep", name, "--now", "--yes", timeout_s=200)
    assert not receivers(before)
    own_rabbitmq.agree(name)

    def copied() -> bool:
        work.commit()
        return receivers(work.git("push", own_rabbitmq.url(1, name), "HEAD:main").transaction) >= {
            "node-2",
            "node-3",
        }

    wait(copied, 60, "every node has bound the new queue", 1.0)
