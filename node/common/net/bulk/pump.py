"""Reads and writes one socket or pipe in a transfer thread, with or without TLS.

A pump knows nothing of HTTP, limits or deadlines. Its owner on the node's loop gives it output in
large pieces, asks for one piece of input at a time, and closes it if the other side is too slow.
From its creation until ``on_stopped``, only the pump may use the descriptor and the TLS state.

``Pump`` is the side on the node's loop. ``PumpThread`` is the side in the transfer thread.
"""

from collections.abc import Sequence
from typing import Protocol

from node.common.net.bulk.file_range import FileRange
from node.common.net.bulk.piece_size import BYTES_MAX
from node.common.net.bulk.pump_output import Awaited
from node.common.net.bulk.pump_thread import PumpThread
from node.common.net.bulk.threads import Lease
from node.common.net.bulk.tls import TlsState
from node.common.ports.stored import Stored

GATHER_S = 0.01
"""How long input waits for more input, by default."""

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
        self._owner = owner
        self._given_bytes = 0
        self._thread = PumpThread(
            self._lease,
            tls,
            on_input=owner.on_input,
            on_written=self._on_written,
            on_stopped=owner.on_stopped,
            input_bytes_max=input_bytes_max,
            gather_s=gather_s,
            rest_s=rest_s,
        )

    @property
    def unsent_bytes(self) -> int:
        """May be too high by one write while the thread is at work."""
        return self._given_bytes - self._thread.output.sent_bytes

    @property
    def waits_for_disk(self) -> bool:
        return self._thread.output.awaited is Awaited.DISK

    def write(self, pieces: Sequence[Output]) -> None:
        """Queues output. The pump fails if a file is closed before its range has been sent."""
        self._given_bytes += sum(map(len, pieces))
        queued = [
            FileRange(piece) if isinstance(piece, Stored) else memoryview(piece)
            for piece in pieces
            if piece
        ]
        self._lease.in_thread(self._thread.write, queued)

    def read(self) -> None:
        """Asks for one ``on_input``. Afterward, the pump reads one piece ahead."""
        self._lease.in_thread(self._thread.read)

    def finish(self) -> None:
        """Stops the pump as soon as all output is written."""
        self._lease.in_thread(self._thread.finish)

    def close(self) -> None:
        """Discards all input and output. Idempotent."""
        if not self._lease.closed:
            self._lease.in_thread(self._thread.stop)
            self._lease.close()

    def _on_written(self, size: int) -> None:
        if size == self._given_bytes:  # otherwise more output has been queued meanwhile
            self._owner.on_written()
