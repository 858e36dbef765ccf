"""Tests a URL that lists several brokers. A node skips dead brokers, and fails over when its
current broker dies.

Two independent brokers stand in for a RabbitMQ cluster. That is enough, since a node only has to
connect.
"""

import asyncio
import time

import pytest

from node.cli.deploy.local.sockets import free_ports
from node.protocol.messages import Refused
from tests.support.cluster.amqp import consumer, publisher
from tests.support.cluster.brokers import ONE, TWO, Broker
from tests.support.cluster.transports import PATIENCE_S, amqp_cluster
from tests.support.values.broker import claim
from tests.support.waiting import until

pytestmark = pytest.mark.cluster


@pytest.fixture(autouse=True)
def no_time_limit_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    """Increases the timeouts, so that nodes do not skip a slow broker.
    If a node waits for a timeout, the test fails."""
    for name in ("CONNECT_TIMEOUT_S", "HANDSHAKE_TIMEOUT_S"):
        monkeypatch.setattr(f"broker.connection.{name}", 4 * PATIENCE_S)


def url_of(user: str, *brokers: Broker | int) -> str:
    """Returns a URL that lists the brokers in order.
    An integer argument is a port on which no broker listens."""
    first = next(each for each in brokers if isinstance(each, Broker))
    dead = first.url(user).replace(f"{first.host}:{first.amqp_port}", "127.0.0.1:{}")
    return ",".join(
        each.url(user) if isinstance(each, Broker) else dead.format(each) for each in brokers
    )


async def test_dead_first_broker_is_skipped_immediately(broker: Broker) -> None:
    (dead,) = free_ports(1)
    async with amqp_cluster(broker) as cluster:
        one, _ = [await cluster.start(node, url=url_of(node, dead, broker)) for node in (ONE, TWO)]
        assert isinstance(await one.ask(TWO, claim()), Refused)
        assert one.transport.detail == f"{broker.host}:{broker.amqp_port}/gitquorum"
        assert min(consumer(one).reconnects, publisher(one).reconnects) >= 1, (
            "each tried the dead one"
        )


@pytest.mark.long
@pytest.mark.slow
async def test_next_broker_is_used_when_the_current_one_dies(
    broker: Broker, killable_broker: Broker
) -> None:
    async with amqp_cluster(broker) as cluster:
        one, _ = [
            await cluster.start(node, url=url_of(node, killable_broker, broker))
            for node in (ONE, TWO)
        ]
        assert isinstance(await one.ask(TWO, claim()), Refused)
        assert str(killable_broker.amqp_port) in one.transport.detail
        await asyncio.to_thread(killable_broker.kill)
        began = time.monotonic()
        await until(
            lambda: all(
                each.up and str(broker.amqp_port) in each.detail for each in cluster.transports
            ),
            5.0,
            0.02,
        )
        assert isinstance(await one.ask(TWO, claim(round_=2)), Refused)
        print(  # noqa: T201
            f"\nthe next broker was in use {time.monotonic() - began:.2f} s after the "
            "first was killed"
        )
