"""The keep-alive connections to one peer, over aiohttp. ``direct.py`` decides what is sent, and
whether it is sent again.

Each kind of traffic has a pool of its own, so that slow bulk requests do not keep a ping or a
prepare waiting for a connection. Each request's connection is watched (``connection_watch.py``).
"""

import asyncio
import logging
from collections.abc import AsyncGenerator, Callable
from contextlib import nullcontext
from functools import lru_cache
from io import BytesIO
from ssl import SSLContext
from typing import override

import aiohttp
import msgspec
from aiohttp.connector import Connection
from yarl import URL

from node.common.crypto.tls import expired_on
from node.common.net.bulk.client import pieces_of
from node.common.net.connection_watch import LATER_S, ConnectionWatch
from node.common.net.dialer import Dialer, watched_by
from node.common.net.resolver import refresh
from node.common.ports.errors import NoAnswer, NotOnPeer, PeerRefused, PeerUnreachable
from node.common.text.hosts import url_host
from node.protocol.model.reasons import Reason

PROBES = "link-probe"
"""This pool tests the network.
It reuses no connection, and its failures cast no doubt on others."""
CONNECTIONS = {
    "quick": 64,
    "bulk": 16,
    "make-copy": 16,
    "delegate": 64,
    "stage-file": 144,
    "download": 16,
    "download-file": 144,
    "large": 64,
    PROBES: 16,
}
"""The size of each pool. Those for files have room for all uploads that a node admits.
Requests for copies stay open for seconds, so they must not hold up the requests for history on
which the copies of the other direction depend."""
_DOWNLOADS = ("download", "download-file")
_POOLS = {
    "stage": "bulk",
    "history": "bulk",
    "make-copy": "make-copy",
    "delegate": "delegate",
    "stage-file": "stage-file",
    "store-files": "stage-file",
    "snapshot": "large",
    "acceptor-records": "large",
    "uploads": "large",
    "link-probe": PROBES,
}
SMALL_BYTES = 16 * 1024
"""A larger request does not use the pool ``quick``."""
CONNECT_TIMEOUT_S = 2.0
RECONNECT_TIMEOUT_S = LATER_S
"""A retry outlasts the same outages as the connection that it replaces would have."""
IDLE_S = 12.0
"""The idle timeout of a connection.
It is below every ``Config.idle_timeout_s``, so this side closes first."""
TURN_S = 60.0
"""How long a download waits for a free connection."""
CHUNK_BYTES = 256 * 1024
REFUSAL_BYTES_MAX = 4096
"""How many bytes of a response are read if its status is not 200."""
WRONG_PEER = (403, 421)
"""These statuses may mean that another server has taken over the peer's address."""
PROBLEM = "application/problem+json"

_log = logging.getLogger(__name__)


class Dropped(NoAnswer):
    """The connection closed before the response's headers had arrived, or TCP got no answer on it.
    The next request uses a new connection."""


class HttpPeer:
    """Its methods raise ``PeerUnreachable`` if the peer has certainly not acted on the request, and
    otherwise ``NoAnswer``."""

    def __init__(
        self, name: str, url: str, tls: Callable[[], SSLContext], dialer: Dialer | None = None
    ) -> None:
        """``url`` is already validated by ``node.config``; ``tls`` is for ``https://``.
        Connects on first use."""
        self._name = name
        self._url = url
        self._tls = tls if url.startswith("https:") else None
        self._sessions: dict[str, aiohttp.ClientSession] = {}
        self._dialer = dialer or Dialer()
        self._closed = False

    async def post(
        self,
        word: str,
        body: bytes,
        answer_bytes_max: int,
        *,
        retry: bool = False,
        on_progress: Callable[[], None] = lambda: None,
    ) -> bytes:
        """Returns the body of the response. Calls ``on_progress`` while either body is moving.
        The caller sets the time limit, and may cancel at any moment."""
        pool = _POOLS.get(word, "quick" if len(body) <= SMALL_BYTES else "large")
        connect_s = RECONNECT_TIMEOUT_S if retry else CONNECT_TIMEOUT_S
        timeout = aiohttp.ClientTimeout(sock_connect=connect_s)
        watch = ConnectionWatch(self._dialer.first_s, on_progress=on_progress)
        answer = bytearray()
        try:
            async with await self._send(pool, word, body, timeout, watch) as response:
                while chunk := await response.content.readany():
                    answer += chunk
                    if len(answer) > answer_bytes_max:
                        raise NoAnswer(
                            f"{self._name} sent an invalid response: "
                            f"more than {answer_bytes_max} bytes"
                        )
        except aiohttp.ClientError as error:
            raise self._mapped(error, watch) from error
        return bytes(answer)

    async def download(self, word: str, body: bytes, stall_s: float) -> AsyncGenerator[bytes]:
        watch = ConnectionWatch(self._dialer.first_s)
        try:
            async with await self._start_download(word, body, stall_s, watch) as response:
                async for piece in pieces_of(response):
                    yield piece
        except (TimeoutError, aiohttp.ClientError) as error:
            raise self._mapped(error, watch) from error

    def doubt(self, idle_since: float | None = None) -> None:
        """See ``Dialer.doubt``."""
        self._dialer.doubt(URL(self._url), idle_since)

    async def aclose(self) -> None:
        """Closes all connections, which ends the running requests.
        It does so even if the caller's time runs out."""
        self._closed = True
        closes = [session.close() for session in self._sessions.values()]
        await asyncio.shield(asyncio.gather(*closes))

    async def _start_download(
        self, word: str, body: bytes, stall_s: float, watch: ConnectionWatch
    ) -> aiohttp.ClientResponse:
        """Starts a download, and retries once if the connection is dropped.

        It also retries after a spurious timeout. aiohttp 3.14 may leave a read timer running on an
        idle connection. That timer makes the next download on the connection fail at once, and the
        connection is then closed."""

        async def send(connect_s: float) -> aiohttp.ClientResponse:
            timeout = aiohttp.ClientTimeout(
                connect=TURN_S, sock_connect=connect_s, sock_read=stall_s
            )
            return await self._send(word, word, body, timeout, watch)

        clock = asyncio.get_running_loop().time
        due_at = clock() + stall_s
        for _ in range(CONNECTIONS[word]):
            try:
                return await send(CONNECT_TIMEOUT_S)
            except Dropped:
                break
            except aiohttp.SocketTimeoutError:
                if clock() >= due_at:
                    raise
        return await send(RECONNECT_TIMEOUT_S)

    async def _send(
        self,
        pool: str,
        word: str,
        body: bytes,
        timeout: aiohttp.ClientTimeout,
        watch: ConnectionWatch,
    ) -> aiohttp.ClientResponse:
        """Returns a response with status 200."""
        # A file is sent only as fast as the peer reads it.
        data = body if len(body) <= CHUNK_BYTES else BytesIO(body)
        try:
            with nullcontext() if pool == PROBES else watched_by(watch):
                response = await self._session(pool).post(
                    f"{self._url}/replicate/{word}",
                    data=data,
                    timeout=timeout,
                    allow_redirects=False,
                    ssl=self._tls() if self._tls else True,
                )
        except (
            aiohttp.ClientConnectorError,
            aiohttp.ConnectionTimeoutError,
            aiohttp.InvalidURL,
        ) as error:
            raise PeerUnreachable(
                f"{self._name} cannot be reached: {_why_not_connected(error)}"
            ) from error
        except (
            aiohttp.ServerDisconnectedError,
            aiohttp.ClientOSError,
            aiohttp.ClientConnectionResetError,
        ) as error:
            if pool != PROBES:
                self.doubt()
            raise Dropped(str(self._mapped(error, watch))) from error

        status = response.status
        if status == 200:
            return response
        async with response:
            try:
                start = await response.content.readexactly(REFUSAL_BYTES_MAX)
            except asyncio.IncompleteReadError as short:
                start = short.partial
        if status in WRONG_PEER:
            refresh(URL(self._url))
        raise _refusal(self._name, word, status, start, response.content_type)

    def _session(self, pool: str) -> aiohttp.ClientSession:
        if self._closed:
            raise PeerUnreachable(
                f"{self._name} cannot be reached: this node is stopping, or the address has changed"
            )
        if pool not in self._sessions:  # aiohttp must be built inside the loop that it works on
            idle_s = None if pool == PROBES else IDLE_S
            self._sessions[pool] = aiohttp.ClientSession(
                connector=self._dialer.pool(
                    limit=CONNECTIONS[pool], idle_s=idle_s, bulk=pool in _DOWNLOADS
                ),
                headers={"Content-Type": "application/json"},
                skip_auto_headers=("Accept-Encoding",),
                auto_decompress=False,
                cookie_jar=aiohttp.DummyCookieJar(),
                request_class=_Request,
            )
        return self._sessions[pool]

    def _mapped(self, error: Exception, watch: ConnectionWatch) -> NoAnswer:
        if watch.lost:
            return Dropped(f"{self._name} did not answer: the connection timed out")
        return NoAnswer(f"{self._name} did not answer: {str(error) or type(error).__name__}")


def _why_not_connected(error: Exception) -> str:
    """aiohttp's own message contains the ``repr`` of the TLS context, which differs for every
    connection."""
    if isinstance(error, aiohttp.ClientConnectorError) and error.__cause__:
        return f"cannot connect to {url_host(error.host, error.port)}: {error.__cause__}"
    return str(error)


def _refusal(
    peer: str, word: str, status: int, body: bytes, content_type: str = PROBLEM
) -> PeerUnreachable | NoAnswer:
    """Converts an HTTP status to an error. 4xx and a node's own 503 are definite refusals. Other
    statuses leave the outcome uncertain.

    A proxy also answers 503 if the peer dies after it got the request. For a ping that makes no
    difference, so the peer is suspected at once, as if it had refused the connection."""
    said = f"{peer} refused a {word}: {status} {body.decode(errors='replace')[:300]}"
    unavailable = status == 503 and (content_type == PROBLEM or word == "ping")
    certain = 400 <= status < 500 or unavailable
    code = _code_in(body)
    # Other codes are dropped, because callers would take the peer's trouble for this node's.
    if code == Reason.REJOINING.value:
        said = Reason.REJOINING.worded(said)
    wrong_version = code == Reason.WRONG_VERSION.value
    if status == 404 and content_type == PROBLEM:
        return NotOnPeer(said, wrong_version=wrong_version)
    if certain:
        return PeerRefused(said, wrong_version=wrong_version)
    return NoAnswer(said, wrong_version=wrong_version)


class _Problem(msgspec.Struct):
    code: str = ""


def _code_in(body: bytes) -> str:
    """Returns the code of a problem document, or an empty string. A proxy may send any body."""
    try:
        return msgspec.json.decode(body, type=_Problem).code
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        return ""


class _Request(aiohttp.ClientRequest):
    @override
    async def send(self, conn: Connection) -> aiohttp.ClientResponse:
        # aiohttp would take the data for this request's response.
        if conn.protocol and conn.protocol.should_close:
            raise aiohttp.ClientConnectionResetError("data arrived on an idle connection")
        certificate = conn.transport and conn.transport.get_extra_info("peercert")
        expired = expired_on(certificate) if certificate else None
        if expired:
            _log_expiry(self.url.host, expired)
        return await super().send(conn)


@lru_cache
def _log_expiry(host: str, expired: str) -> None:
    """Logs each expiry once. The certificate is still accepted."""
    _log.error("the certificate of %s expired on %s", host, expired)
