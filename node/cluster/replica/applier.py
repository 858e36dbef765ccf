"""Writes committed changes to the repository on disk, in order. A change is *applied*, *written
out*, then *synced* (V6).

    applied      Reads see the change's refs, which are served from memory. This happens at once.
    written out  The change's files exist. Writes are batched for a second or more, unless git needs
                 the files (F2).
    synced       The change's files are durable. Until then, the journal keeps its small packs (F3).
                 The syncs of small pushes are deferred, so that many pushes share those of the
                 folders and refs.

This module applies changes and writes them out. ``syncer.py`` syncs them.

The journal is authoritative, and the repository on disk follows it. Only objects may be written
before their commit is in the journal (F1). As long as a change cannot be written, reads see the
value on disk, which git can serve.

A *gap* is history that was committed before this object was created, but may not be on stable
storage. A gap opens if objects were missing during replay, the replica was reloaded mid-write, the
last sync failed, or a snapshot arrives (K9). The gap is closed first, by writing new files and
downloading packs if necessary. Until it is closed, no later change counts as applied.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from itertools import islice
from typing import Protocol

import structlog

from node.cluster.replica.alarms import Alarms
from node.cluster.replica.parts import Storage
from node.cluster.replica.pending_commits import PendingCommits, Writing
from node.cluster.replica.rewrite import ObjectsMissing, write_register
from node.cluster.replica.syncer import Syncer
from node.cluster.replica.transfer.packs import Packs
from node.common.backoff import Backoff
from node.common.ports.errors import (
    DiskFull,
    NodeError,
    OutOfResources,
    PermissionDenied,
    StorageError,
)
from node.common.ports.journal import Loaded
from node.common.tasks import Tasks
from node.common.timeouts import timeout_without_progress
from node.common.waiters import Waiters
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.messages import InlinePack
from node.protocol.model.change import ADMINISTRATIVE, REPLACING, Change, ChangeKind, PackRef
from node.protocol.model.ids import RepoId
from node.protocol.model.register import Register
from node.protocol.model.table import SMALL_MAX
from node.protocol.timing import Timing

log = structlog.get_logger()

RUN_MAX = 128
"""The maximum number of changes that are written out together."""

APPLY_TRIES = 5
APPLY_RETRY = Backoff(0.2, 5.0)
"""The pause before a failed write is retried. It doubles each time. After ``APPLY_TRIES`` disk
errors, the replica is set aside. Retries are unlimited if the disk is full, or if a lost pack is
unavailable from every reachable node."""


class NotReady(NodeError):
    """A committed change cannot be written out yet: no reachable node has its objects, or the
    journal is busy."""


class Owner(Protocol):
    """What this module needs of ``ReplicaHost``."""

    repository: RepoId

    def set_aside(self, aside: SetAside) -> None: ...


class Applier:
    """Writes one repository's committed changes to disk.
    It sets the replica aside if a change keeps failing."""

    def __init__(
        self,
        storage: Storage,
        alarms: Alarms,
        replica: Owner,
        loaded: Loaded,
        packs: Packs,
        tasks: Tasks,
    ) -> None:
        self.register = self.disk_register = loaded.register
        """``register`` is the value that reads see.
        ``disk_register`` is the value that is written to disk."""
        self.applied = self.disk_version = loaded.synced
        """The versions of ``register`` and ``disk_register``.
        While there is a gap, they are lower than the registers' own."""
        self._gap = loaded.synced < loaded.register.position.version and not loaded.aside
        """Whether part of the loaded value may not be durable.
        This is false for a set-aside replica, which needs a repair."""
        self.deleted_at_version = 0
        """The version of the last known deletion.
        The packs of all changes up to it are gone everywhere, and are not needed."""
        self._storage = storage
        self._repository = replica.repository
        self._packs = packs
        self._tasks = tasks
        self._replica = replica
        self._set_aside = bool(loaded.aside)
        self._waiting: deque[tuple[Change, Register]] = deque()
        """Changes that are not written out yet, each paired with its resulting register value."""
        self._skipped: list[Change] = []
        """The changes that were waiting when a gap opened.
        Their packs stay staged until the gap is closed."""
        self._wanted = 0
        """The version up to which changes must be written out without further delay."""
        self._objects = 0
        """The packs of all waiting changes up to this version are already on disk."""
        self._pending_commits = PendingCommits()
        self._waiters = Waiters()
        self._disk = asyncio.Lock()
        """Held while the repository on disk is changed, or compared with ``disk_register``."""
        self._writing = False
        self._paused = False
        self._refusals = 0
        """The number of consecutive failures to write out a change."""
        self._gave_up = False
        self._loaded = loaded.register
        """The value at the end of the gap. Without a gap it follows ``disk_register``, because an
        old value of ``gitquorum/access`` keeps every later change in memory (N7)."""
        self._syncer = Syncer(storage, alarms, self._repository, self, self._waiters, tasks)
        self.want(0)

    @property
    def busy(self) -> bool:
        return not self._gave_up and (self._gap or bool(self._waiting))

    @property
    def synced(self) -> int:
        return self._syncer.synced

    @property
    def newest_packs(self) -> Sequence[PackRef]:
        """The packs of the newest change, if that is not written out yet."""
        return self._waiting[-1][0].packs if self._waiting else ()

    def packs_needed(self) -> set[str] | None:
        """Return the packs needed by the on-disk value and the waiting changes, or ``None`` while
        there is a gap (K4)."""
        waiting = (pack.name for change, _ in self._waiting for pack in change.packs)
        return None if self._gap else {*self.disk_register.packs, *waiting}

    def unwritten(self, version: int, commit: Writing) -> None:
        """Record that a commit is still being written to the journal.
        Call this before calling ``add`` for the same change."""
        self._pending_commits.add(version, commit)

    def add(self, change: Change, after: Register) -> None:
        """Queue a committed change and the value that it produces. Call this in version order. Most
        writes are delayed for batching. Deletions, history from other nodes, and changes with a
        large pack or many refs are written at once."""
        self._waiting.append((change, after))
        version = after.position.version
        accepted_here = self._pending_commits.ends_with(version)
        packs = change.packs
        deletes = change.kind is ChangeKind.DELETE
        small = not deletes and len(self._storage.store.inline(packs)) == len(packs)
        room = len(self._waiting) < RUN_MAX and change.update_count <= SMALL_MAX
        may_wait = accepted_here and small and room
        if not may_wait or self._gap or self._refusals:
            self.want(version)
            self._syncer.forbid_deferral()

        self._syncer.count(change)
        self._show()
        self._syncer.schedule()

    def skip_to(self, after: Register) -> None:
        """Skip to ``after``, which is already in the journal.
        This opens a gap, because the skipped packs may be gone."""
        self._gap = True
        self._loaded = after
        self._show()
        self.want(0)

    @asynccontextmanager
    async def paused(self) -> AsyncIterator[Register | None]:
        """Pause writing within the context. Yield the value on disk, or ``None`` during a gap."""
        async with self._disk:
            self._paused = True
            try:
                yield None if self._gap else self.disk_register
            finally:
                self._paused = False

    def set_aside(self) -> None:
        """Record that the replica is set aside, so that reads stop waiting for it."""
        self._set_aside = True
        self._show()

    def close(self) -> None:
        """Stop applying changes. Call this after the replica's tasks have ended."""
        self._gave_up = True
        self.set_aside()

    async def wait(self, version: int, timeout_s: float) -> bool:
        """Whether ``version`` is applied within ``timeout_s``.
        Returns at once if the replica is set aside."""
        if self.applied < version:
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await self._waiters.until(lambda: self.applied >= version or self._set_aside)
        return self.applied >= version

    async def write_out(self, version: int, timeout_s: float, *, patient: bool = False) -> bool:
        """Write out the changes up to ``version`` now, for git (F2). Return whether that was done
        within ``timeout_s``, which is extended while the disk is working on it. Only a ``patient``
        caller keeps waiting after a write has failed."""
        if self.disk_version >= version:
            return True

        def progresses() -> bool:
            return self._writing and not self.stuck

        def is_over() -> bool:
            failed = self._refusals > 0 and not patient
            return self.disk_version >= version or not self.busy or failed

        self.want(version)
        with suppress(TimeoutError):
            async with timeout_without_progress(timeout_s, Timing().limit_s, progresses):
                await self._waiters.until(is_over)
        return self.disk_version >= version

    async def sync(self, timeout_s: float) -> None:
        await self._syncer.sync_now(timeout_s)

    def write_out_soon(self) -> None:
        """Start writing out the waiting changes, because git will probably need them (F2)."""
        self.want(self.applied)

    def write_out_objects_soon(self, timeout_s: float) -> None:
        """Start ``write_out_objects`` in the background, if it has work and the disk is free."""
        version = self.last_waiting
        if version is not None and self._objects < version and not self._disk.locked():
            self._tasks.spawn(self.write_out_objects(timeout_s))

    async def write_out_objects(self, timeout_s: float) -> int:
        """Write the objects of all waiting changes to disk, so that git can read them (F2). This
        need not wait for the journal, because the changes are already decided (F1). Return the last
        version whose objects are on disk."""
        version = self.last_waiting
        if version is not None and self._objects < version:
            with suppress(TimeoutError):
                async with timeout_without_progress(
                    timeout_s, Timing().limit_s, lambda: not self.stuck
                ):
                    done = not (self._gap or self._refusals) and await self._write_small_packs()
                if not done:
                    await self.write_out(version, timeout_s)
        return max(self._objects, self.disk_version)

    async def _write_small_packs(self) -> bool:
        """Write the small packs of waiting changes to disk.
        Return False if that fails, or if the changes need a full write."""
        store = self._storage.store
        async with self._disk:
            changes = [
                change for change, after in self._waiting if after.position.version > self._objects
            ]
            packs = [pack for change in changes for pack in change.packs]
            inline = store.inline(packs)
            other_kinds = {change.kind for change in changes} - {ChangeKind.UPDATE}
            if len(inline) < len(packs) or other_kinds:
                return False
            if any(pack.object_format is not self.disk_register.object_format for pack in packs):
                # The first push has chosen the object format, so the configuration must come first.
                return False

            try:
                if packs:
                    await store.write_small_packs(
                        self.disk_register.name, list(zip(packs, inline, strict=True))
                    )
            except NodeError as error:
                log.info("objects not placed", repository=self._repository, error=str(error))
                return False
            if changes:
                self._objects = changes[-1].position.version
        return True

    @property
    def stuck(self) -> bool:
        """Whether writing is held up by anything but the speed of the disk."""
        return bool(self._refusals or self._gap or self._paused)

    def _show(self) -> None:
        """Update the value that reads see, and wake all waiters."""
        if self._waiting and not (self._gap or self._refusals):
            self.register = self._waiting[-1][1]
            self.applied = self.register.position.version
        else:
            self.register = self.disk_register
            self.applied = self.disk_version
        self._waiters.wake()

    def want(self, version: int) -> None:
        """Start writing out the changes up to ``version``, and any others that are due."""
        self._wanted = max(self._wanted, version)
        if self.due and not (self._writing or self._gave_up):
            self._writing = True
            self._tasks.spawn(self._write_due())

    @property
    def due(self) -> bool:
        """Whether anything must be written out without further delay."""
        if self._gap:
            return True
        if not self._waiting:
            return False
        _, after = self._waiting[0]
        return after.position.version <= self._wanted

    async def _write_due(self) -> None:
        """Write the due changes in order (V6). After a failure, retry them one at a time. Repeated
        failures set the replica aside. The journal is still intact, so the replay at the next start
        can restore the replica."""
        try:
            while self.due:
                try:
                    if self._refusals:
                        self._skip_replaced()
                    if not self._gap:
                        await self._wait_for_journal()
                        if self._refusals:
                            await self._stage_again()
                    async with self._disk:
                        if self._gap:
                            await self._close_gap()
                        else:
                            await self._write_run(self._next_run())
                    self._refusals = 0
                    self._show()
                    self._syncer.schedule()
                except Exception as error:
                    self._refusals += 1
                    self._show()
                    if await self._refused(error, self._refusals):
                        self._gave_up = True
                        self._show()
                        break
        finally:
            self._writing = False

    async def _wait_for_journal(self) -> None:
        """Wait until the journal has the next change's commit (F1). If possible, also wait for the
        commits of all due changes.

        Raises:
            NotReady: the commit is not in the journal yet.
            StorageError: the commit will never be written.
        """
        unfinished = self._pending_commits.first_unfinished()
        if unfinished is not None and unfinished <= self._wanted:
            try:
                await self._storage.journal.flush()
            except StorageError as error:
                # The journal keeps the commit queued, unless it has failed for good (J2).
                raise NotReady(f"the commit is not in the journal: {error}") from error
        self._pending_commits.drop_written()
        if not self._next_run():
            raise StorageError(
                f"the commit is not in the journal: {self._pending_commits.first_error()}"
            )

    def _next_run(self) -> list[tuple[Change, Register]]:
        """The next changes that can be written out together.
        A batch never mixes a deletion with other changes."""
        run: list[tuple[Change, Register]] = []
        for change, after in islice(self._waiting, 1 if self._refusals else RUN_MAX):
            if self._pending_commits.blocks(after.position.version):
                break
            if run:
                previous, before = run[-1]
                deletes = ChangeKind.DELETE in (change.kind, previous.kind)
                if deletes or self._gone(after) != self._gone(before):
                    break
            run.append((change, after))
        return run

    def _gone(self, after: Register) -> bool:
        """Whether this version's packs are gone, because of a deletion at or after it."""
        return after.position.version <= self.deleted_at_version

    async def _refused(self, error: Exception, tries: int) -> bool:
        """Handle a failure to write out a change. Return True to give up.
        Otherwise pause, and return False to retry."""
        version = self.disk_version + 1
        ours = not isinstance(error, NodeError | OSError | ObjectsMissing)
        said = repr(error) if ours else str(error)
        log.error(
            "change not applied",
            repository=self._repository,
            version=version,
            tries=tries,
            error=said,
            exc_info=ours,
        )

        if self._storage.journal.failed and self._pending_commits:
            return True  # the next start replays the journal
        if isinstance(error, DiskFull | OutOfResources | NotReady | ObjectsMissing):
            pass  # space, memory, a peer or the journal is unavailable; the replica itself is fine
        elif isinstance(error, PermissionDenied):
            self._syncer.report_denied(error)
        elif tries < APPLY_TRIES:
            self._storage.damage_signs.add(
                self.disk_register, f"version {version} cannot be applied: {said}"
            )
        else:
            self._set_aside = True
            self._replica.set_aside(
                SetAside(Cause.NOT_APPLIED, f"version {version} cannot be applied: {said}")
            )
            return True
        await asyncio.sleep(APPLY_RETRY.after_failures(tries))
        return False

    async def _stage_again(self) -> None:
        """Stage the next change's packs again after a failure. If they are gone from the stage,
        download them from a peer.

        Raises:
            NotReady: no reachable node has them; the caller tries again.
        """
        self._deletion_pending()
        change, after = self._waiting[0]
        if self._gone(after):
            return
        problem = await self._packs.stage_change(change, ())
        if problem:
            raise NotReady(problem)

    def _deletion_pending(self) -> bool:
        """Whether a deletion is waiting to be written out.
        It makes the objects of all earlier changes unnecessary."""
        deletions = [
            after.position.version
            for change, after in self._waiting
            if change.kind is ChangeKind.DELETE
        ]
        if deletions:
            self.deleted_at_version = max(self.deleted_at_version, deletions[-1])
        return bool(deletions)

    def _skip_replaced(self) -> None:
        """Skip to a queued repack or garbage collection after a failed write. The packs that it
        replaces may be gone from every node."""
        first_unwritten = self._pending_commits.first_unwritten()
        for change, after in self._waiting:
            if (
                change.kind in REPLACING
                and self._loaded.position.version < after.position.version < first_unwritten
            ):
                self._gap = True
                self._loaded = after

    async def _close_gap(self) -> None:
        """Close the gap by writing the loaded value to disk, as at startup. Skip the write if the
        repository was deleted later.

        Raises:
            NotReady: no reachable node has the missing objects; the caller tries again.
        """
        loaded = self._loaded
        while self._waiting and self._waiting[0][1].position.version <= loaded.position.version:
            change, _ = self._waiting.popleft()
            self._skipped.append(change)

        deleted_later = self._deletion_pending() or (loaded.exists and self._gone(loaded))
        if not deleted_later:
            journal = self._storage.journal
            store = self._storage.store
            try:
                await write_register(journal, store, loaded, self.disk_version)
            except ObjectsMissing as error:
                problem = await self._packs.stage(error.packs, ())
                if problem:
                    raise NotReady(problem) from error
                await write_register(journal, store, loaded, self.disk_version)
            self.disk_register = loaded
            self.disk_version = loaded.position.version

        self._syncer.forbid_deferral()
        self._gap = self._loaded is not loaded  # another snapshot may have arrived meanwhile
        while self._skipped:
            await self._storage.store.discard(self._skipped.pop())

    async def _write_run(self, run: list[tuple[Change, Register]]) -> None:
        changes = [change for change, _ in run]
        _, after = run[-1]
        always = (ChangeKind.CREATE, ChangeKind.DELETE)
        wanted = [change for change in changes if change.kind in always or not self._gone(after)]
        # The repository has no folder, and a handover or a label must not create one.
        if not after.exists:
            wanted = [change for change in wanted if change.kind not in ADMINISTRATIVE]

        if wanted:
            packs: list[InlinePack] = []
            for change in wanted:
                small = await self._packs.small(change)
                packs += small.values()
            await self._storage.store.apply(wanted, after, packs)

        for _ in changes:
            self._waiting.popleft()
        self.disk_register = after
        self.disk_version = after.position.version
        if not self._gap:
            self._loaded = after

    # ------------------------------------------------------------ for the syncer

    @property
    def last_waiting(self) -> int | None:
        return self._waiting[-1][1].position.version if self._waiting else None

    @property
    def journaled(self) -> int:
        unfinished = self._pending_commits.first_unfinished()
        return self.applied if unfinished is None else unfinished - 1

    @property
    def failing(self) -> bool:
        return self._refusals > 0

    async def rewrite(self) -> bool:
        """Write all unsynced changes again, into new files.
        Return False if another write is in progress."""
        if self._writing:
            return False
        self._writing = True
        try:
            async with self._disk:
                since = max(self._syncer.synced, self.disk_register.deleted_at_version)
                await write_register(
                    self._storage.journal, self._storage.store, self.disk_register, since
                )
        finally:
            self._writing = False
            self.want(0)
        return True

    def reopen_gap(self) -> None:
        """Reopen the gap, to download the objects that have vanished from this disk."""
        if not self._gap:
            self._loaded = self.disk_register
        self._gap = True
        self.disk_version = self._syncer.synced
        self._show()
        self.want(0)
