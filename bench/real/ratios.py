"""Compares two servers by their times in the same rounds, because the machine's speed changes from
minute to minute."""

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import chain
from random import Random
from statistics import median, quantiles

RESAMPLES = 2000
TURNS_MIN = 6
"""With fewer turns, even the range from the lowest to the highest holds the true median in less
than 95% of runs."""


@dataclass(frozen=True, slots=True)
class Comparison:
    ratio: float
    interval: tuple[float, float] | None
    """The 95% bootstrap interval of the ratio, if there were enough turns."""

    def __str__(self) -> str:
        return f"{self.ratio:.3f}" + (
            " ({:.3f}-{:.3f})".format(*self.interval) if self.interval else ""
        )


def ratio(own: Sequence[float], other: Sequence[float]) -> float:
    """Returns the median of the ratios of the rounds."""
    return median(_paired(own, other))


def compare(own: Sequence[float], other: Sequence[float], rounds_per_turn: int) -> Comparison:
    """Returns the ratio with its interval.
    The rounds of one turn are not independent, so whole turns are resampled."""
    paired = _paired(own, other)
    random = Random(0)
    turns = [
        paired[first : first + rounds_per_turn] for first in range(0, len(paired), rounds_per_turn)
    ]
    if len(turns) < TURNS_MIN:
        return Comparison(median(paired), None)
    cuts = quantiles(
        (median(chain(*random.choices(turns, k=len(turns)))) for _ in range(RESAMPLES)), n=40
    )
    return Comparison(median(paired), (cuts[0], cuts[-1]))


def _paired(own: Sequence[float], other: Sequence[float]) -> list[float]:
    return [mine / theirs for mine, theirs in zip(own, other, strict=True)]
