"""Decides when this node repacks a repository (``repack.py``) or collects its garbage
(``garbage_collection.py``), and when it checks for obsolete packs and renews its indexes
(``obsolete_packs.py``). It also has each fork checked (``fork_cleanup.py``), after an upgrade
(``fork_search.py``) and after a thorough scrub.

Applied changes and the scrub trigger the work. The node that decided the triggering change runs the
job. If it does not, the others step in much later, one by one. A node runs one job at a time, and
defers it while pushes are queued (K8).
"""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from math import inf
from typing import Protocol, override

import structlog
from cachetools import FIFOCache

from node.cluster.housekeeping.fork_cleanup import ForkCleanup, parent_of
from node.cluster.housekeeping.fork_search import REPOSITORIES_PAGE, ForkSearch
from node.cluster.housekeeping.garbage_collection import GarbageCollector
from node.cluster.housekeeping.obsolete_packs import ObsoletePackRemoval, RemovalDeferred
from node.cluster.housekeeping.pack_news import PackNews
from node.cluster.housekeeping.pack_replacement import Interrupted, PackReplacement
from node.cluster.housekeeping.repack import RepackJob
from node.cluster.peers.choice import as_preferred_writer, is_chosen
from node.cluster.replica.inspections import Inspection
from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transactions.report import Report
from node.common.backoff import Backoff
from node.common.counts import Load
from node.common.jobs import Periodic, WorkQueue
from node.common.ports.errors import NodeError, RepositoryAbsent, TransportError
from node.common.tasks import Tasks
from node.protocol.effects import Apply
from node.protocol.messages import Stage
from node.protocol.model.change import PackRef
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.register import Register
from node.protocol.repack import Thresholds, chosen, size_of

TICK_S = 0.25
"""The scheduling interval while work is planned or repositories change."""
GIVE_WAY_S_MAX = 10.0
"""The maximum time that a repack yields to queued pushes.
Beyond that, the growing number of packs costs more than a repack."""
REPACK_BYTES_PER_S = 2e6
"""The assumed repack speed, used to estimate how long to wait for another node's repack."""
REPACK_BYTES = 2 * 1024**3
"""Repacks up to this size ignore ``pack_bytes_max``. Otherwise a low limit could leave too many
packs for a garbage collection or a fork."""
RETRY = Backoff(5.0, 3600.0)
ROUND_AGAIN_S = 60.0
ROUNDS_MAX = 16
"""The maximum number of repositories that undergo obsolete pack removal at once.
The removal mostly waits for git."""
PLANS_MAX = 16_384
NEWS_MAX = 4096
"""If more repositories await planning, a further one waits for its next change or scrub."""
RESUMED_MAX = 256

log = structlog.get_logger()


@dataclass(slots=True)
class _Plan:
    """The schedule for one repository's next repack or garbage collection."""

    at: float
    quiet: bool
    """Whether the job is due only because the repository is idle.
    If so, every change postpones the job."""
    pause_s: float = RETRY.first_s


class _Plans(FIFOCache[RepoId, _Plan]):
    """The plans of one kind. A stored plan may be postponed, but never brought forward."""

    def __init__(self) -> None:
        super().__init__(PLANS_MAX)
        self._earliest_at = inf
        """No plan is due before this time, so those that wait are not read at every tick."""

    @override
    def __setitem__(self, repository: RepoId, plan: _Plan) -> None:
        super().__setitem__(repository, plan)
        self._earliest_at = min(self._earliest_at, plan.at)

    def first(self, due_at: float) -> tuple[RepoId, _Plan] | None:
        """Returns the earliest plan if it is due."""
        if due_at < self._earliest_at:
            return None
        first = min(self.items(), key=lambda each: each[1].at, default=None)
        self._earliest_at = first[1].at if first else inf
        return first if self._earliest_at <= due_at else None


class Pushes(Protocol):
    """The queue in which pushes wait to be admitted."""

    @property
    def load(self) -> Load: ...


class PackScheduler:
    """Schedules this node's repacks, garbage collections and removals of obsolete packs."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        report: Report,
        replicas: Replicas,
        replacing: PackReplacement,
        pushes: Pushes,
        tasks: Tasks,
    ) -> None:
        self._pushes = pushes
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._report = report
        self._replicas = replicas
        self._replacing = replacing
        self._repack_job = RepackJob(env.clock, replacing)
        self.collector = GarbageCollector(env, storage, cluster.peers, replacing)
        self._fork_cleanup = ForkCleanup(env, storage, cluster.peers, replacing, self.collector)
        self._fork_search = ForkSearch(storage.journal)
        self._tasks = tasks
        config = env.config
        obsolete_packs = storage.store.obsolete_packs
        bytes_max = max(REPACK_BYTES, config.pack_bytes_max)
        self._thresholds = Thresholds(
            config.join_packs, config.join_bytes, config.join_quiet_packs, bytes_max
        )
        self._removal: ObsoletePackRemoval | None = None
        if obsolete_packs:
            self._removal = ObsoletePackRemoval(env, storage, report, replicas, obsolete_packs)
        self._plans = _Plans()
        self._collections = _Plans()
        """The planned garbage collections of marked repositories."""
        self._suggested = _Plans()
        """Candidates for garbage collection.
        These have the lowest priority, because a thorough scrub can suggest thousands."""
        self._forks = _Plans()
        """The forks that are yet to be checked."""
        self._collected: set[RepoId] = set()
        """Collected repositories whose small packs may still be in the journal's files."""
        self._receiving: list[Stage] = []
        self._news: dict[RepoId, PackNews] = {}
        self._planning = Periodic(
            "pack_planning", self._plan_all, first_s=0.0, prepare=self._resume, gather_s=TICK_S
        )
        self._packing = Periodic("packing", self._pack_next)
        self._removals = WorkQueue(
            "pack_removal", self._round, keys_max=PLANS_MAX, at_once=ROUNDS_MAX, retry=RETRY
        )
        self.jobs = (self._planning, self._packing, self._removals) if self._removal else ()
        """A node whose git is too old does nothing."""

    def on_change(self, repository: RepoId, effect: Apply | None) -> None:
        """A copy that changes without a replica has left, or is inspected by its rejoin."""
        if effect:
            config = self._env.config
            kind = None if effect.snapshot else effect.change.kind
            mine = effect.certificate is not None and effect.certificate.ballot.node == config.me
            news = self._news_of(effect.register)
            news.add_change(effect.register, kind, config.join_packs, mine=mine)

    def on_inspection(self, register: Register, inspection: Inspection) -> None:
        self._news_of(register).add_inspection(register, inspection, self._env.config.join_packs)

    def _news_of(self, register: Register) -> PackNews:
        news = self._news.get(register.repository) or PackNews(register)
        if self._removal and len(self._news) < NEWS_MAX:
            self._news[register.repository] = news
            self._planning.wake()
        return news

    async def _resume(self) -> None:
        """After a restart, resumes interrupted garbage collections and the deletion of their
        obsolete packs, even in idle repositories (K3)."""
        assert self._removal
        marked: Sequence[RepoId] = ()
        with suppress(NodeError):  # the scrub reports damage, and also visits these repositories
            marked = await self._storage.journal.integrity.marked(RESUMED_MAX)
        for repository in marked:
            with suppress(NodeError):
                loaded = await self._storage.journal.load(repository, self._env.config.voters)
                register = loaded.register
                if register.marked_packs and await self._began_collection(register):
                    self._collections[repository] = _Plan(self._env.clock.now(), quiet=False)
                # Collected packs must not wait long for a new bitmap.
                is_urgent = register.exists and await self._removal.has_unlisted(register)
                inspection = Inspection.SUSPECT if is_urgent else Inspection.CHECKED
                self.on_inspection(register, inspection)
        await self._fork_search.begin()

    async def _began_collection(self, register: Register) -> bool:
        """Whether this node started the garbage collection.
        Other nodes wait a long time before they take it over."""
        with suppress(NodeError):  # a snapshot may have skipped the mark (K10)
            entries = await self._storage.journal.history(
                register.repository, register.marked - 1, 1
            )
            return any(entry.change.requests[0].node == self._env.config.me for entry in entries)
        return False

    @contextmanager
    def receiving(self, message: Stage) -> Iterator[None]:
        """Postpones this node's job while it downloads a peer's result of the same work.
        On a thin link, a second result would halve the speed of the first."""
        self._receiving.append(message)
        try:
            yield
        finally:
            self._receiving.remove(message)
            self._postpone(message)

    async def check(self, sender: NodeId, message: Stage) -> str:
        """Calls ``PackReplacement.check``."""
        job = self.collector if message.marked else self._repack_job
        with self._report.packing(message.repository, collects=bool(message.marked)):
            return await self._replacing.check(sender, message, job.check)

    def _postpone(self, message: Stage) -> None:
        plans = self._collections if message.marked else self._plans
        plan = plans.get(message.repository)
        if plan is not None and message.replaces:
            size = sum(map(size_of, message.packs))
            step_in_at = self._env.clock.now() + self._patience_s(message.repository, size)
            plan.at = max(plan.at, step_in_at)

    # ------------------------------------------------------------ planning

    async def _plan_all(self) -> None:
        taken = self._news.values()
        self._news = {}
        if any(news.marked is not None or news.collected for news in taken):
            self._tasks.spawn(self._renew_copies())
        for news in taken:
            self._replacing.moved(news.register)
            self._plan(news)
            self._plan_collection(news)
            await self._plan_cleanup(news)
            await self._plan_removal(news)
        self._packing.wake()

    def _plan(self, news: PackNews) -> None:
        config = self._env.config
        register = news.register
        if news.replaced:
            self._plans.pop(register.repository, None)
        plan = self._plans.get(register.repository)
        stays_planned = plan is not None and not (plan.quiet and news.changed)
        if not config.join_packs or stays_planned:
            return

        packs = _repackable(register)
        now = chosen(packs, self._thresholds, quiet=False)
        ever = now or chosen(packs, self._thresholds, quiet=True)
        if not ever:
            self._plans.pop(register.repository, None)
            return
        mine = news.mine if news.filled is None else news.filled
        wait_s = 0 if now else config.join_quiet_s
        if not mine:
            wait_s += self._patience_s(register.repository, sum(map(size_of, ever)))
        self._plans[register.repository] = _Plan(self._env.clock.now() + wait_s, quiet=not now)

    def _plan_collection(self, news: PackNews) -> None:
        register = news.register
        repository = register.repository
        now = self._env.clock.now()
        if news.collected and register.exists:
            self._collected.add(repository)
            # An unfinished collection keeps its plan, or a restart or snapshot would delay it.
            if not register.marked_packs:
                self._collections.pop(repository, None)
        worth_a_look = news.replaced or news.checked or news.walked
        if news.marked is None and (repository in self._collections or not worth_a_look):
            return
        if register.marked_packs:
            size = sum(size_of(each.pack) for each in register.packs.values())
            wait_s = 0 if news.marked else self._patience_s(repository, size)
            self._collections[repository] = _Plan(now + wait_s, quiet=False)
        elif news.walked and self.collector.may_free_enough(register):
            order = as_preferred_writer(repository)
            if is_chosen(self._cluster.peers, order, register.voters.nodes):
                self._suggested[repository] = _Plan(now, quiet=False)

    async def _search_forks(self) -> None:
        search = self._fork_search
        if not search.is_exhausted and len(self._forks) + REPOSITORIES_PAGE <= PLANS_MAX:
            for fork in await search.next_page():
                self._forks[fork] = _Plan(self._env.clock.now(), quiet=False)
        if search.is_running and search.is_exhausted and not self._forks:
            await search.finish()

    async def _plan_cleanup(self, news: PackNews) -> None:
        if news.walked and await parent_of(self._storage.journal, news.register):
            self._forks[news.register.repository] = _Plan(self._env.clock.now(), quiet=False)

    async def _renew_copies(self) -> None:
        # On failure, the broker's message copies are renewed at the next connection.
        with suppress(TransportError):
            await self._cluster.peers.transport.renew_copies(empty=False)

    def _patience_s(self, repository: RepoId, size: int) -> float:
        """Returns how long this node waits for another node to do a job."""
        config = self._env.config
        replica = self._replicas.peek(repository)
        voters = replica.voters.nodes if replica else self._cluster.catalog.wanted(repository)
        job_s = config.join_quiet_s / 8 + size / REPACK_BYTES_PER_S
        rank = 1 + sum(node < config.me for node in voters)
        return job_s * rank

    async def _plan_removal(self, news: PackNews) -> None:
        removal = self._removal
        assert removal
        register = news.register
        if not register.exists:
            return
        if news.collected:
            removal.indexes.interrupt(register.repository)
        with suppress(NodeError):  # damage is reported by the component that checked the folder
            if (
                news.replaced
                or await removal.indexes.may_be_due(register)
                or (news.checked and await removal.has_unlisted(register))
            ):
                self._removals.add(register.repository)

    # ------------------------------------------------------------ working

    async def _pack_next(self) -> float:
        planned = self._plans or self._collections or self._suggested or self._forks
        if not (planned or self._fork_search.is_running):
            return inf
        if not self._replicas.open:
            return TICK_S
        await self._search_forks()

        due_at = self._env.clock.now() - (GIVE_WAY_S_MAX if self._pushes.load.waiting else 0)
        for message in self._receiving:
            self._postpone(message)
        due = (
            _first(due_at, self._plans, self._collections)
            or _first(due_at, self._forks)
            or _first(due_at, self._suggested)
        )
        if due:
            await self._work(*due)
        return TICK_S

    async def _work(self, plans: _Plans, repository: RepoId, plan: _Plan) -> None:
        done = False
        joins = plans is self._plans
        try:
            replica = await self._replicas.get(repository)
            register = replica.register
            if not replica.votes:
                pass  # only voters propose changes (P15)
            elif joins:
                packs = chosen(_repackable(register), self._thresholds, quiet=True)
                if packs:
                    with self._report.packing(repository, collects=False):
                        await self._repack_job.join(register, packs)
            elif plans is self._collections and register.marked_packs:
                with self._report.packing(repository, collects=True):
                    await self.collector.collect(register)
            elif plans is self._forks and register.exists:
                await self._fork_cleanup.clean(register)
            elif plans is self._suggested and register.exists and not register.marked_packs:
                await self.collector.consider(register)
            done = True
        except Interrupted as why:
            log.info("packing called off", repository=repository, reason=str(why))
            # Do not back off, so that this node gets a turn if a faster peer's packs are refused.
            plan.pause_s = RETRY.first_s
        except NodeError as error:
            if joins:
                log.info("packs not joined", repository=repository, reason=str(error))
            else:
                log.warning("packs not swept", repository=repository, reason=str(error))
        finally:
            plan.at = max(plan.at, self._env.clock.now() + plan.pause_s)
            plan.pause_s = RETRY.after(plan.pause_s)
            if done and plans.get(repository) is plan:
                del plans[repository]

    async def _round(self, repository: RepoId) -> float | None:
        """Removes obsolete packs, and returns the pause before the next round, if one is needed."""
        assert self._removal
        while not self._replicas.open:  # noqa: ASYNC110
            await asyncio.sleep(TICK_S)
        wait_s: float | None = min(ROUND_AGAIN_S, self._env.config.replaced_packs_keep_s)
        collected = repository in self._collected
        self._collected.discard(repository)
        try:
            left_s = await self._removal.round(
                repository, urgent=lambda: collected or repository in self._collected
            )
            if collected and not await self._storage.journal.integrity.erase_deleted():
                raise RemovalDeferred("the journal's log cannot be truncated now")
            wait_s = left_s
            collected = False
        except RepositoryAbsent:
            wait_s = None
            collected = False
        except NodeError as error:
            log.info("replaced packs stay", repository=repository, reason=str(error))
        finally:
            if collected:
                self._collected.add(repository)
        return None if wait_s is None else max(wait_s, TICK_S)


def _first(due_at: float, *kinds: _Plans) -> tuple[_Plans, RepoId, _Plan] | None:
    due = ((plans, *first) for plans in kinds if (first := plans.first(due_at)))
    return min(due, key=lambda each: each[2].at, default=None)


def _repackable(register: Register) -> list[PackRef]:
    """Returns the packs that may be repacked.
    Packs marked for a garbage collection are excluded (K3)."""
    return [each.pack for each in register.packs.values() if each.version > register.marked]
