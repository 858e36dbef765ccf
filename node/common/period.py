"""A range of time, and how to find its changes without reading all history.

Changes are dated by the nodes' clocks, so a later version may have an earlier time. Two searches
are therefore combined. A bisection finds the versions of the period if the clocks were right. The
index of transactions, whose IDs begin with a date, finds changes of those days wherever they are.
A change whose own time is wrong cannot be placed, but it shows as a step back in time.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from math import inf
from typing import Self

from node.protocol.model.change import Change
from node.protocol.model.times import END_MS

DELAY_MS = 600_000
"""A request is dated before it waits for its turn, so times may be out of order by this much."""
NEIGHBORS = 2
"""How many changes are read on each side of those found, to show where the period ends."""


@dataclass(frozen=True, slots=True)
class Period:
    """The times from ``since_ms`` up to, but not including, ``until_ms``."""

    since_ms: float = -inf
    until_ms: float = inf

    @classmethod
    def of(cls, since: datetime | None, until: datetime | None) -> Self:
        """A time without a zone is in UTC."""
        return cls(_ms(since) if since else -inf, _ms(until) if until else inf)

    def __contains__(self, at_ms: int) -> bool:
        return self.since_ms <= at_ms < self.until_ms

    @property
    def txn_bounds(self) -> tuple[str, str]:
        """The IDs of the period's transactions sort between these two texts."""
        first = _time(self.since_ms - DELAY_MS)
        last = _time(self.until_ms + DELAY_MS)
        return f"{first:%Y%m%d}", f"{last:%Y%m%d}~"

    def clock_warning(self, before_ms: int, later: Change) -> str:
        """``before_ms`` is the ``latest_ms`` of the preceding change. Returns a warning if one of
        the two may have been left out wrongly, and otherwise an empty string."""
        after_ms = min(request.at_ms for request in later.requests)
        if before_ms - after_ms <= DELAY_MS or (before_ms in self and after_ms in self):
            return ""
        return (
            f"the time goes back from {_time(before_ms):%Y-%m-%d %H:%M} to "
            f"{_time(after_ms):%Y-%m-%d %H:%M} UTC at version {later.base.version + 1} of "
            f"{later.repository}; a clock may have been wrong, so also look at both of those times"
        )


ALWAYS = Period()


def latest_ms(change: Change) -> int:
    return max(request.at_ms for request in change.requests)


def with_neighbors(found: Iterable[range], versions: range) -> list[range]:
    """Widens ranges of versions by ``NEIGHBORS``, but not beyond ``versions``, and unites them."""
    widened = []
    for each in found:
        start = max(each.start - NEIGHBORS, versions.start)
        stop = min(each.stop + NEIGHBORS, versions.stop)
        widened.append(range(start, stop))
    return union(widened)


def union(ranges: Iterable[range]) -> list[range]:
    """Returns the same versions in sorted ranges that do not touch."""
    spans: list[range] = []
    for each in sorted(filter(None, ranges), key=lambda each: each.start):
        if spans and each.start <= spans[-1].stop:
            spans[-1] = range(spans[-1].start, max(each.stop, spans[-1].stop))
        else:
            spans.append(each)
    return spans


def _ms(at: datetime) -> float:
    return at.replace(tzinfo=at.tzinfo or UTC).timestamp() * 1000


def _time(at_ms: float) -> datetime:
    return datetime.fromtimestamp(min(max(at_ms, 0), END_MS) / 1000, UTC)
