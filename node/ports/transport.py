"""Messages between nodes: those of the protocol over a transport, and questions over direct HTTP."""

from collections.abc import AsyncIterator, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from node.protocol.ids import NodeId
from node.protocol.messages import AnyDownload, DirectReply, DirectRequest, Message, Query


@dataclass(frozen=True, slots=True)
class TaggedMessage:
    """One message. An envelope holds one or several."""

    id: str
    """Of a request: no other message of its sender has it. A reply has the id of the request that it answers."""
    message: Message


class Mailbox(Protocol):
    """Where a transport delivers messages. Both methods return at once and do not raise."""

    def deliver(self, sender: NodeId, messages: Sequence[TaggedMessage]) -> None:
        """Verified messages. They may arrive late, more than once, and out of order."""
        ...

    def undeliverable(self, to: NodeId, reason: str, after_s: float = 0.0) -> None:
        """Messages to this peer did not arrive. They were sent ``after_s`` ago."""
        ...


class Transport(Protocol):
    """Claim, prepare, abort, commit and their replies: through RabbitMQ or direct HTTP. Any envelope may be lost."""

    name: str
    """``rabbitmq`` or ``direct``, for people."""

    @property
    def up(self) -> bool:
        """Whether messages that are sent now have a chance to arrive."""
        ...

    async def turned(self) -> None:
        """Returns when ``up`` may have changed since the last call. One task waits for it."""
        ...

    @property
    def detail(self) -> str:
        """One line for people: where the broker is, why it is not up."""
        ...

    async def start(self, mailbox: Mailbox) -> None:
        """Begin to serve and to connect; returns before a broker is reached, and reconnects forever."""
        ...

    async def stop(self) -> None:
        """Disconnect, end every task."""
        ...

    async def renew_copies(self, *, empty: bool) -> None:
        """K3: the broker keeps copies of messages for people. ``empty`` removes them all. It then copies no more for a node
        until that node calls this.

        Raises:
            PeerUnreachable: it was not done.
        """
        ...

    def post(self, to: NodeId, messages: Sequence[TaggedMessage]) -> None:
        """Send these requests, or these replies, in as few envelopes as possible. Returns at once. A message that is too large
        to be sent is logged and left out.

        Raises:
            PeerUnreachable: nothing was sent, or not all of it.
        """
        ...


class Respondent(Protocol):
    """Answers what peers ask by direct HTTP."""

    async def on_question(self, sender: NodeId, message: DirectRequest, /) -> DirectReply:
        """All but downloads. What it promises is durable when it returns."""
        ...

    async def on_download(self, sender: NodeId, message: AnyDownload, /) -> AsyncIterator[bytes] | None:
        """The requested bytes, or ``None`` if this node does not have them."""
        ...

    async def on_voucher(self, voucher: bytes, /) -> bytes | None:
        """Any client can send one. The answer is ``None`` unless this node has signed it (I6)."""
        ...


VOUCHER = "voucher"
"""The last part of the path at which a node takes vouchers."""
VOUCHER_BYTES_MAX = 32 * 1024

TOGETHER_MAX = 64

Answers = Mapping[Query, DirectReply]


class Direct(Protocol):
    """Questions, staging and packs: over direct HTTP, whatever the transport is."""

    async def ask(self, to: NodeId, message: DirectRequest, *, timeout_s: float) -> DirectReply:
        """Raises ``PeerUnreachable`` or ``NoAnswer``."""
        ...

    async def ask_together(self, to: NodeId, queries: Collection[Query], *, timeout_s: float) -> Answers:
        """Like ``ask``, for up to ``TOGETHER_MAX`` queries in one request. The peer may leave out any of them."""
        ...

    def download(self, to: NodeId, message: AnyDownload, *, stall_s: float) -> AsyncIterator[bytes]:
        """The bytes from ``message.offset`` on; raises ``TransportError`` if nothing arrives for ``stall_s``."""
        ...

    async def stop(self) -> None: ...


@dataclass(frozen=True, slots=True)
class DirectAnswer:
    """What ``POST /replicate/{kind}`` answers: a signed envelope, a stream of pack bytes, or a refusal."""

    status: int
    body: bytes | AsyncIterator[bytes]
    content_type: str = "application/json"
    retry_after_s: int | None = None
    """With a 503: when to ask again."""


class DirectEndpoint(Protocol):
    """The serving half of direct HTTP, behind the one port of the front end (``api/replicate.py`` calls it)."""

    async def serve(self, kind: str, body: bytes) -> DirectAnswer:
        """``kind`` is the last part of the path. Never raises; a bad envelope is a refusal, and counted."""
        ...
