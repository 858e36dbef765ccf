"""Checks that a broker is fit for a new cluster: it answers, the user has the permissions, and no
other cluster uses the vhost.

The check blocks, and leaves nothing behind: its only queue is exclusive, so the broker deletes it
with the connection.
"""

import secrets
import ssl
from contextlib import suppress
from enum import Enum, auto
from typing import Any

import pika
from pika.adapters.utils.connection_workflow import AMQPConnectorException
from pika.exceptions import (
    AMQPError,
    ChannelClosedByBroker,
    ProbableAccessDeniedError,
    ProbableAuthenticationError,
)
from pika.spec import NOT_FOUND

from broker.connection import describe, parameters_of
from broker.topology import EXCHANGE, inbox
from node.protocol.model.ids import NodeId


class Obstacle(Enum):
    CONNECTION = auto()
    CERTIFICATE = auto()
    PASSWORD = auto()
    VHOST = auto()
    PERMISSIONS = auto()
    IN_USE = auto()


class BrokerUnfit(Exception):
    """The broker cannot be used. The message never contains the password."""

    def __init__(self, obstacle: Obstacle, message: str) -> None:
        super().__init__(message)
        self.obstacle = obstacle


def check_broker(url: str, founder: NodeId, tls: ssl.SSLContext | None) -> None:
    """Checks the one broker at ``url``. Raises ``BrokerUnfit``."""
    try:
        with pika.BlockingConnection(parameters_of(url, "gitquorum setup", tls)) as connection:
            _use_a_queue(connection.channel())
            if _has_consumers(connection.channel(), inbox(founder)):
                raise BrokerUnfit(
                    Obstacle.IN_USE, f"the {founder} of another cluster uses this vhost"
                )
    except (AMQPError, AMQPConnectorException, OSError) as error:
        raise BrokerUnfit(_obstacle_of(error), describe(error)) from error


def _use_a_queue(channel: Any) -> None:
    """Needs all three permissions.
    RabbitMQ checks those for a binding before it looks for the exchange."""
    queue = f"{EXCHANGE}.check-{secrets.token_hex(4)}"
    channel.queue_declare(queue, exclusive=True)
    channel.basic_get(queue)
    try:
        channel.queue_bind(queue, EXCHANGE, queue)
    except ChannelClosedByBroker as error:
        if error.reply_code != NOT_FOUND:
            raise


def _has_consumers(channel: Any, queue: str) -> bool:
    with suppress(ChannelClosedByBroker):  # the queue does not exist
        return bool(channel.queue_declare(queue, passive=True).method.consumer_count)
    return False


def _obstacle_of(error: Exception) -> Obstacle:
    kinds = {
        ssl.SSLCertVerificationError: Obstacle.CERTIFICATE,
        ProbableAuthenticationError: Obstacle.PASSWORD,
        ProbableAccessDeniedError: Obstacle.VHOST,
        ChannelClosedByBroker: Obstacle.PERMISSIONS,
    }
    for kind, obstacle in kinds.items():
        if isinstance(error, kind):
            return obstacle
    return Obstacle.CONNECTION
