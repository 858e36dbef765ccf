"""Compares a mirror that has nothing to send with its targets, when somebody asks for its state.

An idle mirror contacts no target by itself. A comparison is an ordinary update of each repository,
so it reports a difference as any update does, and that failure stays until it is cured.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from itertools import takewhile

from cachetools import FIFOCache

from node.cluster.peers.catalog import PAGE, Catalog
from node.cluster.replica.parts import Environment
from node.common.ports.journal import Journal
from node.protocol.model.ids import RepoId
from node.protocol.model.quorum import VoterSet
from node.records.access.hooks.hooks import Hook
from node.service.delivery.backlog import Comparison, id_of
from node.service.delivery.backlogs import Backlogs, hook_of
from node.service.delivery.delivery import AccessRecords
from node.service.delivery.mirrors.reports import revision_of

WAIT_S = 8.0
"""How long a listing waits for a comparison."""
REUSE_FACTOR = 20
"""The result of a comparison that took longer holds for this multiple of its duration."""
REMEMBERED_MAX = 1000


@dataclass(slots=True)
class _Run:
    began_at: float
    holds_until: float = 0.0
    is_queued: bool = False
    """Whether all of this node's repositories have been queued."""


class Comparisons:
    """Queues the comparisons of one node."""

    def __init__(
        self,
        env: Environment,
        journal: Journal,
        catalog: Catalog,
        access: AccessRecords,
        backlogs: Backlogs,
    ) -> None:
        self._env = env
        self._journal = journal
        self._catalog = catalog
        self._access = access
        self._backlogs = backlogs
        self._runs = FIFOCache[tuple[str, str], _Run](REMEMBERED_MAX)
        """By mirror and revision, so that ``push-mirror retry`` ends the reuse of a result."""

    async def begin(
        self, hook_id: str, is_mine: Callable[[RepoId, VoterSet], bool], sequence: int
    ) -> None:
        """Queues the repositories that this node sends. ``sequence`` is the last one that the
        follower has read. Raises ``NodeError``."""
        mirror = hook_of(self._access.state, hook_id)
        if mirror is None or not mirror.is_mirror or self._is_running(hook_id):
            return
        now = self._env.clock.now()
        earlier = self._runs.get((hook_id, revision_of(mirror)))
        if earlier and now < earlier.holds_until:
            return

        run = self._runs[hook_id, revision_of(mirror)] = _Run(now)
        name = hook_id.rpartition("@")[0]
        comparison_id = self._env.entropy.txn_id()
        async for page in self._covered(mirror):
            for row in await self._journal.held_among(page):
                if row.exists and row.voters and is_mine(row.repository, row.voters):
                    comparison = Comparison(comparison_id, row.position.version)
                    copy = self._backlogs.copy_of(row.repository, row.voters, sequence)
                    self._backlogs.compare(name, mirror, row.repository, comparison, copy, now)
        run.is_queued = True

    def on_equal(self, name: str, mirror: Hook) -> None:
        """Notes that a repository has passed its comparison at the first attempt."""
        run = self._runs.get((id_of(name, mirror), revision_of(mirror)))
        now = self._env.clock.now()
        if run and run.is_queued and now - run.began_at > WAIT_S:
            run.holds_until = now + REUSE_FACTOR * (now - run.began_at)

    def _is_running(self, hook_id: str) -> bool:
        backlog = self._backlogs.get(hook_id)
        return backlog is not None and backlog.is_comparing

    async def _covered(self, mirror: Hook) -> AsyncIterator[list[RepoId]]:
        """Yields pages of the repositories that match the mirror's patterns."""
        lists = self._access.state.lists
        yield [lists.id_of(each) for each in mirror.repos if not each.endswith("*")]
        for prefix in (each[:-1] for each in mirror.repos if each.endswith("*")):
            after = prefix
            while page := _starting_with(prefix, self._catalog.names(after, PAGE)):
                yield [repository for _, repository in page]
                after = page[-1][0]
                await asyncio.sleep(0)


def _starting_with(prefix: str, page: list[tuple[RepoId, RepoId]]) -> list[tuple[RepoId, RepoId]]:
    return list(takewhile(lambda each: each[0].startswith(prefix), page))
