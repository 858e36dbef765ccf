"""What the parts of a node count while they work: plain numbers, which ``node/telemetry`` reads when it is asked.

Counting takes one call or none, and no lock: CPython switches threads only at calls and jumps.
"""

from bisect import bisect_left
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import NamedTuple

BOUNDS_S = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)


class Histogram:
    """Durations. ``counts`` has one number for each of ``BOUNDS_S``, and a last one for what took longer."""

    __slots__ = ("counts", "sum_s")

    def __init__(self) -> None:
        self.counts = [0] * (len(BOUNDS_S) + 1)
        self.sum_s = 0.0

    def add(self, seconds: float) -> None:
        self.counts[bisect_left(BOUNDS_S, seconds)] += 1
        self.sum_s += seconds

    def copy(self) -> "Histogram":
        copied = Histogram()
        copied.counts, copied.sum_s = self.counts.copy(), self.sum_s
        return copied


class Load(NamedTuple):
    """The state of one limit on concurrent work."""

    running: int
    waiting: int
    limit: int
    refused: int


def histograms() -> defaultdict[str, Histogram]:
    return defaultdict(Histogram)


@dataclass(frozen=True, slots=True)
class RequestCounts:
    """What the front end counts. No key is a word that a client chose (W3)."""

    told: Counter[tuple[str, str]] = field(default_factory=Counter)
    """By route, and by what the client was told."""
    seconds: defaultdict[str, Histogram] = field(default_factory=histograms)
    """By route."""


@dataclass(frozen=True, slots=True)
class WriteCounts:
    """What a node counts of the writes that it coordinates."""

    outcomes: Counter[str] = field(default_factory=Counter)
    seconds: Histogram = field(default_factory=Histogram)
    phase_seconds: defaultdict[str, Histogram] = field(default_factory=histograms)
    asked: Counter[str] = field(default_factory=Counter)
    """By peer."""
    votes: Counter[tuple[str, str]] = field(default_factory=Counter)
    """By peer and vote."""
    vote_seconds: defaultdict[str, Histogram] = field(default_factory=histograms)
    """By peer."""
