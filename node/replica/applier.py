"""V6: applies committed changes to the repository on disk, in order, and syncs them a moment later.

The journal is the truth; the repository follows it. Reads wait for ``applied``. Small packs stay in the journal until ``sync``.
Waiting changes are applied together: a node that catches up writes the objects of many changes, then the refs once.

A *gap* is what was committed before this object was created and may not be on stable storage: its objects were missing when the
node replayed, its replica was reloaded half-way, or its last sync failed. The gap is closed first, by writing new files, and by
downloading packs if necessary. Nothing after it counts as applied until then.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import islice
from typing import Protocol

import structlog

from node.ports.errors import DiskFailed, DiskFull, NodeError
from node.ports.journal import Loaded
from node.protocol.change import Change, ChangeKind
from node.protocol.ids import RepoId
from node.protocol.register import Register
from node.protocol.set_aside import Cause, SetAside
from node.replica.context import Context
from node.replica.materialise import ObjectsMissing, place
from node.replica.packs import Packs
from node.tasks import Tasks

log = structlog.get_logger()

RUN_MAX = 128
"""The most changes that are applied together."""

SYNC_DELAY_S, SYNC_PAUSE_S_MAX = 1.0, 60.0
"""Applied changes are synced after this delay; until then the journal keeps their packs. It doubles while syncs fail."""

APPLY_TRIES = 5
APPLY_PAUSE_S, APPLY_PAUSE_S_MAX = 0.2, 5.0
"""A change that the disk refuses is tried again after this pause, which doubles each time. If the disk fails, the replica is
set aside after ``APPLY_TRIES``. If it is full, or if no node in reach has a pack that this one lost, there is no limit."""


class NotHere(NodeError):
    """No reachable node has the objects of a committed change now; the message says why."""


class Owner(Protocol):
    """The replica whose changes are applied: ``host.py``."""

    repository: RepoId

    def set_aside(self, aside: SetAside) -> None: ...


class Applier:
    """One repository's applied state. It sets its replica aside if the disk keeps refusing a change."""

    def __init__(self, context: Context, replica: Owner, loaded: Loaded, packs: Packs, tasks: Tasks) -> None:
        self.register = loaded.register
        """The value that reads may get."""
        self._gap = loaded.synced < loaded.register.position.version and not loaded.aside
        """Whether part of the loaded value may not be on stable storage. A replica that is set aside is repaired instead."""
        self.applied = loaded.synced
        """Version of the repository on disk, objects and refs."""
        self.deleted_at_version = 0
        """Version of the last known deletion: packs of changes up to it are gone everywhere, and not needed."""
        self._context = context
        self._repository = replica.repository
        self._packs = packs
        self._tasks = tasks
        self._replica = replica
        self._set_aside = bool(loaded.aside)
        self._to_apply: deque[tuple[Change, Register]] = deque()
        """Each with the value after it."""
        self._changed = asyncio.Event()
        self._disk = asyncio.Lock()
        """Held while the repository on disk is changed, or compared with ``register``."""
        self._applying = False
        self._gave_up = False
        self._loaded = loaded.register
        self._syncing = False
        self._place_first = False
        """Whether the last sync failed: its changes are then written again, into new files, before the next one."""
        self._synced = self.applied
        """Version that is known to be on stable storage."""
        if self._gap:
            self._applying = True
            tasks.spawn(self._apply())

    @property
    def busy(self) -> bool:
        return not self._gave_up and (self._gap or bool(self._to_apply))

    def add(self, change: Change, after: Register) -> None:
        """Apply ``change``, which is committed and leads to ``after``. Called in order."""
        self._to_apply.append((change, after))
        if not self._applying:
            self._applying = True
            self._tasks.spawn(self._apply())

    @asynccontextmanager
    async def still(self) -> AsyncIterator[Register | None]:
        """The applied value. Nothing is applied within the context: new changes wait. ``None`` while there is a gap."""
        async with self._disk:
            yield None if self._gap else self.register

    def set_aside(self) -> None:
        """The replica is set aside: end all waits for it."""
        self._set_aside = True
        self._wake()

    async def wait(self, version: int, timeout_s: float) -> bool:
        """Whether ``version`` is applied within ``timeout_s``. Returns at once if the replica is set aside."""
        if self.applied >= version:
            return True
        try:
            async with asyncio.timeout(timeout_s):
                while self.applied < version:
                    if self._set_aside:
                        return False
                    await self._changed.wait()
        except TimeoutError:
            return False
        return True

    async def _apply(self) -> None:
        """V6, in order. After a failure, changes are tried again one at a time. If the disk keeps refusing, the replica is set
        aside until the node restarts and replays: the disk is wrong, not the journal."""
        tries = 0
        try:
            while self._gap or self._to_apply:
                try:
                    if tries and not self._gap:
                        await self._stage_again()
                    async with self._disk:
                        await (self._close_gap() if self._gap else self._some(self._next_run(1 if tries else RUN_MAX)))
                    tries = 0
                    self._sync_soon()
                except Exception as error:
                    tries += 1
                    if await self._refused(error, tries):
                        self._gave_up = True
                        break
        finally:
            self._applying = False

    def _sync_soon(self) -> None:
        """Also while more changes wait: a long catch-up must not delay the sync until its end."""
        if not self._syncing:
            self._syncing = True
            self._tasks.spawn(self._sync())

    def _next_run(self, count_max: int) -> list[tuple[Change, Register]]:
        """The next changes that can be applied together. A deletion, and what it removed, is applied separately."""
        run: list[tuple[Change, Register]] = []
        for change, after in islice(self._to_apply, count_max):
            if run and (ChangeKind.DELETE in (change.kind, run[-1][0].kind) or self._gone(after) != self._gone(run[-1][1])):
                break
            run.append((change, after))
        return run

    def _gone(self, after: Register) -> bool:
        """Whether a later deletion removed the packs that lead to this value."""
        return after.position.version <= self.deleted_at_version

    async def _refused(self, error: Exception, tries: int) -> bool:
        """Whether to give up."""
        version, ours = self.applied + 1, not isinstance(error, NodeError | OSError)
        said = repr(error) if ours else str(error)
        log.error("change not applied", repository=self._repository, version=version, tries=tries, error=said, exc_info=ours)
        if isinstance(error, DiskFull | NotHere):
            pass  # space or a peer is missing; nothing is wrong with the replica
        elif tries < APPLY_TRIES:
            self._context.damage_signs.tell(self.register, f"version {version} cannot be applied: {said}")
        else:
            self._set_aside = True
            self._replica.set_aside(SetAside(Cause.NOT_APPLIED, f"version {version} cannot be applied: {said}"))
            return True
        await asyncio.sleep(min(APPLY_PAUSE_S * 2 ** min(tries - 1, 10), APPLY_PAUSE_S_MAX))
        return False

    async def _stage_again(self) -> None:
        """After a failure: packs of the next change may be gone from the stage. Another node has them.

        Raises:
            NotHere: no reachable node has them; the caller tries again.
        """
        self._look_for_deletion()
        change, after = self._to_apply[0]
        if not self._gone(after) and (problem := await self._packs.stage_change(change, ())):
            raise NotHere(problem)

    def _look_for_deletion(self) -> bool:
        """Whether a deletion waits to be applied. It makes the objects of all changes before it unnecessary."""
        deletions = [after.position.version for change, after in self._to_apply if change.kind is ChangeKind.DELETE]
        self.deleted_at_version = max(self.deleted_at_version, *deletions[-1:], 0)
        return bool(deletions)

    async def _close_gap(self) -> None:
        """Write the loaded value to disk, as at the start. A deletion that was committed since makes all before it unnecessary.

        Raises:
            NotHere: no reachable node has the missing objects; the caller tries again.
        """
        context, loaded = self._context, self._loaded
        if self._look_for_deletion() or self._gone(loaded):
            self._gap = False
            return
        downloaded = 0
        while True:
            try:
                await place(context.journal, context.store, loaded, self.applied)
                break
            except ObjectsMissing as error:
                if error.version <= downloaded:
                    raise NotHere(str(error)) from error
                await self._download(error.version)
                downloaded = error.version
        self._gap = False
        self._reached(loaded)

    async def _download(self, version: int) -> None:
        """Download the packs of a committed change, from any node that has them."""
        for entry in await self._context.journal.history(self._repository, version - 1, 1):
            if problem := await self._packs.stage_change(entry.change, ()):
                raise NotHere(problem)

    async def _some(self, run: list[tuple[Change, Register]]) -> None:
        context = self._context
        changes, after = [change for change, _ in run], run[-1][1]
        wanted = [change for change in changes if change.kind is not ChangeKind.UPDATE or not self._gone(after)]
        if wanted:
            packs = [pack for change in wanted for pack in (await self._packs.small(change)).values()]
            await context.store.apply(wanted, after, packs)
        for change in changes:
            self._to_apply.popleft()
            context.transactions.mark("apply", change.txns)
        self._reached(after)

    def _reached(self, after: Register) -> None:
        self.register, self.applied = after, after.position.version
        self._wake()

    def _wake(self) -> None:
        changed, self._changed = self._changed, asyncio.Event()
        changed.set()

    async def _sync(self) -> None:
        """Sync what is applied, then let the journal drop its copies of small packs.

        A failed fsync is never just repeated: the next one would succeed and prove nothing. If the disk fails, this node stops
        voting until it is restarted and replays. If the disk was full, everything since the last sync is written again.
        """
        try:
            await self._sync_all()
        finally:
            self._syncing = False

    async def _sync_all(self) -> None:
        pause_s = SYNC_DELAY_S
        while True:
            await asyncio.sleep(pause_s)
            if self._context.journal.failed:
                return  # nothing can be recorded any more; the next start replays
            try:
                if self._place_first and not await self._place_anew():
                    continue
                version, name = self.applied, self.register.name
                if self.register.exists and (said := await self._context.store.sync(name)):
                    self._context.damage_signs.tell(self.register, said)
                await self._context.journal.mark_synced(self._repository, version)
            except DiskFailed as error:
                log.error("sync failed", repository=self._repository, error=str(error))
                self._context.journal.fail(f"{self.register.name} could not be made durable: {error}")
                return
            except ObjectsMissing as error:
                log.error("sync failed", repository=self._repository, error=str(error))
                self._reopen()
                return
            except Exception as error:
                ours = not isinstance(error, NodeError | OSError)
                log.error("sync failed", repository=self._repository, error=repr(error) if ours else str(error), exc_info=ours)
                pause_s, self._place_first = min(pause_s * 2, SYNC_PAUSE_S_MAX), True
                continue
            pause_s, self._place_first, self._synced = SYNC_DELAY_S, False, version
            if self.applied == version:
                return

    async def _place_anew(self) -> bool:
        """Write what was applied since the last sync again, into new files. False if changes are being applied now."""
        if self._applying:
            return False
        self._applying = True
        try:
            async with self._disk:
                since = max(self._synced, self.register.deleted_at_version)
                await place(self._context.journal, self._context.store, self.register, since)
        finally:
            self._applying = False
            if self._to_apply:
                self._applying = True
                self._tasks.spawn(self._apply())
        return True

    def _reopen(self) -> None:
        """Applied objects are lost, and nowhere on this disk: treat them as a gap again, and download them."""
        self._gap, self._loaded, self.applied, self._place_first = True, self.register, self._synced, False
        if not self._applying:
            self._applying = True
            self._tasks.spawn(self._apply())
