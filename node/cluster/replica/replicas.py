"""The repositories of this node that are in memory: one ``ReplicaHost`` each, loaded on demand,
dropped when idle."""

import asyncio
from collections import OrderedDict
from collections.abc import Collection, Coroutine
from contextlib import suppress
from dataclasses import replace
from itertools import batched, islice

import structlog

from node.cluster.replica.host import ReplicaHost
from node.cluster.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.cluster.replica.replay import replay
from node.common.ports.errors import NodeError, RepositoryAbsent, StorageError
from node.common.ports.journal import Loaded
from node.common.tasks import Tasks
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.messages import Moved
from node.protocol.model.ids import NodeId, RepoId

REPLICAS_MAX = 1024
"""How many replicas are kept in memory. Each takes 10 KB plus its refs.
Above this limit, idle replicas are evicted."""
LAST_SYNCS_S = 2.0
LAST_SYNCS_AT_ONCE = 8

log = structlog.get_logger()


class Replicas:
    """The replicas in memory, keyed by repository ID."""

    def __init__(
        self, env: Environment, storage: Storage, cluster: ClusterView, activity: NodeActivity
    ) -> None:
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._activity = activity
        self._journal = storage.journal
        self._members = env.config.voters
        self._loaded: OrderedDict[RepoId, ReplicaHost] = OrderedDict()
        self._loading: dict[RepoId, asyncio.Task[ReplicaHost]] = {}
        self._closing: set[asyncio.Task[None]] = set()
        self._drops = 0
        self._tasks = Tasks()
        self._replayed = False
        self._provisional: set[RepoId] = set()
        """Replicas loaded at version 0 before the repository list was complete.
        Their initial voters may yet change (N2)."""

    async def get(self, repository: RepoId) -> ReplicaHost:
        """Return the repository's replica, loading it if needed. Concurrent callers share one
        object. Loading copies no data.

        Raises:
            RepositoryAbsent: the list of repositories is complete, and does not include this one.
            NotAMember: this node is not serving any repositories now.
            StorageError: the replica cannot be loaded.
        """
        self.check()
        known = self.at_hand(repository)
        if known is not None:
            return known
        if repository in self._loaded:
            return await self.reload(
                repository, "its voters are read from the list of repositories"
            )
        loading = self._loading.get(repository) or self._load_by(repository, self._load(repository))
        return await asyncio.shield(loading)

    def at_hand(self, repository: RepoId) -> ReplicaHost | None:
        """Return the replica if it is in memory and this node is serving, and mark it as used."""
        known = self._loaded.get(repository) if self.open else None
        if known is not None:
            if (
                repository in self._provisional
                and self._cluster.catalog.complete
                and not known.has_copy
            ):
                listing = self._cluster.catalog.get(repository)
                if listing is None or listing.voters != known.voters:
                    return None
            self._loaded.move_to_end(repository)
        return known

    @property
    def open(self) -> bool:
        """Whether this node serves repositories now."""
        return not self._storage.fence.refusal

    @property
    def are_comparable(self) -> bool:
        """Whether it is worthwhile to look for differences from the peers now."""
        return self.open and not self._storage.fence.restores_in_bulk

    @property
    def doubt_s(self) -> float:
        """The age of the oldest change in doubt.
        A replica with a change in doubt stays in memory."""
        now = self._env.clock.now()
        accepted = (replica.accepted_at for replica in self._loaded.values() if replica.in_doubt)
        return now - min(accepted, default=now)

    def is_unrestored(self, repository: RepoId) -> bool:
        """Whether ``get`` would have to wait for this repository's restore (P6)."""
        return self._storage.fence.unrestored(repository)

    def check(self) -> None:
        """Raise ``NotAMember`` if this node is not serving repositories."""
        self._storage.fence.check()

    async def replay_once(self) -> None:
        """Replay the journal to disk.
        This runs only once per process; after that, each replica applies its own commits."""
        if not self._replayed:
            await replay(self._env.config, self._journal, self._storage.store)
            self._replayed = True

    def enter(self) -> None:
        self._tasks.spawn(self._load_doubts())
        self._tasks.spawn(self._name_set_aside())

    async def _name_set_aside(self) -> None:
        """Reload the alarms from before the restart, for /health.
        Skip damaged repositories, which the scrub handles."""
        for repository in await self._journal.integrity.aside():
            with suppress(StorageError):
                aside = (await self._journal.load(repository, self._members)).aside
                if aside and aside.cause is not Cause.DAMAGED:
                    self._activity.alarms.record(repository, str(aside))

    async def _load_doubts(self) -> None:
        """Load the replicas with changes in doubt or missing objects, so that they settle the
        doubts and fetch the objects."""
        await self._journal.flush()
        unsynced = [repository for repository, _ in await self._journal.unsynced()]
        in_doubt = await self._journal.in_doubt()
        for repository in dict.fromkeys((*in_doubt, *unsynced)):
            try:
                await self.get(repository)
            except Exception as error:
                ours = not isinstance(error, NodeError)
                log.warning(
                    "not loaded at startup", repository=repository, error=str(error), exc_info=ours
                )

    async def leave(self, reason: str) -> None:
        """Close every replica, because the node is rejoining (R4).
        Waiting clients receive the outcome ``unknown``."""
        self._drops += 1
        replicas = list(self._loaded.values())
        self._loaded.clear()
        await asyncio.gather(*(replica.close(reason) for replica in replicas))

    def in_memory(self) -> Collection[ReplicaHost]:
        """These include every replica that has a change in doubt."""
        return self._loaded.values()

    def peek(self, repository: RepoId) -> ReplicaHost | None:
        """The replica, if it is in memory."""
        return self._loaded.get(repository)

    async def aside(self, repository: RepoId) -> SetAside | None:
        """Why the replica is set aside, if it is. Raises ``StorageError``."""
        replica = self.peek(repository)
        if replica:
            return replica.aside
        loaded = await self._journal.load(repository, self._members)
        return loaded.aside

    async def reload(self, repository: RepoId, reason: str) -> ReplicaHost:
        """Drop the replica from memory and load it again from the journal, because it is set aside
        or was repaired. The old replica's tasks end first, and callers of ``get`` wait meanwhile.
        Otherwise the new replica could miss a commit that the old replica is still writing.

        Raises:
            NotAMember, StorageError: as for ``get``.
        """
        old = self._loaded.pop(repository, None)
        work = self._reload_state(repository, old, self._loading.get(repository), reason)
        return await asyncio.shield(self._load_by(repository, work))

    async def drop(self, repository: RepoId, moved: Moved) -> bool:
        """Delete this node's copy, unless its voters differ from ``moved.voters`` (P7, P13).
        See ``get`` for the errors."""
        old = self._loaded.get(repository)
        if old is None or old.voters != moved.voters or self._env.config.me in moved.voters.nodes:
            return False
        del self._loaded[repository]
        dropping = self._load_by(repository, self._drop(old, moved))
        replica = await asyncio.shield(dropping)
        return not replica.has_copy

    async def _drop(self, old: ReplicaHost, moved: Moved) -> ReplicaHost:
        await old.write_out()
        await old.close("the repository has moved to other nodes")
        self.check()
        if await self._journal.depart(old.repository, moved):
            self._activity.alarms.record(old.repository, "")
            if old.register.files:
                self._activity.files.activity.set()
        return await self._load(old.repository)

    def suspect(self, nodes: frozenset[NodeId]) -> None:
        """Pass the new set of suspected nodes to every replica."""
        self._activity.transfers.changed.set()
        for replica in list(self._loaded.values()):
            try:
                replica.suspect(nodes)
            except Exception:  # one broken replica must not stop the others from getting the event
                log.exception("machine failed", repository=replica.repository, told="Suspected")

    def enrolled(self, node: NodeId, incarnation: int) -> None:
        """Pass a node's newly persisted incarnation to every replica (R4).
        Replicas loaded later find it in the journal."""
        for replica in list(self._loaded.values()):
            replica.enrolled(node, incarnation)

    async def close(self) -> None:
        await self._tasks.end()
        for loading in list(self._loading.values()):
            loading.cancel()
        await asyncio.gather(*self._loading.values(), *self._closing, return_exceptions=True)
        # Write the changes out, so that git finds them while the node is stopped.
        await asyncio.gather(
            *(replica.write_out() for replica in self._loaded.values() if replica.busy)
        )
        await self._sync_deferred()
        for replica in list(self._loaded.values()):
            await replica.close()

    async def _sync_deferred(self) -> None:
        """Syncs for a limited time, so that the next start has little to replay.
        A sync that has begun cannot be cancelled."""
        unsynced = [
            replica for replica in self._loaded.values() if replica.synced < replica.applied
        ]
        with suppress(TimeoutError):
            async with asyncio.timeout(LAST_SYNCS_S):
                for batch in batched(unsynced, LAST_SYNCS_AT_ONCE, strict=False):
                    await asyncio.gather(*(replica.sync() for replica in batch))

    def _load_by(
        self, repository: RepoId, work: Coroutine[None, None, ReplicaHost]
    ) -> asyncio.Task[ReplicaHost]:
        """Make all later requests for this repository wait until ``work`` has finished."""
        loading = self._loading[repository] = asyncio.create_task(work)

        def done(_: asyncio.Task[ReplicaHost]) -> None:
            if self._loading.get(repository) is loading:
                del self._loading[repository]
            if not loading.cancelled():
                # Mark the exception as retrieved, because all callers may have stopped waiting.
                loading.exception()

        loading.add_done_callback(done)
        return loading

    async def _reload_state(
        self,
        repository: RepoId,
        old: ReplicaHost | None,
        loading: asyncio.Task[ReplicaHost] | None,
        reason: str,
    ) -> ReplicaHost:
        if loading is not None:  # the load in progress may have read outdated rows
            await asyncio.gather(loading, return_exceptions=True)
            old = self._loaded.pop(repository, None) or old
        if old is not None:
            await old.write_out()
            await old.close(reason)
        await self._journal.flush()  # wait for the old replica's last writes
        return await self._load(repository)

    async def _load(self, repository: RepoId) -> ReplicaHost:
        drops = None
        # If the node began rejoining meanwhile, the rows that were read may be out of date.
        while drops != self._drops:
            drops = self._drops
            await self._storage.fence.restored(repository)
            loaded = await self._journal.load(repository, self._members)
            self._provisional.discard(repository)
            if not loaded.register.position.version:
                loaded = await self._without_copy(loaded)
            self.check()
        replica = ReplicaHost(
            repository, self._env, self._storage, self._cluster, self._activity, loaded
        )
        self._loaded[repository] = replica
        if len(self._loaded) > REPLICAS_MAX:
            self._forget_idle(spare=replica)
        return replica

    async def _without_copy(self, loaded: Loaded) -> Loaded:
        """If this node dropped its copy, delete any leftover folder.
        Otherwise look up the repository's initial voters (N2)."""
        repository = loaded.register.repository
        catalog = self._cluster.catalog
        store = self._storage.store
        if loaded.departure:
            for name in await store.cleanup.namesakes(repository):
                await store.drop(name)
            return loaded
        if not catalog.complete:
            self._provisional.add(repository)
        voters = await catalog.first_voters(repository)
        if voters is None:
            raise RepositoryAbsent(f"{repository} does not exist")
        return replace(loaded, register=replace(loaded.register, voters=voters))

    def _forget_idle(self, spare: ReplicaHost) -> None:
        """Drop surplus idle replicas, least recently used first.
        Keep ``spare``, which was just loaded and is not used yet."""
        surplus = len(self._loaded) - REPLICAS_MAX
        idle = (
            (repository, replica)
            for repository, replica in self._loaded.items()
            if replica is not spare and not replica.busy
        )
        for repository, replica in list(islice(idle, surplus)):
            del self._loaded[repository]
            self._provisional.discard(repository)
            closing = asyncio.create_task(replica.close())
            self._closing.add(closing)
            closing.add_done_callback(self._closing.discard)
