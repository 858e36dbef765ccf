"""The output that a pump has yet to write. Changed only in the transfer thread."""

import os
from collections import deque
from collections.abc import Callable, Sequence
from enum import Enum, auto

from node.common.net.bulk.file_range import FileRange
from node.common.net.bulk.threads import TURN_BYTES
from node.common.net.bulk.tls import TlsState

WRITE_BYTES = 128 * 1024
"""How much is encrypted at a time. A stalled connection holds about twice as much memory."""

_NOTHING = memoryview(b"")


class Awaited(Enum):
    """What the output waits for."""

    OWNER = auto()
    """Everything is written."""
    DESCRIPTOR = auto()
    """The descriptor is full, or the turn is over."""
    DISK = auto()
    """Another thread reads the next bytes of a file."""


class PumpOutput:
    def __init__(
        self, descriptor: int, tls: TlsState | None, on_loaded: Callable[[], None]
    ) -> None:
        """Any thread calls ``on_loaded`` when the disk has answered."""
        self.awaited = Awaited.OWNER
        """Any thread may read it."""
        self._on_loaded = on_loaded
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

    def write(self) -> None:
        """Writes for one turn, and sets ``awaited``."""
        try:
            self.awaited = self._write_turn()
        except BlockingIOError:
            self.awaited = Awaited.DESCRIPTOR

    def _write_turn(self) -> Awaited:
        moved = 0
        while self._unsent or self._pieces or (self._tls and self._tls.outgoing.pending):
            if moved >= TURN_BYTES:
                return Awaited.DESCRIPTOR
            piece = self._pieces[0] if self._pieces and not self._unsent else None
            if isinstance(piece, FileRange) and piece.can_skip_copy and not self._tls:
                size = piece.send_to(self._descriptor, TURN_BYTES)
                self._advance(size)
            elif self._unsent or self._prepare(piece):
                size = os.write(self._descriptor, self._unsent)
                self._unsent = self._unsent[size:]
            else:
                return Awaited.DISK
            moved += size
        self._unsent = _NOTHING  # an empty slice would keep its whole buffer alive
        return Awaited.OWNER

    def _prepare(self, piece: memoryview | FileRange | None) -> bool:
        """Fills ``_unsent``. Returns false if that needs the disk.
        Without a piece, only a reply of TLS itself is left to send."""
        plain: bytes | memoryview | None = b""
        if isinstance(piece, FileRange):
            plain = piece.read(WRITE_BYTES, self._on_loaded)
        elif piece is not None:
            plain = piece[:WRITE_BYTES]
        if plain is None:
            return False
        if self._tls:
            self._tls.encrypt(plain)
        self._unsent = memoryview(self._tls.outgoing.read() if self._tls else plain)
        if piece is not None:
            self._advance(len(plain))
        return True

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
