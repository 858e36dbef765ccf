"""The background job that advances automatic merges.

A voter watches the repositories that have intents. A commit wakes it, and a status is a commit too.
The preferred voter (C7) then takes steps until none is left. A change of the access records or of
the live nodes wakes it as well.

A slow timer backs this up. Each voter then looks at all that its journal lists, preferred or not.
That applies the time limits, and replaces a voter that is alive but cannot write. Without intents,
the job costs one query of an index in each period.
"""

import asyncio
from contextlib import suppress
from math import inf

import structlog

from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.common.ports.errors import NodeError, RepositoryIncomplete
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.metadata_refs import INTENTS_REF
from node.protocol.model.names import RepositoryName
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register, preferred
from node.records.access.records import ACCESS_REPOSITORY
from node.records.pulls import queue
from node.service.access.authorizer import Access
from node.service.pulls.queue.steps import Look, QueueSteps, Unreported

AT_ONCE = 4
"""How many repositories take a step at once. The others wait in the order of their waking."""
TICK_S = 1.0
"""While there are intents, the job checks so often for other nodes, new rights and failed steps."""
TIMER_S = 60.0
LOOK_S = 0.1
"""Looks at all repositories are at least this far apart for each of them."""
REPOSITORIES_MAX = 100_000
"""How many repositories with intents the timer finds."""

log = structlog.get_logger()


class QueueRunner:
    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        steps: QueueSteps,
        access: Access,
    ) -> None:
        self._me = env.config.me
        self._clock = env.clock
        self._storage = storage
        self._cluster = cluster
        self._steps = steps
        self._access = access
        self._watched: dict[RepoId, VoterSet] = {}
        self._looks: dict[RepoId, Look] = {}
        self._due: dict[RepoId, None] = {}
        self._running: set[RepoId] = set()
        self._is_due = asyncio.Event()
        self._is_watching = asyncio.Event()

    def unreported(self) -> list[Unreported]:
        """Lists the queues whose first candidate is overdue for a required status, among the
        repositories on which this node votes. It reads nothing, so a report that has arrived
        within the timer's period may be missed."""
        now_ms = self._clock.bounds().best_ms
        return [
            each
            for look in self._looks.values()
            for each in look.unreported
            if queue.overdue(each.candidate, each.build, each.first_since_ms, now_ms)
        ]

    def on_commit(self, register: Register) -> None:
        repository = register.repository
        if repository == ACCESS_REPOSITORY.key:
            return
        if INTENTS_REF not in register.refs or self._me not in register.voters.nodes:
            self._forget(repository)
            return
        self._watch(repository, register.voters)
        if self._is_mine(repository, self._alive()):
            self._wake(repository)

    async def run(self) -> None:
        """Runs until cancelled."""
        async with asyncio.TaskGroup() as group:
            for _ in range(AT_ONCE):
                group.create_task(self._work())
            await self._keep_time()

    async def _keep_time(self) -> None:
        timer_at = -inf
        changes_at = -inf
        seen = None
        while True:
            now = self._clock.now()
            pause_s = LOOK_S * len(self._watched)
            alive = self._alive()
            present = alive, self._access.revision
            if now >= timer_at and await self._read_journal():
                timer_at = now + max(TIMER_S, pause_s)
                self._wake(*self._watched)
            elif now >= changes_at and present != seen:
                changes_at = now + pause_s
                seen = present
                self._wake(*(each for each in self._watched if self._is_mine(each, alive)))
            self._wake(*(each for each, look in self._looks.items() if _must_be_repeated(look)))

            await asyncio.sleep(TICK_S)
            if not self._watched:
                self._is_watching.clear()
                with suppress(TimeoutError):
                    async with asyncio.timeout(max(0.0, timer_at - self._clock.now())):
                        await self._is_watching.wait()

    async def _read_journal(self) -> bool:
        """Returns whether it has succeeded. The journal's failures are reported elsewhere."""
        if self._storage.fence.refusal:
            return False
        before = set(self._watched)
        try:
            rows = await self._storage.journal.with_intents(REPOSITORIES_MAX)
        except NodeError:
            return False
        mine = {
            row.repository: row.voters
            for row in rows
            if row.exists and row.voters and self._me in row.voters.nodes
        }
        # A commit may have come after the query.
        for repository in before - {*mine, *self._due, *self._running}:
            self._forget(repository)
        for repository, voters in mine.items():
            self._watch(repository, voters)
        return True

    async def _work(self) -> None:
        while True:
            repository = next((each for each in self._due if each not in self._running), None)
            if repository is None:
                self._is_due.clear()
                await self._is_due.wait()
                continue
            del self._due[repository]
            self._running.add(repository)
            try:
                await self._look_at(repository)
            finally:
                self._running.discard(repository)

    async def _look_at(self, repository: RepoId) -> None:
        earlier = self._looks.pop(repository, Look())
        listing = self._cluster.catalog.get(repository)
        if listing and listing.state != "live":
            return
        self._looks[repository] = Look(unreported=earlier.unreported)
        try:
            look = await self._steps.take(RepositoryName.parse(repository), earlier)
        except RepositoryIncomplete:
            look = Look()  # the commit that completes it wakes the job
        except NodeError:
            look = Look(is_undecided=True)
        except Exception as error:
            log.warning("automatic merge delayed", repository=repository, exc_info=error)
            look = Look()
        if repository not in self._watched:
            return
        self._looks[repository] = look
        if look.has_written:
            self._wake(repository)

    def _watch(self, repository: RepoId, voters: VoterSet) -> None:
        self._watched[repository] = voters
        self._is_watching.set()

    def _forget(self, repository: RepoId) -> None:
        self._watched.pop(repository, None)
        self._looks.pop(repository, None)
        self._due.pop(repository, None)

    def _wake(self, *repositories: RepoId) -> None:
        for repository in repositories:
            self._due[repository] = None
            self._is_due.set()

    def _alive(self) -> frozenset[NodeId]:
        peers = self._cluster.peers
        return frozenset(peers.others - peers.heartbeats.unanswering)

    def _is_mine(self, repository: RepoId, alive: frozenset[NodeId]) -> bool:
        return preferred(repository, self._watched[repository], (self._me, *alive)) == self._me


def _must_be_repeated(look: Look) -> bool:
    return look.is_undecided or bool(look.failures)
