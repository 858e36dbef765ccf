"""The rule for wall time: bounds that contain the true time whenever a majority of the members' clocks is right.

Any majority of the clocks includes a right one. So the true time is not before a time that a majority has reached, and not
after a time that a majority has not passed. A clock that is unknown counts for neither bound. Compare Marzullo and Owicki,
"Maintaining the time in a distributed system", 1983.

    to erase or expire something     its end must have ``passed``
    to accept a credential           its end must be ``ahead``
    to start a retention period      count from ``latest_ms``, so that the period cannot be short
    to issue a credential            count from ``earliest_ms``, so that its lifetime cannot be long
    to stamp an event                use ``best_ms``

A time between the bounds is neither passed nor ahead. The caller then keeps the data, or refuses the credential for now.
"""

from datetime import UTC, datetime
from typing import NamedTuple

END_MS = 253_370_764_800_000
"""The start of the year 9999. It is the upper bound if too few clocks are known."""
AGREE_MS = 60_000
"""The clocks agree if the bounds are at most this far apart. Only reports and the choice of readings depend on this value."""


class Now(NamedTuple):
    """The current time, in milliseconds since 1970. Invariant: ``earliest_ms <= best_ms <= latest_ms``."""

    earliest_ms: int
    best_ms: int
    """This node's clock, or the nearer bound if that clock is outside the bounds. A right clock is thus never overruled."""
    latest_ms: int

    @classmethod
    def exactly(cls, at_ms: int) -> "Now":
        return cls(at_ms, at_ms, at_ms)

    @property
    def known(self) -> bool:
        """Whether a majority of the clocks is known, although they may disagree."""
        return self.latest_ms < END_MS

    @property
    def agreed(self) -> bool:
        return self.latest_ms - self.earliest_ms <= AGREE_MS

    @property
    def best(self) -> datetime:
        return datetime.fromtimestamp(self.best_ms / 1000, UTC)

    def passed(self, at_ms: float) -> bool:
        """Whether ``at_ms`` has certainly been reached."""
        return at_ms <= self.earliest_ms

    def ahead(self, at_ms: float) -> bool:
        """Whether ``at_ms`` is certainly in the future."""
        return at_ms > self.latest_ms


def now_of(own_ms: int, lowest_ms: list[int], highest_ms: list[int], needed: int) -> Now:
    """Combines this node's clock with the peers' clocks, of which the lists hold the lowest and the highest possible values.
    ``needed`` is the size of a majority."""
    if len(lowest_ms) + 1 < needed:
        return Now(0, own_ms, END_MS)
    earliest_ms, latest_ms = sorted((own_ms, *lowest_ms))[-needed], sorted((own_ms, *highest_ms))[needed - 1]
    return Now(earliest_ms, min(max(own_ms, earliest_ms), latest_ms), latest_ms)
