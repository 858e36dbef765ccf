"""Reads and writes one socket or pipe in a transfer thread, with or without TLS.

A pump knows nothing of HTTP, limits or deadlines. Its owner on the node's loop gives it output in
large pieces, asks for one piece of input at a time, and closes it if the other side is too slow.
From its creation until ``on_stopped``, only the pump may use the descriptor and the TLS state.
"""

import asyncio
import os
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Protocol

from node.net.bulk.piece_size import BYTES_MAX, PieceSize
from node.net.bulk.threads import Lease
from node.net.bulk.tls import UNREAD_BYTES_MAX, TlsState
from node.ports.stored import Stored

WRITE_BYTES = 128 * 1024
"""How much is encrypted at a time. A stalled connection holds about twice as much memory."""
READ_BYTES = 256 * 1024
TURN_BYTES = 1024**2
"""How much a pump moves before the next one in its thread has a turn."""
GATHER_S = 0.01
"""How long input waits for more input, by default."""
FILE_CHECK_S = 1.0
"""How often a blocked pump checks for a closed file, whose disk space it must not keep."""

Output = bytes | memoryview | Stored


class PumpOwner(Protocol):
    """Receives a pump's events on the node's loop. No event follows ``Pump.close``."""

    def on_input(self, data: bytes) -> None:
        """Answers ``Pump.read``. Empty ``data`` is the end of the input."""

    def on_written(self) -> None:
        """Reports that all output has been written."""

    def on_stopped(self, unread: bytes, error: Exception | None) -> None:
        """Follows ``Pump.finish`` or an error. The owner must still close the pump."""


class Pump:
    """Create it and call it on the node's loop."""

    def __init__(
        self,
        descriptor: int,
        owner: PumpOwner,
        tls: TlsState | None = None,
        *,
        input_bytes_max: int = BYTES_MAX,
        gather_s: float = GATHER_S,
        rest_s: float = 0.0,
    ) -> None:
        """The descriptor must be non-blocking. After it has been read empty, it is left alone for
        ``rest_s``. Raises ``OSError``."""
        self._lease = Lease(descriptor)
        self._descriptor = self._lease.descriptor
        self._loop = self._lease.loop
        self._owner = owner
        self._tls = tls
        self._gather_s = gather_s
        self._rest_s = rest_s
        self._closed = False
        self._given_bytes = 0

        # Only the transfer thread changes the remaining attributes.
        self._output: deque[memoryview | _FileRange] = deque()
        self._taken_bytes = 0
        self._unsent = memoryview(b"")
        """Output that has left ``_output``, in the form in which it is sent."""
        self._input: list[bytes] = []
        self._input_bytes = 0
        self._input_size = PieceSize(bytes_max=input_bytes_max)
        """With large pieces, a slow owner would look stalled to the other side."""
        self._input_bytes_max = 0
        self._input_wanted = False
        self._input_due = False
        self._input_ended = False
        self._timer: asyncio.TimerHandle | None = None
        self._file_check: asyncio.TimerHandle | None = None
        self._resting = False
        self._reading = False
        self._writing = False
        self._finishing = False
        self._stopped = False

    @property
    def unsent_bytes(self) -> int:
        """May be too high by one write while the thread is at work."""
        return self._given_bytes - self._taken_bytes + len(self._unsent)

    def write(self, pieces: Sequence[Output]) -> None:
        """Queues output. The pump fails if a file is closed before its range has been sent."""
        self._given_bytes += sum(map(len, pieces))
        queued = [
            _FileRange(piece) if isinstance(piece, Stored) else memoryview(piece)
            for piece in pieces
            if piece
        ]
        self._lease.in_thread(self._queue, queued)

    def read(self) -> None:
        """Asks for one ``on_input``. Afterward, the pump reads one piece ahead."""
        self._lease.in_thread(self._run, self._want_input)

    def finish(self) -> None:
        """Stops the pump as soon as all output is written."""
        self._lease.in_thread(self._run, self._finish)

    def close(self) -> None:
        """Discards all input and output. Idempotent."""
        if not self._closed:
            self._closed = True
            self._lease.in_thread(self._stop, None)
            self._lease.close()

    def _on_written(self, size: int) -> None:
        if size == self._given_bytes:  # otherwise more output has been queued meanwhile
            self._owner.on_written()

    # ------------------------------------------------------------ in the thread: control

    def _run(self, step: Callable[[], None]) -> None:
        if self._stopped:
            return
        try:
            step()
        except Exception as error:
            self._stop(error)

    def _report(self, event: Callable[..., None], *args: object) -> None:
        def on_loop() -> None:
            if not self._closed:
                event(*args)

        self._lease.on_loop(on_loop)

    def _finish(self) -> None:
        self._finishing = True
        self._write()

    def _stop(self, error: Exception | None) -> None:
        """Also runs on ``close``, and then releases the output that was queued after a failure."""
        for piece in self._output:
            piece.release()
        self._output.clear()
        self._unsent = memoryview(b"")
        if not self._stopped:
            self._stopped = True
            self._set_reading(False)
            self._set_writing(False)
            self._report(self._owner.on_stopped, self._take_input(), error)

    # ------------------------------------------------------------ in the thread: output

    def _queue(self, pieces: Sequence["memoryview | _FileRange"]) -> None:
        self._output += pieces
        self._run(self._write)
        if self._file_check is None:
            self._run(self._check_files)

    def _check_files(self) -> None:
        self._file_check = None
        files = [piece for piece in self._output if isinstance(piece, _FileRange)]
        for file in files:
            file.require_open()
        if files:
            self._file_check = self._loop.call_later(FILE_CHECK_S, self._run, self._check_files)

    def _write(self) -> None:
        moved = 0
        while self._unsent or self._output or (self._tls and self._tls.outgoing.pending):
            if moved >= TURN_BYTES:
                self._set_writing(True)
                return
            try:
                moved += self._write_once()
            except BlockingIOError:
                self._set_writing(True)
                return

        self._unsent = memoryview(b"")  # an empty slice would keep its whole buffer alive
        self._set_writing(False)
        if self._finishing:
            self._stop(None)
        else:
            self._report(self._on_written, self._taken_bytes)

    def _write_once(self) -> int:
        if not self._unsent and self._output:
            piece = self._output[0]
            if isinstance(piece, _FileRange) and not (self._tls or piece.on_read):
                size = piece.send_to(self._descriptor)
                self._advance(size)
                return size
            plain = piece.read() if isinstance(piece, _FileRange) else piece[:WRITE_BYTES]
            if self._tls:
                self._tls.encrypt(plain)
            self._unsent = memoryview(self._tls.outgoing.read() if self._tls else plain)
            self._advance(len(plain))
        elif not self._unsent and self._tls:
            self._unsent = memoryview(self._tls.outgoing.read())
        size = os.write(self._descriptor, self._unsent)
        self._unsent = self._unsent[size:]
        return size

    def _advance(self, size: int) -> None:
        if not size:
            raise OSError("the file is shorter than its declared size")
        self._taken_bytes += size
        piece = self._output[0]
        if size == len(piece):
            self._output.popleft().release()
        elif isinstance(piece, _FileRange):
            piece.at += size
        else:
            self._output[0] = piece[size:]

    def _set_writing(self, on: bool) -> None:
        if on and not self._writing:
            self._loop.add_writer(self._descriptor, self._run, self._write)
        elif self._writing and not on:
            self._loop.remove_writer(self._descriptor)
        self._writing = on

    # ------------------------------------------------------------ in the thread: input

    def _want_input(self) -> None:
        self._input_wanted = True
        self._input_bytes_max = self._input_size.next_bytes()
        self._pass_input()

    @property
    def _has_room(self) -> bool:
        if self._input_ended:
            return False
        if not self._input:
            return True
        return self._input_bytes < min(self._input_bytes_max, self._lease.share_bytes())

    def _read(self) -> None:
        moved = 0
        size = READ_BYTES
        while size == READ_BYTES and moved < TURN_BYTES and self._has_room:
            size = self._read_once()
            moved += size
        self._resting = bool(self._rest_s and moved) and size < READ_BYTES
        if self._resting:
            self._loop.call_later(self._rest_s, self._run, self._read)
        self._pass_input()

        # TLS itself may reply, as it does to a key update.
        if self._tls and self._tls.outgoing.pending:
            if self._tls.outgoing.pending > UNREAD_BYTES_MAX:
                raise ConnectionAbortedError("the other side does not read the replies of TLS")
            self._set_writing(True)

    def _read_once(self) -> int:
        try:
            data = os.read(self._descriptor, READ_BYTES)
        except BlockingIOError:
            return 0
        pieces = [data]
        if not data:
            self._input_ended = True
            return 0
        if self._tls:
            self._tls.incoming.write(data)
            pieces, self._input_ended = self._tls.decrypt()
        self._input += pieces
        self._input_bytes += sum(map(len, pieces))
        if pieces and self._timer is None:
            self._timer = self._loop.call_later(self._gather_s, self._run, self._on_input_due)
        return len(data)

    def _on_input_due(self) -> None:
        self._input_due = True
        self._pass_input()

    def _pass_input(self) -> None:
        """Passes on the input if it is time to, and reads on if there is room."""
        has_room = self._has_room
        if self._input_wanted and (self._input_due or not has_room):
            self._input_wanted = False
            self._input_size.given(self._input_bytes)
            self._report(self._owner.on_input, self._take_input())
            has_room = not self._input_ended
        self._set_reading(has_room and not self._resting)

    def _take_input(self) -> bytes:
        data = b"".join(self._input)
        self._input.clear()
        self._input_bytes = 0
        self._input_due = False
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        return data

    def _set_reading(self, on: bool) -> None:
        if on and not self._reading:
            self._loop.add_reader(self._descriptor, self._run, self._read)
        elif self._reading and not on:
            self._loop.remove_reader(self._descriptor)
        self._reading = on


class _FileRange:
    """The unsent part of a ``Stored``. It has its own descriptor, as the file may be closed."""

    def __init__(self, stored: Stored) -> None:
        self.at = stored.at
        self.on_read = stored.on_read
        self._end = stored.at + stored.size
        self._file = stored.file
        self._descriptor: int | None = None
        with suppress(OSError, ValueError):  # the first use reports the failure
            self._descriptor = os.dup(stored.file.fileno())

    def __len__(self) -> int:
        return self._end - self.at

    def read(self) -> bytes:
        content = os.pread(self.require_open(), min(len(self), WRITE_BYTES), self.at)
        if self.on_read is not None:
            self.on_read(content)
        return content

    def send_to(self, target: int) -> int:
        return os.sendfile(target, self.require_open(), self.at, min(len(self), TURN_BYTES))

    def release(self) -> None:
        if self._descriptor is not None:
            os.close(self._descriptor)

    def require_open(self) -> int:
        if self._descriptor is None or self._file.closed:
            raise OSError("the file is not open")
        return self._descriptor
