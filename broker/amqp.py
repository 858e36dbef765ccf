"""Implements ``ports.Transport`` over RabbitMQ: ``publisher.py`` sends messages, and
``consumer.py`` receives them.

The broker may lose, duplicate or delay any message, and this module adds no guarantees. It buffers
nothing: a message that cannot be sent now is refused, and acknowledgements do not wait for the
disk. Messages lost in a crash are resent by the state machines that await a reply
(``peers/outbox.py``), so no state exists only in a queue.
"""

import asyncio
import logging
import ssl
from collections import Counter
from collections.abc import Container, Sequence

from broker.codec import OUTDATED, Codec, EnvelopeRefused
from broker.connection import LinkLost
from broker.consumer import Consumer
from broker.publisher import Publisher
from broker.topology import QueueType, for_node
from node.common.ports.errors import PeerUnreachable
from node.common.ports.transport import MessageSink, TaggedMessage
from node.protocol.model.ids import NodeId

_log = logging.getLogger(__name__)


class AmqpTransport:
    """Sends the protocol's messages (claim, prepare, abort and commit) through a broker."""

    name = "rabbitmq"

    def __init__(
        self,
        codec: Codec,
        *,
        url: str,
        members: Container[NodeId],
        inspect_length: int,
        queue_type: QueueType = "classic",
        tls: ssl.SSLContext | None = None,
    ) -> None:
        """``url`` names this node's broker user and vhost. It may list several brokers of one
        cluster, separated by commas.

        Connects only in ``start``.
        """
        self.counters: Counter[str] = Counter()
        """Counts undelivered messages by reason: returned, dead lettered, outdated, wrong user."""
        self._codec = codec
        self._members = members
        self._sink: MessageSink | None = None
        self._turned = asyncio.Event()
        self._publisher = Publisher(url, codec.me, self._on_return, self._turned, tls)
        topology = for_node(codec.me, inspect_length, queue_type)
        self._consumer = Consumer(url, topology, codec.me, self._deliver, self._turned, tls)

    def __repr__(self) -> str:
        return f"<AmqpTransport {self._codec.me}: {self.detail}>"

    @property
    def up(self) -> bool:
        return self._publisher.link.up and self._consumer.link.up

    async def turned(self) -> None:
        await self._turned.wait()
        self._turned.clear()

    @property
    def detail(self) -> str:
        links = (self._publisher.link, self._consumer.link)
        for link in links:
            if link.problem:
                return f"{link.address}: {link.name}: {link.problem}"
        return " and ".join(dict.fromkeys(link.address for link in links))

    async def start(self, sink: MessageSink) -> None:
        self._sink = sink
        self._consumer.link.start()
        self._publisher.link.start()

    async def stop(self) -> None:
        self._sink = None
        await asyncio.gather(self._publisher.link.stop(), self._consumer.stop())

    async def renew_copies(self, *, empty: bool) -> None:
        try:
            await self._consumer.renew_inspect(empty=empty)
        except LinkLost as error:
            cause = f"{self._consumer.link.address}: {error}"
            raise PeerUnreachable(
                f"the broker, which keeps copies of recent pushes, cannot be reached: {cause}"
            ) from error

    def post(self, to: NodeId, messages: Sequence[TaggedMessage]) -> None:
        if not self.up:
            raise PeerUnreachable(self.detail)
        if to not in self._members:
            raise PeerUnreachable(f"{to} is not a member")
        try:
            for sealed in self._codec.seal_all(to, messages):
                self._publisher.publish(sealed)
        except LinkLost as error:
            raise PeerUnreachable(f"{self._publisher.link.address}: {error}") from error

    def _on_return(self, receiver: str) -> None:
        self.counters["returned"] += 1
        if self._sink is not None:
            self._sink.undeliverable(NodeId(receiver), f"{receiver} has no queue at the broker")

    def _deliver(self, user: str | None, body: bytes) -> bool:
        """Delivers an envelope. Returns false if it should be dead-lettered."""
        try:
            opened = self._codec.open(body)
        except EnvelopeRefused as refusal:
            if refusal.reason != OUTDATED:
                return self._refuse("refused", str(refusal))
            self.counters[OUTDATED] += 1
            return True
        if self._publisher.link.user == self._codec.me and user != opened.sender:
            # The broker verifies user_id. If this node logs in under its node id, every other node
            # must do so too.
            return self._refuse("wrong user", f"{opened.sender}'s message came from {user}")
        if self._sink is not None:
            self._sink.deliver(opened.sender, opened.messages)
        return True

    def _refuse(self, reason: str, detail: str) -> bool:
        self.counters["dead lettered"] += 1
        self.counters[reason] += 1
        _log.warning("message dead-lettered: %s: %s", reason, detail)
        return False
