"""A layer below HTTP that lends its connection to a ``Pump`` while a large body moves.

    socket ── TlsTransport ── BulkLayer ── HTTP      usually
    socket ────── Pump ────── BulkLayer ── HTTP      from ``lend`` until ``take_back``

``holder.py`` has the states. While a pump has the connection, the socket's transport neither reads
nor writes, so the layers below get no events. The TLS state is therefore never used by two threads
at once. HTTP sees an ordinary transport throughout.
"""

import asyncio
from enum import Enum, auto
from typing import Any

from node.common.net.bulk.holder import TRANSITIONS, Change, Holder
from node.common.net.bulk.piece_size import BYTES_MAX
from node.common.net.bulk.pump import Output, Pump
from node.common.ports.stored import Stored

LARGE_BYTES = 512 * 1024
"""A body is worth a transfer thread once it has exceeded this size."""
SMALL_PIECE_BYTES = 64 * 1024
"""To pass a piece of this size to a thread costs the event loop about as much as to write it."""
QUEUED_BYTES_MAX = 128 * 1024
"""Above this much output for a pump, the protocol is paused."""


class _Input(Enum):
    OPEN = auto()
    REQUESTED = auto()
    """The pump has been asked for a piece."""
    ENDING = auto()
    """The other side has stopped sending, and the protocol learns that when it reads again."""
    ENDED = auto()
    """The protocol knows that the other side has stopped sending."""


class _Output(Enum):
    OPEN = auto()
    ENDING = auto()
    """``write_eof`` was called. It takes effect when the event loop has the connection."""
    CLOSING = auto()
    """``close`` was called. It takes effect when the event loop has the connection."""


class BulkLayer(asyncio.Protocol, asyncio.Transport):
    """The protocol of the layer below, and the transport of ``protocol``."""

    def __init__(self, protocol: asyncio.Protocol, input_bytes_max: int = BYTES_MAX) -> None:
        super().__init__()
        self._protocol = protocol
        self._input_bytes_max = input_bytes_max
        self._inner: asyncio.Transport
        self.lent = False
        """Whether a large body is under way, so that a pump should have the connection."""
        self._holder = Holder.LOOP
        self._pump: Pump | None = None
        """Set while the holder is ``PUMP`` or ``RETURNING``."""
        self._input = _Input.OPEN
        self._output = _Output.OPEN
        self._backlog: list[Output] = []
        """The output that was written while the connection was changing hands."""
        self._queued_bytes = 0
        """The output since a pump last had none."""
        self._reading_paused = False
        self._writing_paused = False
        self._error: Exception | None = None

    # ------------------------------------------------------------ changing hands

    def lend(self) -> None:
        if not self.lent and self._accepts_output:
            self.lent = True
            self._follow_demand()

    def take_back(self) -> None:
        """Returns the connection to the event loop as soon as its output is written."""
        if self.lent:
            self.lent = False
            self._follow_demand()

    def _follow_demand(self) -> None:
        self._change(Change.WANTED if self.lent or self._backlog else Change.UNWANTED)

    def _change(self, change: Change) -> None:
        before = self._holder
        self._holder = TRANSITIONS[before][change]
        if self._holder is before:
            return
        if self._holder is Holder.LENDING:
            self._start_pump_soon()
        elif self._pump is not None and self._holder is Holder.RETURNING:
            self._pump.finish()
        elif self._pump is not None and self._holder is not Holder.PUMP:
            self._pump.close()
            self._pump = None
            if self._input is _Input.REQUESTED:
                self._input = _Input.OPEN

    def _start_pump_soon(self) -> None:
        """The layer below may be among the callers, and use the TLS state after this returns."""
        asyncio.get_running_loop().call_soon(self._start_pump)

    def _start_pump(self) -> None:
        inner = self._inner
        if self._holder is not Holder.LENDING:
            return
        if inner.is_closing() or inner.get_write_buffer_size():
            return
        inner.pause_reading()
        descriptor = inner.get_extra_info("socket").fileno()
        tls = inner.get_extra_info("tls_state")
        try:
            self._pump = Pump(descriptor, self, tls, input_bytes_max=self._input_bytes_max)
        except OSError as error:
            self._fail(error)
            return
        self._change(Change.PUMP_STARTED)
        self._pump.write(self._backlog)
        self._backlog.clear()
        self._read_on()
        self._follow_demand()

    def _end_output(self) -> None:
        """Carries out ``close`` or ``write_eof`` if the event loop has the connection."""
        if self._holder is not Holder.LOOP or self._inner.is_closing():
            return
        if self._output is _Output.CLOSING:
            self._inner.close()
        elif self._output is _Output.ENDING:
            try:
                self._inner.write_eof()
            except OSError as reset:
                self._fail(reset)

    def _fail(self, error: Exception) -> None:
        self._error = error
        self.abort()

    # ------------------------------------------------------------ the pump's events

    def on_input(self, data: bytes) -> None:
        if self._input is _Input.REQUESTED:
            self._input = _Input.OPEN
        if self.is_closing():
            return
        try:
            if data:
                self.data_received(data)
            else:
                self.eof_received()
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

        self._change(Change.PUMP_STOPPED)
        self._follow_demand()
        self._read_on()
        if self._holder is Holder.LOOP:
            self._resume_protocol()
            self._end_output()

    # ------------------------------------------------------------ the socket's events

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._inner = transport
        # The transport counts as writable only when its buffer is empty.
        transport.set_write_buffer_limits(high=0)
        self._protocol.connection_made(self)

    def connection_lost(self, exc: Exception | None) -> None:
        self._change(Change.LOST)
        self._backlog.clear()
        self._protocol.connection_lost(exc or self._error)

    def data_received(self, data: bytes) -> None:
        self._protocol.data_received(data)

    def eof_received(self) -> bool:
        """Returns true, because this layer closes the connection if the protocol wants that."""
        if self._input is not _Input.ENDED:
            self._input = _Input.ENDING
            self._end_input()
        return True

    def _end_input(self) -> None:
        """TLS may deliver the end together with the last data. A paused protocol may not have
        parsed that data yet, and would take the message for truncated."""
        if self._input is _Input.ENDING and not self._reading_paused and not self.is_closing():
            self._input = _Input.ENDED
            if not self._protocol.eof_received():
                self.close()

    def pause_writing(self) -> None:
        if not self._writing_paused:
            self._writing_paused = True
            self._protocol.pause_writing()

    def resume_writing(self) -> None:
        if self._holder is Holder.LENDING:
            self._start_pump_soon()
        if not self._backlog:
            self._resume_protocol()

    def _resume_protocol(self) -> None:
        self._queued_bytes = 0
        if self._writing_paused:
            self._writing_paused = False
            self._protocol.resume_writing()

    # ------------------------------------------------------------ the protocol's transport

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if self._holder is not Holder.LOOP:
            self.send(bytes(data))
        elif not self.is_closing():
            self._inner.write(data)

    def send(self, *pieces: Output, last: bool = False) -> None:
        """Writes to a lent connection without copying. A file must stay open until the protocol is
        resumed. The ``last`` bytes of a message do not pause the protocol."""
        size = sum(map(len, pieces))
        if not size or not self._accepts_output:
            return
        assert self._holder is not Holder.LOOP, "the connection is not lent"
        if self._pump is not None and self._holder is Holder.PUMP:
            self._pump.write(pieces)
        else:
            self._backlog += pieces
        self._queued_bytes += size
        has_file = any(isinstance(piece, Stored) for piece in pieces)
        if has_file or (self._queued_bytes > QUEUED_BYTES_MAX and not last):
            self.pause_writing()

    @property
    def _accepts_output(self) -> bool:
        return self._output is _Output.OPEN and not self._inner.is_closing()

    @property
    def waits_for_disk(self) -> bool:
        return self._pump is not None and self._pump.waits_for_disk

    def is_reading(self) -> bool:
        return not self._reading_paused and not self.is_closing()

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
        if self._input is _Input.ENDING:
            asyncio.get_running_loop().call_soon(self._end_input)  # the protocol may be the caller
        elif self._pump is None:
            self._inner.resume_reading()
        elif self._input is _Input.OPEN:
            self._input = _Input.REQUESTED
            self._pump.read()

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        if self._output is _Output.OPEN:
            self._output = _Output.ENDING
            self.take_back()
            self._end_output()

    def close(self) -> None:
        if not self.is_closing():
            self._output = _Output.CLOSING
            self.take_back()
            self._end_output()

    def abort(self) -> None:
        self._change(Change.LOST)
        self._inner.abort()

    def is_closing(self) -> bool:
        return self._output is _Output.CLOSING or self._inner.is_closing()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._inner.get_extra_info(name, default)
