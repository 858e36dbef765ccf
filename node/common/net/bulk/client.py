"""Puts a ``BulkLayer`` below aiohttp's connections, for downloads from peers and for forwarding."""

import asyncio
import ssl
from collections.abc import AsyncIterator, Callable
from typing import Any, override

import aiohttp
from aiohttp.client_proto import ResponseHandler
from aiohttp.connector import Connection

from node.common.net.bulk.layer import LARGE_BYTES, SMALL_PIECE_BYTES, BulkLayer
from node.common.net.bulk.piece_size import BYTES_MAX
from node.common.net.bulk.tls import TlsState, TlsTransport


class BulkConnector(aiohttp.TCPConnector):
    """Uses ``TlsTransport``, because asyncio's TLS does not share its state.
    Raises the same errors as its base class."""

    piece_bytes_max = BYTES_MAX
    """Limits the pieces in which a response arrives."""

    @override
    async def connect(self, req: aiohttp.ClientRequest, *args: Any, **kwargs: Any) -> Connection:
        connection = await super().connect(req, *args, **kwargs)
        if isinstance(connection.transport, BulkLayer):
            connection.add_callback(connection.transport.take_back)
        return connection

    @override
    async def _wrap_create_connection(  # type: ignore[override]
        self,
        factory: Callable[[], ResponseHandler],
        *,
        req: aiohttp.ClientRequest,
        timeout: aiohttp.ClientTimeout,
        **options: Any,
    ) -> tuple[asyncio.Transport, ResponseHandler]:
        context = options.pop("ssl", None)
        hostname = options.pop("server_hostname", None)
        handler = factory()
        layer = _CountingLayer(handler, self.piece_bytes_max)
        tls = _ClientTls(TlsState(context, hostname), layer) if context else None
        async with asyncio.timeout(timeout.sock_connect):
            transport, _ = await super()._wrap_create_connection(
                lambda: tls or layer, req=req, timeout=timeout, **options
            )
            try:
                error = await tls.handshake if tls else None
            except BaseException:
                transport.abort()
                raise

        if isinstance(error, ssl.CertificateError):
            raise aiohttp.ClientConnectorCertificateError(req.connection_key, error) from error
        if isinstance(error, ssl.SSLError):
            raise aiohttp.ClientConnectorSSLError(req.connection_key, error) from error
        if error is not None:
            raise aiohttp.ClientConnectorError(req.connection_key, error) from error
        return layer, handler


async def pieces_of(response: aiohttp.ClientResponse) -> AsyncIterator[bytes]:
    """Yields a body as it has arrived. aiohttp's other iterators copy to join and split chunks."""
    async for piece, _ in response.content.iter_chunks():
        if piece:
            yield piece
        elif response.content.at_eof():
            return  # without a body, the iterator would neither end nor yield to other tasks


class _CountingLayer(BulkLayer):
    """Lends the connection as soon as a request and its response have become large."""

    _moved_bytes = 0

    def data_received(self, data: bytes) -> None:
        self._count(len(data))
        super().data_received(data)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if len(data) > SMALL_PIECE_BYTES:
            self._count(len(data))
        super().write(data)

    def take_back(self) -> None:
        self._moved_bytes = 0
        super().take_back()

    def close(self) -> None:
        """Unsent output belongs to an abandoned request, and the server may never read it."""
        if self.get_write_buffer_size():
            self.abort()
        else:
            super().close()

    def _count(self, size: int) -> None:
        self._moved_bytes += size
        if self._moved_bytes > LARGE_BYTES:
            self.lend()


class _ClientTls(TlsTransport):
    def __init__(self, state: TlsState, protocol: asyncio.Protocol) -> None:
        super().__init__(state, protocol)
        self.handshake: asyncio.Future[OSError | None] = asyncio.Future()
        """Resolves to the error that ended the handshake, if any."""
        self._certificate: object = None
        self._error: ssl.SSLError | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self.data_received(b"")  # the client begins the handshake

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.handshake.done():
            closed = ConnectionResetError("the connection was closed during the TLS handshake")
            self.handshake.set_result(self._error or closed)
        super().connection_lost(exc or self._error)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._certificate if name == "peercert" else super().get_extra_info(name, default)

    def _on_established(self) -> None:
        self._certificate = self._state.session.getpeercert()
        if not self.handshake.done():
            self.handshake.set_result(None)

    def _give_up(self, error: ssl.SSLError) -> None:
        self._error = error
        self._flush()
        self.abort()
