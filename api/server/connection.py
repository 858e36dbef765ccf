"""Serves one client's HTTP/1.1 connection, with strict framing, timeouts and bounded memory.

It subclasses uvicorn's httptools protocol. httptools (llhttp) is faster and stricter than h11: in a
test of 57 malformed messages, h11 accepted Content-Length together with Transfer-Encoding, repeated
Content-Lengths, obs-fold, bare LF and spaces after chunk sizes, all of which llhttp refuses. This
module refuses what llhttp still accepts: other transfer codings before ``chunked``, chunked in
HTTP/1.0, a missing or second Host, HTTP/0.9 and 2.0, and CONNECT (see ``test_connection.py``).

It also closes gaps in uvicorn, which does not limit header bytes, header count, trailers or chunk
extensions, and has no timeout for incomplete headers, a stalled body or a client that does not
read. uvicorn also queues pipelined requests without bound, mixes their responses, and can write a
400 into the middle of a response. This module does not support pipelining: a request that arrives
before the previous one is answered is dropped, and the connection closes after the response. RFC
9112 (9.3.2) allows this behavior, and clients recover from it.

Timeouts are enforced by one pass over all connections (``Connections.expire``, driven by
``server``), not by request timers.

A large body moves in a transfer thread (``node.common.net.bulk``). Its framing and its deadlines
stay here.
"""

import asyncio
import os
import socket
from collections import Counter
from collections.abc import Iterable
from enum import Enum
from typing import Any, override

import httptools
from uvicorn.config import Config as UvicornConfig
from uvicorn.protocols.http.httptools_impl import HttpToolsProtocol, RequestResponseCycle
from uvicorn.server import ServerState

from api.problems import problem, raw_answer
from api.request_log import RequestLog, log_entry_of
from api.server.client_transport import ClientTransport
from api.server.limits import Limits
from api.server.trusted_proxies import TrustedProxies
from api.streams import PASSED_ON, piece_in
from node.common.counts import Load
from node.common.net.bulk.layer import LARGE_BYTES, SMALL_PIECE_BYTES, BulkLayer
from node.common.net.bulk.piece_size import show_unsent_bytes
from node.common.platform.system import TCP_NOTSENT_LOWAT
from node.common.ports.stored import Stored
from node.common.text.hosts import parse_address

UNSENT_BYTES = 64 * 1024
"""Limits the unsent data in a socket's kernel buffer. By default, the kernel buffers up to 4 MB,
and accepts more only after it has sent a third of that. A legitimate client that reads 64 KiB/s
would then appear stalled for 20 s."""

HALF_CLOSED_S = 5.0
"""How long a read goes on after its client has stopped sending. Until the node writes, it cannot
tell a client that has left from one that has only closed its own direction."""

RELAYED = "relayed"
"""Set in a request's ``state`` when this node only forwards the request to another node."""

_PEERS_PATH = "/replicate/"
_FORWARDED = "/replicate/forward/"
_FOR_CLIENTS = (_FORWARDED, "/replicate/delegate")
"""The paths that peers use to pass a client's request to this node."""


class ConnectionPhase(Enum):
    """What a connection waits for."""

    IDLE = "idle"
    """Waiting for the first byte of a request."""
    HEAD = "head"
    """Waiting for the end of the headers."""
    BODY = "body"
    """Waiting for the end of the body."""
    ANSWER = "answer"
    """Waiting for the application's response."""
    DISCARDING = "discarding"
    """Waiting for the client to disconnect. Further input is discarded."""


_BEFORE_BODY = (ConnectionPhase.IDLE, ConnectionPhase.HEAD)
_AFTER_BODY = (ConnectionPhase.ANSWER, ConnectionPhase.DISCARDING)


class Connections:
    """All connections of one server. Decides which are admitted and which have waited too long."""

    def __init__(self, limits: Limits, request_log: RequestLog | None = None) -> None:
        self.limits = limits
        self.forwarding_limits = limits.for_forwarding()
        self.request_log = request_log or RequestLog()
        self.refused = 0
        self.draining = False
        """Whether the node is stopping.
        If so, a client's connection is closed after its next response."""
        self.leaving: set[Connection] = set()
        """Refused connections that stay open until their error response is delivered.
        They do not count toward the limit."""
        self.served: set[Any] = set()
        """uvicorn's own set of connections, minus those in ``leaving``."""
        self.sending = asyncio.Lock()
        """Keeps hundreds of downloads from starving other tasks. Before a download passes a piece
        to its thread, it holds this lock for one iteration of the event loop."""

    def admits(self) -> bool:
        admitted = len(self.served) <= self.limits.connections_max
        if not admitted:
            self.refused += 1
        return admitted

    @property
    def load(self) -> Load:
        return Load(len(self.served), 0, self.limits.connections_max, self.refused)

    def by_side(self, peers_path: str) -> Counter[str]:
        """Counts client and peer connections.
        A peer connection is one whose last request was under ``peers_path``."""
        paths = ((each.scope or {}).get("path", "") for each in self.served)
        return Counter("peers" if path.startswith(peers_path) else "clients" for path in paths)

    @property
    def crowded(self) -> bool:
        return len(self.served) > self.limits.connections_max * self.limits.crowded_share

    def expire(self, now: float) -> None:
        """Closes the connections that are overdue. It is called at least once a second."""
        excess = len(self.served) - self.limits.connections_max * self.limits.crowded_share
        for connection in sorted(self.served, key=lambda each: each.since):
            connection.check(now, crowded=excess > 0)
            if connection.transport.is_closing():
                excess -= 1
        for connection in tuple(self.leaving):
            connection.check(now, crowded=True)

    def release(self, connection: Connection) -> bool:
        """Frees a refused client's slot at once.
        Returns False if too many refused connections are still open."""
        self.served.discard(connection)
        if len(self.leaving) >= self.limits.leaving_max:
            return False
        self.leaving.add(connection)
        return True


class Connection(HttpToolsProtocol):
    """The protocol that uvicorn creates for each accepted socket. See the module's docstring."""

    transport: ClientTransport

    def __init__(
        self,
        config: UvicornConfig,
        server_state: ServerState,
        app_state: dict[str, Any],
        _loop: asyncio.AbstractEventLoop | None = None,
        *,
        connections: Connections,
        proxies: TrustedProxies,
    ) -> None:
        super().__init__(config, server_state, app_state, _loop)
        self._renew_parser()
        self._connections = connections
        self._proxies = proxies
        self.proxy: str | None = None
        """The address at the other end, if it is a trusted proxy.
        The PROXY protocol replaces the socket's address."""
        self._served_app = self.app
        self.app = self._serve
        self._phase = ConnectionPhase.IDLE
        self._since = 0.0
        self._refusal: tuple[str, str] | None = None
        self._begin()

    def _renew_parser(self) -> None:
        """Unlike uvicorn's parser, this one takes data after "Connection: close" for an error."""
        self.parser = httptools.HttpRequestParser(self)

    def _begin(self) -> None:
        """Resets the per-request limits and counters."""
        self._limits = self._connections.limits
        self._chunks: list[bytes] = []
        self._head_bytes = 0
        self._wire_bytes = 0
        self._body_bytes = 0
        self._unparsed_bytes = 0
        """How much is left of a large body with a Content-Length, which bypasses the parser."""
        self._answer_bytes = 0
        self._window_bytes = 0
        self._waited_s = 0.0
        self._waiting_since: float | None = None

    def _enter(self, phase: ConnectionPhase) -> None:
        self._phase = phase
        self._since = self.loop.time()
        self.transport.expects_input = phase is not ConnectionPhase.ANSWER

    # ------------------------------------------------------------ the socket's events

    @override
    def connection_made(self, transport: BulkLayer) -> None:  # type: ignore[override]
        # asyncio sets this option only on sockets created with IPPROTO_TCP, which
        # socket.create_server omits. Without it, every response that takes two writes waits 40 ms
        # for the client's delayed acknowledgement.
        connected = transport.get_extra_info("socket")
        connected.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connected.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, UNSENT_BYTES)

        self._bulk = transport
        super().connection_made(ClientTransport(transport, self.loop, self._limits))
        if self.client is not None:  # a socket that was reset at once has no address
            self.set_client(str(parse_address(self.client[0])))
        self._connections.served = self.connections
        self._enter(ConnectionPhase.IDLE)
        if not self._connections.admits():
            most = self._limits.connections_max
            self._refuse(
                "busy",
                f"This node has reached its connection limit of {most}; try again later, "
                "or ask another node.",
            )

    def set_client(self, address: str) -> None:
        self.client = (address, 0)
        self.proxy = address if address in self._proxies else None

    @override
    def connection_lost(self, exc: Exception | None) -> None:
        self._connections.leaving.discard(self)
        self._phase = ConnectionPhase.DISCARDING
        super().connection_lost(exc)

    @override
    def data_received(self, data: bytes) -> None:  # type: ignore[override]
        if self._phase is ConnectionPhase.DISCARDING:
            self.transport.drop(len(data))
            return
        self._unset_keepalive_if_required()
        try:
            self._feed(data)
        except httptools.HttpParserUpgrade:
            # Upgrades are ignored (RFC 9110, 7.8). Further data may be in the new protocol, so this
            # is the last request.
            self._ignore_further_input()
        except httptools.HttpParserError as error:
            self._on_parse_error(error)

    @override
    def eof_received(self) -> bool | None:  # type: ignore[override]
        """Keeps a half-closed connection open to send the response, unless the request is
        incomplete, or is a read by a browser or a peer. Those never half-close, so they have
        left."""
        self.transport.end_of_input()
        if self._phase is not ConnectionPhase.ANSWER:
            return None
        scope = self.cycle.scope
        if scope["method"] == "GET":
            if _accepts_html(scope) or scope["path"].startswith(_FORWARDED):
                return None
            self.loop.call_later(HALF_CLOSED_S, self._close_if_unanswered)
        self.cycle.keep_alive = False
        return True

    def _close_if_unanswered(self) -> None:
        if not self.cycle.response_started and not self.transport.is_closing():
            self.transport.close()

    @override
    def resume_writing(self) -> None:
        super().resume_writing()
        self.transport.restart_pace()

    # ------------------------------------------------------------ reading a request

    def _feed(self, data: bytes) -> None:
        """Feeds the parser.
        While headers are being read, the parser gets no more bytes than the header limit allows."""
        # This is a loop because the limit rises once the URL shows a forwarded request.
        while data and self._phase in _BEFORE_BODY:
            room = self._limits.header_bytes_max - self._head_bytes
            piece = data[:room]
            data = data[room:]
            self._head_bytes += len(piece)
            self.parser.feed_data(piece)
            self._pass_body()
            if self._phase in _BEFORE_BODY and self._head_bytes >= self._limits.header_bytes_max:
                self._refuse(
                    "headers-too-large",
                    f"Headers may be at most {self._limits.header_bytes_max} bytes long.",
                )
        if self._unparsed_bytes and self._phase is ConnectionPhase.BODY:
            data = self._bypass_parser(data)
        if not data or self._phase is ConnectionPhase.DISCARDING:
            return

        self._wire_bytes += len(data)
        self.parser.feed_data(data)
        self._pass_body()
        wire_bytes_max = self._limits.chunk_overhead_max + 16 * self._body_bytes
        if self._phase is ConnectionPhase.BODY and self._wire_bytes > wire_bytes_max:
            self._refuse(
                "bad-framing",
                "Chunk sizes, extensions and trailers take more room than the body itself.",
            )
        if self._phase is ConnectionPhase.BODY and self._bulk.lent:
            length = dict(self.headers).get(b"content-length")
            if length is not None:
                # The parser has validated it, but allows more leading zeros than ``int`` does.
                self._unparsed_bytes = int(length.lstrip(b"0")) - self._body_bytes

    def _bypass_parser(self, data: bytes) -> bytes:
        """Passes on a body that the parser would only copy. Returns the data after its end."""
        body = data[: self._unparsed_bytes]
        self._unparsed_bytes -= len(body)
        self.on_body(body)
        self._pass_body()
        if not self._unparsed_bytes:
            self.on_message_complete()
            self._renew_parser()  # the old one still waits for the body
        return data[len(body) :]

    @override
    def on_message_begin(self) -> None:
        if self._phase is not ConnectionPhase.IDLE:
            raise ValueError("a request arrived before the previous one was answered")
        super().on_message_begin()
        self._enter(ConnectionPhase.HEAD)

    @override
    def on_url(self, url: bytes) -> None:
        super().on_url(url)
        if self.url.startswith(_FORWARDED.encode()):
            self._limits = self._connections.forwarding_limits
        if len(self.url) > self._limits.target_bytes_max:
            raise self._refusing(
                "target-too-long",
                f"The URL must be at most {self._limits.target_bytes_max} bytes long.",
            )

    @override
    def on_header(self, name: bytes, value: bytes) -> None:
        if self._phase is ConnectionPhase.BODY:
            return  # ignore trailers: nothing reads them, and they must not be mistaken for headers
        super().on_header(name, value)
        if len(self.headers) > self._limits.header_count_max:
            raise self._refusing(
                "headers-too-large", f"Send at most {self._limits.header_count_max} headers."
            )

    @override
    def on_headers_complete(self) -> None:
        flaw = framing_flaw(self.parser.get_method(), self.parser.get_http_version(), self.headers)
        if flaw:
            raise self._refusing("bad-framing", flaw)
        if self.proxy is not None:
            self.scope["client"] = self._proxies.client_behind(self.proxy, self.headers), 0
        if self.transport.get_extra_info("mutual_tls"):
            self.scope["extensions"] = {"mutual_tls": {}}
        # This call creates the response task. The whole body may be parsed before that task starts.
        super().on_headers_complete()
        self._enter(ConnectionPhase.BODY)

    @override
    def on_body(self, body: bytes) -> None:
        self._chunks.append(body)

    def _pass_body(self) -> None:
        """Passes the chunks that were parsed together to the application."""
        if not self._chunks:
            return
        body = b"".join(self._chunks)
        self._chunks.clear()
        self._body_bytes += len(body)
        self._window_bytes += len(body)
        if self._body_bytes > LARGE_BYTES and not _is_peers_own(self.scope):
            self._bulk.lend()
        # uvicorn copies the body into a bytearray and out again. Adding to empty ``bytes`` avoids
        # both copies, but adding to any other ``bytes`` would take quadratic time.
        cycle: Any = self.cycle
        if not cycle.body:
            cycle.body = b""
        elif isinstance(cycle.body, bytes):
            cycle.body = bytearray(cycle.body)
        super().on_body(body)

    @override
    def on_message_complete(self) -> None:
        self._pass_body()
        self._bulk.take_back()
        self._enter(ConnectionPhase.ANSWER)
        super().on_message_complete()

    @override
    def on_response_complete(self) -> None:
        self._bulk.take_back()
        if self._phase is not ConnectionPhase.ANSWER:
            # The response ended before the request body did, so the connection is closing. Discard
            # the rest of the body.
            self._phase = ConnectionPhase.DISCARDING
            self._leave()
        super().on_response_complete()
        if self._phase is ConnectionPhase.ANSWER and not self.transport.is_closing():
            self._begin()
            self._enter(ConnectionPhase.IDLE)

    async def _serve(self, scope: Any, receive: Any, send: Any) -> None:
        """Wraps the application: measures how long the application waits for the client, sends the
        response headers together with the first part of the body, and closes the connection if the
        request was not read completely."""
        cycle = self.cycle
        show_unsent_bytes(self.transport.get_write_buffer_size)

        async def watched_receive() -> Any:
            self.transport.uncork()  # the client may wait for the headers before it sends more
            self._waiting_since = self.loop.time()
            try:
                return await receive()
            finally:
                if self._waiting_since is not None:
                    self._waited_s += self.loop.time() - self._waiting_since
                    self._waiting_since = None

        async def watched_send(message: Any) -> None:
            if message["type"] != "http.response.start":
                await self._send_body(cycle, message, send)
                return

            drains_client = self._connections.draining and _is_for_client(scope)
            if self._phase is not ConnectionPhase.ANSWER or drains_client:
                headers = [*message.get("headers", ()), (b"connection", b"close")]
                message = {**message, "headers": headers}
            self.transport.cork()
            await send(message)

        try:
            await self._served_app(scope, watched_receive, watched_send)
        except asyncio.CancelledError:
            task = asyncio.current_task()
            if task is None or not task.cancelling():
                raise
            # The server is stopping. If we re-raised, uvicorn would log a traceback and report an
            # unknown outcome as 500.
            self.cycle.disconnected = True
            self.transport.abort()

    # ------------------------------------------------------------ sending a body

    async def _send_body(self, cycle: RequestResponseCycle, message: Any, send: Any) -> None:
        more = message.get("more_body", False)
        piece = piece_in(message)
        self._answer_bytes += len(piece)

        is_large = self._answer_bytes > LARGE_BYTES and len(piece) > SMALL_PIECE_BYTES
        # A peer's downloads are streamed, and the replies to its messages are not.
        if is_large and (more or not _is_peers_own(cycle.scope)):
            self._bulk.lend()
        if isinstance(piece, Stored) or (more and self._bulk.lent):
            await self._send_in_thread(cycle, piece)
            message = {"type": "http.response.body", "body": b"", "more_body": more}
        await send(message)
        self.transport.uncork()

    async def _send_in_thread(self, cycle: RequestResponseCycle, piece: bytes | Stored) -> None:
        """Sends a piece, and waits for the client. Aborts the response if the piece's file is
        closed meanwhile.

        There is no wait after the last byte of a response with a length. A client that has it sends
        its next request, so the application must be able to end the response at once.
        """
        size = len(piece)
        if not size or cycle.scope["method"] == "HEAD":
            return
        async with self._connections.sending:
            await asyncio.sleep(0)
        if isinstance(piece, Stored) and piece.file.closed:
            self.transport.abort()
        if cycle.disconnected or self.transport.is_closing():
            cycle.disconnected = True
            return
        fits = cycle.chunked_encoding or size <= cycle.expected_content_length
        if cycle.response_complete or not fits:
            raise RuntimeError("the response has no room for this piece")

        self.transport.uncork()
        self._bulk.lend()
        last = b""
        if cycle.chunked_encoding:
            self._bulk.send(b"%x\r\n" % size, piece, b"\r\n")
        elif size < cycle.expected_content_length:
            cycle.expected_content_length -= size
            self._bulk.send(piece)
        else:
            cycle.expected_content_length = 0
            most, last = _split_last_byte(piece)
            self._bulk.send(most)
        await self.flow.drain()
        if last:
            self._bulk.lend()  # the end of the request may have taken the connection back
            self._bulk.send(last, last=True)

    # ------------------------------------------------------------ refusals

    def _refusing(self, slug: str, detail: str) -> ValueError:
        """Returns an error for a parser callback to raise.
        The parser then stops, and ``_on_parse_error`` sends the refusal."""
        self._refusal = (slug, detail)
        return ValueError(detail)

    def _on_parse_error(self, error: httptools.HttpParserError) -> None:
        if self._phase is ConnectionPhase.ANSWER:
            self._ignore_further_input()
        elif self._refusal:
            self._refuse(*self._refusal)
        else:
            self._refuse("bad-framing", f"The request is not well-formed HTTP/1.1: {error}.")

    def _ignore_further_input(self) -> None:
        """Ignores further input.
        The current request is complete, and the connection closes once it has been answered."""
        self._phase = ConnectionPhase.DISCARDING
        self.transport.expects_input = True
        if self.cycle is None or self.cycle.response_complete:
            self.transport.close()
        else:
            self.cycle.keep_alive = False

    def _refuse(self, slug: str, detail: str) -> None:
        """Sends an error without involving the application, and closes.
        A response that has already started is aborted."""
        self._phase = ConnectionPhase.DISCARDING
        if self.transport.is_closing():
            return

        cycle = self.cycle
        if cycle is None or cycle.response_complete:
            self._connections.request_log.unread(problem(slug, detail), self.client)
        else:
            log_entry_of(dict(cycle.scope)).refuse(problem(slug, detail))
            cycle.disconnected = True
            cycle.message_event.set()
            if cycle.response_started:
                self.transport.abort()
                return
        self.transport.expects_input = True
        self.transport.write(raw_answer(slug, detail))
        self._leave()

    def _leave(self) -> None:
        """Frees the connection's slot, and closes it gracefully.
        Aborts it instead if too many connections are closing."""
        if self._connections.release(self):
            self.transport.close()
        else:
            self.transport.abort()

    # ------------------------------------------------------------ timeouts

    @property
    def since(self) -> float:
        """When the connection entered its current phase."""
        return self._since

    def check(self, now: float, crowded: bool) -> None:
        """Closes the connection if the client is too slow.
        ``Connections.expire`` calls this periodically."""
        self._check_output(now)
        if self.transport.has_lingered(now):
            self.transport.abort()
        elif self.transport.is_closing() or self._phase in _AFTER_BODY:
            return
        elif self._phase is ConnectionPhase.BODY:
            self._check_body(now)
        else:
            self._check_wait(now - self._since, crowded)

    def _check_output(self, now: float) -> None:
        if self._bulk.waits_for_disk:
            self.transport.restart_pace()
        cycle = self.cycle
        passes_on = cycle is not None and PASSED_ON in cycle.scope["state"]
        reason = self.transport.too_slow(now, passes_on=passes_on)
        if reason is None:
            return
        if cycle is not None:
            log_entry_of(dict(cycle.scope)).record("left", reason)
        self.transport.reset()

    def _check_wait(self, waited_s: float, crowded: bool) -> None:
        idle = self._phase is ConnectionPhase.IDLE and self.cycle is not None
        patience = self._limits.keep_alive_s if idle else self._limits.header_timeout_s
        if crowded:
            patience = min(patience, self._limits.crowded_patience_s)
        if waited_s < patience:
            return
        if self._phase is ConnectionPhase.IDLE:
            self.transport.end_of_input()
            self.transport.close()
        else:
            self._refuse("request-timeout", f"The headers did not arrive within {patience:g} s.")

    def _check_body(self, now: float) -> None:
        waited_s = self._waited_s
        if self._waiting_since is not None:
            waited_s += now - self._waiting_since
        if waited_s < self._limits.body_stall_s:
            return
        if self._window_bytes < self._limits.body_bytes_min:
            self._refuse(
                "request-timeout", f"The body made no progress for {self._limits.body_stall_s:g} s."
            )
            return

        self._window_bytes = 0
        self._waited_s = 0.0
        if self._waiting_since is not None:
            self._waiting_since = now

    # ------------------------------------------------------------ draining

    @property
    def needs_peers(self) -> bool:
        """Whether peers may need to connect to this node (to fetch a pack or to vote) before the
        current request can finish."""
        cycle = self.cycle
        if cycle is None or cycle.response_complete:
            return False
        return _is_for_client(cycle.scope) and RELAYED not in cycle.scope["state"]

    @property
    def expects_request(self) -> bool:
        """Whether a request is about to arrive.
        Shutdown waits for it, because clients retry only on reused connections."""
        is_unused = self._phase is ConnectionPhase.IDLE and self.cycle is None
        waits = is_unused or self._phase is ConnectionPhase.HEAD
        return waits and self.loop.time() - self._since < self._limits.first_request_s

    @override
    def shutdown(self) -> None:
        """Starts draining: an idle connection closes at once, and a busy one after its response."""
        if self._phase in _BEFORE_BODY:
            self.transport.end_of_input()
        super().shutdown()


def _accepts_html(scope: Any) -> bool:
    return any(name == b"accept" and b"text/html" in value for name, value in scope["headers"])


def _is_for_client(scope: Any) -> bool:
    path: str = scope["path"]
    return not path.startswith(_PEERS_PATH) or path.startswith(_FOR_CLIENTS)


def _is_peers_own(scope: Any) -> bool:
    """Whether the request may be part of a vote, which must not take turns with transfers."""
    path: str = scope["path"]
    return path.startswith(_PEERS_PATH) and not path.startswith(_FORWARDED)


def _split_last_byte(piece: bytes | Stored) -> tuple[memoryview | Stored, bytes]:
    if isinstance(piece, Stored):
        last = os.pread(piece.file.fileno(), 1, piece.at + piece.size - 1)
        return Stored(piece.file, piece.at, piece.size - 1), last
    return memoryview(piece)[:-1], piece[-1:]


def framing_flaw(method: bytes, version: str, headers: Iterable[tuple[bytes, bytes]]) -> str | None:
    """Describes a framing error that llhttp accepts but this server refuses.
    Returns ``None`` if there is none."""
    if version not in ("1.0", "1.1"):
        return "Use HTTP/1.1."
    if method == b"CONNECT":
        return "This server is not a proxy."
    hosts = [value for name, value in headers if name == b"host"]
    if len(hosts) > 1 or (version == "1.1" and not hosts):
        return "Send exactly one Host header."
    codings = [value.lower() for name, value in headers if name == b"transfer-encoding"]
    if codings and (version == "1.0" or codings != [b"chunked"]):
        return "The only supported Transfer-Encoding is a single chunked, over HTTP/1.1."
    return None
