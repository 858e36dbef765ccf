"""Schedules the reconciliation of outposts. An outpost's first live voter runs the job when the
outpost or its home changes.

For a while, two nodes may both act as the first live voter. That is safe (H5), and only costs time.
A node schedules nothing if its region has no outpost.
"""

import sys
from collections.abc import Collection, Iterable
from dataclasses import replace
from math import inf

import structlog
from cachetools import FIFOCache

from node.cluster.peers.choice import Alive, as_forwarded, is_chosen
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.common.backoff import Backoff
from node.common.jobs import Periodic, WorkQueue, ignore
from node.common.ports.errors import NodeError, ReadUnavailable
from node.protocol.effects import Apply
from node.protocol.model.ids import NodeId, RefName, RepoId
from node.protocol.model.reasons import Reason, code_of, reason_of
from node.protocol.reports import PROBLEM_LENGTH_MAX, OutpostReport
from node.protocol.unset import UNSET
from node.records.catalog.index import Kind
from node.records.catalog.repositories import Outpost, key_of
from node.service.outposts.reconciler import CutOff, Reconciler, ReconcilerServices

TICK_S = 0.1
"""Pushes wait for the next tick, so that they are sent in batches."""
RETRY = Backoff(1.0, 8.0)
"""The maximum pause after a failure. It is reset when a peer goes up or down."""
AT_ONCE = 4
KEPT_MAX = 256
"""The maximum number of reconcilers kept in memory.
Each reconciler stores the refs of an outpost and its home repository."""

log = structlog.get_logger()


class Scheduler:
    """Schedules the reconciliation of outposts on one node."""

    def __init__(
        self, env: Environment, storage: Storage, cluster: ClusterView, parts: ReconcilerServices
    ) -> None:
        self.outposts: dict[RepoId, Outpost] = {}
        """All outposts of the cluster."""
        self._index = cluster.catalog.index
        self._parts = parts
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._here: set[RepoId] = set()
        """The outposts for which this node may be a voter."""
        self._is_relisted = False
        self._changed: set[RepoId] = set()
        """The repositories that have changed since the last tick."""
        self._seen: object = None
        """The absent peers at the last tick, and whether this node was serving."""
        self._failing: set[RepoId] = set()
        self._reconcilers = FIFOCache[RepoId, Reconciler](KEPT_MAX)
        self._timer = Periodic("outpost_timer", self._tick, on_error=ignore, retry_s=TICK_S)
        self._queue = WorkQueue(
            "outposts",
            self._attend,
            keys_max=sys.maxsize,  # the list of repositories limits the outposts
            at_once=AT_ONCE,
            retry=RETRY,
            jitter=env.entropy.uniform,
            expected=Exception,
            on_error=self._failed,
        )
        self.jobs = (self._timer, self._queue)

    def on_change(self, repository: RepoId, effect: Apply | None) -> None:
        if self._here:
            self._changed.add(repository)

    def on_reset(self) -> None:
        """Finds this node's outposts again, and reconciles them all."""
        self._is_relisted = True
        self._timer.wake()

    def on_nodes_changed(self) -> None:
        self.on_reset()

    def on_lists_changed(self, tags: Collection[RefName]) -> None:
        catalog = self._cluster.catalog
        keys = [key for key in map(key_of, tags) if key]
        # An on-disk list does not report which entries changed.
        if catalog.index is not self._index:
            self._index = catalog.index
            keys += self.outposts
            keys += [key for _, key in catalog.index.page(Kind.OUTPOSTS, "", sys.maxsize)]

        entries = catalog.lists.entries
        for key in keys:
            listing = entries[key].listing if key in entries else None
            if listing and (listing.outposts or key in self.outposts):
                self.outposts.pop(key, None)
                self.outposts |= {each.id: each for each in listing.outposts}
                outpost = self._cluster.catalog.lists.outpost(key)
                if outpost:
                    self.outposts[key] = outpost
                self.on_reset()

    async def _tick(self) -> float:
        if self._is_relisted:
            self._relist()
        if not self._here:
            return inf
        self._cluster.outposts.check_cut_off()
        peers = self._cluster.peers
        present = peers.silent, peers.heartbeats.unanswering, self._parts.replicas.open
        if present != self._seen:
            self._seen = present
            for outpost in self._here:
                self._queue.discard(outpost)  # this ends its pause, and resets its backoff
                self._queue.add(outpost)

        for repository in self._changed:
            listing = self._cluster.catalog.lists.get(repository)
            ids = (repository, *(each.id for each in listing.outposts)) if listing else ()
            for outpost in self._here.intersection(ids):
                self._queue.add(outpost, RETRY.first_s / 2 if outpost in self._failing else 0.0)
        self._changed.clear()
        return TICK_S

    def _relist(self) -> None:
        """Recomputes which outposts this node may vote on.
        The home region hosts outposts whose region has no active node."""
        catalog = self._cluster.catalog
        region = self._cluster.nodes.region
        ids = [
            key
            for key in self.outposts
            if region in (self.outposts[key].region, catalog.home_of(key))
        ]
        for key in {*self._here, *self._cluster.outposts.own}.difference(ids):
            self._queue.discard(key)
            self._forget(key)
        self._here = set(ids)
        self._is_relisted = False
        for key in ids:
            self._queue.add(key)

    def _forget(self, outpost: RepoId) -> None:
        self._cluster.outposts.own.pop(outpost, None)
        self._reconcilers.pop(outpost, None)
        self._failing.discard(outpost)

    async def _attend(self, outpost: RepoId) -> float | None:
        """Reconciles the outpost once, and returns the pause before any remaining work."""
        if not self._parts.replicas.open:
            return None
        if not await self._leads(outpost):
            self._forget(outpost)
            return None
        reconciler = self._reconcilers.pop(outpost, None)
        if reconciler is None:
            reconciler = Reconciler(self._env, self._storage, self._cluster, self._parts, outpost)
        self._reconcilers[outpost] = reconciler
        try:
            unfinished = await reconciler.run()
        except CutOff as error:  # a retry is useless until a peer comes back
            self._failed(outpost, error)
            return None
        self._failing.discard(outpost)
        self._report(outpost, reconciler.refusal)
        return TICK_S / 2 if unfinished else None

    async def _leads(self, outpost: RepoId) -> bool:
        """Whether this node is the outpost's first live voter.
        Pushes are forwarded to it, so they do not race the job."""
        replica = await self._parts.replicas.get(outpost)
        if not replica.votes:
            await self._require_voter(outpost)
        return replica.votes and self._is_first(outpost, replica.voters.nodes)

    def _is_first(self, outpost: RepoId, among: Iterable[NodeId]) -> bool:
        return is_chosen(self._cluster.peers, as_forwarded(outpost), among, Alive.ANSWERS_QUERIES)

    async def _require_voter(self, outpost: RepoId) -> None:
        """Raises if the outpost's voters do not answer and this node ranks first in placement, as
        happens after lost voters are drained. If no node reported this error, all of the outpost's
        pushes would appear to have reached home."""
        reports = self._is_first(outpost, self._cluster.catalog.wanted(outpost))
        if reports and not await self._cluster.locator.find_all((outpost,)):
            raise ReadUnavailable(Reason.VOTERS_UNREACHABLE.sentence())

    def _failed(self, outpost: RepoId, error: Exception) -> None:
        if outpost not in self._failing:
            self._failing.add(outpost)
            log.warning(
                "outpost not reconciled",
                outpost=outpost,
                reason=_problem(error),
                exc_info=not isinstance(error, NodeError),
            )
        self._report(outpost, error)

    def _report(self, outpost: RepoId, error: Exception | None) -> None:
        """Updates the outpost's report.
        Resets ``failing_since_ms`` when a partition gives way to another kind of failure."""
        own = self._cluster.outposts.own
        problem = _problem(error) if error else ""
        before = own.pop(outpost, OutpostReport(outpost))
        was_cut_off = before.reason is Reason.HOME_UNREACHABLE
        is_cut_off = reason_of(problem) is Reason.HOME_UNREACHABLE
        if before.problem and was_cut_off == is_cut_off:
            since_ms = before.failing_since_ms
        else:
            since_ms = self._env.clock.wall_ms()

        code = (code_of(problem) or "") if problem else UNSET
        report = replace(
            before,
            problem=problem[:PROBLEM_LENGTH_MAX],
            code=code,
            failing_since_ms=since_ms if problem else 0,
        )
        if report != OutpostReport(outpost) and outpost in self._here:
            own[outpost] = report


def _problem(error: Exception) -> str:
    message = error.sentence if isinstance(error, NodeError) else str(error)
    return message or type(error).__name__
