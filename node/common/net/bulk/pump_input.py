"""The input that a pump has read and its owner has yet to take. Used in the transfer thread."""

import os

from node.common.net.bulk.piece_size import PieceSize
from node.common.net.bulk.threads import TURN_BYTES, Lease
from node.common.net.bulk.tls import TlsState

READ_BYTES = 256 * 1024


class PumpInput:
    def __init__(self, lease: Lease, tls: TlsState | None, bytes_max: int) -> None:
        self.size = 0
        self._lease = lease
        self._tls = tls
        self._pieces: list[bytes] = []
        self._piece_size = PieceSize(bytes_max=bytes_max)
        """With large pieces, a slow owner would look stalled to the other side."""
        self._bytes_max = 0
        self._ended = False

    @property
    def has_room(self) -> bool:
        if self._ended:
            return False
        return not self.size or self.size < min(self._bytes_max, self._lease.share_bytes())

    def on_request(self) -> None:
        """Fits the size of the next piece to the time that the owner took for the last one."""
        self._bytes_max = self._piece_size.next_bytes()

    def read(self) -> bool:
        """Reads for one turn. Returns whether that has emptied a descriptor that had input."""
        moved = 0
        size = READ_BYTES
        while size == READ_BYTES and moved < TURN_BYTES and self.has_room:
            size = self._read_once()
            moved += size
        return moved > 0 and size < READ_BYTES

    def take(self) -> bytes:
        data = b"".join(self._pieces)
        self._piece_size.given(self.size)
        self._pieces.clear()
        self.size = 0
        return data

    def _read_once(self) -> int:
        try:
            data = os.read(self._lease.descriptor, READ_BYTES)
        except BlockingIOError:
            return 0
        if not data:
            self._ended = True
            return 0
        pieces = [data]
        if self._tls:
            self._tls.incoming.write(data)
            pieces, self._ended = self._tls.decrypt()
        self._pieces += pieces
        self.size += sum(map(len, pieces))
        return len(data)
