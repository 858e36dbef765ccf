"""Chooses the size of a stream's pieces by the speed of its reader.

Each piece costs the event loop the same, so a fast reader gets large ones. But the source usually
sees progress only between pieces, so a slow reader gets small ones.
"""

from collections.abc import Callable
from contextvars import ContextVar
from time import monotonic
from weakref import WeakMethod

BYTES_MIN = 256 * 1024
BYTES_MAX = 4 * 1024**2
PIECE_S = 0.25
"""The time that a reader should need for a piece."""
GROWTH = 2
"""A piece is at most the bytes so far divided by this, as buffers make any reader fast at first."""

unsent_bytes: ContextVar[Callable[[], int]] = ContextVar("unsent_bytes")
"""Tells how much output the current request's client has yet to take. With it, a source can see
the progress within a large piece, whose reader may have slowed down."""


def show_unsent_bytes(method: Callable[[], int]) -> None:
    """Sets ``unsent_bytes`` to a bound method, but does not keep its connection alive.
    Any timer or task that a request starts inherits the variable."""
    weak = WeakMethod(method)

    def current() -> int:
        alive = weak()
        return alive() if alive else 0

    unsent_bytes.set(current)


class PieceSize:
    def __init__(self, now: Callable[[], float] = monotonic, bytes_max: int = BYTES_MAX) -> None:
        self._now = now
        self._bytes_max = bytes_max
        self._given_at = now()
        self._last_bytes = 0
        self._total_bytes = 0

    def next_bytes(self) -> int:
        """Returns the limit for the next piece. Call it as soon as the reader asks for one."""
        took_s = self._now() - self._given_at
        at_its_pace = int(self._last_bytes * PIECE_S / took_s) if took_s else self._bytes_max
        return max(BYTES_MIN, min(at_its_pace, self._total_bytes // GROWTH, self._bytes_max))

    def given(self, size: int) -> None:
        """Records that the reader gets a piece now."""
        self._given_at = self._now()
        self._last_bytes = size
        self._total_bytes += size
