"""Answers the queries of a search from this node's index. The node that asks checks the rights."""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from dataclasses import replace

from node.cluster.peers.fencing import Fence
from node.cluster.replica.host import ReplicaHost
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import NodeError
from node.common.tasks import Tasks
from node.protocol.model.ids import RepoId
from node.protocol.search_queries import (
    BEHIND_MAX,
    Behind,
    CandidateQuery,
    Candidates,
    IndexedCopies,
    IndexedQuery,
    Matches,
    MatchQuery,
)
from node.records.access.records import ACCESS_REPOSITORY
from node.service.search.follower import IndexFollower, may_matter
from node.service.search.index import CodeIndex, IndexDamaged

CATCH_UP_S = 2.0
"""How long a search waits for the index to show the changes that came before it."""
ANSWER_S = 12.0


class LocalSearch:
    """A refusal is part of a reply. An error would count against this node in its peers' circuit
    breakers, which votes rely on."""

    def __init__(self, fence: Fence, replicas: Replicas, follower: IndexFollower) -> None:
        self.follower = follower
        self._fence = fence
        self._replicas = replicas
        self._backlog = follower.backlog
        self._tasks = Tasks()

    async def close(self) -> None:
        await self._tasks.end()
        await self.follower.close()

    async def candidates(self, query: CandidateQuery) -> Candidates:
        """Every change that this node has accepted before the call is either in the index that
        answers, or named as behind, unless the answer is partial."""
        found = await self._candidates(query)
        if found.refusal and not self.follower.identity:  # the query may have met damage
            return await self._candidates(query)
        return found

    async def _candidates(self, query: CandidateQuery) -> Candidates:
        if refusal := self._refusal:
            return Candidates(refusal=refusal)
        scope = frozenset(query.repositories) if query.is_confined else None
        ends_at = asyncio.get_running_loop().time() + CATCH_UP_S
        doubts = await self._doubts(scope, ends_at)
        await self._wait(lambda: bool(self.follower.identity or self.follower.problem), ends_at)
        identity = self.follower.identity
        backlog = await self._catch_up(scope, ends_at) if identity else None
        if not identity or identity != self.follower.identity:
            return Candidates(is_partial=True, refusal=self.follower.problem)

        found = await self._read(lambda index: index.candidates(identity, query), Candidates)
        is_partial = backlog is None or identity != self.follower.identity
        return replace(found, behind=(*doubts, *(backlog or ())), is_partial=is_partial)

    async def copies(self, query: IndexedQuery) -> IndexedCopies:
        identity = self.follower.identity
        return await self._read(lambda index: index.copies(identity, query), IndexedCopies)

    async def matches(self, query: MatchQuery) -> Matches:
        identity = self.follower.identity
        return await self._read(lambda index: index.matches(identity, query), Matches)

    @property
    def _refusal(self) -> str:
        return self.follower.refusal or self._fence.refusal

    async def _doubts(self, scope: Collection[RepoId] | None, ends_at: float) -> list[Behind]:
        """Waits for the changes that this node has accepted and not applied, because another node
        may have acknowledged them. Returns those that are still not applied."""
        waiting = [
            (replica, _unapplied(replica))
            for replica in self._replicas.in_memory()
            if (replica.may_be_outdated or replica.aside)
            and replica.repository != ACCESS_REPOSITORY.key
            and (scope is None or replica.repository in scope)
        ]
        left_s = ends_at - asyncio.get_running_loop().time()
        await asyncio.gather(*(each.wait_applied(version, left_s / 2) for each, version in waiting))
        return [
            Behind(replica.repository, 0 if replica.aside else version, bool(replica.aside))
            for replica, version in waiting
            if replica.aside or (replica.applied < version and _unapplied(replica))
        ]

    async def _catch_up(
        self, scope: Collection[RepoId] | None, ends_at: float
    ) -> list[Behind] | None:
        """Waits for the index. Returns what it still lacks, or ``None`` if that is too much."""
        backlog = self._backlog
        if scope is None and len(backlog) > BEHIND_MAX:
            return None
        tick = backlog.tick
        now = self.follower.clock.now()
        versions = {
            repository: entry.version
            for repository in (backlog if scope is None else scope)
            if (entry := backlog.get(repository))
        }

        def is_awaited(repository: RepoId) -> bool:
            entry = backlog.get(repository)
            return bool(entry and entry.first <= tick and not entry.is_slow and entry.due_at <= now)

        await self._wait(
            lambda: bool(self.follower.problem) or not any(map(is_awaited, versions)), ends_at
        )
        return [
            Behind(repository, version, bool(entry.failures or self.follower.problem))
            for repository, version in versions.items()
            if (entry := backlog.get(repository)) and entry.first <= tick
        ]

    async def _wait(self, is_done: Callable[[], bool], ends_at: float) -> None:
        def hurry() -> bool:
            if is_done():
                return True
            self.follower.job.wake()
            return False

        with suppress(TimeoutError):
            async with asyncio.timeout_at(ends_at):
                await self.follower.progressed.until(hurry)

    async def _read[Reply](
        self,
        read: Callable[[CodeIndex], Awaitable[Reply]],
        reply: Callable[..., Reply],
    ) -> Reply:
        """The query runs to its end even if the caller leaves, which would kill its worker."""
        identity = self.follower.identity
        if self._refusal or not identity:
            return reply(refusal=self._refusal or "this node is opening its search index")

        async def answer() -> Reply:
            try:
                async with asyncio.timeout(ANSWER_S):
                    return await read(self.follower.index)
            except TimeoutError:
                return reply(refusal="this node is too busy to search in time")
            except NodeError as error:
                if isinstance(error, IndexDamaged):
                    self.follower.on_damage(identity, error)
                return reply(refusal=str(error))

        running: asyncio.Task[Reply] = self._tasks.spawn(answer())
        return await asyncio.shield(running)


def _unapplied(replica: ReplicaHost) -> int:
    """Returns the newest version that the replica has accepted and not applied, or 0."""
    register = replica.register
    version = register.position.version
    doubt = replica.voter.record.in_doubt
    if doubt is not None and may_matter(doubt, register.head):
        return version + 1
    return version if replica.applied < version else 0
