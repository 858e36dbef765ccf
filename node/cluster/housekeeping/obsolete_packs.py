"""Removes obsolete packs: pack files that nothing references (K4). Whether a pack is obsolete is
derived from the current state, not recorded. So repacks, snapshots and restarts are all handled
alike, and a pack that is pushed again stops being obsolete. ``storage/git/packs/obsolete_packs.py``
performs the steps on disk.
"""

import asyncio
from collections.abc import Callable, Iterable

import structlog
from cachetools import FIFOCache

from node.cluster.housekeeping.indexes import Index, Indexes
from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.replicas import Replicas
from node.cluster.replica.transactions.report import Report
from node.common.ports.errors import DiskFailed, NodeError
from node.common.ports.packing import ObsoletePacks
from node.protocol.model.ids import RepoId
from node.protocol.model.register import Register

PAGES_S = 5.0
"""How long the web UI's git processes may run.
The web UI is a separate process, and enforces this limit itself."""

BITMAP_LATER_S = 2.0
RENEWAL_S = 30.0
"""How long collected packs may stay visible while the bitmap that covers them is renewed.
git can reuse the old bitmap only while they are, and every clone is slow without a bitmap."""
REPOSITORIES_MAX = 4096
SYNC_S = 10.0

log = structlog.get_logger()


class RemovalDeferred(NodeError):
    """The repository's packs cannot be removed in its current state."""


class ObsoletePackRemoval:
    """Hides and then deletes this node's obsolete packs.
    The caller runs one round per repository at a time."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        report: Report,
        replicas: Replicas,
        obsolete_packs: ObsoletePacks,
    ) -> None:
        self._clock = env.clock
        self._storage = storage
        self._report = report
        self._replicas = replicas
        self._obsolete_packs = obsolete_packs
        self.indexes = Indexes(env, storage.store)
        self._keep_s = env.config.replaced_packs_keep_s
        self._collected_go_at = FIFOCache[RepoId, float](REPOSITORIES_MAX)
        """For each repository, the deadline for deleting collected packs (K3).
        The build of an index is aborted at this deadline."""
        self._hidden_at = FIFOCache[RepoId, dict[str, float]](REPOSITORIES_MAX)
        """When this process hid each pack, by the monotonic clock.
        A jump of the wall clock falsifies the files' ages."""

    async def has_unlisted(self, register: Register) -> bool:
        """Whether the repository's folder contains packs that are not listed in ``register``.
        Does not load the replica."""
        files = await self._obsolete_packs.survey(register.name)
        return any(name not in register.packs for name in (*files.shown, *files.hidden_s))

    async def round(
        self, repository: RepoId, *, urgent: Callable[[], bool] = lambda: False
    ) -> float | None:
        """Renews the indexes, and hides or deletes obsolete packs. Returns the seconds until the
        next round. ``urgent`` reports whether a garbage collection has happened, even during this
        call. If so, the packs wait at most ``RENEWAL_S`` for a bitmap. Raises ``NodeError``."""
        replica = await self._replicas.get(repository)
        # Wait, or this round would miss a half-written repack.
        if not await replica.write_out(patient=True):
            raise RemovalDeferred("the repository's latest changes are not written to disk yet")
        before = replica.disk_register
        if not before.exists:
            return None

        began_at = self._clock.now()
        files = await self._obsolete_packs.survey(before.name)
        register = replica.disk_register
        needed = self._needed(before)
        if needed is None:
            raise RemovalDeferred("the repository's files do not match the journal yet")

        hide = files.shown - needed
        hidden_at = {
            name: at
            for name, at in self._hidden_at.get(repository, {}).items()
            if name in files.hidden_s
        }
        ages_s = dict(files.hidden_s)
        for name, at in hidden_at.items():
            ages_s[name] = min(ages_s[name], began_at - at)
        hidden_s = {name: age_s for name, age_s in ages_s.items() if name not in needed}
        delete = {name for name, age_s in hidden_s.items() if age_s >= self._keep_s}

        due = await self.indexes.due(register)
        # Renew the bitmap first, because removing obsolete packs also removes the bitmap that
        # covers them (K5).
        if due:
            await self._durable(register)
            covered = await self.indexes.in_bitmap(register)
            if delete or self.indexes.busy:
                pass
            elif not urgent():
                within_s = self._time_for_indexes_s(repository, hidden_s.values())
                due = await self.indexes.make(register, due, within_s)
            elif hide & covered:
                due = await self.indexes.make(register, due, min(RENEWAL_S, self._keep_s))
            if Index.BITMAP in due and not urgent():
                hide -= covered
        if hide or delete:
            await self._durable(register)
            await self._step(register, hide, delete)
            self._hidden_at[repository] = hidden_at | dict.fromkeys(hide, self._clock.now())
        if urgent():
            self._collected_go_at[repository] = self._clock.now() + self._keep_s + BITMAP_LATER_S

        spent_s = self._clock.now() - began_at
        waits_s = [
            self._keep_s - age_s - spent_s for name, age_s in hidden_s.items() if name not in delete
        ]
        on_disk = (*files.shown, *files.hidden_s)
        if any(name not in register.packs and name not in hidden_s for name in on_disk):
            # Recheck later: a pack was just hidden, or belongs to a change that may be aborted.
            waits_s.append(self._keep_s)
        if due:
            waits_s.append(BITMAP_LATER_S)
        waits_s += self.indexes.retries_s(repository).values()
        return min(waits_s, default=None)

    def _time_for_indexes_s(self, repository: RepoId, hidden_s: Iterable[float]) -> float | None:
        """Returns how long the indexes may take before collected packs must be deleted, or
        ``None`` if there are no such packs. Packs that were hidden before a restart shorten this
        time."""
        left_s = self._collected_go_at.get(repository, 0.0) - self._clock.now()
        if left_s <= 0:
            return None
        return min(left_s, self._keep_s - max(hidden_s, default=0.0) + BITMAP_LATER_S)

    def _needed(self, register: Register) -> set[str] | None:
        """Returns the packs that must not be removed now, or ``None`` if they are unknown."""
        replica = self._replicas.at_hand(register.repository)
        if replica is None or replica.aside or self._storage.journal.failed:
            return None
        if replica.register.deleted_at_version != register.deleted_at_version:
            return None
        return replica.packs_needed()

    async def _durable(self, register: Register) -> None:
        """Waits until the packs in ``register`` are synced, and checks that they exist.
        They contain every needed object."""
        replica = await self._replicas.get(register.repository)
        if replica.synced < register.position.version:
            await replica.sync(SYNC_S)
        if replica.synced < register.position.version:
            raise RemovalDeferred(f"version {register.position.version} is not synced to disk yet")
        absent = await self._storage.store.checker.verify_presence(
            register.name, register.needs(0).packs
        )
        if absent:
            self._storage.damage_signs.add(register, absent[0].detail)
            raise RemovalDeferred(absent[0].detail)

    async def _step(self, register: Register, hide: frozenset[str], delete: set[str]) -> None:
        try:
            await self.indexes.drop_stale_graph(register)
            await self._obsolete_packs.leave_out(register.name, hide | delete)
            await asyncio.sleep(min(PAGES_S, self._keep_s))
            await self._obsolete_packs.wait_for_readers(register.name)
            await self._replicas.get(register.repository)
            count, freed = await self._obsolete_packs.remove(
                register, hide, delete, lambda: self._needed(register)
            )
        except DiskFailed as error:
            # The kernel reports a write error only once, and this error may concern a push.
            self._storage.journal.fail(f"{register.name} could not be made durable: {error}")
            raise
        if count:
            self._report.packs_deleted += count
            log.info(
                "replaced packs deleted", repository=register.repository, count=count, bytes=freed
            )
