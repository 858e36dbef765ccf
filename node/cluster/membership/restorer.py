"""Restores a rejoined node's repositories (P6, P14). Used only in clusters that have the repository
list.

The node is already a member during this work, but the fence blocks each repository until it is
restored. Requested repositories come first, and the others follow in batches. The journal records
which repositories remain, so a restart resumes the work. Usually most repositories in a batch
belong on other nodes and need no work. A single write marks all of those as restored. Small
repositories are restored many at a time, so that they share requests and fsyncs.
"""

import asyncio
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from itertools import batched

import structlog

from node.cluster.membership.pack_check import report_missing_packs
from node.cluster.membership.record_survey import survey
from node.cluster.membership.restore import Restoring
from node.cluster.peers.fan_out import ask_each
from node.cluster.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.cluster.replica.transfer.moves import is_small
from node.common.backoff import Backoff
from node.common.ports.errors import JournalDamaged, NodeError, StorageError
from node.common.tasks import Tasks
from node.protocol.messages import Moved
from node.protocol.model.ids import NO_BALLOT, ORIGIN, NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.queries import LOCATIONS_MAX, Locate
from node.protocol.recovery.rejoin import ANSWER_S, RESTORES_MAX, Restore
from node.protocol.recovery.rejoin_repository import Wait
from node.records.catalog.references import reference_in

PAGE = 256
"""How many repositories a batch has. Busy peers must report their records within ``ANSWER_S``."""
PAGES_AT_ONCE = 4
"""The next batches are surveyed meanwhile, and a slow repository does not hold them up."""
URGENT_MAX = 8
"""The maximum number of concurrent on-demand restores, in addition to ``RESTORES_MAX``."""
SMALL_AT_ONCE = 64
"""How many small repositories are restored beside ``RESTORES_MAX`` others."""
RETRY = Backoff(0.5, 10.0)
"""The pause between passes. It doubles while nothing can be restored."""

log = structlog.get_logger()


class Restorer:
    """Implements ``fencing.Backlog``: restores repositories in the background and on demand."""

    def __init__(
        self, env: Environment, storage: Storage, cluster: ClusterView, activity: NodeActivity
    ) -> None:
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._activity = activity
        self._epochs = storage.journal.epochs
        self.left = self._epochs.unrestored
        self.sources: frozenset[NodeId] | None = None
        """The nodes declared by an operator to have all the remaining data.
        ``None`` if no operator has named such nodes."""
        self._tasks = Tasks()
        self._passes: asyncio.Task[None] | None = None
        self._has_tried_all = False
        self._urgent: dict[RepoId, asyncio.Task[None]] = {}
        self._active: dict[RepoId, asyncio.Event] = {}
        self._obstacle: tuple[RepoId, str] | None = None

    @property
    def waits_for(self) -> str:
        """Describes the remaining work for /health. Returns an empty string if nothing is left."""
        if not self.left:
            return ""
        stuck = ""
        if self._obstacle and self._obstacle[0] in self.left:
            repository, reason = self._obstacle
            stuck = f" ({reason}), such as {reference_in(self._cluster.catalog.lists, repository)}"
        noun = "repository" if len(self.left) == 1 else "repositories"
        return f"{len(self.left)} {noun} to be restored{stuck}"

    @property
    def has_many_to_try(self) -> bool:
        return len(self.left) > PAGE and not self._has_tried_all

    def enter(self) -> None:
        if self.left and (self._passes is None or self._passes.done()):
            self._has_tried_all = False
            self._passes = self._tasks.spawn(self._run())

    async def leave(self, reason: str) -> None:
        self.sources = None
        await self._tasks.end()

    def hasten(self, repository: RepoId) -> asyncio.Task[None] | None:
        wanted = (
            repository in self.left
            and repository not in self._urgent
            and not self._storage.fence.refusal
        )
        if wanted and len(self._urgent) < URGENT_MAX:
            task = self._urgent[repository] = self._tasks.spawn(self._restore_now(repository))
            task.add_done_callback(lambda _: self._urgent.pop(repository))
        return self._urgent.get(repository)

    async def _restore_now(self, repository: RepoId) -> None:
        await self._restore_batch([repository], _Slots())
        if repository in self.left:
            await asyncio.sleep(RETRY.first_s)  # otherwise each request would query all nodes again

    async def _run(self) -> None:
        pause_s = RETRY.first_s
        count = len(self.left)
        while True:
            await self._try_all()
            self._has_tried_all = True
            if len(self.left) < count and not self._storage.fence.refusal:
                pause_s = RETRY.first_s
                count = len(self.left)
                # This lets maintenance resolve in-doubt changes and fetch history and large files.
                self._storage.fence.lift()
            if not self.left:
                break
            log.info(
                "still rejoining",
                reason=self.waits_for,
                repository=self._obstacle and self._obstacle[0],
            )
            await asyncio.sleep(pause_s)
            pause_s = RETRY.after(pause_s)

        log.info("all repositories restored")
        try:
            # The restore may have brought back deleted small packs (K3).
            await self._storage.journal.integrity.erase_deleted()
            await report_missing_packs(self._env.config, self._storage, self._cluster.nodes)
        except NodeError as error:
            log.debug("restored repositories are left to the scrub", error=str(error))

    async def _try_all(self) -> None:
        slots = _Slots()
        turns = asyncio.Semaphore(PAGES_AT_ONCE)
        after = ""
        async with asyncio.TaskGroup() as group:
            while await turns.acquire() and (page := self._page(after)):
                batch = group.create_task(self._restore_batch(page, slots))
                batch.add_done_callback(lambda _: turns.release())
                after = page[-1]

    def _page(self, after: str) -> Sequence[RepoId]:
        try:
            return self._epochs.unrestored_page(after, PAGE)
        except StorageError:
            return ()  # the journal has failed, which /health reports

    async def _restore_batch(self, repositories: Sequence[RepoId], slots: _Slots) -> None:
        try:
            first = await self._first_voters(repositories)
            listed = {each: voters for each, voters in first.items() if voters is not None}
            rows = await self._epochs.records_of(repositories, self._cluster.nodes.founders)
            absent = {each for each, row in rows.items() if row is None}
            unlisted = first.keys() - listed.keys()
            for repository in unlisted - absent:
                if repository in self.left:
                    await self._drop_unlisted(repository)
            await self._mark_all(unlisted & absent)

            verdicts = await survey(
                self._env.config,
                self._storage.journal,
                self._cluster,
                self._epochs.epoch.incarnation,
                listed,
                self.sources,
            )
            done = {
                each
                for each, verdict in verdicts.items()
                if each in absent and self._needs_no_write(verdict)
            }
            await self._mark_all(done)
            left = {each: verdict for each, verdict in verdicts.items() if each not in done}
            small = await self._small(left, absent) if len(left) > RESTORES_MAX else set()
        except Exception as error:
            self._failed(repositories[0], error)
            return

        async with asyncio.TaskGroup() as group:
            for each, verdict in left.items():
                lane = slots.small if each in small else slots.large
                group.create_task(self._restore_once(each, listed[each], verdict, lane))

    async def _small(
        self, verdicts: Mapping[RepoId, Restore | Wait], absent: set[RepoId]
    ) -> set[RepoId]:
        """Returns the repositories that need little or no data, according to one holder of each."""
        small: set[RepoId] = set()
        by_holder = defaultdict[NodeId, list[RepoId]](list)
        for repository, verdict in verdicts.items():
            if isinstance(verdict, Wait):
                continue
            if repository in absent and self._env.config.me not in verdict.voters.nodes:
                small.add(repository)
            elif verdict.holders and is_small(verdict.committed.version):
                by_holder[verdict.holders[0]].append(repository)

        async def ask(holder: NodeId) -> None:
            for page in batched(by_holder[holder], LOCATIONS_MAX, strict=False):
                question = Locate(page, sizes=True)
                reply = await self._cluster.peers.request(holder, question, timeout_s=ANSWER_S)
                small.update(
                    each.repository
                    for each in reply.found
                    if is_small(each.position.version, each.size_bytes)
                )

        await ask_each(by_holder, ask)
        return small

    async def _first_voters(self, repositories: Sequence[RepoId]) -> dict[RepoId, VoterSet | None]:
        """Batch version of ``Catalog.first_voters``.
        If any repositories seem unlisted, refreshes the catalog only once."""
        catalog = self._cluster.catalog
        # A disk rollback may have left the catalog stale.
        if not catalog.complete or not all(map(catalog.get, repositories)):
            await catalog.refresh()
        unlisted = None if catalog.complete else catalog.founders
        voters: dict[RepoId, VoterSet | None] = {}
        for repository in repositories:
            listing = catalog.get(repository)
            voters[repository] = listing.voters if listing else unlisted
        return voters

    def _needs_no_write(self, verdict: Restore | Wait) -> bool:
        """Whether a repository that has no journal row can be skipped. After an operator has
        accepted a loss, a voter never skips the repository, because the local folder may contain
        the only copy of some pushes and must be backed up (K4)."""
        if isinstance(verdict, Wait) or verdict.voters.number:
            return False
        blank = (
            verdict.committed == ORIGIN
            and verdict.promised == NO_BALLOT
            and verdict.accepted is None
        )
        return (blank and self.sources is None) or self._env.config.me not in verdict.voters.nodes

    async def _mark_all(self, repositories: Collection[RepoId]) -> None:
        """Marks the repositories as restored, except any that are currently being restored on
        demand."""
        free = [each for each in repositories if each not in self._active]
        if free:
            saved = asyncio.Event()
            self._active |= dict.fromkeys(free, saved)
            try:
                await self._epochs.mark_restored(*free)
            finally:
                for each in free:
                    del self._active[each]
                saved.set()

    async def _drop_unlisted(self, repository: RepoId) -> None:
        """Drops an unlisted key, which is usually a name rather than an ID. Any local copy is left
        over from lost history."""
        founders = self._cluster.nodes.founders
        if await self._has_copy(repository, founders):
            nothing = Restore(repository, founders, NO_BALLOT, None, ORIGIN, ())
            await Restoring(
                self._env, self._storage, self._cluster, self._activity, nothing, founders
            ).discard("the list of repositories does not have it")
        await self._epochs.mark_restored(repository)

    async def _restore_once(
        self,
        repository: RepoId,
        first_voters: VoterSet,
        verdict: Restore | Wait,
        slots: asyncio.Semaphore,
    ) -> None:
        async with slots:
            if repository in self._active:
                await self._active[repository].wait()
            elif repository in self.left:
                self._active[repository] = asyncio.Event()
                try:
                    problem = await self._restore(repository, first_voters, verdict)
                    if problem:
                        self._obstacle = (repository, problem)
                    else:
                        await self._epochs.mark_restored(repository)
                except Exception as error:
                    self._failed(repository, error)
                finally:
                    self._active.pop(repository).set()

    async def _restore(
        self, repository: RepoId, first_voters: VoterSet, verdict: Restore | Wait
    ) -> str:
        """Returns why the restore failed, or an empty string."""
        if isinstance(verdict, Wait):
            return await self._unless_abandoned(repository, verdict.reason)
        votes = self._env.config.me in verdict.voters.nodes
        if votes or await self._has_copy(repository, first_voters):
            folders = await self._storage.store.cleanup.namesakes(repository)
            for name in folders:
                await self._storage.store.cleanup.tidy(name, at_start=False)
            problem = await Restoring(
                self._env,
                self._storage,
                self._cluster,
                self._activity,
                verdict,
                first_voters,
                lossy=self.sources is not None,
                is_new=not folders,
            ).restore()
            return problem and await self._unless_abandoned(repository, problem)
        # This node may be a former voter, so record that the repository has moved (P7).
        if verdict.voters.number:
            await self._storage.journal.depart(repository, Moved(verdict.committed, verdict.voters))
        return ""

    async def _unless_abandoned(self, repository: RepoId, problem: str) -> str:
        """Returns ``problem``, or "" if an operator has abandoned the repository.
        Its history may then be lost on all nodes."""
        catalog = self._cluster.catalog
        if catalog.is_abandoned(repository):
            # Check again, because a recovery briefly lists the repository's new ID as abandoned.
            await catalog.refresh()
        return "" if catalog.is_abandoned(repository) else problem

    async def _has_copy(self, repository: RepoId, first_voters: VoterSet) -> bool:
        """Whether a copy remains from an old disk.
        A former voter updates such a copy, and deletes it later (P13)."""
        try:
            loaded = await self._storage.journal.load(repository, first_voters)
        except JournalDamaged:
            return True
        return loaded.record.committed.version > 0

    def _failed(self, repository: RepoId, error: Exception) -> None:
        self._obstacle = (repository, str(error) or type(error).__name__)
        if not isinstance(error, NodeError):
            log.error("rejoining failed", repository=repository, exc_info=error)


class _Slots:
    """Limits the restores that run at a time."""

    def __init__(self) -> None:
        self.large = asyncio.Semaphore(RESTORES_MAX)
        self.small = asyncio.Semaphore(SMALL_AT_ONCE)
