"""TLS over an asyncio transport, with a state that a transfer thread can borrow (``layer.py``).
The socket's own transport does the flow control."""

import asyncio
import ssl
from contextlib import suppress
from typing import Any

RECORD_BYTES_MAX = 16 * 1024
"""The maximum payload of one TLS record."""
UNREAD_BYTES_MAX = 1024**2
"""Above this much unread output, the other side is disconnected if it makes TLS send more, which it
can do with KeyUpdate."""


class TlsState:
    """The TLS state of one connection. Only one thread may use it at a time."""

    def __init__(
        self, context: ssl.SSLContext, hostname: str | None = None, *, server_side: bool = False
    ) -> None:
        self.context = context
        self.incoming = ssl.MemoryBIO()
        self.outgoing = ssl.MemoryBIO()
        self.session = context.wrap_bio(self.incoming, self.outgoing, server_side, hostname)

    def encrypt(self, data: bytes | bytearray | memoryview) -> None:
        """Adds the data to ``outgoing``."""
        rest = memoryview(data)
        while rest:
            rest = rest[self.session.write(rest) :]

    def decrypt(self) -> tuple[list[bytes], bool]:
        """Returns the content of ``incoming``, and whether the other side has signaled its end."""
        pieces = []
        try:
            while piece := self.session.read(RECORD_BYTES_MAX):
                pieces.append(piece)
        except ssl.SSLWantReadError:
            return pieces, False
        except ssl.SSLZeroReturnError:
            pass  # both sides have sent close_notify
        return pieces, True


class TlsTransport(asyncio.Protocol, asyncio.Transport):
    """The socket's protocol, and the transport of ``connection``."""

    def __init__(self, state: TlsState, connection: asyncio.Protocol) -> None:
        super().__init__()
        self._state = state
        self._connection = connection
        self._inner: asyncio.Transport
        self._established = False
        """Whether the handshake is complete, and the connection has not been lost."""
        self._early = bytearray()
        """Output that was written before the handshake completed.
        Only error responses are written that early."""
        self._ending = False
        """Whether ``write_eof`` was called."""
        self._open_after_eof: bool | None = None
        """Whether the connection stays open for output after the other side's EOF. It is ``None``
        before the EOF."""

    # ------------------------------------------------------------ the socket's events

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._inner = transport
        self._connection.connection_made(self)

    def connection_lost(self, exc: Exception | None) -> None:
        # The layers refer to each other, so the buffers would wait for a full garbage collection.
        self._established = False
        del self._state
        self._connection.connection_lost(exc)

    def data_received(self, data: bytes) -> None:
        self._state.incoming.write(data)
        try:
            is_ready = self._established or self._handshake()
            received, ended = self._state.decrypt() if is_ready else ([], False)
        except ssl.SSLError as error:
            self._give_up(error)
            return
        if self._state.outgoing.pending and self._inner.get_write_buffer_size() > UNREAD_BYTES_MAX:
            self.abort()
            return
        self._flush()
        if received:
            self._connection.data_received(b"".join(received))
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

    def _handshake(self) -> bool:
        """Continues the handshake. Returns whether it is complete."""
        try:
            self._state.session.do_handshake()
        except ssl.SSLWantReadError:
            return False
        self._established = True
        self._on_established()
        self.write(self._early)
        if self._ending:
            self.write_eof()
        return True

    def _on_established(self) -> None:
        """Called when the handshake is complete."""

    def _give_up(self, error: ssl.SSLError) -> None:
        self._flush()  # send the TLS alert, which gives the other side the reason
        self._inner.close()

    def _flush(self) -> None:
        if self._state.outgoing.pending:
            self._inner.write(self._state.outgoing.read())

    # ------------------------------------------------------------ the connection's transport

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if not self._established:
            self._early += data
            return
        self._state.encrypt(data)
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
        """Sends close_notify, without which the other side cannot tell a clean end from a broken
        connection."""
        # The other side has not sent its own close_notify, and does not have to.
        with suppress(ssl.SSLError):
            self._state.session.unwrap()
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
        if name in ("tls_state", "sslcontext") and not self.is_closing():
            return self._state if name == "tls_state" else self._state.context
        return self._inner.get_extra_info(name, default)
