"""Schedules the reconciliation of outposts. An outpost's first live voter runs the job when the
outpost or its home changes.

For a while, two nodes may both act as the first live voter. That is safe (H5), and only costs time.
A node schedules nothing if its region has no outpost.
"""

import asyncio
import sys
from collections.abc import Collection
from dataclasses import replace

import structlog
from cachetools import FIFOCache

from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.common.backoff import Backoff
from node.common.ports.errors import NodeError, ReadUnavailable
from node.common.tasks import Tasks
from node.protocol.messages import SUMMARY_PAGE
from node.protocol.model.ids import RefName, RepoId
from node.protocol.model.reasons import Reason, code_of, reason_of
from node.protocol.reports import PROBLEM_LENGTH_MAX, OutpostReport
from node.protocol.unset import UNSET
from node.records.catalog.index import Kind
from node.records.catalog.repositories import Outpost, key_of
from node.service.outposts.reconciler import CutOff, Reconciler, ReconcilerServices

TICK_S = 0.1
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
        self._relisted = asyncio.Event()
        self._due: dict[RepoId, None] = {}
        self._running: set[RepoId] = set()
        self._pauses: dict[RepoId, tuple[float, float]] = {}
        """Maps each failed outpost to the time of its next retry and its current backoff limit."""
        self._reconcilers = FIFOCache[RepoId, Reconciler](KEPT_MAX)
        self._read = 0, 0
        """The journal's incarnation, and the sequence number up to which it has been read."""

    def on_nodes_changed(self) -> None:
        self._relisted.set()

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
                self._relisted.set()

    async def run(self) -> None:
        tasks = Tasks()
        peers = self._cluster.peers
        silent_before = None
        try:
            while True:
                if self._relisted.is_set():
                    self._relist()
                if not self._here:
                    await self._relisted.wait()
                    continue
                self._cluster.outposts.check_cut_off()
                silent = (peers.silent, peers.heartbeats.unanswering)
                has_changed = silent != silent_before
                silent_before = silent
                if has_changed:
                    self._due |= dict.fromkeys(self._here)
                    self._pauses = dict.fromkeys(self._pauses, (0.0, RETRY.first_s))
                await self._follow_journal()
                for _ in range(min(AT_ONCE - len(tasks), len(self._due))):
                    tasks.spawn(self._work())
                await asyncio.sleep(TICK_S)
        finally:
            await tasks.end()
            self._running.clear()
            self._relisted.set()

    def _relist(self) -> None:
        """Recomputes which outposts this node may vote on.
        The home region hosts outposts whose region has no active node."""
        self._relisted.clear()
        catalog = self._cluster.catalog
        region = self._cluster.nodes.region
        ids = [
            key
            for key in self.outposts
            if region in (self.outposts[key].region, catalog.home_of(key))
        ]
        self._here = set(ids)
        self._due = dict.fromkeys(ids)
        tracked = {*self._cluster.outposts.own, *self._reconcilers, *self._pauses}
        for key in tracked.difference(ids):
            self._forget(key)

    def _forget(self, outpost: RepoId) -> None:
        self._cluster.outposts.own.pop(outpost, None)
        self._reconcilers.pop(outpost, None)
        self._pauses.pop(outpost, None)

    async def _follow_journal(self) -> None:
        journal = self._storage.journal
        lists = self._cluster.catalog.lists
        incarnation = journal.identity.incarnation
        if self._read[0] != incarnation:
            self._read = incarnation, journal.sequence
            self._due |= dict.fromkeys(self._here)
        while self._read[1] < journal.sequence or journal.has_queued_commits:
            try:
                sequence, rows = await journal.changed(self._read[1], SUMMARY_PAGE)
            except NodeError:  # the journal's failures are reported where they happen
                return
            for row in rows:
                listing = lists.get(row.repository)
                ids = (row.repository, *(each.id for each in listing.outposts)) if listing else ()
                self._due |= {key: None for key in ids if key in self._here}
            self._read = incarnation, sequence
            if len(rows) < SUMMARY_PAGE:
                return

    async def _work(self) -> None:
        """Reconciles each due outpost once.
        Later pushes wait for the next tick, so that they are sent in batches."""
        done: set[RepoId] = set()
        while self._parts.replicas.open:
            outpost = self._next_due(done)
            if outpost is None:
                return
            del self._due[outpost]
            done.add(outpost)
            self._running.add(outpost)
            await self._attend(outpost)

    def _next_due(self, done: Collection[RepoId]) -> RepoId | None:
        now = self._env.clock.now()
        for outpost in self._due:
            if outpost in done or outpost in self._running:
                continue
            retry_at, _ = self._pauses.get(outpost, (0, 0))
            if retry_at <= now:
                return outpost
        return None

    async def _attend(self, outpost: RepoId) -> None:
        try:
            if not await self._leads(outpost):
                self._forget(outpost)
                return
            reconciler = self._reconcilers.pop(outpost, None)
            if reconciler is None:
                reconciler = Reconciler(
                    self._env, self._storage, self._cluster, self._parts, outpost
                )
            self._reconcilers[outpost] = reconciler
            unfinished = await reconciler.run()
            self._pauses.pop(outpost, None)
            self._report(outpost, reconciler.refusal)
            if unfinished:
                self._again(outpost)
        except Exception as error:
            self._failed(outpost, error)
        finally:
            self._running.discard(outpost)

    async def _leads(self, outpost: RepoId) -> bool:
        """Whether this node is the outpost's first live voter.
        Pushes are forwarded to it, so they do not race the job."""
        replica = await self._parts.replicas.get(outpost)
        if not replica.votes:
            await self._require_voter(outpost)
        return (
            replica.votes
            and self._cluster.locator.first(outpost, replica.voters.nodes) == self._env.config.me
        )

    async def _require_voter(self, outpost: RepoId) -> None:
        """Raises if the outpost's voters do not answer and this node ranks first in placement, as
        happens after lost voters are drained. If no node reported this error, all of the outpost's
        pushes would appear to have reached home."""
        wanted = self._cluster.catalog.wanted(outpost)
        reports = wanted and self._cluster.locator.first(outpost, wanted) == self._env.config.me
        if reports and not await self._cluster.locator.find_all((outpost,)):
            raise ReadUnavailable(Reason.VOTERS_UNREACHABLE.sentence())

    def _failed(self, outpost: RepoId, error: Exception) -> None:
        problem = _problem(error)
        if outpost not in self._pauses:
            log.warning(
                "outpost not reconciled",
                outpost=outpost,
                reason=problem,
                exc_info=not isinstance(error, NodeError),
            )
        again = not isinstance(error, CutOff)
        pause_s = RETRY.first_s
        if again and outpost in self._pauses:
            _, last_pause_s = self._pauses[outpost]
            pause_s = RETRY.after(last_pause_s)
        retry_at = self._env.clock.now() + self._env.entropy.uniform(pause_s)
        self._pauses[outpost] = retry_at, pause_s
        self._report(outpost, error)
        if again:
            self._again(outpost)

    def _again(self, outpost: RepoId) -> None:
        if outpost in self._here:
            self._due[outpost] = None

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
