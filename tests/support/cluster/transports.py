"""Small clusters of transports without nodes, for the contract tests.
They use a real RabbitMQ or real HTTP on loopback."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from itertools import count
from typing import Any, cast
from unittest.mock import patch

from aiohttp import web

from broker.amqp import AmqpTransport
from broker.codec import Codec
from broker.direct import DirectTransport, HttpPeers
from broker.direct_server import DirectServer
from broker.topology import QueueType
from node.cli.deploy.local.sockets import free_ports
from node.common.ports.transport import TaggedMessage, Transport
from node.protocol.messages import Pong, TransportReply, TransportRequest
from node.protocol.model.ids import NodeId
from node.protocol.recovery.epochs import JournalEpoch
from tests.support.cluster.brokers import MEMBERS, Broker
from tests.support.fakes.fakes import Answering, DirectHandler, DownloadHandler
from tests.support.values import broker as broker_samples
from tests.support.values.broker import keyrings, refused
from tests.support.waiting import until

RINGS = keyrings(*MEMBERS)
PATIENCE_S = 60.0
"""The timeout for expected events. It is long enough for a very busy machine."""

Handler = Callable[[NodeId, TransportRequest], TransportReply | None]
"""Answers a request, or leaves it unanswered."""


def codec(node: NodeId, cluster: str = "test", epoch: JournalEpoch | None = None) -> Codec:
    return broker_samples.codec(node, RINGS, cluster, epoch, members=MEMBERS)


def yes(sender: NodeId, message: TransportRequest) -> TransportReply:
    """Refuses every request.
    The reply includes the request's round, so that the sender can match it to the request."""
    return refused(message.ballot.round if hasattr(message, "ballot") else 0)


async def pong(sender: NodeId, message: object) -> Pong:
    return Pong("journal", 1, 0, True)


async def nothing(sender: NodeId, message: object) -> None:
    return None


class MessagingNode:
    """A node that only sends and answers requests. It passes each incoming request to ``handler``.

    Like a real node, it answers all messages of a delivery together, in the next iteration of the
    event loop."""

    def __init__(self, node: NodeId, transport: Transport, handler: Handler) -> None:
        self.node = node
        self.transport = transport
        self.requests: list[tuple[NodeId, TransportRequest]] = []
        self.deliveries: list[int] = []
        """The number of messages in each delivery."""
        self.unexpected: list[TaggedMessage] = []
        """Replies that match no pending request."""
        self.lost: list[tuple[NodeId, str]] = []
        """One (receiver, reason) pair for each delivery failure reported by the transport."""
        self._handler = handler
        self._replies: dict[str, asyncio.Future[TransportReply]] = {}
        self._numbers = count(1)

    def __repr__(self) -> str:
        return f"<{self.node}: {self.transport!r}, lost {self.lost}>"

    def deliver(self, sender: NodeId, batch: Sequence[TaggedMessage]) -> None:
        self.deliveries.append(len(batch))
        asked = [tagged for tagged in batch if isinstance(tagged.message, TransportRequest)]
        for tagged in batch:
            if tagged in asked:
                continue
            reply = self._replies.get(tagged.id)
            if reply is None or reply.done():
                self.unexpected.append(tagged)
            else:
                reply.set_result(cast(TransportReply, tagged.message))
        if asked:
            asyncio.get_running_loop().call_soon(self._answer, sender, asked)

    def undeliverable(self, to: NodeId, reason: str, after_s: float = 0.0) -> None:
        self.lost.append((to, reason))

    def _answer(self, sender: NodeId, batch: Sequence[TaggedMessage]) -> None:
        replies = []
        for tagged in batch:
            message = cast(TransportRequest, tagged.message)
            self.requests.append((sender, message))
            reply = self._handler(sender, message)
            if reply is not None:
                replies.append(TaggedMessage(tagged.id, reply))
        if replies:
            self.transport.post(sender, replies)

    def post(self, to: NodeId, *messages: TransportRequest) -> list[asyncio.Future[TransportReply]]:
        """Sends the messages in one batch. Returns a future for each reply."""
        loop = asyncio.get_running_loop()
        batch = [
            TaggedMessage(f"{self.node}-{next(self._numbers)}", message) for message in messages
        ]
        self.transport.post(to, batch)
        self._replies |= {tagged.id: loop.create_future() for tagged in batch}
        return [self._replies[tagged.id] for tagged in batch]

    async def ask(
        self, to: NodeId, message: TransportRequest, *, timeout_s: float = PATIENCE_S
    ) -> TransportReply:
        """Sends a request and returns its reply. Raises ``TimeoutError``."""
        (reply,) = self.post(to, message)
        async with asyncio.timeout(timeout_s):
            return await reply


# ---------------------------------------------------------------- direct


@dataclass
class DirectCluster:
    """Transports over HTTP, each with a tiny web application in front of its ``DirectServer``."""

    name: str = "direct"
    urls: dict[NodeId, str] = field(default_factory=dict)
    servers: dict[NodeId, DirectServer] = field(default_factory=dict)
    peers: dict[NodeId, HttpPeers] = field(default_factory=dict)
    transports: list[DirectTransport] = field(default_factory=list)
    runners: dict[NodeId, web.AppRunner] = field(default_factory=dict)

    async def start(
        self,
        node: NodeId,
        handler: Handler = yes,
        *,
        its_codec: Codec | None = None,
        direct: DirectHandler = pong,
        download: DownloadHandler = nothing,
        listens: bool = True,
    ) -> MessagingNode:
        used = its_codec or codec(node)
        self.peers[node] = HttpPeers(used, self.urls)
        transport = DirectTransport(used, self.peers[node])
        self.transports.append(transport)
        self.servers[node] = DirectServer(used, Answering(direct, download), transport=transport)
        if listens:
            await self.listen(node)
        started = MessagingNode(node, transport, handler)
        await transport.start(started)
        return started

    async def listen(self, node: NodeId) -> None:
        async def replicate(request: web.Request) -> web.StreamResponse:
            answer = await self.servers[node].serve(
                request.match_info["kind"], await request.read()
            )
            if isinstance(answer.body, bytes):
                return web.Response(
                    status=answer.status, body=answer.body, content_type=answer.content_type
                )
            response = web.StreamResponse(status=answer.status)
            await response.prepare(request)
            async for chunk in answer.body:
                await response.write(chunk)
            await response.write_eof()
            return response

        app = web.Application(client_max_size=64 * 1024 * 1024)
        app.router.add_post("/replicate/{kind}", replicate)
        runner = web.AppRunner(app, shutdown_timeout=0.2)
        await runner.setup()
        port = int(self.urls[node].rsplit(":", 1)[1])
        await web.TCPSite(runner, "127.0.0.1", port).start()
        self.runners[node] = runner

    async def stop(self) -> None:
        await asyncio.gather(*(transport.stop() for transport in self.transports))
        for peers in self.peers.values():
            await peers.stop()
        for runner in self.runners.values():
            await runner.cleanup()

    def received(self, node: NodeId) -> Codec:
        return self.servers[node]._codec


@asynccontextmanager
async def direct_cluster() -> AsyncIterator[DirectCluster]:
    """Yields a cluster whose message timeouts never expire during a test. So a slow machine cannot
    change a test's result, and a test that depends on a timeout always fails."""
    ports = free_ports(len(MEMBERS))
    cluster = DirectCluster(
        urls={node: f"http://127.0.0.1:{port}" for node, port in zip(MEMBERS, ports, strict=True)}
    )
    with patch.multiple("broker.direct", HOLD_S=2 * PATIENCE_S, SEND_TIMEOUT_S=3 * PATIENCE_S):
        try:
            yield cluster
        finally:
            await cluster.stop()


# ---------------------------------------------------------------- rabbitmq


@dataclass
class AmqpCluster:
    broker: Broker
    queue_type: QueueType = "classic"
    name: str = "rabbitmq"
    transports: list[AmqpTransport] = field(default_factory=list)
    codecs: dict[NodeId, Codec] = field(default_factory=dict)

    async def start(
        self,
        node: NodeId,
        handler: Handler = yes,
        *,
        its_codec: Codec | None = None,
        inspect_length: int = 1000,
        url: str | None = None,
        timeout_s: float = PATIENCE_S,
    ) -> MessagingNode:
        """Starts a node's transport. ``url`` overrides the broker's URL for this node's user."""
        used = its_codec or codec(node)
        self.codecs[node] = used
        transport = AmqpTransport(
            used,
            url=url or self.broker.url(node),
            members=MEMBERS,
            inspect_length=inspect_length,
            queue_type=self.queue_type,
        )
        self.transports.append(transport)
        started = MessagingNode(node, transport, handler)
        await transport.start(started)
        await until(lambda: transport.up, timeout_s, 0.02)
        return started

    async def stop(self) -> None:
        await asyncio.gather(*(transport.stop() for transport in self.transports))

    def received(self, node: NodeId) -> Codec:
        return self.codecs[node]


@asynccontextmanager
async def amqp_cluster(
    broker: Broker, queue_type: QueueType = "classic"
) -> AsyncIterator[AmqpCluster]:
    await asyncio.to_thread(broker.purge, queue_type)
    cluster = AmqpCluster(broker, queue_type)
    try:
        yield cluster
    finally:
        await cluster.stop()


async def seen(
    broker: Broker, queue: str, enough: Callable[[list[dict[str, Any]]], bool]
) -> list[dict[str, Any]]:
    """Polls a queue until ``enough(messages)`` is true, and returns the messages. Copies, dead
    letters and requeued messages appear shortly after the broker has delivered the original."""
    loop = asyncio.get_running_loop()
    end = loop.time() + PATIENCE_S
    while True:
        found = await asyncio.to_thread(broker.look, queue)
        if enough(found):
            break
        assert loop.time() < end, (
            f"not within {PATIENCE_S} s, in {queue}: {[each['routing_key'] for each in found]}"
        )
        await asyncio.sleep(0.1)
    return found
