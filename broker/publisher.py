"""Publishes messages to the broker. It uses a separate connection, so the node still receives while
an alarm blocks publishers.

Messages are neither confirmed by the broker nor persistent, because only the peer's vote proves
that a message arrived. The broker even confirms a publish to a missing queue, and a classic queue
lost all 2,978 unconfirmed messages to a ``kill -9``. The ``mandatory`` flag is set, so the broker
returns an unroutable message at once.

For an envelope with one message, the AMQP ``type`` and the routing key name that message's kind.
For an envelope with several messages, the headers give the number of messages of each kind (M6).
"""

import asyncio
import ssl
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any

import pika
from pika.exceptions import AMQPError

from broker.codec import Sealed
from broker.connection import Link, LinkLost, Session
from broker.kinds import BY_MESSAGE, MANY, REPLIES, REQUESTS, TRANSPORT_REQUESTS
from broker.topology import EXCHANGE, replies, routing_key
from node.common.ports.transport import TaggedMessage
from node.protocol.messages import Message, Prepare
from node.protocol.model.ids import NodeId

EXPIRATION_MS = 24 * 60 * 60 * 1000
"""The message expiry. It only cleans up old messages, such as copies on ``gitquorum.inspect``. The
nodes' own queues have a shorter limit (``topology.py``)."""

VERSIONED = ("position", "base", "committed")
"""The fields that may hold a message's position. The first one that is set is used."""
NAMED_MAX = 10
"""The limit on how many repositories the headers of one envelope list."""
UNSENT_BYTES_MAX = 64 * 1024 * 1024
"""The limit on buffered output.
If a broker is paused or unreachable, output piles up for seconds before the disconnect."""


class Publisher:
    """Publishes messages while the link is up.
    If the broker cannot route a message, ``on_return(receiver)`` is called."""

    def __init__(
        self,
        url: str,
        me: NodeId,
        on_return: Callable[[str], None],
        turned: asyncio.Event,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self.link = Link(url, f"gitquorum {me} publish", self._set_up, turned, self._probe, tls)
        self._me = me
        self._on_return = on_return
        self._channel: Any = None

    async def _set_up(self, session: Session) -> None:
        def on_return(_channel: Any, _method: Any, properties: Any, _body: bytes) -> None:
            self._on_return(properties.headers["receiver"])

        channel = await session.channel()
        channel.add_on_return_callback(session.guard(on_return))
        self._channel = channel

    async def _probe(self, session: Session) -> None:
        """Sends a harmless ``basic.qos`` as a probe.
        The broker replies only after it has routed all earlier messages."""
        await session.call(
            lambda done: self._channel.basic_qos(0, 1, False, done), what="the broker's answer"
        )

    def publish(self, sealed: Sealed) -> None:
        """Hands one envelope to the broker. There is no confirmation.

        Raises:
            LinkLost: the envelope was not sent.
        """
        if not self.link.up:
            raise LinkLost(self.link.problem)
        if self.link.session.unsent_bytes > UNSENT_BYTES_MAX:
            raise LinkLost("the broker reads too slowly")

        kind = sealed.kind
        several = len(sealed.messages) > 1
        asks = kind in TRANSPORT_REQUESTS
        word_for_several = REQUESTS if asks else REPLIES
        word = word_for_several if several else kind.word
        properties = pika.BasicProperties(
            content_type="application/json",
            type=MANY if several else kind.name,
            message_id=sealed.messages[0].id if asks else None,
            correlation_id=sealed.messages[0].id,
            reply_to=replies(self._me) if asks else None,
            app_id="gitquorum",
            user_id=self.link.user,
            timestamp=sealed.sent_at_ms // 1000,
            expiration=str(EXPIRATION_MS),
            headers=_headers(self._me, sealed.receiver, sealed.messages, asks=asks),
        )
        try:
            key = routing_key(self._me, sealed.receiver, word)
            self._channel.basic_publish(EXCHANGE, key, sealed.data, properties, mandatory=True)
        except AMQPError as error:
            # The channel has just closed; ``Link`` will detect that and reconnect.
            raise LinkLost(str(error) or type(error).__name__) from error


def _headers(
    me: NodeId, to: NodeId, messages: Sequence[TaggedMessage], *, asks: bool
) -> dict[str, Any]:
    """Builds headers for people who inspect a queue.
    No node trusts them, because no signature covers them."""
    headers: dict[str, Any] = {"sender": str(me), "receiver": str(to)}
    if len(messages) == 1:
        return headers | _about(messages[0].message)
    headers |= Counter(BY_MESSAGE[type(tagged.message)].word for tagged in messages)
    repositories = dict.fromkeys(
        str(getattr(tagged.message, "repository", "")) for tagged in messages
    )
    headers["repositories"] = list(repositories)[:NAMED_MAX]
    if not asks:
        headers["answers"] = [tagged.id for tagged in messages]
    return headers


def _about(message: Message) -> dict[str, Any]:
    headers: dict[str, Any] = {}
    if (repository := getattr(message, "repository", None)) is not None:
        headers["repository"] = repository
    if (ballot := getattr(message, "ballot", None)) is not None:
        headers["ballot"] = str(ballot)
    version = _version(message)
    if version is not None:
        headers["version"] = version
    if (deadline_s := getattr(message, "deadline_s", None)) is not None:
        headers["deadline_s"] = f"{deadline_s:.3f}"
    return headers


def _version(message: Message) -> int | None:
    """Returns the version that a message refers to.
    ``Prepare`` is a special case, to avoid computing a digest."""
    if isinstance(message, Prepare):
        return message.change.base.version + 1
    for name in VERSIONED:
        if position := getattr(message, name, None):  # neither None nor UNSET
            return int(position.version)
    return None
