"""The client half of direct HTTP, which sends envelopes by ``POST {url}/replicate/{kind}``.

``HttpPeers`` always carries queries, staging requests and packs. The response body is the reply's
envelope. If no broker is working, ``DirectTransport`` sends the protocol's messages over HTTP too.
The server half is ``direct_server.py``, which shares the front end's port.

Every message is idempotent, so it is resent once, on a new connection, if its connection is lost.
A request's timeout counts only the time in which neither it nor its answer is moving.
"""

import asyncio
import logging
from collections import defaultdict, deque
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import aclosing
from functools import cache, partial
from ssl import SSLContext
from typing import Any, cast

from broker.codec import MESSAGES_BYTES_MAX, Codec, EnvelopeRefused, Opened, Sealed
from broker.http_peer import SMALL_BYTES, Dropped, HttpPeer
from broker.kinds import BY_MESSAGE, BY_WORD, HEADER_BYTES_MAX, REQUEST_BYTES_MAX, REQUESTS
from node.cluster.peers.retry_budget import RetryBudget
from node.common.crypto.peer_tls import PeerTls
from node.common.net.connection_watch import LATER_S
from node.common.net.dialer import Dialer
from node.common.net.tls import peer_context, unverified_context
from node.common.ports.errors import NoAnswer, PeerUnreachable, TransportError
from node.common.ports.transport import (
    VOUCHER,
    VOUCHER_BYTES_MAX,
    Answers,
    MessageSink,
    TaggedMessage,
)
from node.common.tasks import cancel_all
from node.protocol.messages import (
    AnyDownload,
    Commit,
    LinkProbe,
    LinkReport,
    Message,
    Prepare,
)
from node.protocol.model.ids import NodeId
from node.protocol.model.reasons import reworded
from node.protocol.wire import DirectReply, DirectRequest

OUTSTANDING_MAX = 4096
TRANSFER_S_MAX = 600.0
"""How long progress may prolong a request. The largest page takes 200 s at 2 Mbit/s."""
HOLD_S = 1.0
"""How long a response is held open, so that it can carry messages (usually the reply) back to the
requesting peer."""
HELD_MAX = 8
"""How many responses to one peer may wait for outgoing messages.
A higher limit would leave no connections for queries."""
SEND_TIMEOUT_S = HOLD_S + 2.0
LARGE_SEND_TIMEOUT_S = HOLD_S + LATER_S
"""Lets TCP resume a large envelope after a short outage."""
STOP_S = 0.5
"""How long a stopping node continues to send pending messages, usually its last votes."""

_log = logging.getLogger(__name__)


class HttpPeers:
    """Implements ``ports.Direct``: sends requests to peers by direct HTTP."""

    def __init__(
        self,
        codec: Codec,
        urls: Mapping[NodeId, str],
        budget: RetryBudget | None = None,
        mutual: PeerTls | None = None,
        dialer: Dialer | None = None,
    ) -> None:
        """``urls`` maps members to URLs; this node's URL is ignored. Connects on first use.
        ``budget`` limits retries."""
        self._budget = budget
        self._dialer = dialer or Dialer()
        self.codec = codec
        self._mutual = mutual
        self._by_authorities = cache(peer_context)
        self._urls: dict[NodeId, str] = {}
        self._connections: dict[NodeId, HttpPeer] = {}
        self._closing: set[asyncio.Task[None]] = set()
        self.set_urls(urls)
        self._outstanding = 0
        self._stopped = False

    def __repr__(self) -> str:
        return (
            f"<HttpPeers of {self.codec.me}: {', '.join(self._urls)}; {self._outstanding} waiting>"
        )

    @property
    def peers(self) -> tuple[NodeId, ...]:
        return tuple(self._urls)

    def tls(self, peer: NodeId) -> SSLContext:
        """Returns the TLS context for the next ``https://`` connection to ``peer``."""
        return self._mutual.client(peer) if self._mutual else self._by_authorities()

    def set_urls(self, urls: Mapping[NodeId, str]) -> None:
        """Replaces the peers' URLs.
        Closes the connections to peers that were removed or have a new URL."""
        before = self._urls
        self._urls = {node: url.rstrip("/") for node, url in urls.items() if node != self.codec.me}
        for node, _ in before.items() - self._urls.items():
            connection = self._connections.pop(node)
            task = asyncio.create_task(connection.aclose())
            self._closing.add(task)
            task.add_done_callback(self._closing.discard)
        for node, url in self._urls.items() - before.items():
            self._connections[node] = HttpPeer(node, url, partial(self.tls, node), self._dialer)

    async def request(self, to: NodeId, message: DirectRequest, *, timeout_s: float) -> DirectReply:
        sealed = self._seal(to, message)
        send = self._send_probe if isinstance(message, LinkProbe) else self._send_request
        data = await send(sealed, timeout_s)
        replies = self._open(sealed, data)
        return replies[sealed.messages[0].id]

    async def query_batch(
        self, to: NodeId, queries: Collection[DirectRequest[Any]], *, timeout_s: float
    ) -> Answers:
        if to not in self._urls:
            raise PeerUnreachable(f"{to} is not a peer")
        asked = {self.codec.origins.next_id(): query for query in queries}
        messages = [TaggedMessage(number, query) for number, query in asked.items()]
        sealed = next(self.codec.seal_all(to, messages), None)
        data = await self._send_request(sealed, timeout_s) if sealed else b""
        if not sealed or not data:
            return {}
        replies = self._open(sealed, data)
        return {asked[number]: reply for number, reply in replies.items()}

    def _send_request(self, sealed: Sealed, timeout_s: float) -> Awaitable[bytes]:
        kind = sealed.kind
        (answer,) = kind.answers
        answer_bytes_max = BY_WORD[answer].bytes_max
        if len(sealed.messages) > 1:
            answer_bytes_max = MESSAGES_BYTES_MAX
        return self.exchange(sealed, kind.word, answer_bytes_max, timeout_s)

    async def _send_probe(self, sealed: Sealed, timeout_s: float) -> bytes:
        """A probe is a measurement, so it is neither repeated nor given more time."""
        peer = self._connected(sealed.receiver)
        answer_bytes_max = BY_MESSAGE[LinkReport].bytes_max + HEADER_BYTES_MAX
        try:
            async with asyncio.timeout(timeout_s):
                return await peer.post(sealed.kind.word, sealed.data, answer_bytes_max)
        except TimeoutError as error:
            raise NoAnswer(f"no answer from {sealed.receiver} within {timeout_s:.1f} s") from error

    async def exchange(
        self, sealed: Sealed, word: str, answer_bytes_max: int, timeout_s: float
    ) -> bytes:
        """Sends one envelope, and returns the response body.
        Raises ``PeerUnreachable`` or ``NoAnswer``."""
        if self._stopped:
            raise PeerUnreachable("this node is stopping")
        if self._outstanding >= OUTSTANDING_MAX:
            raise PeerUnreachable("transport overloaded")
        clock = asyncio.get_running_loop().time
        began_at = clock()

        def prolong() -> None:
            if not deadline.expired():
                deadline.reschedule(min(clock(), began_at + TRANSFER_S_MAX) + timeout_s)

        self._outstanding += 1
        try:
            async with asyncio.timeout(timeout_s) as deadline:
                return await self._post(sealed, word, answer_bytes_max + HEADER_BYTES_MAX, prolong)
        except TimeoutError as error:
            if sealed.receiver in self._connections:
                # A connection that has worked since then stays, so overload causes few handshakes.
                self._connections[sealed.receiver].doubt(idle_since=began_at)
            raise NoAnswer(f"no answer from {sealed.receiver} within {timeout_s:.1f} s") from error
        finally:
            self._outstanding -= 1

    async def show_voucher(self, to: NodeId, voucher: bytes) -> bytes:
        """Implements ``ports.ShowVoucher``.
        Skips TLS verification, as the voucher and the reply are signed and not secret."""
        if to not in self._urls or self._stopped:
            raise PeerUnreachable(f"{to} is not a peer")
        async with aclosing(HttpPeer(to, self._urls[to], unverified_context, self._dialer)) as peer:
            return await peer.post(VOUCHER, voucher, VOUCHER_BYTES_MAX)

    async def download(
        self, to: NodeId, message: AnyDownload, *, stall_s: float
    ) -> AsyncIterator[bytes]:
        sealed = self._seal(to, message)
        wanted = message.size_bytes - message.offset
        chunks = self._connections[to].download(sealed.kind.word, sealed.data, stall_s)
        async with aclosing(chunks):
            async for chunk in chunks:
                wanted -= len(chunk)
                if wanted < 0:
                    raise NoAnswer(f"{to} sent more bytes of {message.name} than expected")
                yield chunk
        if wanted:
            raise NoAnswer(f"{to} sent a truncated {message.name}: {wanted} bytes are missing")

    async def stop(self) -> None:
        self._stopped = True
        closes = [peer.aclose() for peer in self._connections.values()]
        await asyncio.shield(asyncio.gather(*self._closing, *closes))

    # ------------------------------------------------------------ one request

    def _seal(self, to: NodeId, message: Message) -> Sealed:
        if to not in self._urls:
            raise PeerUnreachable(f"{to} is not a peer")
        try:
            return self.codec.seal(to, TaggedMessage(self.codec.origins.next_id(), message))
        except EnvelopeRefused as refusal:
            raise PeerUnreachable(str(refusal)) from refusal

    async def _post(
        self, sealed: Sealed, word: str, answer_bytes_max: int, on_progress: Callable[[], None]
    ) -> bytes:
        def post(*, retry: bool) -> Awaitable[bytes]:
            return self._connected(sealed.receiver).post(
                word, sealed.data, answer_bytes_max, retry=retry, on_progress=on_progress
            )

        try:
            return await post(retry=False)
        except Dropped:
            # Most likely the peer was just closing the connection, or a firewall has forgotten it.
            if self._budget is not None and not self._budget.try_spend():
                raise
        try:
            return await post(retry=True)
        except (Dropped, PeerUnreachable) as error:
            # Even though the retry failed, the peer may have received the first request.
            reason = f"the connection to {sealed.receiver} was lost, and the retry failed: {error}"
            wrong_version = isinstance(error, PeerUnreachable) and error.wrong_version
            raise NoAnswer(reworded(error.sentence, reason), wrong_version=wrong_version) from error

    def _connected(self, to: NodeId) -> HttpPeer:
        if to not in self._connections:
            raise PeerUnreachable(f"{to} is not a peer")
        return self._connections[to]

    def _open(self, sealed: Sealed, data: bytes) -> dict[str, DirectReply]:
        """Returns the replies by id.
        Raises ``NoAnswer`` if the envelope is refused or does not match the request."""
        try:
            opened = self.codec.open(data)
        except EnvelopeRefused as refusal:
            raise NoAnswer(
                f"the answer of {sealed.receiver} was refused: {refusal}",
                wrong_version=refusal.reason == "wrong version",
            ) from refusal
        wrong = _mismatch(sealed, opened)
        if wrong:
            self.codec.refused["wrong answer"] += 1
            raise NoAnswer(f"the answer of {sealed.receiver} was refused: {wrong}")
        return {tagged.id: cast(DirectReply, tagged.message) for tagged in opened.messages}


class DirectTransport:
    """Implements ``ports.Transport`` without a broker.

    One request carries messages in both directions. The receiver delays its response briefly, and
    puts its next envelope in it. So a vote needs no separate request, and can reach a peer that
    this node cannot connect to.

    If the peer has disconnected, the messages in a response are lost without an error. Commits are
    never resent, so they are never put in a response."""

    name = "direct"

    def __init__(self, codec: Codec, peers: HttpPeers) -> None:
        self._codec = codec
        self._peers = peers
        self._sink: MessageSink | None = None
        self._turned = asyncio.Event()
        self._sending: set[asyncio.Task[None]] = set()
        self._held: dict[NodeId, deque[asyncio.Future[bytes]]] = defaultdict(deque)
        """The open responses to each peer, oldest first.
        Each response waits for an outgoing message."""
        self._large: dict[asyncio.Task[None], Sealed] = {}
        """The large envelopes that are being sent."""

    def __repr__(self) -> str:
        return f"<DirectTransport {self._codec.me}: {self.detail}>"

    @property
    def up(self) -> bool:
        return self._sink is not None

    async def turned(self) -> None:
        await self._turned.wait()
        self._turned.clear()

    @property
    def detail(self) -> str:
        return f"HTTP to {', '.join(self._peers.peers) or 'no peer'}" if self.up else "stopped"

    async def start(self, sink: MessageSink) -> None:
        self._sink = sink
        self._turned.set()

    async def stop(self) -> None:
        """Leaves the connections open: their owner, ``HttpPeers``, outlives this transport."""
        self._sink = None
        self._turned.set()
        for held in self._held.values():
            while held:
                held.popleft().set_result(b"")
        if self._sending:
            await asyncio.wait(self._sending, timeout=STOP_S)
        await cancel_all(self._sending)

    async def renew_copies(self, *, empty: bool) -> None:
        """Does nothing, because this transport keeps no copies of messages."""

    def post(self, to: NodeId, messages: Sequence[TaggedMessage]) -> None:
        if not self.up:
            raise PeerUnreachable("stopped")
        if to not in self._peers.peers:
            raise PeerUnreachable(f"{to} is not a peer")
        if len(self._sending) >= OUTSTANDING_MAX:
            raise PeerUnreachable("transport overloaded")
        messages = [tagged for tagged in messages if not self._is_in_transit(to, tagged.message)]
        for sealed in self._codec.seal_all(to, messages):
            held = self._held[to]
            if held and not any(isinstance(tagged.message, Commit) for tagged in sealed.messages):
                held.popleft().set_result(sealed.data)
            else:
                task = asyncio.create_task(self._send(sealed))
                self._sending.add(task)
                task.add_done_callback(self._sending.discard)
                if len(sealed.data) > SMALL_BYTES:
                    self._large[task] = sealed
                    task.add_done_callback(self._large.pop)

    def _is_in_transit(self, to: NodeId, message: Message) -> bool:
        """Whether this repeats a large prepare that is still being sent. A second copy would only
        slow down the first."""
        return isinstance(message, Prepare) and any(
            tagged.message == message
            for sealed in self._large.values()
            if sealed.receiver == to
            for tagged in sealed.messages
        )

    async def _send(self, sealed: Sealed) -> None:
        loop = asyncio.get_running_loop()
        sent_at = loop.time()
        timeout_s = LARGE_SEND_TIMEOUT_S if len(sealed.data) > SMALL_BYTES else SEND_TIMEOUT_S
        try:
            data = await self._peers.exchange(sealed, REQUESTS, REQUEST_BYTES_MAX, timeout_s)
            opened = self._codec.open(data) if data else None
        except EnvelopeRefused as refusal:
            _log.warning("mail of %s refused: %s", sealed.receiver, refusal)
        except TransportError as error:
            if self._sink is not None:
                self._sink.undeliverable(sealed.receiver, str(error), loop.time() - sent_at)
        else:
            if opened is not None and self._sink is not None:
                self._sink.deliver(opened.sender, opened.messages)

    async def receive(self, opened: Opened) -> bytes:
        """Delivers a peer's messages.
        Returns the next envelope for that peer, or ``b""`` if none is ready in ``HOLD_S``."""
        if self._sink is None:
            raise PeerUnreachable("this node is stopping")
        self._sink.deliver(opened.sender, opened.messages)
        held = self._held[opened.sender]
        if not any(BY_MESSAGE[type(tagged.message)].answers for tagged in opened.messages):
            return b""

        if len(held) == HELD_MAX:
            held.popleft().set_result(b"")
        body: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        held.append(body)
        try:
            await asyncio.wait({body}, timeout=HOLD_S)
        finally:
            if not body.done():
                held.remove(body)
        return body.result() if body.done() else b""


def _mismatch(sealed: Sealed, opened: Opened) -> str:
    """Returns why a reply is invalid: wrong sender, wrong request id, or wrong kind.
    Returns an empty string if it is valid."""
    if opened.sender != sealed.receiver:
        return f"it comes from {opened.sender}"
    asked = {tagged.id for tagged in sealed.messages}
    for tagged in opened.messages:
        if tagged.id not in asked:
            return "it answers another request"
        word = BY_MESSAGE[type(tagged.message)].word
        if word not in sealed.kind.answers:
            return f"a {word} is not a valid answer to a {sealed.kind.word}"
    return ""
