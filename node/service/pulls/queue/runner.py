"""The background job that advances automatic merges.

A voter watches the repositories that have intents. A commit wakes it, and a status is a commit too.
The preferred voter (C7) then takes steps until none is left. A change of the access records or of
the live nodes wakes it as well.

On a slow timer, each voter looks at all of them, preferred or not. That applies the time limits,
and replaces a voter that is alive but cannot write. The journal's index of open pull requests lists
these repositories, so the job reads no others, also at startup or after a reset of the feed.
"""

from math import inf

import structlog

from node.cluster.peers.choice import Alive, acting_order, as_preferred_writer, is_chosen
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.common.backoff import Backoff
from node.common.jobs import Periodic, WorkQueue, ignore
from node.common.ports.errors import NodeError, RepositoryIncomplete
from node.protocol.effects import Apply
from node.protocol.model.ids import RepoId
from node.protocol.model.metadata_refs import INTENTS_REF
from node.protocol.model.names import RepositoryName
from node.protocol.model.quorum import VoterSet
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
        self._timer_at = -inf
        self._changes_at = -inf
        self._seen: object = None
        """The live nodes and the rights with which the repositories were last looked at."""
        self._is_stale = False
        """Whether a repository may have changed without a commit that this job has seen."""
        self._timer = Periodic(
            "merge_queue_timer", self._keep_time, first_s=0.0, on_error=ignore, retry_s=TICK_S
        )
        self._queue = WorkQueue(
            "merge_queue",
            self._look_at,
            keys_max=REPOSITORIES_MAX,
            at_once=AT_ONCE,
            retry=Backoff(TICK_S, TIMER_S),
        )
        self.jobs = (self._timer, self._queue)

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

    def on_change(self, repository: RepoId, effect: Apply | None) -> None:
        if effect is None:
            self.on_reset()
            return
        register = effect.register
        is_voter = self._me in register.voters.nodes
        if INTENTS_REF not in register.refs or not is_voter or repository == ACCESS_REPOSITORY.key:
            self._forget(repository)
            return
        if not self._watched:
            self._timer.wake()
        self._watched[repository] = register.voters
        if self._is_mine(repository):
            self._wake(repository)

    def on_reset(self) -> None:
        self._is_stale = True
        self._timer.wake()

    async def _keep_time(self) -> float:
        if self._storage.fence.refusal:
            return TICK_S
        now = self._clock.now()
        if self._is_stale or now >= self._timer_at:
            await self._read_journal()

        pause_s = LOOK_S * len(self._watched)
        alive = acting_order(self._cluster.peers, alive=Alive.ANSWERS_HEARTBEATS)
        present = alive, self._access.revision
        if now >= self._timer_at:
            self._timer_at = now + max(TIMER_S, pause_s)
            self._seen = present
            self._wake(*self._watched)
        elif now >= self._changes_at and present != self._seen:
            self._changes_at = now + pause_s
            self._seen = present
            self._wake(*filter(self._is_mine, self._watched))
        return TICK_S if self._watched else self._timer_at - now

    async def _read_journal(self) -> None:
        """If it fails, the slow timer tries again."""
        if self._is_stale:
            self._is_stale = False
            self._seen = None
        before = set(self._watched)
        rows = await self._storage.journal.with_intents(REPOSITORIES_MAX)
        mine = {
            row.repository: row.voters
            for row in rows
            if row.exists and row.voters and self._me in row.voters.nodes
        }
        # A commit may have come after the query.
        for repository in before.difference(mine):
            if repository not in self._queue:
                self._forget(repository)
        self._watched |= mine

    async def _look_at(self, repository: RepoId) -> float | None:
        """Returns the pause before the next look, if one is needed."""
        earlier = self._looks.pop(repository, Look())
        listing = self._cluster.catalog.get(repository)
        if listing and listing.state != "live":
            return None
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
            return None
        self._looks[repository] = look
        if look.has_written:
            return 0.0
        return TICK_S if look.is_undecided or look.failures else None

    def _forget(self, repository: RepoId) -> None:
        self._watched.pop(repository, None)
        self._looks.pop(repository, None)
        self._queue.discard(repository)

    def _wake(self, *repositories: RepoId) -> None:
        for repository in repositories:
            self._queue.add(repository)

    def _is_mine(self, repository: RepoId) -> bool:
        order = as_preferred_writer(repository)
        voters = self._watched[repository].nodes
        return is_chosen(self._cluster.peers, order, voters, Alive.ANSWERS_HEARTBEATS)
