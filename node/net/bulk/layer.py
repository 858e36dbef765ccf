"""A layer below HTTP that lends its connection to a ``Pump`` while a large body moves.

    socket ── TlsTransport ── BulkLayer ── HTTP      usually
    socket ────── Pump ────── BulkLayer ── HTTP      from ``lend`` until ``take_back``

The connection changes hands only when its current user has no unsent output. While it is lent, the
socket's transport neither reads nor writes, so the layers below get no events. The TLS state is
therefore never used by two threads at once. HTTP sees an ordinary transport throughout.
"""

import asyncio
from typing import Any

from node.net.bulk.piece_size import BYTES_MAX
from node.net.bulk.pump import Output, Pump
from node.ports.stored import Stored

LARGE_BYTES = 512 * 1024
"""A body is worth a transfer thread once it has exceeded this size."""
SMALL_PIECE_BYTES = 64 * 1024
"""To pass a piece of this size to a thread costs the event loop about as much as to write it."""
QUEUED_BYTES_MAX = 128 * 1024
"""Above this much output for a pump, the protocol is paused."""


class BulkLayer(asyncio.Protocol, asyncio.Transport):
    """The protocol of the layer below, and the transport of ``protocol``."""

    def __init__(self, protocol: asyncio.Protocol, input_bytes_max: int = BYTES_MAX) -> None:
        super().__init__()
        self._protocol = protocol
        self._input_bytes_max = input_bytes_max
        self._inner: asyncio.Transport
        self.lent = False
        """Whether a pump has the connection or is about to get it, and is meant to keep it."""
        self._pump: Pump | None = None
        self._returning = False
        """Whether the pump has been told to finish."""
        self._backlog: list[Output] = []
        """The output that was written while the connection was changing hands."""
        self._queued_bytes = 0
        """The output since a pump last had none."""
        self._input_requested = False
        self._reading_paused = False
        self._writing_paused = False
        self._open_after_eof: bool | None = None
        self._ending = False
        self._closing = False
        self._error: Exception | None = None

    # ------------------------------------------------------------ changing hands

    def lend(self) -> None:
        if not (self.lent or self._ending or self.is_closing()):
            self.lent = True
            self._hand_over_soon()

    def take_back(self) -> None:
        """Returns the connection to the event loop as soon as its output is written."""
        self.lent = False
        if self._pump is not None and not self._returning:
            self._returning = True
            self._pump.finish()

    @property
    def _direct(self) -> bool:
        return not (self.lent or self._pump or self._backlog)

    def _hand_over_soon(self) -> None:
        """The layer below may be among the callers, and use the TLS state after this returns."""
        asyncio.get_running_loop().call_soon(self._hand_over)

    def _hand_over(self) -> None:
        inner = self._inner
        if self._direct or self._pump or inner.is_closing() or inner.get_write_buffer_size():
            return
        inner.pause_reading()
        descriptor = inner.get_extra_info("socket").fileno()
        tls = inner.get_extra_info("tls_state")
        try:
            self._pump = Pump(descriptor, self, tls, input_bytes_max=self._input_bytes_max)
        except OSError as error:
            self._fail(error)
            return
        self._pump.write(self._backlog)
        self._backlog.clear()
        self._input_requested = False
        self._read_on()
        if not self.lent:
            self.take_back()

    def _close_pump(self) -> None:
        if self._pump is not None:
            self._pump.close()
        self._pump = None
        self._returning = False

    def _fail(self, error: Exception) -> None:
        self._error = error
        self.abort()

    # ------------------------------------------------------------ the pump's events

    def on_input(self, data: bytes) -> None:
        self._input_requested = False
        if self.is_closing():
            return
        try:
            if data:
                self.data_received(data)
            elif not self.eof_received():
                self.close()
        except Exception as error:
            self._fail(error)
            raise
        self._read_on()

    def on_written(self) -> None:
        if not self._backlog:
            self._resume_protocol()

    def on_stopped(self, unread: bytes, error: Exception | None) -> None:
        if unread:
            self.on_input(unread)
        if error is not None:
            self._fail(error)
        if self._inner.is_closing():
            return

        self._close_pump()
        if not self._direct:
            self._hand_over()
            return
        self._read_on()
        self._resume_protocol()
        if self._closing:
            self._inner.close()
        elif self._ending:
            try:
                self._inner.write_eof()
            except OSError as reset:
                self._fail(reset)

    # ------------------------------------------------------------ the socket's events

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._inner = transport
        # The transport counts as writable only when its buffer is empty.
        transport.set_write_buffer_limits(high=0)
        self._protocol.connection_made(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._close_pump()
        self._backlog.clear()
        self._protocol.connection_lost(exc or self._error)

    def data_received(self, data: bytes) -> None:
        self._protocol.data_received(data)

    def eof_received(self) -> bool:
        if self._open_after_eof is None:
            self._open_after_eof = bool(self._protocol.eof_received())
        return self._open_after_eof

    def pause_writing(self) -> None:
        if not self._writing_paused:
            self._writing_paused = True
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        if not self._direct:
            self._hand_over_soon()
        if not self._backlog:
            self._resume_protocol()

    def _resume_protocol(self) -> None:
        self._queued_bytes = 0
        if self._writing_paused:
            self._writing_paused = False
            self._protocol.resume_writing()

    # ------------------------------------------------------------ the protocol's transport

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if not self._direct:
            self.send(bytes(data))
        elif not self.is_closing():  # after an abort, the thread may still have the TLS state
            self._inner.write(data)

    def send(self, *pieces: Output) -> None:
        """Writes to a lent connection without copying.
        A file must stay open until the protocol is resumed."""
        if self._ending or self.is_closing():
            return
        assert not self._direct, "the connection is not lent"
        size = sum(map(len, pieces))
        if not size:
            return
        if self._pump is None or self._returning:
            self._backlog += pieces
        else:
            self._pump.write(pieces)
        self._queued_bytes += size
        has_file = any(isinstance(piece, Stored) for piece in pieces)
        # A single byte never pauses: a server ends its response with one, and must not wait then.
        if has_file or (self._queued_bytes > QUEUED_BYTES_MAX and size > 1):
            self.pause_writing()

    def get_write_buffer_size(self) -> int:
        unsent = self._pump.unsent_bytes if self._pump else self._inner.get_write_buffer_size()
        return unsent + sum(map(len, self._backlog))

    def pause_reading(self) -> None:
        self._reading_paused = True
        self._inner.pause_reading()

    def resume_reading(self) -> None:
        self._reading_paused = False
        self._read_on()

    def _read_on(self) -> None:
        if self._reading_paused:
            return
        if self._pump is None:
            self._inner.resume_reading()
        elif not self._input_requested and self._open_after_eof is None:
            self._input_requested = True
            self._pump.read()

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        self._ending = True
        self.take_back()
        if self._direct and not self.is_closing():
            self._inner.write_eof()

    def close(self) -> None:
        if self.is_closing():
            return
        self._closing = True
        self.take_back()
        if self._direct:
            self._inner.close()

    def abort(self) -> None:
        self._close_pump()
        self._inner.abort()

    def is_closing(self) -> bool:
        return self._closing or self._inner.is_closing()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._inner.get_extra_info(name, default)
