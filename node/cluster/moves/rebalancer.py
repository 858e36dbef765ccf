"""Moves repositories to their target voters, adds and drops read replicas, and counts the remaining
work.

A pass over the journal finds the work. It runs when the node or repository list, live nodes or
voters change. The first live voter moves a repository, and the other voters take over after a
timeout. Two nodes may safely try the same move, because a handover names the voter set that it
replaces. No state is stored: after a restart, the next pass finds the remaining work.
"""

import asyncio
import heapq
import math
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

import structlog
from cachetools import FIFOCache

from node.cluster.moves.handovers import Backfilling, Handovers
from node.cluster.moves.plan import NextVoters, Urgency, next_step
from node.cluster.moves.read_replicas import ReadReplicas
from node.cluster.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.cluster.replica.replicas import Replicas
from node.common.backoff import Backoff
from node.common.jobs import Periodic
from node.common.logs import Throttle
from node.common.ports.errors import NodeError
from node.common.ports.journal import UnverifiedRow
from node.config import Config
from node.protocol.model.ids import ORIGIN, NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.reports import Progress
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.references import reference_in

AT_ONCE = 2
PAGE = 128
QUEUE_MAX = 4096
"""The maximum number of jobs that one pass queues. The next pass finds the rest."""
PASS_S = 1.0
IDLE_PASS_S = 3600.0
REST_SHARE = 20
"""After a pass, the rebalancer pauses for this multiple of the event loop time used by the pass."""
UNPACED_S = 0.5
"""A pass that has found no work after this long pauses after each page, so that scanning a long
list does not slow clients."""
BALANCE_REST_SHARE = 10
"""While clients write, an optional move is followed by a pause this many times as long."""
BALANCE_REST_S_MAX = 5.0
STEP_IN_S = 60.0
"""How long a voter waits before taking over a move from a higher-ranked voter, which may just be
pausing between moves."""
OPTIONAL_STEP_IN_S = 600.0
"""Replaces ``STEP_IN_S`` for an optional move."""
RETRY = Backoff(1.0, 60.0)
COPIES_MIN = 3
"""The minimum size of a voter set while a node is marked as gone.
The ``replicas`` setting overrides this minimum."""

log = structlog.get_logger()


class _Job(NamedTuple):
    """A repository to move.
    A parent sorts before its forks, because the forks link to the parent's packs."""

    urgency: Urgency
    rank: int
    family: RepoId
    is_fork: bool
    repository: RepoId
    optional: bool = False
    """Whether the move only improves the balance, and no copy is missing."""


class _Failure(NamedTuple):
    retry_at: float
    pause_s: float
    reason: str
    """Empty if the job only waits for another node's progress."""


class _View:
    """The nodes' states at one moment."""

    def __init__(self, config: Config, cluster: ClusterView) -> None:
        nodes = cluster.nodes
        peers = cluster.peers
        self.version = nodes.version
        self.live = (peers.others - peers.heartbeats.unanswering) | {config.me}
        self.states = {node: record.state for node, record in nodes.current.nodes.items()}
        self._voters = nodes.replicas
        self._copies = nodes.copies
        self._gone = Counter(map(nodes.region_of, nodes.current.having("gone")))
        self._home_of = cluster.catalog.home_of

    def least(self, repository: RepoId, wanted: int) -> int:
        """Returns how many voters the repository needs.
        A gone node lowers that number only if enough voters remain."""
        floor = COPIES_MIN if repository == ACCESS_REPOSITORY.key else self._voters or COPIES_MIN
        return max(1, wanted, min(floor, wanted + self._gone[self._home_of(repository)]))

    def are_at_risk(self, voters: VoterSet) -> bool:
        """Whether there are too few voters, or any voter is leaving or has left the cluster."""
        active = sum(self.states.get(node) == "active" for node in voters.nodes)
        return active < max(len(voters.nodes), self._copies)

    def step(
        self, repository: RepoId, voters: VoterSet, wanted: tuple[NodeId, ...]
    ) -> NextVoters | None:
        if voters.nodes_version > self.version:
            return None
        return next_step(
            voters.nodes, wanted, self.live, self.states, self.least(repository, len(wanted))
        )


@dataclass(slots=True)
class _Tally:
    """The results of one pass."""

    counts: Counter[str] = field(default_factory=Counter)
    incoming: Counter[NodeId] = field(default_factory=Counter)
    jobs: list[_Job] = field(default_factory=list)
    read_replicas: list[UnverifiedRow] = field(default_factory=list)
    """The read replicas on the current page."""
    followed_regions: set[str] = field(default_factory=set)
    again_at: float = math.inf
    problem: str = ""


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
    ) -> None:
        self.handovers = Handovers(env, storage, cluster, activity, replicas)
        self._read_replicas = read_replicas
        self._compare_at = 0.0
        """When read replicas are next compared with their voters."""
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._transfers = activity.transfers
        self._replicas = replicas
        self._queue: list[_Job] = []
        self._queued = asyncio.Event()
        self._working: set[RepoId] = set()
        """The families that are being moved.
        A family is a repository and its forks; its members move one at a time."""
        self._failures = FIFOCache[RepoId, _Failure](4 * QUEUE_MAX)
        self._warnings = Throttle("repository not moved")
        self._listed_at = env.clock.now()
        self._access_released: VoterSet | None = None
        self._balance_at = 0.0
        self.job = Periodic(
            "rebalancer",
            self._find_work,
            first_s=0,
            every_s=IDLE_PASS_S,
            woken_by=self._transfers.changed,
            only_if=lambda: replicas.open and cluster.catalog.complete and cluster.nodes.from_list,
        )

    def enter(self) -> None:
        self._transfers.changed.set()

    async def leave(self, reason: str) -> None:
        self._queue = []
        self._transfers.progress = Progress()

    def on_nodes_changed(self) -> None:
        self._listed_at = self._env.clock.now()
        self._failures.clear()
        self._compare_at = 0.0
        self.enter()

    # ------------------------------------------------------------ finding work

    async def _find_work(self) -> float:
        try:
            again_at = await self._pass()
        except NodeError:  # /health and the scrub already report journal errors
            return RETRY.longest_s
        return min(IDLE_PASS_S, again_at - self._env.clock.now())

    async def _pass(self) -> float:
        """Scans for work, then pauses. Returns the deadline for the next pass."""
        view = _View(self._env.config, self._cluster)
        tally = _Tally()
        busy_s = 0.0
        restoring = self._storage.fence.restoring
        comparing = self._env.clock.now() >= self._compare_at
        compared = True
        if comparing:
            self._compare_at = self._env.clock.now() + RETRY.longest_s

        async for page in self._pages(view):
            began_at = self._env.clock.now()
            for held in page:
                if held.voters is None:
                    tally.counts["copies"] += 1
                elif not (
                    self._storage.fence.unrestored(held.repository)
                    or self._cluster.catalog.is_abandoned(held.repository)
                ):
                    self._inspect(held, held.voters, view, tally)
            if len(tally.jobs) > 2 * QUEUE_MAX:
                tally.jobs = heapq.nsmallest(QUEUE_MAX, tally.jobs)
            busy_s += self._env.clock.now() - began_at
            if busy_s > UNPACED_S and not tally.jobs:
                await asyncio.sleep(REST_SHARE * (busy_s - UNPACED_S))
                busy_s = UNPACED_S
            if comparing and tally.read_replicas:
                compared &= await self._read_replicas.compare(tally.read_replicas)
            tally.read_replicas.clear()

        self._replicas.check()
        if comparing and compared and self._compare_at:
            self._compare_at = self._env.clock.now() + IDLE_PASS_S
        self._transfers.followed_regions = frozenset(tally.followed_regions)
        if tally.followed_regions:
            tally.again_at = min(tally.again_at, self._compare_at)
        tally.counts.update(copies=restoring, under_replicated=restoring)
        self._transfers.progress = Progress(
            view.version, incoming=dict(tally.incoming), problem=tally.problem, **tally.counts
        )
        self._queue = heapq.nsmallest(QUEUE_MAX, tally.jobs)
        self._queued.set()
        await asyncio.sleep(max(PASS_S, REST_SHARE * busy_s))
        return 0.0 if restoring else tally.again_at

    async def _pages(self, view: _View) -> AsyncIterator[list[UnverifiedRow]]:
        """Yields this node's copies and its missing read replicas. Also yields repositories that
        are listed with this node as an initial voter, but do not exist yet. They may still be
        created, so they must also be moved off a leaving node.

        The whole list is read only if the cluster has several regions: any repository may then need
        a read replica here."""
        journal = self._storage.journal
        catalog = self._cluster.catalog
        me = self._env.config.me
        after = ""
        one_region = len(self._cluster.nodes.regions) == 1
        # List uncreated repositories first, so that one created during the scan is not missed.
        if one_region:
            at_risk = catalog.by_first_voters(
                lambda each: me in each.nodes and view.are_at_risk(each)
            )
            async for first, ids in at_risk:
                uncreated = await journal.without_history(ids)
                yield [UnverifiedRow(repository, ORIGIN, first, False) for repository in uncreated]

        while True:
            rows = {each.repository: each for each in await journal.held(after, PAGE)}
            listed = [] if one_region else catalog.ids(after, PAGE)
            full_pages = [keys for keys in (rows, listed) if len(keys) == PAGE]
            last = min((max(keys) for keys in full_pages), default=None)
            page = [each for each in rows.values() if each.position.version]
            for repository in listed:
                row = rows.get(repository)
                if row and row.position.version:
                    continue
                listing = catalog.get(repository)
                if listing is None:
                    continue
                voters = row.voters if row else None
                is_first_voter = not voters and me in listing.voters.nodes
                if is_first_voter or me in catalog.read_replicas(repository):
                    page.append(UnverifiedRow(repository, ORIGIN, voters or listing.voters, False))
            yield [each for each in page if last is None or each.repository <= last]
            if last is None:
                return
            after = last

    def _inspect(self, held: UnverifiedRow, voters: VoterSet, view: _View, tally: _Tally) -> None:
        repository = held.repository
        counts = tally.counts
        me = self._env.config.me
        family = self._cluster.catalog.placement_id(repository)
        wanted = self._cluster.catalog.wanted(repository)
        job = _Job(Urgency.DRAIN, 0, family, family != repository, repository)
        if repository == ACCESS_REPOSITORY.key and voters == self._access_released:
            return
        if me not in voters.nodes and self._cluster.catalog.keeps_read_replica(repository):
            self._inspect_read_replica(held, job._replace(urgency=Urgency.BALANCE), tally)
            return

        counts["copies"] += 1
        counts["outgoing"] += me not in wanted
        if me not in voters.nodes:
            if me not in wanted:
                due_at = self._env.clock.now()
                if self._in_use(repository):
                    due_at += PASS_S
                self._plan(job, due_at, tally)
            return

        live = self._cluster.locator.ranked(family, view.live.intersection(voters.nodes))
        if held.exists:
            counts["voting"] += repository != ACCESS_REPOSITORY.key
            counts["without_quorum"] += len(live) < self._cluster.nodes.quorum(repository, voters)
            too_few = live[0] == me and len(live) < view.least(repository, len(wanted))
            counts["under_replicated"] += too_few
        if live[0] == me:
            tally.incoming.update(node for node in wanted if node not in voters.nodes)

        rank = live.index(me)
        step = view.step(repository, voters, wanted)
        if step:
            # Silent voters cannot count their own departure, and here no new voter stands for it.
            leaving = set(voters.nodes).difference(wanted)
            only_shrinks = set(wanted) < set(voters.nodes)
            counts["outgoing"] += rank == 0 and only_shrinks and leaving.isdisjoint(view.live)
            optional = step.urgency is Urgency.BALANCE and len(live) == len(voters.nodes)
            due_at = self._listed_at + rank * (OPTIONAL_STEP_IN_S if optional else STEP_IN_S)
            self._plan(
                job._replace(urgency=step.urgency, rank=rank, optional=optional), due_at, tally
            )
        elif len(live) < voters.majority and set(wanted) != set(voters.nodes):
            # This node may have missed handovers.
            self._plan(job._replace(urgency=Urgency.BALANCE), 0.0, tally)

    def _inspect_read_replica(self, held: UnverifiedRow, job: _Job, tally: _Tally) -> None:
        if held.position.version:
            tally.counts["copies"] += 1
            tally.counts["read_replicas"] += held.exists
            tally.read_replicas.append(held)
            tally.followed_regions.add(self._cluster.catalog.home_of(held.repository))
        elif held.repository not in self._read_replicas.uncreated:
            tally.incoming[self._env.config.me] += 1
            self._plan(job, 0.0, tally)

    def _in_use(self, repository: RepoId) -> bool:
        return repository != ACCESS_REPOSITORY.key and self.handovers.in_use(repository)

    def _plan(self, job: _Job, due_at: float, tally: _Tally) -> None:
        if failure := self._failures.get(job.repository):
            due_at = max(due_at, failure.retry_at)
            # A first failure is usually a lost race.
            if failure.reason and failure.pause_s > RETRY.first_s:
                tally.problem = (
                    f"{reference_in(self._cluster.catalog.lists, job.repository)}: {failure.reason}"
                )
        if due_at <= self._env.clock.now():
            tally.jobs.append(job)
        else:
            tally.again_at = min(tally.again_at, due_at)

    # ------------------------------------------------------------ working

    async def keep_moving(self) -> None:
        """Does the jobs of the latest pass, the most urgent first, until it is cancelled."""
        async with asyncio.TaskGroup() as group:
            for _ in range(AT_ONCE):
                group.create_task(self._work())

    async def _work(self) -> None:
        clock = self._env.clock
        transfers = self._transfers
        while True:
            pause_s = self._balance_at - clock.now()
            paused = pause_s > 0 and transfers.clients_wait()
            free = (
                each
                for each in self._queue
                if each.family not in self._working and not (paused and each.optional)
            )
            job = next(free, None)
            if job is None:
                self._queued.clear()
                with suppress(TimeoutError):
                    async with asyncio.timeout(min(pause_s, PASS_S) if paused else None):
                        await self._queued.wait()
                continue

            self._queue.remove(job)
            self._working.add(job.family)
            began_at = clock.now()
            try:
                await self._do(job)
                self._failures.pop(job.repository, None)
                if job.optional and transfers.clients_wait():
                    now = clock.now()
                    until = max(self._balance_at, now) + BALANCE_REST_SHARE * (now - began_at)
                    self._balance_at = min(until, now + BALANCE_REST_S_MAX)
            except Exception as error:
                self._failed(job.repository, error)
            finally:
                self._working.discard(job.family)
                transfers.changed.set()
            if job.urgency is not Urgency.REPAIR and transfers.clients_wait():
                await asyncio.sleep(min(clock.now() - began_at, PASS_S))

    async def _do(self, job: _Job) -> None:
        """Runs one job. First recomputes the action, because the situation may have changed since
        the job was queued."""
        repository = job.repository
        replica = await self._replicas.get(repository)
        if replica.votes:
            voters = (await self.handovers.current(repository)).voters
            view = _View(self._env.config, self._cluster)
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
                await self._read_replicas.copy(repository)
        elif replica.has_copy:
            if self._env.config.me in self._cluster.catalog.wanted(repository):
                return
            voters = replica.voters
            released = await self.handovers.release(repository)
            if released and repository == ACCESS_REPOSITORY.key:
                self._access_released = voters

    def _failed(self, repository: RepoId, error: Exception) -> None:
        earlier = self._failures.get(repository)
        ours = not isinstance(error, NodeError)
        pause_s = RETRY.after(earlier.pause_s) if earlier else RETRY.first_s
        waits = isinstance(error, Backfilling)
        reason = "" if waits else str(error)[:500]
        self._failures[repository] = _Failure(self._env.clock.now() + pause_s, pause_s, reason)
        if not waits and (earlier or ours) and self._warnings.admits():
            log.warning(
                "repository not moved", repository=repository, reason=str(error), exc_info=ours
            )
