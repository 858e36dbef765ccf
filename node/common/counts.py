"""Plain counters that a node's components update, and that ``node/runtime/telemetry`` reads on
demand.

Counting costs at most one function call. It needs no lock, because CPython switches threads only at
calls and jumps.
"""

from bisect import bisect_left
from typing import NamedTuple

BOUNDS_S = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0)


class Histogram:
    """A histogram of durations.
    ``counts`` has one bucket for each of ``BOUNDS_S``, and a last one for longer durations."""

    __slots__ = ("counts", "sum_s")

    def __init__(self) -> None:
        self.counts = [0] * (len(BOUNDS_S) + 1)
        self.sum_s = 0.0

    def add(self, seconds: float) -> None:
        self.counts[bisect_left(BOUNDS_S, seconds)] += 1
        self.sum_s += seconds

    def copy(self) -> Histogram:
        copied = Histogram()
        copied.counts = self.counts.copy()
        copied.sum_s = self.sum_s
        return copied


class Load(NamedTuple):
    """The current usage of one concurrency limit."""

    running: int
    waiting: int
    limit: int
    refused: int
