"""The definition of a curve."""

import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from tests.support.cluster.lab import Lab

Point = Mapping[str, float]
"""The figures measured at one size, by key."""


@dataclass(frozen=True)
class Curve:
    """``measure`` receives a new cluster and increasing sizes, and yields a point for each size."""

    axis: str
    sizes: Sequence[int]
    columns: Mapping[str, str]
    """The title of each figure, by key."""
    measure: Callable[[Lab, Sequence[int]], Iterator[Point]]


def say(text: str) -> None:
    sys.stderr.write(f"{text}\n")
