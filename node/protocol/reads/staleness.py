"""Bounds the age of a copy, which is the time since a majority last confirmed it (B1 to B5).

Two clocks are used, and the age is correct as long as either one keeps running. Suspending a
virtual machine may stop the boot clock, and a time server may step the wall clock.
"""

from dataclasses import dataclass
from math import inf
from typing import NamedTuple


class Instant(NamedTuple):
    """One moment in time, as read from two clocks, in seconds."""

    boot_s: float
    """The time since the machine started, including the time that it was suspended."""
    wall_s: float

    def since(self, earlier: Instant) -> float:
        """Return the time elapsed since ``earlier``, by whichever clock has advanced more (B2)."""
        return max(self.boot_s - earlier.boot_s, self.wall_s - earlier.wall_s)


@dataclass(slots=True)
class Confirmation:
    """When a majority last confirmed that a copy is current.
    The copy has every change acknowledged before ``asked_at``."""

    asked_at: Instant | None = None

    def renew(self, asked_at: Instant) -> None:
        """Record that a linearizable read has completed (B3, B5).
        ``asked_at`` must not be later than its first query (B1)."""
        if self.asked_at is None or asked_at.boot_s >= self.asked_at.boot_s:
            self.asked_at = asked_at

    def age_s(self, now: Instant) -> float:
        return inf if self.asked_at is None else now.since(self.asked_at)

    def within(self, max_age_s: float, now: Instant) -> float | None:
        """Return the age, or ``None`` if it exceeds ``max_age_s`` and a majority must be queried
        again (B4)."""
        age_s = self.age_s(now)
        return age_s if age_s <= max_age_s else None
