"""Counts this node's repositories and their sizes, slowly and in the background. Stores the totals
and the largest entries.

A count starts only when the figures are requested and the last count is old.
"""

import asyncio
import heapq
from collections.abc import Mapping
from dataclasses import dataclass

import structlog

from node.cluster.replica.parts import Storage
from node.common.ports.errors import NodeError, RepositoryAbsent
from node.common.ports.system import Clock
from node.common.tasks import Tasks
from node.records.access.records import ACCESS_REPOSITORY

PAGE = 200
PER_S = 200
LARGEST = 20

REST_TIMES = 100
"""A count is cached for this multiple of the time that it took, within the bounds below."""
REST_S_MIN = 10.0
REST_S_MAX = 86_400.0

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class Sizes:
    """The result of one count. It excludes ``gitquorum/access``."""

    repositories: int
    bytes: int
    largest: Mapping[str, int]


class Usage:
    """Caches the number and sizes of this node's repositories, and recounts them on demand."""

    def __init__(self, clock: Clock, storage: Storage, tasks: Tasks) -> None:
        self._clock = clock
        self._storage = storage
        self._tasks = tasks
        self._sizes: Sizes | None = None
        self._due_at = float("-inf")

    def sizes(self) -> Sizes | None:
        """Returns the last count without waiting, and starts a recount if one is due."""
        if self._clock.now() >= self._due_at and not self._storage.fence.refusal:
            self._due_at = float("inf")
            self._tasks.spawn(self._renew())
        return self._sizes

    async def _renew(self) -> None:
        clock = self._clock
        began_at = clock.now()
        try:
            self._sizes = await self._count()
        except NodeError as error:
            log.info("repositories not counted", reason=str(error))
        finally:
            rest_s = REST_TIMES * (clock.now() - began_at)
            self._due_at = clock.now() + min(max(rest_s, REST_S_MIN), REST_S_MAX)

    async def _count(self) -> Sizes:
        count = 0
        total = 0
        largest = list[tuple[int, str]]()
        after = ""
        while page := await self._storage.journal.repositories(after, PAGE):
            after = page[-1].repository
            sizes = [
                (await self._size(each.name), each.name)
                for each in page
                if each.repository != ACCESS_REPOSITORY.key
            ]
            count += len(sizes)
            total += sum(size for size, _ in sizes)
            largest = heapq.nlargest(LARGEST, (*largest, *sizes))
        return Sizes(count, total, {name: size for size, name in largest})

    async def _size(self, name: str) -> int:
        await asyncio.sleep(1 / PER_S)
        try:
            return await self._storage.store.reader.size_bytes(name)
        except RepositoryAbsent:  # the repository's folder is not written yet, or was just deleted
            return 0
