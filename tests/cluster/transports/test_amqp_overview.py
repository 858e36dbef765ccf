"""Tests that the management UI shows a cluster's queues, connections and users under the names of
its nodes."""

from collections import Counter
from typing import Any

import pytest

from broker.topology import DEAD_QUEUE, INSPECT_QUEUE, OPERATOR, VHOST, inbox, replies
from node.protocol.model.ids import NodeId
from tests.support.cluster.broker_operator import Management
from tests.support.cluster.harness import NODES, Cluster, Work
from tests.support.waiting import wait

pytestmark = pytest.mark.cluster

NAMES = [NodeId(f"node-{number}") for number in NODES]


def rows(management: Management, path: str) -> list[dict[str, Any]]:
    answer = management.ask("GET", f"/api/{path}")
    assert answer.status == 200, answer
    found: list[dict[str, Any]] = answer.json
    return found


def test_broker_has_only_the_expected_queues(own_rabbitmq: Cluster) -> None:
    queues = {each["name"]: each for each in rows(Management(own_rabbitmq), f"queues/{VHOST}")}
    of_nodes = {queue(node) for node in NAMES for queue in (inbox, replies)}
    assert set(queues) == of_nodes | {INSPECT_QUEUE, DEAD_QUEUE}
    once = Counter(dict.fromkeys(of_nodes, 1))
    wait(
        lambda: +consumers(own_rabbitmq) == once,
        60,
        f"each is consumed once; seen: {consumers(own_rabbitmq)}",
    )


def consumers(cluster: Cluster) -> Counter[str]:
    return Counter(
        {
            each["name"]: each.get("consumers", 0)
            for each in rows(Management(cluster), f"queues/{VHOST}")
        }
    )


@pytest.mark.slow
def test_every_node_opens_two_named_connections_as_its_own_user(
    own_rabbitmq: Cluster, work: Work
) -> None:
    name = own_rabbitmq.create(label="overview")
    work.commit()
    work.git("push", own_rabbitmq.url(1, name), "HEAD:main")

    def named() -> Counter[tuple[str, str]]:
        found = rows(Management(own_rabbitmq), "connections")
        # Only gitquorum's connections are counted. The UI opens unnamed connections while a user
        # inspects a queue.
        return Counter(
            (each["client_properties"]["connection_name"], each["user"])
            for each in found
            if each.get("client_properties", {}).get("product") == "gitquorum"
        )

    wanted = Counter(
        (f"gitquorum {node} {half}", str(node)) for node in NAMES for half in ("publish", "consume")
    )
    wait(lambda: named() == wanted, 60, f"two connections per node; seen: {named()}")
    assert OPERATOR not in {user for _, user in named()}
