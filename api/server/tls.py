"""A TLS layer between a client's socket and its ``Connection``. It is the socket's protocol and the
connection's transport.

asyncio's own TLS is not used. It reports a connection only after the handshake, so a client that
stalls the handshake would evade the connection limit and all deadlines. It also hides the amount of
unsent output, which is needed to tell a slow reader from a stalled one. With this layer, the
socket's transport does flow control, and the periodic timeout scan covers handshakes.
"""

import asyncio
import ssl
from contextlib import suppress
from typing import Any

import structlog

from api.problems import raw_answer
from node.crypto.peer_tls import ALPN, PeerTls

HANDSHAKE_RECORD = 22
RECORD_BYTES_MAX = 16 * 1024
"""The maximum payload of one TLS record."""
UNREAD_BYTES_MAX = 1024**2
"""Above this much unread output, a client is disconnected if it makes TLS send more, which it can
do with KeyUpdate."""

log = structlog.get_logger(__name__)


class TlsLayer(asyncio.Protocol, asyncio.Transport):
    """The TLS state of one connection."""

    def __init__(
        self, context: ssl.SSLContext, connection: asyncio.Protocol, peers: PeerTls | None = None
    ) -> None:
        super().__init__()
        self._peers = peers
        """The TLS contexts to use if the client is a peer.
        Set to ``None`` once the ClientHello is complete."""
        self._hello = bytearray()
        self._mutual = False
        self._context = context
        self._connection = connection
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._inner: asyncio.Transport
        self._established = False
        """Whether the handshake is complete."""
        self._early = bytearray()
        """Output that was written before the handshake completed.
        Only error responses are written that early."""
        self._ending = False
        """Whether ``write_eof`` was called."""
        self._open_after_eof: bool | None = None
        """Whether the connection stays open for the response after the client's EOF. It is ``None``
        before the EOF."""

    # ------------------------------------------------------------ the socket's events

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._inner = transport
        self._connection.connection_made(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._connection.connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        self._incoming.write(data)
        if self._peers is not None and not self._choose_context(self._peers, data):
            return
        try:
            received, ended = (
                self._decrypted() if self._established or self._handshake() else (b"", False)
            )
        except ssl.SSLError as error:
            self._give_up(error)
            return
        if self._outgoing.pending and self._inner.get_write_buffer_size() > UNREAD_BYTES_MAX:
            self.abort()
            return
        self._flush()
        if received:
            self._connection.data_received(received)
        if ended and not self.eof_received():
            self.close()

    def eof_received(self) -> bool:
        """Handles the end of input, whether signaled by TLS or only by TCP. HTTP itself detects
        truncated messages."""
        if self._open_after_eof is None:
            self._open_after_eof = bool(self._connection.eof_received())
        return self._open_after_eof

    def pause_writing(self) -> None:
        self._connection.pause_writing()

    def resume_writing(self) -> None:
        self._connection.resume_writing()

    # ------------------------------------------------------------ TLS

    def _choose_context(self, peers: PeerTls, data: bytes) -> bool:
        """Requires a node certificate if the first TLS record offers the peer protocol. Returns
        False for a partial record.

        The choice is made now because ``ssl`` cannot change it mid-handshake. A client gains
        nothing by posing as a peer.
        """
        self._hello += data
        record_bytes = 5 + int.from_bytes(self._hello[3:5])
        if self._hello[0] == HANDSHAKE_RECORD and len(self._hello) < record_bytes:
            return False
        if ALPN.encode() in self._hello:
            self._tls = peers.server().wrap_bio(self._incoming, self._outgoing, server_side=True)
            self._mutual = True
        self._peers = None
        self._hello.clear()
        return True

    def _handshake(self) -> bool:
        """Continues the handshake. Returns whether it is complete."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            return False
        self._established = True
        self.write(self._early)
        if self._ending:
            self.write_eof()
        return True

    def _decrypted(self) -> tuple[bytes, bool]:
        """Returns the decrypted input, and whether the client has signaled the end of its input."""
        pieces = []
        try:
            while piece := self._tls.read(RECORD_BYTES_MAX):
                pieces.append(piece)
        except ssl.SSLWantReadError:
            return b"".join(pieces), False
        except ssl.SSLZeroReturnError:
            # ``ssl`` raises this error if both sides have sent close_notify; treat it as the end of
            # input.
            pass
        return b"".join(pieces), True

    def _give_up(self, error: ssl.SSLError) -> None:
        log.debug("no tls", reason=error.reason)
        if error.reason == "HTTP_REQUEST":
            self._inner.write(
                raw_answer("bad-framing", "This port speaks TLS: use https:// instead of http://.")
            )
        else:
            self._flush()  # send the TLS alert, which gives the client the reason
        self._inner.close()

    def _flush(self) -> None:
        if self._outgoing.pending:
            self._inner.write(self._outgoing.read())

    # ------------------------------------------------------------ the connection's transport

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if not self._established:
            self._early += data
            return
        rest = memoryview(data)
        while rest:
            rest = rest[self._tls.write(rest) :]
        self._flush()

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        self._ending = True
        if self._established:
            self._send_close_notify()
            self._inner.write_eof()

    def close(self) -> None:
        if self._established:
            self._send_close_notify()
        self._inner.close()

    def _send_close_notify(self) -> None:
        """Sends close_notify, without which a client cannot distinguish a clean end from a broken
        connection."""
        # The client has not sent its own close_notify, and does not have to.
        with suppress(ssl.SSLError):
            self._tls.unwrap()
        self._flush()

    def abort(self) -> None:
        self._inner.abort()

    def is_closing(self) -> bool:
        return self._inner.is_closing()

    def pause_reading(self) -> None:
        self._inner.pause_reading()

    def resume_reading(self) -> None:
        self._inner.resume_reading()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._inner.set_write_buffer_limits(high, low)

    def get_write_buffer_size(self) -> int:
        return self._inner.get_write_buffer_size()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        if name == "mutual_tls":
            return self._mutual
        return self._context if name == "sslcontext" else self._inner.get_extra_info(name, default)
