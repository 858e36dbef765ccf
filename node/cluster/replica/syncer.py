"""Makes the files that ``applier.py`` has written durable, and decides when to do so (V6, F3).

The syncs of small pushes are deferred, so that many pushes share those of the folders and refs.
Until a change is synced, the journal keeps its small packs.
"""

import asyncio
from collections import deque
from contextlib import suppress
from typing import Protocol

import structlog

from node.cluster.replica.alarms import Alarms
from node.cluster.replica.parts import Storage
from node.cluster.replica.rewrite import ObjectsMissing
from node.common.backoff import Backoff
from node.common.ports.errors import DiskFailed, NodeError, PermissionDenied
from node.common.tasks import Tasks
from node.common.waiters import Waiters
from node.protocol.model.change import Change, ChangeKind
from node.protocol.model.ids import RepoId
from node.protocol.model.reasons import Reason
from node.protocol.model.register import Register
from node.protocol.repack import size_of

log = structlog.get_logger()

SYNC_DELAY_S = 1.0
"""The delay before changes are written out and synced."""
SYNC_DELAY_S_MAX = 10.0
SYNC_DELAY_SYNCS = 20
"""On a slow disk, the delay is as long as this many syncs, up to ``SYNC_DELAY_S_MAX``.
Most of the disk's time is then left for votes."""
DEFERRED_DELAYS = 20
"""A sync is deferred for at most this many delays. After 30 s, Linux writes the files back by
itself. It may then forget an error before the sync can report it."""
DEFERRED_PACKS_MAX = 32
DEFERRED_BYTES_MAX = 1024**2
DEFERRED_REPOSITORIES_MAX = 64
"""These limits bound the small packs that deferred syncs keep in the journal, and the replay after
a crash."""
SYNC_RETRY = Backoff(SYNC_DELAY_S, 60.0)


class Writer(Protocol):
    """What this module needs of ``Applier``."""

    applied: int
    disk_register: Register
    disk_version: int

    @property
    def last_waiting(self) -> int | None:
        """The version of the last change that is not written out yet, if there is one."""

    @property
    def journaled(self) -> int:
        """The last version before the first commit that the journal is still writing."""

    @property
    def failing(self) -> bool:
        """Whether the last attempt to write out a change has failed."""

    @property
    def stuck(self) -> bool: ...

    @property
    def due(self) -> bool: ...

    def want(self, version: int) -> None: ...

    async def write_out(self, version: int, timeout_s: float) -> bool: ...

    async def rewrite(self) -> bool: ...

    def reopen_gap(self) -> None: ...


class Syncer:
    """Syncs one repository. Its task runs only while something is not synced."""

    def __init__(
        self,
        storage: Storage,
        alarms: Alarms,
        repository: RepoId,
        writer: Writer,
        waiters: Waiters,
        tasks: Tasks,
    ) -> None:
        self.synced = writer.disk_version
        """The last version that is known to be on stable storage."""
        self._storage = storage
        self._alarms = alarms
        self._repository = repository
        self._writer = writer
        self._waiters = waiters
        self._tasks = tasks
        self._syncing = False
        self._sync_wanted = False
        """Whether the next sync may not be deferred."""
        self._hurry = asyncio.Event()
        self._unsynced_packs = 0
        self._unsynced_bytes = 0
        self._rewrite_first = False
        """Whether the last sync failed. If so, its changes are written again before the next."""
        self._denied = ""
        """The alarm about permissions that the next successful sync withdraws."""

    def count(self, change: Change) -> None:
        """Count a committed change toward the limits of a deferred sync."""
        self._unsynced_packs += len(change.packs)
        self._unsynced_bytes += sum(map(size_of, change.packs))
        too_many = self._unsynced_packs >= DEFERRED_PACKS_MAX
        too_large = self._unsynced_bytes >= DEFERRED_BYTES_MAX
        if too_many or too_large or change.kind is not ChangeKind.UPDATE:
            self.forbid_deferral()

    def forbid_deferral(self) -> None:
        self._sync_wanted = True

    def schedule(self) -> None:
        """Schedule a sync, even while more changes are waiting: a long catch-up must not delay the
        sync until its end."""
        if not self._syncing:
            self._syncing = True
            self._tasks.spawn(self._sync())

    async def sync_now(self, timeout_s: float) -> None:
        """Write out and sync all changes now.
        Return when that is done or has been given up, or after ``timeout_s``."""
        if self._syncing:
            version = self._writer.applied
            self._sync_wanted = True
            self._hurry.set()
            self._waiters.wake()
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._waiters.until(lambda: self.synced >= version or not self._syncing)

    def report_denied(self, error: PermissionDenied) -> None:
        """Records an alarm that lasts until the next sync.
        A repair can fix permissions only on files that the node owns."""
        self._denied = Reason.PERMISSION_DENIED.worded(str(error))
        self._alarms.record(self._repository, self._denied)
        self._storage.damage_signs.add(
            self._writer.disk_register, f"a change cannot be applied: {error}"
        )

    async def _sync(self) -> None:
        """Write out the waiting changes, sync them, then let the journal drop its small packs.

        A failed fsync is never simply retried, because the retry would succeed without proving
        anything. If the disk fails, this node stops voting until it restarts and replays. If the
        disk was full, everything since the last sync is rewritten.
        """
        try:
            await self._sync_all()
        finally:
            self._syncing = False
            self._storage.deferred_syncs.discard(self._repository)
            self._waiters.wake()

    async def _wait_for_sync(self, pause_s: float) -> None:
        """Wait until a sync is due. Meanwhile, write out the changes whose commits have reached the
        journal. A commit that is still queued two delays later is flushed, which shows whether the
        disk is full."""
        deferred = self._storage.deferred_syncs
        now = asyncio.get_running_loop().time
        due_at = now() + DEFERRED_DELAYS * SYNC_DELAY_S
        earlier = deque([0, 0], maxlen=2)
        while True:
            slow_disk_s = SYNC_DELAY_SYNCS * self._storage.journal.write_delay_s
            delay_s = max(pause_s, min(slow_disk_s, SYNC_DELAY_S_MAX))
            with suppress(TimeoutError):
                async with asyncio.timeout(delay_s):
                    await self._hurry.wait()
            crowded = (
                self._repository not in deferred and len(deferred) >= DEFERRED_REPOSITORIES_MAX
            )
            troubled = self._rewrite_first or self._denied or self._writer.stuck
            if self._sync_wanted or troubled or crowded or now() >= due_at:
                break

            deferred.add(self._repository)
            self._writer.want(max(self._writer.journaled, earlier[0]))
            earlier.append(self._writer.applied)
            with suppress(TimeoutError):
                async with asyncio.timeout_at(due_at - delay_s):
                    await self._waiters.until(
                        lambda: self._writer.last_waiting is not None or self._sync_wanted
                    )

        deferred.discard(self._repository)
        self._hurry.clear()
        self._sync_wanted = False
        self._unsynced_packs = 0
        self._unsynced_bytes = 0

    async def _sync_all(self) -> None:
        pause_s = SYNC_DELAY_S
        while True:
            await self._wait_for_sync(pause_s)
            last_waiting = self._writer.last_waiting
            if last_waiting is not None:
                with suppress(TimeoutError):
                    async with asyncio.timeout(SYNC_DELAY_S):
                        await self._writer.write_out(last_waiting, SYNC_DELAY_S)
                self._sync_wanted |= self._writer.due
            if self._storage.journal.failed:
                return  # the journal accepts no more writes; the next start replays it
            if self._writer.disk_version == self.synced and not self._rewrite_first:
                return  # the next change that is written out schedules another sync

            try:
                if self._rewrite_first and not await self._writer.rewrite():
                    continue
                version = self._writer.disk_version
                register = self._writer.disk_register
                if register.name:
                    damage = await self._storage.store.sync(register.name)
                    if damage:
                        self._storage.damage_signs.add(register, damage)
                await self._storage.journal.mark_synced(self._repository, version)
            except DiskFailed as error:
                log.error("sync failed", repository=self._repository, error=str(error))
                self._storage.journal.fail(
                    f"{self._writer.disk_register.name} could not be made durable: {error}"
                )
                return
            except ObjectsMissing as error:
                log.error("sync failed", repository=self._repository, error=str(error))
                self._rewrite_first = False
                self._writer.reopen_gap()
                return
            except Exception as error:
                ours = not isinstance(error, NodeError | OSError)
                log.error(
                    "sync failed",
                    repository=self._repository,
                    error=repr(error) if ours else str(error),
                    exc_info=ours,
                )
                if isinstance(error, PermissionDenied):
                    self.report_denied(error)
                pause_s = SYNC_RETRY.after(pause_s)
                self._rewrite_first = True
                continue

            pause_s = SYNC_DELAY_S
            self._rewrite_first = False
            self.synced = version
            self._waiters.wake()
            if self._denied and not self._writer.failing:
                self._alarms.withdraw(self._repository, self._denied)
                self._denied = ""
            if self._writer.disk_version == version and self._writer.last_waiting is None:
                return
