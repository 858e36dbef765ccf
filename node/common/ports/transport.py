"""Messages between nodes: protocol messages over a transport, and queries over direct HTTP."""

from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

from node.common.ports.stored import Stored
from node.protocol.messages import AnyDownload, Message
from node.protocol.model.ids import NodeId
from node.protocol.wire import DirectReply, DirectRequest


@dataclass(frozen=True, slots=True)
class TaggedMessage:
    """One message with its ID. An envelope contains one or more messages."""

    id: str
    """For a request, an ID that is unique per sender.
    For a reply, the ID of the request being answered."""
    message: Message


class MessageSink(Protocol):
    """Where a transport delivers messages. Both methods return at once and do not raise."""

    def deliver(self, sender: NodeId, messages: Sequence[TaggedMessage]) -> None:
        """Delivers verified messages. They may arrive late, more than once, and out of order."""
        ...

    def undeliverable(self, to: NodeId, reason: str, after_s: float = 0.0) -> None:
        """Reports that messages to this peer did not arrive.
        They were sent ``after_s`` seconds ago."""
        ...


class Transport(Protocol):
    """Carries claims, prepares, aborts, commits and their replies, over RabbitMQ or direct HTTP.
    Any envelope may be lost."""

    name: str
    """The display name: ``rabbitmq`` or ``direct``."""

    @property
    def up(self) -> bool:
        """Whether messages that are sent now have a chance to arrive."""
        ...

    async def turned(self) -> None:
        """Waits until ``up`` may have changed since the last call.
        Only one task calls this method."""
        ...

    @property
    def detail(self) -> str:
        """A one-line status with the broker's address and, if the transport is down, the reason."""
        ...

    async def start(self, sink: MessageSink) -> None:
        """Starts serving and connecting.
        It returns without waiting for the broker, and keeps reconnecting forever."""
        ...

    async def stop(self) -> None:
        """Disconnects, and stops all tasks."""
        ...

    async def renew_copies(self, *, empty: bool) -> None:
        """Renews the message copies that the broker keeps for inspection (K3). With ``empty``, all
        copies are removed. The broker then keeps no copies for a node until that node calls this
        method.

        Raises:
            PeerUnreachable: the copies were not renewed.
        """
        ...

    def post(self, to: NodeId, messages: Sequence[TaggedMessage]) -> None:
        """Send these requests, or these replies, in as few envelopes as possible. Returns at once.
        A message that is too large to be sent is logged and left out.

        Raises:
            PeerUnreachable: some or all of the messages were not sent.
        """
        ...


class Respondent(Protocol):
    """Answers peers' requests over direct HTTP."""

    async def on_question(self, sender: NodeId, message: DirectRequest, /) -> DirectReply:
        """Answers any request except a download.
        All state reported in the reply is durable before this method returns."""
        ...

    async def on_download(
        self, sender: NodeId, message: AnyDownload, /
    ) -> AsyncIterator[bytes | Stored] | None:
        """The requested bytes, or ``None`` if this node does not have them."""
        ...

    async def on_voucher(self, voucher: bytes, /) -> bytes | None:
        """Handles a voucher, which any client can send.
        Returns ``None`` unless this node signed the voucher (I6)."""
        ...


VOUCHER = "voucher"
"""The last segment of the URL path at which a node accepts vouchers."""
VOUCHER_BYTES_MAX = 32 * 1024

TOGETHER_MAX = 64

Answers = Mapping[DirectRequest[Any], DirectReply]


class Direct(Protocol):
    """Direct HTTP requests to peers.
    Queries, requests to stage packs, and downloads never use the broker."""

    async def request(self, to: NodeId, message: DirectRequest, *, timeout_s: float) -> DirectReply:
        """Raises ``PeerUnreachable`` or ``NoAnswer``."""
        ...

    async def query_batch(
        self, to: NodeId, queries: Collection[DirectRequest[Any]], *, timeout_s: float
    ) -> Answers:
        """Like ``request``, for up to ``TOGETHER_MAX`` queries of one kind.
        The peer may leave out any of them."""
        ...

    def download(self, to: NodeId, message: AnyDownload, *, stall_s: float) -> AsyncIterator[bytes]:
        """Streams the bytes starting at ``message.offset``.
        Raises ``TransportError`` if nothing arrives for ``stall_s``."""
        ...

    async def stop(self) -> None: ...


@dataclass(frozen=True, slots=True)
class DirectAnswer:
    """The response to ``POST /replicate/{kind}``: a signed envelope, a stream of pack bytes, or a
    refusal."""

    status: int
    body: bytes | AsyncIterator[bytes | Stored]
    content_type: str = "application/json"
    retry_after_s: int | None = None
    """For a 503, the seconds after which to retry."""


class DirectEndpoint(Protocol):
    """The server side of direct HTTP. ``api/replicate.py`` passes it the requests that arrive on
    the node's single port."""

    async def serve(self, kind: str, body: bytes) -> DirectAnswer:
        """``kind`` is the last part of the path.
        Never raises; a bad envelope is refused and counted."""
        ...
