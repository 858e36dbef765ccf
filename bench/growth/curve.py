"""The definition of a curve, and the cluster operations that all curves share."""

import os
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from secrets import token_hex
from statistics import median

from node.command.drill.load import Lane
from node.command.drill.push import Fate, Pushed
from tests.support.cluster.lab import Lab

Point = Mapping[str, float]
"""The figures measured at one size, by key."""
Points = Mapping[int, Point]

LANES = 8
TIMED_PUSHES = 100
PUSH_TIMEOUT_S = 60.0
FAILURES_MAX = 20
"""The failed pushes allowed per client. On a busy machine a vote may arrive too late."""


@dataclass(frozen=True)
class Figure:
    """One column of a table, and optionally a chart."""

    key: str
    title: str
    charted: bool = False


@dataclass(frozen=True)
class Curve:
    """``measure`` receives a new cluster and increasing sizes, and yields a point for each size."""

    axis: str
    sizes: Sequence[int]
    figures: Sequence[Figure]
    measure: Callable[[Lab, Sequence[int]], Iterator[Point]]


def fill(cluster: Lab, repository: str, count: int) -> None:
    """Makes ``count`` pushes of one commit each through node 1, from several clients at once."""
    shares = [count // LANES + (lane < count % LANES) for lane in range(LANES)]
    with ThreadPoolExecutor(LANES) as pool:
        list(pool.map(lambda share: _pushes(cluster, repository, share), shares))


def push_ms(cluster: Lab, repository: str) -> float:
    """Returns the median time of sequential small pushes."""
    return 1000 * median(each.took_s for each in _pushes(cluster, repository, TIMED_PUSHES))


def _pushes(cluster: Lab, repository: str, count: int) -> list[Pushed]:
    with closing(cluster.client(1, repository, PUSH_TIMEOUT_S)) as client:
        lane = Lane([client], f"lane-{token_hex(4)}")
        done: list[Pushed] = []
        while len(done) < count:
            if (pushed := lane.once()).fate is Fate.ACKNOWLEDGED:
                done.append(pushed)
            else:
                assert len(lane.pushed) - len(done) <= FAILURES_MAX, pushed
                say(f"  a push is made again: {pushed.reason}")
                time.sleep(1)
    return done


def on_disk(folder: Path) -> tuple[int, int]:
    """Returns the number of files and folders, and the bytes that they occupy."""
    count = size = 0
    for here, _, files in os.walk(folder):
        for path in (here, *(f"{here}/{name}" for name in files)):
            count, size = count + 1, size + 512 * os.lstat(path).st_blocks
    return count, size


def say(text: str) -> None:
    sys.stderr.write(f"{text}\n")
