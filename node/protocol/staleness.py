"""How old a copy may be: the time since a majority last confirmed it (B1 to B5).

No clock is trusted alone. The age is right as long as one of the two has kept running: a suspended virtual machine may stop the
first, and a time server may step the second.
"""

from dataclasses import dataclass
from math import inf
from typing import NamedTuple


class Instant(NamedTuple):
    """One moment by two clocks, in seconds."""

    boot_s: float
    """Since the machine started, including the time that it was suspended."""
    wall_s: float

    def since(self, earlier: "Instant") -> float:
        """B2."""
        return max(self.boot_s - earlier.boot_s, self.wall_s - earlier.wall_s)


@dataclass(slots=True)
class Confirmation:
    """Invariant: the copy has every change that was acknowledged before ``asked_at``."""

    asked_at: Instant | None = None

    def renew(self, asked_at: Instant) -> None:
        """After a complete linearizable read (B3, B5) whose first question was sent at that moment or later (B1)."""
        if self.asked_at is None or asked_at.boot_s >= self.asked_at.boot_s:
            self.asked_at = asked_at

    def age_s(self, now: Instant) -> float:
        return inf if self.asked_at is None else now.since(self.asked_at)

    def within(self, max_age_s: float, now: Instant) -> float | None:
        """B4: the age, or ``None`` if a majority must be asked again."""
        age_s = self.age_s(now)
        return age_s if age_s <= max_age_s else None
