"""The output that a pump has yet to write. Changed only in the transfer thread."""

import os
from collections import deque
from collections.abc import Sequence
from enum import Enum, auto

from node.net.bulk.file_range import FileRange
from node.net.bulk.threads import TURN_BYTES
from node.net.bulk.tls import TlsState

WRITE_BYTES = 128 * 1024
"""How much is encrypted at a time. A stalled connection holds about twice as much memory."""

_NOTHING = memoryview(b"")


class Awaited(Enum):
    """What the output waits for."""

    OWNER = auto()
    """Everything is written."""
    DESCRIPTOR = auto()
    """The descriptor is full, or the turn is over."""


class PumpOutput:
    def __init__(self, descriptor: int, tls: TlsState | None) -> None:
        self._descriptor = descriptor
        self._tls = tls
        self._pieces: deque[memoryview | FileRange] = deque()
        self._taken_bytes = 0
        self._unsent = _NOTHING
        """Output that has left ``_pieces``, in the form in which it is sent."""

    @property
    def sent_bytes(self) -> int:
        """Any thread may read it."""
        return self._taken_bytes - len(self._unsent)

    @property
    def files(self) -> list[FileRange]:
        return [piece for piece in self._pieces if isinstance(piece, FileRange)]

    def add(self, pieces: Sequence[memoryview | FileRange]) -> None:
        self._pieces += pieces

    def discard(self) -> None:
        for piece in self._pieces:
            piece.release()
        self._pieces.clear()
        self._unsent = _NOTHING

    def write(self) -> Awaited:
        """Writes for one turn."""
        moved = 0
        while self._unsent or self._pieces or (self._tls and self._tls.outgoing.pending):
            if moved >= TURN_BYTES:
                return Awaited.DESCRIPTOR
            try:
                moved += self._write_once()
            except BlockingIOError:
                return Awaited.DESCRIPTOR
        self._unsent = _NOTHING  # an empty slice would keep its whole buffer alive
        return Awaited.OWNER

    def _write_once(self) -> int:
        if not self._unsent and self._pieces:
            piece = self._pieces[0]
            if isinstance(piece, FileRange) and not (self._tls or piece.on_read):
                size = piece.send_to(self._descriptor, TURN_BYTES)
                self._advance(size)
                return size
            plain = piece.read(WRITE_BYTES) if isinstance(piece, FileRange) else piece[:WRITE_BYTES]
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
        piece = self._pieces[0]
        if size == len(piece):
            self._pieces.popleft().release()
        elif isinstance(piece, FileRange):
            piece.at += size
        else:
            self._pieces[0] = piece[size:]
