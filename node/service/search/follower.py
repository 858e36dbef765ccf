"""Keeps this node's index current, and knows what it lacks.

Invariant: while ``identity`` is set, the index shows the default branch of every repository of this
node, except for those in the backlog. Replicas announce a commit before the journal has it, so the
backlog follows those announcements. The feed's cursor is stored in the index, and lets a node
continue after a restart.

Without searches, the index is updated every few seconds, so that one step serves many pushes.
A search has it updated at once.
"""

import asyncio
from contextlib import suppress
from itertools import batched, islice
from math import inf

import structlog
from cachetools import LRUCache

from node.cluster.replica.parts import ClusterView, Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.common.answers.nodes import SearchIndex, UnindexedRepository
from node.common.jobs import Periodic
from node.common.ports.errors import NodeError, ReadUnavailable, RepositoryAbsent
from node.common.ports.journal import FeedCursor
from node.common.waiters import Waiters
from node.protocol.effects import Apply
from node.protocol.features import Feature
from node.protocol.model.change import Change, ChangeKind
from node.protocol.model.ids import RefName, RepoId
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY
from node.service.health.disk import Disk
from node.service.search.backlog import Backlog
from node.service.search.cursor import family_of
from node.service.search.index import CodeIndex, IndexDamaged, Progress, Target, Update

GATHER_S = 10.0
RETRY_S = 2.0
BATCH = 64
PAGE = 1024
REMEMBERED_MAX = 4096
FAILURES_SHOWN = 3
"""After this many failures, a repository is reported and leaves the index. A first failure is
usually a race with a repack, a move or a deletion."""
NAMED_MAX = 10
COMPACTION_S = 3600.0
"""How long the trigrams of removed files may remain, unless a repository is swept."""
REST_SHARE = 100
SWEPT_REST_SHARE = 10
"""A compaction is followed by a rest of this multiple of its duration."""

_TURNED_OFF = "the search index is turned off by the setting search_index"
_ERASING = (ChangeKind.MARK, ChangeKind.DELETE)

log = structlog.get_logger()


class IndexFollower:
    def __init__(
        self,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        replicas: Replicas,
        index: CodeIndex | None,
        disk: Disk,
    ) -> None:
        self.job = Periodic(
            "search_index", self._step, first_s=GATHER_S, on_error=self._on_error, retry_s=RETRY_S
        )
        self.backlog = Backlog()
        self.progressed = Waiters()
        self.identity = ""
        """That of the index. It is empty until the backlog is known."""
        self.size_bytes = 0
        self.rebuilds = 0
        self._config = env.config
        self.clock = env.clock
        self._storage = storage
        self._journal = storage.journal
        self._cluster = cluster
        self._catalog = cluster.catalog
        self._replicas = replicas
        self._adapter = index
        self._disk = disk
        self._cursor = self._stored_cursor = FeedCursor()
        self._resets = 0
        self._versions = LRUCache[RepoId, int](REMEMBERED_MAX)
        """What was indexed recently, so that the feed does not cause the same work again."""
        self._damage = ""
        self._rebuilt_at = -inf
        self._timer: asyncio.TimerHandle | None = None
        self._remains_since: float | None = None
        self._is_swept = False
        self._compacting_s = 0.0
        self._compacted = -inf, 0.0
        """When the last compaction has ended, and how long it took."""

    @property
    def refusal(self) -> str:
        """Why this node keeps no index, or an empty string."""
        if not self._config.search_index or self._adapter is None:
            return _TURNED_OFF
        level = self._journal.levels.current.active
        return Feature.CODE_SEARCH.refusal("searching all repositories", level)

    @property
    def index(self) -> CodeIndex:
        if self._adapter is None:
            raise ReadUnavailable(_TURNED_OFF)
        return self._adapter

    @property
    def problem(self) -> str:
        """Why the index makes no progress at all, or an empty string."""
        return self.job.last_error or ""

    @property
    def waiting_s(self) -> float:
        """How long the index has been behind without a break, apart from failing repositories."""
        is_behind = len(self.backlog) > len(self.backlog.failing)
        return self.clock.now() - self.backlog.busy_since if is_behind else 0.0

    def report(self) -> SearchIndex | None:
        if self.refusal:
            return None
        failing = (
            UnindexedRepository(repo_id=self._catalog.name_of(repository), reason=entry.problem)
            for repository, entry in self.backlog.failing.items()
            if entry.failures >= FAILURES_SHOWN
        )
        return {
            "size_bytes": self.size_bytes,
            "waiting": len(self.backlog),
            "waiting_s": int(self.waiting_s),
            "problem": self.problem,
            "failing": list(islice(failing, NAMED_MAX)),
        }

    def on_change(self, repository: RepoId, effect: Apply | None) -> None:
        if repository == ACCESS_REPOSITORY.key or self.refusal:
            return
        if effect is None or effect.snapshot or may_matter(effect.change, effect.register.head):
            version = effect.register.position.version if effect else 0
            self.backlog.add(repository, version, self.clock.now(), is_urgent=effect is not None)
        if effect and effect.snapshot:  # it may stand for a sweep that this node has missed
            self._is_swept = True
        if effect and effect.change.kind in _ERASING:
            self._is_swept = True
            self.job.wake()
        else:
            self._start_timer()

    def on_reset(self) -> None:
        self.identity = ""
        self._resets += 1
        self._start_timer()

    async def leave(self, reason: str) -> None:
        """A rejoin restores copies without announcing them."""
        self.on_reset()

    def enter(self) -> None:
        """The next step opens the index."""

    def on_damage(self, identity: str, error: IndexDamaged) -> None:
        """Has the index built again, unless that has begun since ``identity`` was current."""
        if identity == self.identity:
            self._damage = str(error)
            self.on_reset()
            self.job.wake()

    async def close(self) -> None:
        self._stop_timer()
        if self._adapter:
            await self._adapter.close()

    async def _step(self) -> float:
        self._stop_timer()
        if self._adapter is None:
            return inf
        if not self._config.search_index:
            await self.index.delete()
            return inf
        fence = self._storage.fence
        if self.refusal or fence.refusal or fence.restoring or not self._catalog.complete:
            return GATHER_S
        try:
            return await self._work()
        except IndexDamaged as error:
            self.on_damage(self.identity, error)
            if self.clock.now() < self._rebuilt_at + GATHER_S:
                raise
            return 0.0
        finally:
            self.progressed.wake()

    async def _work(self) -> float:
        if shortage := self._disk.short:
            raise ReadUnavailable(shortage)
        if not self.identity:
            await self._open()
            return 0.0
        if await self._read_feed():
            self.identity = ""
            return 0.0

        batch = self.backlog.batch(BATCH, self.clock.now())
        if batch or (self._cursor != self._stored_cursor and not self.backlog):
            await self._update(batch)
        if self._remains_since is None and not self.backlog:
            self._is_swept = False
        if self._compaction_pause_s() <= 0 and not self.backlog.batch(1, self.clock.now()):
            await self._compact()
        return self._pause_s()

    def _pause_s(self) -> float:
        """Changes that arrived during the last step are gathered, unless a search wakes the job."""
        now = self.clock.now()
        pause_s = self.backlog.pause_s(now)
        if pause_s == 0 and len(self.backlog) < BATCH:
            entries = (self.backlog[repository] for repository in self.backlog)
            if not any(each.is_slow or now - each.added_at >= GATHER_S for each in entries):
                pause_s = GATHER_S
        return min(inf if pause_s is None else pause_s, self._compaction_pause_s())

    async def _open(self) -> None:
        """Fills the backlog with what has changed since the index was last complete."""
        resets = self._resets
        if self._damage:
            log.warning("search index damaged", reason=self._damage)
            await self.index.delete()
            self._damage = ""
            self._rebuilt_at = self.clock.now()
            self.rebuilds += 1
        progress = await self.index.open()
        self._note(progress)
        self._cursor = FeedCursor(*progress.cursor)
        self._versions.clear()
        self._is_swept = True  # the node may have stopped between a sweep and its compaction
        if await self._read_feed():
            listed = await self.index.repositories()
            for batch in batched(listed.repositories, PAGE, strict=False):
                for repository in batch:
                    self.backlog.add(repository, 0, self.clock.now(), is_urgent=False)
                await asyncio.sleep(0)
        # A search finds the changes in doubt among the replicas that are in memory.
        for repository in await self._journal.in_doubt():
            with suppress(RepositoryAbsent):
                await self._replicas.get(repository)
        if resets == self._resets:
            self.identity = progress.identity

    async def _read_feed(self) -> bool:
        """Returns whether the feed has begun anew."""
        is_reset = False
        while True:
            page = await self._journal.feed.read(self._cursor, PAGE, flush=not self.identity)
            is_reset |= page.is_reset
            for row in page.rows:
                version = row.position.version
                is_indexed = 0 < version <= self._versions.get(row.repository, 0)
                if not is_indexed and row.repository != ACCESS_REPOSITORY.key:
                    self.backlog.add(row.repository, version, self.clock.now(), is_urgent=False)
            self._cursor = page.cursor
            if page.is_last:
                return is_reset

    async def _update(self, batch: list[RepoId]) -> None:
        tick = self.backlog.tick
        is_everything = len(batch) == len(self.backlog)
        targets = list[Target]()
        removed = list[RepoId]()
        failed = dict[RepoId, str]()

        async def prepare(repository: RepoId) -> None:
            try:
                if target := await self._target(repository):
                    targets.append(target)
                else:
                    removed.append(repository)
            except NodeError as error:
                failed[repository] = str(error)

        await asyncio.gather(*map(prepare, batch))
        targets.sort(key=lambda target: self.backlog[target.repository].is_slow)
        cursor = self._cursor if is_everything and not failed else None
        try:
            progress = await self.index.update(Update(tuple(targets), tuple(removed), cursor))
        except IndexDamaged:
            raise
        except NodeError as error:
            if not batch:
                raise
            progress = Progress(failed=dict.fromkeys(batch, str(error)))
        else:
            self._note(progress)

        failed |= progress.failed
        versions = {target.repository: target.version for target in targets}
        self.backlog.postpone(progress.unfinished)
        for repository in batch:
            if repository in failed:
                self._fail(repository, failed[repository])
            elif repository not in progress.unfinished:
                self.backlog.finish(repository, tick, self.clock.now())
                self._versions[repository] = versions.get(repository, 0)
        if stuck := [each for each in failed if self.backlog[each].failures >= FAILURES_SHOWN]:
            await self._drop(stuck)

    async def _drop(self, repositories: list[RepoId]) -> None:
        """Removes repositories that keep failing, because their old text may have a secret that a
        sweep has erased. They stay in the backlog. The stored cursor is reset, so that they are in
        the backlog after a restart too."""
        self._is_swept = True
        for repository in repositories:
            self._versions.pop(repository, None)
        self._note(await self.index.update(Update((), tuple(repositories), FeedCursor())))

    async def _target(self, repository: RepoId) -> Target | None:
        """Returns ``None`` for a repository that the index should not have."""
        register = await self._on_disk(repository)
        listing = await self._catalog.find(repository) if register.exists else None
        if listing is None or listing.outpost_of:
            return None
        tip = register.refs.get(register.head)
        return Target(
            repository=repository,
            family=family_of(self._cluster, repository),
            version=register.position.version,
            voters=register.voters,
            commit=tip.oid if tip else "",
            folder=str(self._storage.store.path(register.name)),
        )

    async def _on_disk(self, repository: RepoId) -> Register:
        """Returns the repository's value once git can read it. A replica that is not in memory has
        written everything, and stays unloaded, so that a rebuild evicts no other."""
        replica = self._replicas.peek(repository)
        if replica is None:
            loaded = await self._journal.load(repository, self._config.voters)
            register, aside = loaded.register, loaded.aside
        else:
            register, aside = replica.register, replica.aside
        if aside:
            raise ReadUnavailable("the copy is set aside")
        if replica and register.exists and not await replica.write_out(register.position.version):
            raise ReadUnavailable("the repository's files cannot be written")
        return register

    def _fail(self, repository: RepoId, problem: str) -> None:
        if self.backlog.fail(repository, problem, self.clock.now()).failures == FAILURES_SHOWN:
            log.warning("repository not indexed", repository=repository, reason=problem)

    def _compaction_pause_s(self) -> float:
        if self._remains_since is None:
            return inf
        if self._compacting_s:
            return 0.0
        ended_at, took_s = self._compacted
        if self._is_swept:
            due_at = ended_at + SWEPT_REST_SHARE * took_s
        else:
            due_at = max(self._remains_since + COMPACTION_S, ended_at + REST_SHARE * took_s)
        return max(0.0, due_at - self.clock.now())

    async def _compact(self) -> None:
        began_at = self.clock.now()
        if not self._compacting_s:
            self._is_swept = False
        progress = await self.index.compact()
        self._compacting_s += self.clock.now() - began_at
        self.size_bytes = progress.size_bytes
        if not progress.is_compacting:
            self._remains_since = self.clock.now() if progress.has_remains else None
            self._compacted = self.clock.now(), self._compacting_s
            self._compacting_s = 0.0

    def _note(self, progress: Progress) -> None:
        self.size_bytes = progress.size_bytes
        self._stored_cursor = FeedCursor(*progress.cursor)
        if not (progress.has_remains or progress.is_compacting):
            self._remains_since = None
            self._compacting_s = 0.0
        elif self._remains_since is None:
            self._remains_since = self.clock.now()

    def _start_timer(self) -> None:
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(GATHER_S, self.job.wake)

    def _stop_timer(self) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer = None

    def _on_error(self, error: Exception) -> None:
        if str(error) != self.job.last_error:
            log.warning("search index not updated", reason=str(error))


def may_matter(change: Change, head: RefName) -> bool:
    """Whether a change may alter what a search finds, or which nodes must answer for it."""
    if change.kind is not ChangeKind.UPDATE:
        return change.kind in (ChangeKind.CREATE, ChangeKind.DELETE, ChangeKind.HANDOVER)
    return any(
        request.head or any(update.ref == head for update in request.updates)
        for request in change.requests
    )
