"""Exponential back-off.
The caller keeps the current pause, does the waiting, and adds any jitter."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Backoff:
    """Pauses that double from ``first_s`` up to ``longest_s``."""

    first_s: float
    longest_s: float

    def after(self, pause_s: float) -> float:
        """Returns the pause that follows ``pause_s``. Zero stands for no pause so far."""
        return min(2 * pause_s, self.longest_s) if pause_s else self.first_s

    def after_failures(self, count: int) -> float:
        """Returns the pause after ``count`` failures in a row, counting from 1."""
        # An unlimited exponent would overflow.
        return min(self.first_s * 2.0 ** min(count - 1, 64), self.longest_s)
