"""The rule for wall time: bounds that contain the true time whenever a majority of the members'
clocks is right.

Any majority of the clocks includes a right one. So the true time is not before a time that a
majority has reached, and not after a time that a majority has not passed. A clock that is unknown
counts for neither bound. Compare Marzullo and Owicki, "Maintaining the time in a distributed
system", 1983.

    to erase or expire something     its end must have ``passed``
    to accept a credential           its end must be ``ahead``
    to start a retention period      count from ``latest_ms``, so that the period cannot be short
    to issue a credential            count from ``earliest_ms``, so that its lifetime cannot be long
    to stamp an event                use ``best_ms``

A time between the bounds is neither passed nor ahead. The caller then keeps the data, or refuses
the credential for now.
"""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import NamedTuple

END_MS = 253_370_764_800_000
"""The start of the year 9999. It is the upper bound if too few clocks are known."""
AGREE_MS = 60_000
"""The clocks agree if the bounds are at most this far apart.
No erasure and no credential depends on this value."""

UNDECIDED = "this node cannot tell the time, because too few of the nodes' clocks answer and agree"
"""The start of every refusal that the clocks cause."""


class Now(NamedTuple):
    """The current time, in milliseconds since 1970. Invariant:
    ``earliest_ms <= best_ms <= latest_ms``."""

    earliest_ms: int
    best_ms: int
    """This node's clock, or the nearer bound if that clock is outside the bounds.
    A right clock is thus never overruled."""
    latest_ms: int

    @classmethod
    def between(cls, earliest_ms: float, own_ms: int, latest_ms: float) -> Now:
        earliest_ms = int(min(max(earliest_ms, 0), END_MS))
        latest_ms = int(min(max(latest_ms, 0), END_MS))
        return cls(earliest_ms, min(max(own_ms, earliest_ms), latest_ms), latest_ms)

    @classmethod
    def exactly(cls, at_ms: int) -> Now:
        return cls(at_ms, at_ms, at_ms)

    @property
    def known(self) -> bool:
        """Whether a majority of the clocks is known, although they may disagree."""
        return self.latest_ms < END_MS

    @property
    def agreed(self) -> bool:
        return self.doubt_ms <= AGREE_MS

    @property
    def doubt_ms(self) -> int:
        return self.latest_ms - self.earliest_ms

    @property
    def earliest(self) -> datetime:
        return datetime.fromtimestamp(self.earliest_ms / 1000, UTC)

    @property
    def latest(self) -> datetime:
        return datetime.fromtimestamp(self.latest_ms / 1000, UTC)

    @property
    def best(self) -> datetime:
        return datetime.fromtimestamp(self.best_ms / 1000, UTC)

    def passed(self, at_ms: float) -> bool:
        """Whether ``at_ms`` has certainly been reached."""
        return at_ms <= self.earliest_ms

    def ahead(self, at_ms: float) -> bool:
        """Whether ``at_ms`` is certainly in the future."""
        return at_ms > self.latest_ms


def now_of(
    own_ms: int,
    lowest_ms: Sequence[float],
    highest_ms: Sequence[float],
    needed: int,
    elapsed_ms: float = 0,
) -> Now:
    """Combines this node's clock with the peers' clocks. ``needed`` is the size of a majority. The
    sequences hold the lowest and the highest values that the peers' clocks may have had
    ``elapsed_ms`` ago, in ascending order."""
    if len(lowest_ms) + 1 < needed:
        return Now.between(0, own_ms, END_MS)
    earliest_ms = _ranked(own_ms, lowest_ms, len(lowest_ms) + 1 - needed, elapsed_ms)
    return Now.between(earliest_ms, own_ms, _ranked(own_ms, highest_ms, needed - 1, elapsed_ms))


def _ranked(own_ms: int, others_ms: Sequence[float], rank: int, elapsed_ms: float) -> float:
    """Returns the clock that has ``rank`` clocks below it.
    Every stamp calls this function, so it does not sort."""
    at_ms = min(own_ms, others_ms[rank] + elapsed_ms) if rank < len(others_ms) else own_ms
    return max(at_ms, others_ms[rank - 1] + elapsed_ms) if rank else at_ms
