"""Finds the rebalancer's jobs among this node's repositories, and counts the remaining work.

A *pass* reads all repositories, which is needed only if the nodes have changed. Otherwise the
census reads only the ranges (``ranges.py``) in which something has changed or become due.
"""

import asyncio
import heapq
from collections import Counter
from collections.abc import AsyncIterator, Collection, Iterable, Sequence
from itertools import batched
from typing import NamedTuple

from cachetools import FIFOCache

from node.cluster.moves.handovers import Handovers
from node.cluster.moves.plan import Job, NextVoters, Urgency, next_step
from node.cluster.moves.ranges import Ranges, Start, Tally
from node.cluster.moves.read_replicas import ReadReplicas
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.transfer.moves import is_small
from node.common.backoff import Backoff
from node.common.ports.journal import UnverifiedRow
from node.config import Config
from node.protocol.model.ids import ORIGIN, NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.references import reference_in

PAGE = 64
"""A range is halved when it reaches this many repositories."""
COMPARED_AT_ONCE = 256
REST_SHARE = 20
"""Without jobs, the rebalancer pauses for this multiple of the event loop time that it has used."""
UNPACED_S = 0.5
"""A pass that has found no work after this long pauses after each range, so that scanning a long
list does not slow clients."""
STEP_IN_S = 60.0
"""How long a voter waits before taking over a move from a higher-ranked voter, which may just be
pausing between moves."""
OPTIONAL_STEP_IN_S = 600.0
"""Replaces ``STEP_IN_S`` for an optional move."""
RETRY = Backoff(1.0, 60.0)
COPIES_MIN = 3
"""The minimum size of a voter set while a node is marked as gone.
The ``replicas`` setting overrides this minimum."""
IN_USE_S = 1.0
"""How soon a replaced copy is examined again while a client uses it."""
FAILURES_MAX = 16_384
SETTLED_MAX = 16_384
UNCREATED_MAX = 4096
"""If more listed repositories await their creation and a move, every round searches the list."""


class Failure(NamedTuple):
    retry_at: float
    pause_s: float
    reason: str
    """Empty if the job only waits for another node's progress."""


class View:
    """The nodes' states at one moment."""

    def __init__(self, config: Config, cluster: ClusterView) -> None:
        nodes = cluster.nodes
        peers = cluster.peers
        self.version = nodes.version
        self.live = (peers.others - peers.heartbeats.unanswering) | {config.me}
        self.states = {node: record.state for node, record in nodes.current.nodes.items()}
        self.silent = peers.silent
        self._voters = nodes.replicas
        self._copies = nodes.copies
        self._gone = Counter(map(nodes.region_of, nodes.current.having("gone")))
        self._catalog = cluster.catalog

    def is_like(self, other: View) -> bool:
        """Whether both views give every repository the same counts and jobs."""
        return (self.version, self.live, self.silent) == (other.version, other.live, other.silent)

    def least(self, repository: RepoId, wanted: int) -> int:
        """Returns how many voters the repository needs.
        A gone node lowers that number only if enough voters remain."""
        floor = COPIES_MIN if repository == ACCESS_REPOSITORY.key else self._voters or COPIES_MIN
        return max(1, wanted, min(floor, wanted + self._gone[self._catalog.home_of(repository)]))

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


class Census:
    """Keeps ``ranges`` up to date. Methods raise ``NodeError``, after which a pass is needed."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        handovers: Handovers,
        read_replicas: ReadReplicas,
    ) -> None:
        self.ranges = Ranges()
        self.failures = FIFOCache[RepoId, Failure](FAILURES_MAX)
        self.listed_at = env.clock.now()
        """When the list of nodes last changed."""
        self.access_released: VoterSet | None = None
        self.busy_s = 0.0
        """The event loop time that the caller has yet to pause for."""
        self.is_compared = True
        """Whether the last comparison has reached a voter of every read replica."""
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._handovers = handovers
        self._read_replicas = read_replicas
        self._uncreated: set[RepoId] | None = None
        """The repositories that ``_count_uncreated`` has found, or ``None`` if there are many."""
        self._to_compare: list[UnverifiedRow] | None = None
        self._settled = FIFOCache[RepoId, int](SETTLED_MAX)
        """The versions at which repositories had all their voters, alive and in the right place.
        A neighbor's change need not have them inspected again."""

    async def count_all(self, view: View, *, compare: bool) -> bool:
        """Makes a pass. With ``compare``, read replicas are also compared with their voters.
        Returns false if the pass was abandoned, because the list of nodes has changed again."""
        ranges = Ranges()
        self._uncreated = None
        self._settled.clear()
        self._to_compare = [] if compare else None
        self.is_compared = True
        try:
            # Uncreated repositories come first, so that one created during the pass is not missed.
            ranges.put(None, await self._count_uncreated(view, ()))
            async for start, rows in self._pages("", None):
                if self._cluster.nodes.version != view.version:
                    return False
                ranges.put(start, await self._count(rows, view))
                await self._compare(COMPARED_AT_ONCE)
                if self.busy_s > UNPACED_S and not (ranges.has_jobs or self.ranges.has_jobs):
                    await asyncio.sleep(REST_SHARE * (self.busy_s - UNPACED_S))
                    self.busy_s = UNPACED_S
            await self._compare(1)
        finally:
            self._to_compare = None
        self.ranges = ranges
        await self._count_ranges(ranges.to_refill(), view)
        return True

    async def count_changes(self, view: View, changed: set[RepoId]) -> None:
        """Takes the repositories out of ``changed``, and counts their ranges again."""
        ranges = self.ranges
        taken = tuple(changed)
        changed.clear()
        for repository in taken:
            self._settled.pop(repository, None)
        ranges.put(None, await self._count_uncreated(view, taken))
        # A repository that was created meanwhile has joined the set, and must not go uncounted.
        starts = {*map(ranges.start_of, (*taken, *changed)), *ranges.due(self._env.clock.now())}
        await self._count_ranges(starts, view)
        await self._count_ranges(ranges.to_refill(), view)

    async def _count_ranges(self, starts: Iterable[Start], view: View) -> None:
        for first in starts:
            if first is None:
                self.ranges.put(None, await self._count_uncreated(view, ()))
                continue
            async for start, rows in self._pages(first, self.ranges.end_of(first)):
                self.ranges.put(start, await self._count(rows, view))

    async def _compare(self, least: int) -> None:
        copies = self._to_compare
        if copies is not None and len(copies) >= least:
            self.is_compared &= await self._read_replicas.compare(copies)
            copies.clear()

    # ------------------------------------------------------------ reading

    async def _pages(
        self, after: str, end: str | None
    ) -> AsyncIterator[tuple[str, list[UnverifiedRow]]]:
        """Yields the ranges after ``after`` up to ``end``, each as its start and its rows."""
        while True:
            rows, last = await self._page(after)
            is_last = last is None or (end is not None and last >= end)
            until = end if is_last else last
            rows = [row for row in rows if until is None or row.repository <= until]
            half = len(rows) // 2
            if half >= PAGE // 2 - 1 > 0:
                yield after, rows[:half]
                after = rows[half - 1].repository
                rows = rows[half:]
            yield after, rows
            if until is None or is_last:
                return
            after = until

    async def _page(self, after: str) -> tuple[list[UnverifiedRow], RepoId | None]:
        """Returns this node's next copies in order, and the ID up to which they are complete.

        The list of repositories is read too if the cluster has several regions, because any
        repository may then need a read replica here. That also finds the uncreated ones."""
        catalog = self._cluster.catalog
        me = self._env.config.me
        rows = {each.repository: each for each in await self._storage.journal.held(after, PAGE)}
        listed = [] if self._has_one_region else catalog.ids(after, PAGE)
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
        return sorted(page, key=lambda row: row.repository), last

    @property
    def _has_one_region(self) -> bool:
        return len(self._cluster.nodes.regions) == 1

    async def _count_uncreated(self, view: View, changed: Collection[RepoId]) -> Tally:
        """Counts the repositories that are listed with this node as an initial voter, but do not
        exist yet. They may still be created, so they must also be moved off a leaving node."""
        tally = Tally()
        found: set[RepoId] = set()
        async for ids in self._at_risk(view, changed):
            uncreated = await self._storage.journal.without_history(ids)
            listings = ((each, self._cluster.catalog.get(each)) for each in uncreated)
            rows = [UnverifiedRow(each, ORIGIN, it.voters, False) for each, it in listings if it]
            await self._count(rows, view, tally)
            tally.jobs = heapq.nsmallest(UNCREATED_MAX, tally.jobs)
            if len(found) <= UNCREATED_MAX:
                found.update(uncreated)
        self._uncreated = found if len(found) <= UNCREATED_MAX else None
        return tally

    async def _at_risk(
        self, view: View, changed: Collection[RepoId]
    ) -> AsyncIterator[Sequence[RepoId]]:
        """Yields pages of possibly uncreated repositories whose first voters need a move."""
        if not self._has_one_region:
            return
        me = self._env.config.me
        if self._uncreated is None:
            pages = self._cluster.catalog.by_first_voters(
                lambda each: me in each.nodes and view.are_at_risk(each)
            )
            async for _, ids in pages:
                yield ids
            return
        for page in batched(self._uncreated.union(changed), PAGE, strict=False):
            if ids := [each for each in page if self._is_at_risk(each, view)]:
                yield ids
            await asyncio.sleep(0)

    def _is_at_risk(self, repository: RepoId, view: View) -> bool:
        listing = self._cluster.catalog.get(repository)
        if listing is None or self._env.config.me not in listing.voters.nodes:
            return False
        return view.are_at_risk(listing.voters)

    # ------------------------------------------------------------ counting

    async def _count(
        self, rows: Sequence[UnverifiedRow], view: View, tally: Tally | None = None
    ) -> Tally:
        tally = tally or Tally()
        earlier = len(tally.jobs)
        began_at = self._env.clock.now()
        for held in rows:
            if held.voters is None:
                tally.counts["copies"] += 1
            elif self._settled.get(held.repository) == held.position.version:
                tally.counts["copies"] += 1
                tally.counts["voting"] += 1
            elif not (
                self._storage.fence.unrestored(held.repository)
                or self._cluster.catalog.is_abandoned(held.repository)
            ):
                self._inspect(held, held.voters, view, tally)
        self.busy_s += self._env.clock.now() - began_at
        if len(tally.jobs) > earlier:
            tally.jobs[earlier:] = await self._with_sizes(tally.jobs[earlier:], rows)
        return tally

    async def _with_sizes(self, jobs: Sequence[Job], rows: Sequence[UnverifiedRow]) -> list[Job]:
        """A missing read replica counts as small until its first attempt shows otherwise."""
        versions = {row.repository: row.position.version for row in rows}
        short = [job.repository for job in jobs if is_small(versions[job.repository])]
        sizes = await self._storage.journal.sizes(short)
        small = {each for each in short if is_small(versions[each], sizes[each])}
        small = {each for each in small if each not in self._read_replicas.large}
        small.discard(ACCESS_REPOSITORY.key)
        return [job._replace(is_small=job.repository in small) for job in jobs]

    def _inspect(self, held: UnverifiedRow, voters: VoterSet, view: View, tally: Tally) -> None:
        repository = held.repository
        counts = tally.counts
        me = self._env.config.me
        family = self._cluster.catalog.placement_id(repository)
        wanted = self._cluster.catalog.wanted(repository)
        job = Job(Urgency.DRAIN, 0, family, family != repository, repository)
        if repository == ACCESS_REPOSITORY.key and voters == self.access_released:
            return
        if me not in voters.nodes and self._cluster.catalog.keeps_read_replica(repository):
            self._inspect_read_replica(held, job._replace(urgency=Urgency.BALANCE), tally)
            return

        counts["copies"] += 1
        counts["outgoing"] += me not in wanted
        if me not in voters.nodes:
            if me not in wanted:
                self._plan(job, self._released_at(repository), tally)
            return

        live = self._cluster.locator.ranked(family, view.live.intersection(voters.nodes))
        if held.exists:
            is_counted = repository != ACCESS_REPOSITORY.key
            too_few = len(live) < view.least(repository, len(wanted))
            counts["voting"] += is_counted
            counts["without_quorum"] += len(live) < self._cluster.nodes.quorum(repository, voters)
            counts["under_replicated"] += too_few and live[0] == me
            if is_counted and not too_few and set(live) == set(wanted) == set(voters.nodes):
                self._settled[repository] = held.position.version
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
            due_at = self.listed_at + rank * (OPTIONAL_STEP_IN_S if optional else STEP_IN_S)
            first = live[0] if rank else None
            job = job._replace(
                urgency=step.urgency, rank=rank, optional=optional, stands_in_for=first
            )
            self._plan(job, due_at, tally)
        elif len(live) < voters.majority and set(wanted) != set(voters.nodes):
            # This node may have missed handovers.
            self._plan(job._replace(urgency=Urgency.BALANCE), 0.0, tally)

    def _inspect_read_replica(self, held: UnverifiedRow, job: Job, tally: Tally) -> None:
        if held.position.version:
            tally.counts["copies"] += 1
            tally.counts["read_replicas"] += held.exists
            tally.followed_regions[self._cluster.catalog.home_of(held.repository)] += 1
            if self._to_compare is not None:
                self._to_compare.append(held)
        elif held.repository not in self._read_replicas.uncreated:
            tally.incoming[self._env.config.me] += 1
            self._plan(job, 0.0, tally)

    def _released_at(self, repository: RepoId) -> float:
        """Returns the earliest time at which a replaced copy may be out of use."""
        if repository == ACCESS_REPOSITORY.key or not self._handovers.in_use(repository):
            return 0.0
        return max(self._handovers.kept_until(repository), self._env.clock.now() + IN_USE_S)

    def _plan(self, job: Job, due_at: float, tally: Tally) -> None:
        if failure := self.failures.get(job.repository):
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
