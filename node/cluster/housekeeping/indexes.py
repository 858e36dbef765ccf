"""Decides when to build a repository's bitmap and commit-graph.
Each node builds its own, and they affect only speed (K5).

Only a garbage collection removes commits, and it keeps all that the refs have reached since its
mark (K3). So the graph is written anew after a mark, and is usually ready before the sweep.
"""

import asyncio
from collections.abc import Set as AbstractSet
from enum import Enum

import structlog
from cachetools import FIFOCache

from node.cluster.replica.parts import Environment
from node.common.backoff import Backoff
from node.common.ports.errors import NodeError, RepositoryAbsent
from node.common.ports.objects import ObjectStore
from node.protocol.model.ids import RepoId
from node.protocol.model.register import Register
from node.protocol.repack import index_entry_bytes

UNCOVERED_MAX = 0.1
"""The maximum fraction of a repository's objects that may be missing from its bitmap."""
GRAPH_LAG = 0.05
"""The graph is built, and later extended, after this fraction of ``bitmap_objects`` has been
pushed. By default, that is a few hundred commits, which git reads in milliseconds without a graph.
"""
RETRY = Backoff(60.0, 3600.0)
FAILED_MAX = 1024

log = structlog.get_logger()


class Index(Enum):
    BITMAP = "bitmap"
    GRAPH = "commit-graph"


class Indexes:
    """Builds the reachability bitmaps and commit-graphs of this node's repositories."""

    def __init__(self, env: Environment, store: ObjectStore) -> None:
        self._env = env
        self._store = store
        self._failed = FIFOCache[tuple[RepoId, Index], tuple[float, float]](FAILED_MAX)
        """The time of the next attempt, and the pause before it."""
        self._making: dict[RepoId, asyncio.Timeout] = {}

    @property
    def busy(self) -> bool:
        """Whether an index is being built. If so, the caller must not start another build."""
        return bool(self._making)

    async def due(self, register: Register) -> list[Index]:
        """Returns the indexes to build now, in order. Raises ``NodeError``."""
        least = self._least_bytes(register)
        total = sum(each.pack.index_size_bytes for each in register.packs.values())
        if not self._store.repacker or not least or not register.refs:
            return []
        is_large = total >= least
        if not (is_large or _has_long_history(register, least * GRAPH_LAG)):
            return []
        waiting = self.retries_s(register.repository)
        due = []
        if Index.GRAPH not in waiting and await self._graph_is_due(register):
            due.append(Index.GRAPH)
        if is_large and Index.BITMAP not in waiting and await self._bitmap_is_due(register, total):
            due.append(Index.BITMAP)
        return due

    async def may_be_due(self, register: Register) -> bool:
        """Like ``due``, for a version that may not be on the disk yet. Raises ``NodeError``."""
        try:
            return bool(await self.due(register))
        except RepositoryAbsent:  # a new repository, such as a fork, has no folder yet
            return True

    def retries_s(self, repository: RepoId) -> dict[Index, float]:
        """Returns how long each failed build still waits for its next attempt."""
        now = self._env.clock.now()
        failures = ((index, self._failed.get((repository, index))) for index in Index)
        return {index: failed[0] - now for index, failed in failures if failed and failed[0] > now}

    async def in_bitmap(self, register: Register) -> AbstractSet[str]:
        assert self._store.repacker is not None
        return await self._store.repacker.in_bitmap(register.name)

    async def drop_stale_graph(self, register: Register) -> None:
        """Removes the graph if it may list a commit that the packs of ``register`` lack."""
        if await self._graph_version(register) is None:
            await self._store.repairer.drop_graph(register.name)

    def interrupt(self, repository: RepoId) -> None:
        """Interrupts ``make`` if it is running for this repository."""
        limit = self._making.get(repository)
        if limit is not None and not limit.expired():
            limit.reschedule(0)

    async def make(
        self, register: Register, due: list[Index], within_s: float | None
    ) -> list[Index]:
        """Builds the indexes, and returns those that are left if it is stopped or times out.
        Never raises. Do not remove synced packs meanwhile."""
        left = list(due)
        try:
            async with asyncio.timeout(within_s) as limit:
                self._making[register.repository] = limit
                while left:
                    await self._make(register, left[0])
                    del left[0]
        except TimeoutError:
            return left
        finally:
            del self._making[register.repository]
        return []

    async def _make(self, register: Register, index: Index) -> None:
        repacker = self._store.repacker
        assert repacker is not None
        key = (register.repository, index)
        began_at = self._env.clock.now()
        try:
            if index is Index.BITMAP:
                await repacker.make_bitmap(register)
            else:
                anew = await self._graph_version(register) is None
                await repacker.make_graph(register, anew=anew)
        except NodeError as error:
            _, last_s = self._failed.get(key, (0.0, 0.0))
            pause_s = RETRY.after(last_s)
            self._failed[key] = self._env.clock.now() + pause_s, pause_s
            if index is Index.BITMAP:
                log.warning("bitmap not made", repository=register.repository, reason=str(error))
            else:
                log.warning(
                    "commit-graph not made", repository=register.repository, reason=str(error)
                )
        else:
            self._failed.pop(key, None)
            spent_ms = round((self._env.clock.now() - began_at) * 1000)
            if index is Index.BITMAP:
                log.info("bitmap made", repository=register.repository, ms=spent_ms)
            else:
                log.info("commit-graph made", repository=register.repository, ms=spent_ms)

    async def _bitmap_is_due(self, register: Register, total_bytes: int) -> bool:
        """Whether the bitmap is missing, refers to a replaced pack, or covers too few objects."""
        covered = await self.in_bitmap(register)
        if any(name not in register.packs for name in covered):
            return True
        covered_bytes = sum(register.packs[name].pack.index_size_bytes for name in covered)
        return covered_bytes < total_bytes * (1 - UNCOVERED_MAX)

    async def _graph_is_due(self, register: Register) -> bool:
        version = await self._graph_version(register)
        if version is None:
            return True
        newer = (each.pack for each in register.packs.values() if each.version > version)
        newer_bytes = sum(pack.index_size_bytes for pack in newer)
        return newer_bytes > self._least_bytes(register) * GRAPH_LAG

    async def _graph_version(self, register: Register) -> int | None:
        """Returns the version of the graph, or ``None`` if it must be written anew: it is missing,
        damaged, older than the last mark, or from another history."""
        assert self._store.repacker is not None
        version = await self._store.repacker.graph_version(register.name)
        oldest = max(register.marked, register.deleted_at_version)
        if version is None or not oldest <= version <= register.position.version:
            return None
        return version

    def _least_bytes(self, register: Register) -> int:
        """The total size of the pack indexes at which a repository counts as large."""
        return self._env.config.bitmap_objects * index_entry_bytes(register.object_format)


def _has_long_history(register: Register, least_bytes: float) -> bool:
    """Judges by single packs, because the index of a small push is mostly overhead.
    A repository without its default branch may have no commits at all."""
    sizes = (each.pack.index_size_bytes for each in register.packs.values())
    return register.head in register.refs and any(size >= least_bytes for size in sizes)
