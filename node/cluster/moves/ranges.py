"""Sums up what the rebalancer has found, in ranges of repository IDs.

A repository that changes outdates only its own range, which is then read again. Remembering each
repository instead would take memory in proportion to their number.
"""

import heapq
import math
from bisect import bisect_left, bisect_right, insort
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from itertools import islice
from operator import itemgetter

from node.cluster.moves.plan import Job
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.reports import Progress

QUEUED_RANGES_MAX = 128
"""Only the ranges with the most urgent jobs keep them in memory."""
DUE_RANGES_MAX = 64
"""All ranges become due together when a voter may step in for another. Reading them in one round
would delay the next round, and with it the progress and new jobs, for minutes."""

type Start = str | None
"""The ID after which a range begins. ``None`` stands for the repositories that are listed but not
created yet, which belong to no range."""


@dataclass(slots=True)
class Tally:
    """What one range contributes."""

    counts: Counter[str] = field(default_factory=Counter)
    """The fields of ``Progress``."""
    incoming: Counter[NodeId] = field(default_factory=Counter)
    followed_regions: Counter[str] = field(default_factory=Counter)
    jobs: list[Job] = field(default_factory=list)
    """The jobs that are due. It is emptied if other ranges have enough jobs that come first."""
    first: Job | None = None
    again_at: float = math.inf
    """When a further job becomes due."""
    problem: str = ""


class Ranges:
    """The tallies of consecutive ranges. Ranges without work cost no time."""

    def __init__(self) -> None:
        self._starts: list[str] = []
        self._tallies: dict[Start, Tally] = {}
        self._total = Tally()
        self._unsettled: dict[Start, Tally] = {}
        """The ranges with a job that is due now or later."""
        self._queued: set[Start] = set()
        """The ranges whose jobs are in memory."""

    def put(self, start: Start, tally: Tally) -> None:
        """Replaces a range's tally. A new ``start`` splits a range, whose first part must have been
        put just before."""
        earlier = self._tallies.get(start)
        if earlier is None and start is not None:
            insort(self._starts, start)
        self._tallies[start] = tally
        _exchange(self._total, earlier or Tally(), tally)

        self._queued.discard(start)
        self._unsettled.pop(start, None)
        if tally.jobs or tally.again_at < math.inf:
            self._unsettled[start] = tally
        if tally.jobs:
            tally.first = min(tally.jobs)
            self._queued.add(start)
            if len(self._queued) > 2 * QUEUED_RANGES_MAX:
                self._keep_jobs_of(self._most_urgent(self._queued, QUEUED_RANGES_MAX))

    def start_of(self, repository: RepoId) -> str:
        return self._starts[max(0, bisect_left(self._starts, repository) - 1)]

    def end_of(self, start: str) -> str | None:
        """Returns the last ID that the range includes, or ``None`` for the last range."""
        following = bisect_right(self._starts, start)
        return self._starts[following] if following < len(self._starts) else None

    def due(self, now: float) -> list[Start]:
        """Returns ranges in which a further job has become due, the least recently read first."""
        due = (start for start, tally in self._unsettled.items() if tally.again_at <= now)
        return list(islice(due, DUE_RANGES_MAX))

    def to_refill(self) -> list[Start]:
        """Returns the ranges whose jobs are next, but not in memory."""
        urgent = self._most_urgent(self._unsettled, QUEUED_RANGES_MAX)
        self._keep_jobs_of(urgent)
        return [start for start in urgent if start not in self._queued]

    def jobs(self) -> list[Job]:
        """Returns the first of all jobs in order, up to one that is not in memory."""
        forgotten = self._most_urgent(self._unsettled.keys() - self._queued, 1)
        limit = self._tallies[forgotten[0]].first if forgotten else None
        jobs = (job for start in self._queued for job in self._tallies[start].jobs)
        return sorted(job for job in jobs if limit is None or job < limit)

    @property
    def has_jobs(self) -> bool:
        return bool(self._queued)

    @property
    def again_at(self) -> float:
        return min((tally.again_at for tally in self._unsettled.values()), default=math.inf)

    @property
    def followed_regions(self) -> frozenset[str]:
        return frozenset(+self._total.followed_regions)

    def progress(self, version: int, restoring: int) -> Progress:
        counts = self._total.counts + Counter(copies=restoring, under_replicated=restoring)
        problems = (tally.problem for tally in self._unsettled.values() if tally.problem)
        incoming = dict(+self._total.incoming)
        return Progress(version, incoming=incoming, problem=next(problems, ""), **counts)

    def _most_urgent(self, starts: Iterable[Start], count: int) -> list[Start]:
        firsts = ((first, start) for start in starts if (first := self._tallies[start].first))
        return [start for _, start in heapq.nsmallest(count, firsts, key=itemgetter(0))]

    def _keep_jobs_of(self, starts: list[Start]) -> None:
        for start in self._queued.difference(starts):
            self._tallies[start].jobs = []
        self._queued.intersection_update(starts)


def _exchange(total: Tally, old: Tally, new: Tally) -> None:
    total.counts.subtract(old.counts)
    total.counts.update(new.counts)
    total.incoming.subtract(old.incoming)
    total.incoming.update(new.incoming)
    total.followed_regions.subtract(old.followed_regions)
    total.followed_regions.update(new.followed_regions)
