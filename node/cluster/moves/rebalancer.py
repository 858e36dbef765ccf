"""Moves repositories to their target voters, adds and drops read replicas, and reports the
remaining work.

``census.py`` finds the work, in rounds that follow changes of the nodes, the list or the voters.
The first live voter moves a repository. The other voters take over after a timeout, unless that
node is still moving others. Two nodes may safely try the same move, because a handover names the
voter set that it replaces. No state is stored: after a restart, a pass finds the remaining work.

Large repositories move one by one. Small ones start in batches and take the same steps at the same
time, so that they share requests, envelopes and fsyncs. Each still succeeds or fails by itself.
"""

import asyncio
import math
from collections.abc import Collection, Iterator
from contextlib import suppress
from itertools import islice

import structlog

from node.cluster.moves.census import REST_SHARE, RETRY, STEP_IN_S, Census, Failure, View
from node.cluster.moves.handovers import Backfilling, Handovers
from node.cluster.moves.plan import Job, Urgency
from node.cluster.moves.read_replicas import ReadReplicas
from node.cluster.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.cluster.replica.replicas import Replicas
from node.common.jobs import Periodic
from node.common.logs import Throttle
from node.common.ports.errors import NodeError
from node.common.tasks import Tasks
from node.protocol.effects import Apply
from node.protocol.model.ids import NodeId, RefName, RepoId
from node.protocol.reports import Progress
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.repositories import key_of

AT_ONCE = 2
"""How many large repositories move at a time."""
BATCH = 32
BATCH_BESIDE_CLIENTS = 16
"""Replaces ``BATCH`` while clients write, because their requests wait for each step of a batch."""
BATCH_WAIT_S = 2.0
"""After this long, the next batch starts beside the unfinished jobs of the last."""
SMALL_AT_ONCE = 2 * BATCH
PASS_S = 1.0
"""The minimum pause between two rounds."""
IDLE_PASS_S = 86_400.0
"""The interval between passes while the nodes do not change."""
COMPARE_S = 3600.0
WORKING_REST_SHARE = 4
"""Replaces ``REST_SHARE`` while there are jobs."""
BALANCE_REST_SHARE = 10
"""While clients write, the optional move of a large repository is followed by a pause this many
times as long."""
BALANCE_REST_S_MAX = 5.0

log = structlog.get_logger()


class Rebalancer:
    """Moves this node's repositories to their target voters."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        activity: NodeActivity,
        replicas: Replicas,
        read_replicas: ReadReplicas,
        tasks: Tasks,
    ) -> None:
        self.handovers = Handovers(env, storage, cluster, activity, replicas, tasks)
        self._census = Census(env, storage, cluster, self.handovers, read_replicas)
        self._read_replicas = read_replicas
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._transfers = activity.transfers
        self._replicas = replicas
        self._passed: View | None = None
        """The view of the last pass, or ``None`` if the counts are of no use without another."""
        self._index = cluster.catalog.index
        self._rested_at = 0.0
        """When the pause after the last pass ends."""
        self._idle_pass_at = 0.0
        self._compare_at = 0.0
        """When read replicas are next compared with their voters."""
        self._queue: dict[RepoId, Job] = {}
        self._large: set[RepoId] = set()
        """The large repositories that were queued last."""
        self._queued = asyncio.Event()
        self._moving_until: dict[NodeId, float] = {}
        """Until when each node that has asked for a handover is left to do its own jobs."""
        self._working: dict[RepoId, Job] = {}
        self._warnings = Throttle("repository not moved")
        self._balance_at = 0.0
        self.job = Periodic(
            "rebalancer",
            self._find_work,
            first_s=0,
            every_s=COMPARE_S,
            woken_by=self._transfers.changed,
            only_if=lambda: replicas.open and cluster.catalog.complete and cluster.nodes.from_list,
        )

    def enter(self) -> None:
        self._transfers.reconsiders_all = True
        self._transfers.changed.set()

    async def leave(self, reason: str) -> None:
        self._queue = {}
        self._passed = None
        self._transfers.progress = Progress()

    def on_nodes_changed(self) -> None:
        self._census.listed_at = self._env.clock.now()
        self._census.failures.clear()
        self._moving_until.clear()
        self._compare_at = 0.0
        self._rested_at = 0.0
        self.enter()

    def on_lists_changed(self, tags: Collection[RefName]) -> None:
        index = self._cluster.catalog.index
        if index is not self._index:  # it was rebuilt, so ``tags`` is incomplete
            self._index = index
            self.enter()
        for repository in filter(None, map(key_of, tags)):
            self._transfers.reconsider(repository)
        self._transfers.changed.set()

    def on_change(self, repository: RepoId, effect: Apply | None) -> None:
        """Follows the copies that have left or were restored. ``commits.py`` reports the rest."""
        if effect is None:
            self._transfers.reconsider(repository)
        elif effect.change.handover:
            for request in effect.change.requests:
                self._moving_until[request.node] = self._env.clock.now() + STEP_IN_S

    # ------------------------------------------------------------ finding work

    async def _find_work(self) -> float:
        try:
            again_at = await self._round()
        except Exception as error:
            self._passed = None
            if not isinstance(error, NodeError):
                raise
            return RETRY.longest_s  # /health and the scrub already report journal errors
        return again_at - self._env.clock.now()

    async def _round(self) -> float:
        """Updates the counts and the queue, then pauses. Returns the time of the next round."""
        census = self._census
        transfers = self._transfers
        view = View(self._env.config, self._cluster)
        restoring = self._storage.fence.restoring
        census.busy_s = 0.0
        if restoring or (self._passed and not view.is_like(self._passed)):
            transfers.reconsiders_all = True

        passed = self._passed
        if passed and self._env.clock.now() < self._next_pass_at():
            await census.count_changes(view, transfers.reconsidered)
            if transfers.reconsiders_all:
                # Some changes may not be counted yet, and too low a count could let a node leave.
                return await self._queue_jobs()
        elif await self._pass(view):
            passed = view
        else:
            return 0.0

        self._replicas.check()
        transfers.followed_regions = census.ranges.followed_regions
        transfers.progress = census.ranges.progress(passed.version, restoring)
        transfers.reconsiders_all |= bool(restoring)
        return await self._queue_jobs()

    def _next_pass_at(self) -> float:
        due_at = 0.0 if self._transfers.reconsiders_all else self._idle_pass_at
        if self._transfers.followed_regions:
            due_at = min(due_at, self._compare_at)
        return max(due_at, self._rested_at)

    async def _pass(self, view: View) -> bool:
        census = self._census
        clock = self._env.clock
        compare = clock.now() >= self._compare_at
        if compare:
            self._compare_at = clock.now() + RETRY.longest_s
        self._transfers.reconsiders_all = False
        self._transfers.reconsidered.clear()
        self._passed = None
        self._rested_at = math.inf
        if not await census.count_all(view, compare=compare):
            return False

        now = clock.now()
        if compare and census.is_compared and self._compare_at:
            self._compare_at = now + COMPARE_S
        self._passed = view
        self._idle_pass_at = now + IDLE_PASS_S
        # A change of the nodes has reset this time, because it must not wait.
        self._rested_at = min(self._rested_at, now + REST_SHARE * census.busy_s)
        census.busy_s = 0.0
        return True

    async def _queue_jobs(self) -> float:
        """Replaces the queue, then pauses. Returns the time of the next round."""
        self._replicas.check()
        census = self._census
        outdated = self._transfers.reconsidered
        now = self._env.clock.now()
        # A node that took over from a moving one would contend for the very same repositories.
        moving = {node: until for node, until in self._moving_until.items() if until > now}
        self._queue = {
            job.repository: job
            for job in census.ranges.jobs()
            if job.repository not in outdated and job.stands_in_for not in moving
        }
        self._large = {job.repository for job in self._queue.values() if not job.is_small}
        self._queued.set()
        share = WORKING_REST_SHARE if census.ranges.has_jobs else REST_SHARE
        await asyncio.sleep(max(PASS_S, share * census.busy_s))
        step_ins = moving.values() if census.ranges.has_jobs else ()
        return min(census.ranges.again_at, self._next_pass_at(), *step_ins)

    # ------------------------------------------------------------ working

    async def keep_moving(self) -> None:
        """Does the queued jobs, the most urgent first, until it is cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._work(group, small=True))
            for _ in range(AT_ONCE):
                group.create_task(self._work(group, small=False))

    async def _work(self, group: asyncio.TaskGroup, *, small: bool) -> None:
        clock = self._env.clock
        transfers = self._transfers
        while True:
            pause_s = self._balance_at - clock.now()
            paused = not small and pause_s > 0 and transfers.clients_wait()
            free = self._free_jobs(small=small, paused=paused)
            jobs = list(islice(free, self._batch_size() if small else 1))
            if not jobs:
                self._queued.clear()
                with suppress(TimeoutError):
                    async with asyncio.timeout(min(pause_s, PASS_S) if paused else None):
                        await self._queued.wait()
                continue

            for job in jobs:
                self._working[job.repository] = self._queue.pop(job.repository)
            began_at = clock.now()
            tasks = [group.create_task(self._try(job)) for job in jobs]
            await asyncio.wait(tasks, timeout=BATCH_WAIT_S if small else None)
            # Each worker that wakes may search the whole queue, so a batch wakes them only once.
            # If a job ends later, the next round does.
            self._queued.set()
            if transfers.clients_wait():
                failed = {job for job, it in zip(jobs, tasks, strict=True) if _has_failed(it)}
                await self._give_way(jobs, failed, clock.now() - began_at)

    async def _give_way(
        self, jobs: Collection[Job], failed: Collection[Job], took_s: float
    ) -> None:
        """Leaves time for the clients' writes."""
        if any(job.optional and not job.is_small and job not in failed for job in jobs):
            now = self._env.clock.now()
            until = max(self._balance_at, now) + BALANCE_REST_SHARE * took_s
            self._balance_at = min(until, now + BALANCE_REST_S_MAX)
        if all(job.urgency is not Urgency.REPAIR for job in jobs):
            await asyncio.sleep(min(took_s, PASS_S))

    def _batch_size(self) -> int:
        running = sum(job.is_small for job in self._working.values())
        size = BATCH_BESIDE_CLIENTS if self._transfers.clients_wait() else BATCH
        return min(size, SMALL_AT_ONCE - running)

    def _free_jobs(self, *, small: bool, paused: bool) -> Iterator[Job]:
        """Yields the queued jobs of one size that can start. A repository and its large forks move
        one at a time, and small forks wait for those."""
        if not small and self._queue.keys().isdisjoint(self._large):
            return
        ahead = set(map(_lock_of, self._working.values()))
        for job in self._queue.values():
            if paused and job.optional:
                continue
            is_blocked = job.family in ahead or job.repository in self._working
            if job.is_small == small and not is_blocked:
                yield job
            ahead.add(_lock_of(job))

    async def _try(self, job: Job) -> bool:
        try:
            await self._do(job)
        except Exception as error:
            self._failed(job.repository, error)
            return False
        else:
            self._census.failures.pop(job.repository, None)
            return True
        finally:
            del self._working[job.repository]
            self._queue.pop(job.repository, None)
            self._transfers.reconsider(job.repository)

    async def _do(self, job: Job) -> None:
        """Runs one job. First recomputes the action, because the situation may have changed since
        the job was queued."""
        repository = job.repository
        replica = await self._replicas.get(repository)
        is_routine = job.is_small and repository not in self._census.failures and not replica.aside
        if replica.votes:
            if not (is_routine and await self.handovers.seems_current(replica)):
                replica = await self.handovers.current(repository)
            voters = replica.voters
            view = View(self._env.config, self._cluster)
            if self._env.config.me not in voters.nodes:
                return
            step = view.step(repository, voters, self._cluster.catalog.wanted(repository))
            if step:
                new = voters.successor(step.nodes, view.version)
                await self.handovers.hand_over(
                    repository, voters, new, urgent=step.urgency is not Urgency.BALANCE
                )
        elif self._cluster.catalog.keeps_read_replica(repository):
            if not replica.has_copy:
                await self._read_replicas.copy(repository, only_small=job.is_small)
        elif replica.has_copy:
            if self._env.config.me in self._cluster.catalog.wanted(repository):
                return
            voters = replica.voters
            released = await self.handovers.release(repository, read_first=not is_routine)
            if released and repository == ACCESS_REPOSITORY.key:
                self._census.access_released = voters

    def _failed(self, repository: RepoId, error: Exception) -> None:
        earlier = self._census.failures.get(repository)
        ours = not isinstance(error, NodeError)
        pause_s = RETRY.after(earlier.pause_s) if earlier else RETRY.first_s
        waits = isinstance(error, Backfilling)
        reason = "" if waits else str(error)[:500]
        retry_at = self._env.clock.now() + pause_s
        self._census.failures[repository] = Failure(retry_at, pause_s, reason)
        if not waits and (earlier or ours) and self._warnings.admits():
            log.warning(
                "repository not moved", repository=repository, reason=str(error), exc_info=ours
            )


def _lock_of(job: Job) -> RepoId:
    """Returns the ID of the family that must wait for this job, or else the repository's own."""
    return job.repository if job.is_small and job.is_fork else job.family


def _has_failed(task: asyncio.Task[bool]) -> bool:
    return task.done() and not task.result()
