"""A minimal HTTP/1.1 client that sends ``POST`` requests to one peer over keep-alive connections.

Every linearizable read makes such an exchange, and aiohttp needs noticeably more CPU time for it. So this module implements
only what a small exchange needs. Streams use aiohttp (``direct.py``). Responses are parsed by httptools (llhttp), which uvicorn
uses too. Reference: RFC 9112.

A connection carries one exchange at a time. After an interrupted exchange it is never used again, whatever the reason: the rest
of the old answer would be mistaken for the next answer.
"""

import asyncio
import logging
import ssl
from collections import deque
from collections.abc import Callable, Mapping
from typing import Any
from urllib.parse import quote, urlsplit

import httptools

from node.crypto.tls import expired_on, peer_context

CONNECT_TIMEOUT_S = 2.0
IDLE_S = 12.0
"""The idle timeout of a connection. The server's timeout is 30 s, so the two sides seldom close it at the same time."""
PIECE_BYTES = 256 * 1024
"""Larger requests are written in pieces of this size, as fast as the peer reads them."""
OVERHEAD_BYTES_MAX = 64 * 1024
"""A whole response is limited to twice the body limit plus this many bytes (status line, headers, chunk sizes, trailers)."""
REFUSAL_BYTES_MAX = 4096
"""How many bytes of a response are read if its status is not 200."""
_HAPPY_EYEBALLS_S = 0.25
"""The delay between connection attempts to a host's addresses (RFC 8305)."""

_log = logging.getLogger(__name__)


class Unreachable(Exception):
    """There is no connection, and nothing was sent."""


class Dropped(Exception):
    """The connection closed before the response was complete. ``silent`` is true if no byte of the response had arrived."""

    def __init__(self, reason: str, *, silent: bool) -> None:
        super().__init__(reason)
        self.silent = silent


class MalformedAnswer(Exception):
    """The answer is not valid HTTP/1.1, or is longer than allowed."""


class HttpPeer:
    """The connections to one peer."""

    def __init__(self, url: str, connections_max: int, tls: Callable[[], ssl.SSLContext] = peer_context) -> None:
        """``url`` is already validated by ``node.config``; ``tls`` is for ``https://``. Connects on first use."""
        parts = urlsplit(url)
        self._host = parts.hostname or ""
        self._port = parts.port or (443 if parts.scheme == "https" else 80)
        self._tls = tls if parts.scheme == "https" else None
        self._path = quote(parts.path.rstrip("/"), safe="/%:@!$&'()*+,;=~")
        port = f":{parts.port}" if parts.port is not None else ""
        self._authority = parts.netloc if parts.netloc.isascii() else self._host.encode("idna").decode() + port
        self._turns = asyncio.Semaphore(connections_max)
        self._idle: deque[_Connection] = deque()
        self._open: set[_Connection] = set()
        self._stopped = False
        self._expired = ""

    async def post(self, path: str, body: bytes, *, answer_bytes_max: int) -> tuple[int, bytes]:
        """Returns the response's status and body; unless the status is 200, reading stops after ``REFUSAL_BYTES_MAX``. The
        caller sets the time limit, and may cancel at any moment.

        Raises:
            Unreachable: nothing was sent.
            Dropped: the peer may have received the request.
            MalformedAnswer: the response was invalid.
        """
        head = (
            f"POST {self._path}{path} HTTP/1.1\r\nHost: {self._authority}\r\n"
            f"Content-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n"
        ).encode("ascii")
        async with self._turns:
            connection = self._kept() or await self._connected()
            try:
                answer = await connection.exchange(head, body, answer_bytes_max)
            except Dropped:
                self._cut_idle()  # most likely the peer has restarted, and the other connections are dead too
                raise
            self._keep(connection)
            return answer

    def close(self) -> None:
        """Aborts all connections. Running exchanges raise ``Dropped``."""
        self._stopped = True
        for connection in list(self._open):
            connection.cut()

    async def stop(self) -> None:
        self.close()
        await asyncio.sleep(0)  # the loop closes the sockets in its next turn

    # ------------------------------------------------------------ connections

    def _kept(self) -> "_Connection | None":
        """Returns the most recently used idle connection, so that surplus connections stay idle and expire."""
        now = asyncio.get_running_loop().time()
        while self._idle:
            connection = self._idle.pop()
            if connection.usable and now - connection.idle_since < IDLE_S:
                return connection
            connection.cut()
        return None

    def _keep(self, connection: "_Connection") -> None:
        now = asyncio.get_running_loop().time()
        while self._idle and now - self._idle[0].idle_since >= IDLE_S:
            self._idle.popleft().cut()
        if connection.usable and not self._stopped:
            connection.idle_since = now
            self._idle.append(connection)
        else:
            connection.cut()

    def _cut_idle(self) -> None:
        while self._idle:
            self._idle.pop().cut()

    async def _connected(self) -> "_Connection":
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                _, connection = await asyncio.get_running_loop().create_connection(
                    lambda: _Connection(self._open),
                    self._host,
                    self._port,
                    ssl=self._tls() if self._tls else None,
                    happy_eyeballs_delay=_HAPPY_EYEBALLS_S,
                )
        except TimeoutError as error:
            raise Unreachable(f"no connection to {self._host}:{self._port} within {CONNECT_TIMEOUT_S:g} s") from error
        except (OSError, UnicodeError) as error:
            raise Unreachable(str(error) or type(error).__name__) from error
        if self._stopped:
            connection.cut()
            raise Unreachable("this node is stopping")
        self._check_certificate(connection)
        return connection

    def _check_certificate(self, connection: "_Connection") -> None:
        """Logs an error, once, if the peer's certificate has expired. The certificate is still accepted."""
        expired = expired_on(connection.certificate)
        if expired and expired != self._expired:
            _log.error("the certificate of %s expired on %s", self._host, expired)
        self._expired = expired


class _Connection(asyncio.Protocol):
    """One connection. It also receives httptools' callbacks."""

    def __init__(self, opened: "set[_Connection]") -> None:
        self._opened = opened
        self._transport: asyncio.Transport
        self._answer: asyncio.Future[tuple[int, bytes]] | None = None
        self._writable = asyncio.Event()
        self._writable.set()
        self.usable = True
        """Whether the connection can be reused for another request."""
        self.idle_since = 0.0

    @property
    def certificate(self) -> Mapping[str, Any]:
        """The peer's certificate as ``ssl`` decodes it, or an empty mapping without TLS."""
        return self._transport.get_extra_info("peercert") or {}

    async def exchange(self, head: bytes, body: bytes, answer_bytes_max: int) -> tuple[int, bytes]:
        self.usable = False
        self._answer = asyncio.get_running_loop().create_future()
        self._parser = httptools.HttpResponseParser(self)
        self._bytes_max = answer_bytes_max
        self._wire_bytes = self._body_bytes = self._status = 0
        self._parts: list[bytes] = []
        try:
            if len(body) <= PIECE_BYTES:
                self._transport.write(head + body)  # two separate writes would wake the peer twice
            else:
                await self._send(head, body)
            return await self._answer
        except BaseException:
            self._answer.cancel()  # the caller is gone
            self.cut()
            raise

    def cut(self) -> None:
        """Closes the connection permanently."""
        self.usable = False
        self._transport.abort()

    async def _send(self, head: bytes, body: bytes) -> None:
        """Sends a large request in chunks. Stops once a response arrives, because a peer may reject a partly sent request."""
        assert self._answer is not None
        self._transport.write(head)
        for start in range(0, len(body), PIECE_BYTES):
            await self._writable.wait()
            if self._answer.done():
                self.usable = False
                return
            self._transport.write(body[start : start + PIECE_BYTES])

    # ------------------------------------------------------------ asyncio's events

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        self._opened.add(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._opened.discard(self)
        self._fail(Dropped(str(exc or "connection closed"), silent=not self._waiting or not self._wire_bytes))

    def pause_writing(self) -> None:
        self._writable.clear()

    def resume_writing(self) -> None:
        self._writable.set()

    def data_received(self, data: bytes) -> None:
        if not self._waiting:
            self.cut()  # data arrived although no request was pending
            return
        self._wire_bytes += len(data)
        if self._wire_bytes > OVERHEAD_BYTES_MAX + 2 * self._bytes_max:
            self._fail(MalformedAnswer("headers, chunk sizes or trailers take too much room"))
            return
        try:
            self._parser.feed_data(data)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            self._fail(MalformedAnswer(f"the response is not valid HTTP/1.1: {error}"))

    @property
    def _waiting(self) -> bool:
        return self._answer is not None and not self._answer.done()

    def _fail(self, error: Exception) -> None:
        self.usable = False
        if self._answer is not None and not self._answer.done():
            self._answer.set_exception(error)
            self._writable.set()

    def _done(self, *, reusable: bool) -> None:
        if self._answer is not None and not self._answer.done():
            self._answer.set_result((self._status, b"".join(self._parts)))
            self.usable = reusable and not self._transport.is_closing() and self._writable.is_set()
            self._writable.set()  # the peer need not read the rest of a request that it has already answered

    # ------------------------------------------------------------ the parser's events

    def on_message_begin(self) -> None:
        if not self._waiting:
            self.cut()  # no request is waiting for this response

    def on_headers_complete(self) -> None:
        self._status = self._parser.get_status_code()

    def on_body(self, body: bytes) -> None:
        self._body_bytes += len(body)
        if self._status == 200 and self._body_bytes > self._bytes_max:
            self._fail(MalformedAnswer(f"more than {self._bytes_max} bytes"))
        elif self._status != 200 and self._body_bytes > REFUSAL_BYTES_MAX:
            self._parts.append(body)
            self._done(reusable=False)
        else:
            self._parts.append(body)

    def on_message_complete(self) -> None:
        if self._status >= 200:  # 1xx: the final answer follows (RFC 9110, 15.2)
            self._done(reusable=self._parser.should_keep_alive())
