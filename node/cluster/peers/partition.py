"""Simulates a network partition for drills: this node temporarily exchanges nothing with its peers,
but still serves clients.

For staging only, and only if the setting ``drills`` allows it (``api/rest/operations/drills.py`` is
the switch). A gate drops messages in both directions. Queries wait at the gate, like packets on a
broken link. A query that times out gets no answer, and queries that are still waiting when the gate
opens are delivered late. The gate opens by itself after ``ISOLATION_S_MAX`` at most, even if the
client that closed it is gone.

The broker and clients stay reachable: only the link between the nodes is cut.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import aclosing
from typing import Any

import structlog

from node.common.ports.errors import NoAnswer
from node.common.ports.transport import (
    Answers,
    Direct,
    DirectAnswer,
    DirectEndpoint,
    MessageSink,
    TaggedMessage,
    Transport,
)
from node.protocol.messages import AnyDownload
from node.protocol.model.ids import NodeId
from node.protocol.wire import DirectReply, DirectRequest

log = structlog.get_logger()

ISOLATION_S_MAX = 60.0


class Isolation:
    """The gate that cuts this node off from its peers.
    It belongs to one event loop, and is initially open."""

    def __init__(self) -> None:
        self._open = asyncio.Event()
        self._open.set()
        self._until = 0.0
        self._timer: asyncio.TimerHandle | None = None

    @property
    def open(self) -> bool:
        return self._open.is_set()

    @property
    def left_s(self) -> float:
        """How much longer the gate stays closed, or 0 if it is open."""
        return 0.0 if self.open else max(0.0, self._until - asyncio.get_running_loop().time())

    def begin(self, seconds: float) -> None:
        """Isolates this node for up to ``ISOLATION_S_MAX`` from now.
        A later call replaces the end time."""
        loop = asyncio.get_running_loop()
        wanted_s = min(seconds, ISOLATION_S_MAX)
        self._stop_timer()
        self._open.clear()
        self._until = loop.time() + wanted_s
        self._timer = loop.call_later(wanted_s, self.end)
        log.warning("cut off for a drill", seconds=wanted_s)

    def end(self) -> None:
        """Opens the gate. It is safe to call repeatedly."""
        self._stop_timer()
        if not self._open.is_set():
            self._open.set()
            log.warning("no longer cut off")

    async def passed(self) -> None:
        """Returns when the gate is open."""
        await self._open.wait()

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


class GatedTransport:
    """Implements ``ports.Transport``: drops messages while the gate is closed."""

    def __init__(self, inner: Transport, gate: Isolation) -> None:
        self.name = inner.name
        self._inner = inner
        self._gate = gate

    @property
    def up(self) -> bool:
        return self._inner.up

    async def turned(self) -> None:
        await self._inner.turned()

    @property
    def detail(self) -> str:
        return self._inner.detail

    async def start(self, sink: MessageSink) -> None:
        await self._inner.start(_GatedMessageSink(sink, self._gate))

    async def stop(self) -> None:
        await self._inner.stop()

    async def renew_copies(self, *, empty: bool) -> None:
        await self._inner.renew_copies(empty=empty)

    def post(self, to: NodeId, messages: Sequence[TaggedMessage]) -> None:
        if self._gate.open:
            self._inner.post(to, messages)


class _GatedMessageSink:
    """Implements ``ports.MessageSink``: drops incoming messages while the gate is closed."""

    def __init__(self, inner: MessageSink, gate: Isolation) -> None:
        self._inner = inner
        self._gate = gate

    def deliver(self, sender: NodeId, messages: Sequence[TaggedMessage]) -> None:
        if self._gate.open:
            self._inner.deliver(sender, messages)

    def undeliverable(self, to: NodeId, reason: str, after_s: float = 0.0) -> None:
        self._inner.undeliverable(to, reason, after_s)


class GatedPeers:
    """Implements ``ports.Direct``: holds outgoing requests and their answers while the gate is
    closed."""

    def __init__(self, inner: Direct, gate: Isolation) -> None:
        self._inner = inner
        self._gate = gate

    async def request(self, to: NodeId, message: DirectRequest, *, timeout_s: float) -> DirectReply:
        return await self._gated(
            to, timeout_s, lambda: self._inner.request(to, message, timeout_s=timeout_s)
        )

    async def query_batch(
        self, to: NodeId, queries: Collection[DirectRequest[Any]], *, timeout_s: float
    ) -> Answers:
        return await self._gated(
            to, timeout_s, lambda: self._inner.query_batch(to, queries, timeout_s=timeout_s)
        )

    async def _gated[T](self, to: NodeId, timeout_s: float, ask: Callable[[], Awaitable[T]]) -> T:
        try:
            async with asyncio.timeout(timeout_s):
                await self._gate.passed()
                reply = await ask()
                await self._gate.passed()
                return reply
        except TimeoutError as error:
            raise NoAnswer(f"no answer from {to} within {timeout_s:.1f} s") from error

    async def download(
        self, to: NodeId, message: AnyDownload, *, stall_s: float
    ) -> AsyncIterator[bytes]:
        await self._within(stall_s, to)
        chunks = self._inner.download(to, message, stall_s=stall_s)
        async with aclosing(chunks):  # type: ignore[type-var]
            async for chunk in chunks:
                await self._within(stall_s, to)
                yield chunk

    async def stop(self) -> None:
        await self._inner.stop()

    async def _within(self, stall_s: float, to: NodeId) -> None:
        try:
            async with asyncio.timeout(stall_s):
                await self._gate.passed()
        except TimeoutError as error:
            raise NoAnswer(f"nothing came from {to} for {stall_s:.1f} s") from error


class GatedEndpoint:
    """Implements ``ports.DirectEndpoint``: holds incoming requests and their answers while the gate
    is closed."""

    def __init__(self, inner: DirectEndpoint, gate: Isolation) -> None:
        self._inner = inner
        self._gate = gate

    async def serve(self, kind: str, body: bytes) -> DirectAnswer:
        await self._gate.passed()
        answer = await self._inner.serve(kind, body)
        await self._gate.passed()
        return answer
