"""Publishes raw AMQP messages, and inspects a transport's links and counters."""

import pika

from broker.amqp import AmqpTransport
from broker.connection import Link
from broker.topology import EXCHANGE
from tests.support.cluster.brokers import Broker
from tests.support.cluster.transports import MessagingNode


def connect(broker: Broker, user: str) -> pika.BlockingConnection:
    return pika.BlockingConnection(pika.URLParameters(broker.url(user)))


def publish(broker: Broker, user: str, key: str, body: bytes) -> None:
    connection = connect(broker, user)
    connection.channel().basic_publish(EXCHANGE, key, body, pika.BasicProperties(user_id=user))
    connection.close()


def counters(peer: MessagingNode) -> dict[str, int]:
    assert isinstance(peer.transport, AmqpTransport)
    return peer.transport.counters


def dead_lettered(peer: MessagingNode) -> int:
    return counters(peer)["dead lettered"]


def consumer(peer: MessagingNode) -> Link:
    assert isinstance(peer.transport, AmqpTransport)
    return peer.transport._consumer.link


def publisher(peer: MessagingNode) -> Link:
    assert isinstance(peer.transport, AmqpTransport)
    return peer.transport._publisher.link
