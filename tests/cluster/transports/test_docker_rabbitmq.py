"""Tests the broker container on a real Docker engine: it binds to loopback, keeps its ports after a
kill, and is removed."""

import subprocess
from collections.abc import Iterator
from pathlib import Path

import pika
import pytest

from broker.topology import INSPECT_QUEUE, OPERATOR, definitions, inbox
from node.cli.client.errors import CommandError
from node.cli.deploy.local.docker import START_TIMEOUT_S, Container
from node.cli.deploy.local.sockets import free_ports, speaks_amqp
from node.protocol.model.ids import NodeId
from tests.support.cluster.sources import sources

pytestmark = pytest.mark.cluster

ONE = NodeId("node-1")


@pytest.fixture
def container(tmp_path: Path) -> Iterator[Container]:
    own = sources().own
    if own is None or own.kind != "docker":
        pytest.skip("no Docker engine is used in this run")
    made = Container(tmp_path / "broker", own.image)
    yield made
    made.remove()
    assert not made.exists()


def ports_of(container: Container) -> set[str]:
    done = subprocess.run(
        ["docker", "port", container.name], capture_output=True, text=True, timeout=20, check=True
    )
    return {line.split(" -> ")[1] for line in done.stdout.splitlines()}


@pytest.mark.slow
@pytest.mark.timeout(3 * START_TIMEOUT_S)
@pytest.mark.long
def test_a_killed_container_keeps_its_ports_users_and_durable_messages(
    container: Container,
) -> None:
    amqp, management = free_ports(2)
    defined = definitions([ONE], {ONE: "secret", OPERATOR: "look"}, 10)
    for queue in defined["queues"]:
        # On a busy machine the restart takes longer than the TTL.
        del queue["arguments"]["x-message-ttl"]
    container.create(defined, amqp, management)
    container.wait(amqp)
    assert ports_of(container) == {f"127.0.0.1:{amqp}", f"127.0.0.1:{management}"}

    def count(queue: str) -> int:
        connection = pika.BlockingConnection(
            pika.URLParameters(f"amqp://node-1:secret@127.0.0.1:{amqp}/gitquorum")
        )
        channel = connection.channel()
        found = channel.queue_declare(queue, passive=True).method.message_count
        if queue == inbox(ONE) and not found:
            channel.confirm_delivery()
            properties = pika.BasicProperties(delivery_mode=2)
            channel.basic_publish(
                "gitquorum", "node-1.node-1.prepare", b"durable", properties, mandatory=True
            )
        connection.close()
        return int(found)

    assert count(inbox(ONE)) == 0
    container.kill()
    assert not container.running()
    assert not speaks_amqp("127.0.0.1", amqp)
    with pytest.raises(CommandError, match="container exited"):
        container.wait(amqp)
    container.start()
    container.wait(amqp)
    assert count(inbox(ONE)) == 1
    assert count(INSPECT_QUEUE) == 1
