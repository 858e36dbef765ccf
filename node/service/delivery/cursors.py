"""Cursors record each hook's delivery progress for each repository. Nodes exchange them, and the
higher version wins.

A cursor is set only after the receiver has answered. So losing a cursor can repeat an event, but
can never drop one. Cursors are read from their file on demand, and only those that have not been
saved yet stay in memory.
"""

import asyncio
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager

import structlog

from node.common.ports.errors import StorageError
from node.common.ports.hooks import CursorFile, CursorKey
from node.common.ports.journal import FeedCursor
from node.protocol.messages import HookCursor, MirrorProgress
from node.protocol.unset import UNSET

PRUNED_MAX = 1000
"""The number of hooks that one call of ``prune`` examines."""

log = structlog.get_logger()


class Cursors:
    """One node's cursors. A failure of the file is logged, and never raised."""

    def __init__(self, file: CursorFile) -> None:
        self._file = file
        self._unsaved: dict[CursorKey, HookCursor] = {}
        self._turn = asyncio.Lock()
        self._pruned = ""
        self._failing = False

    async def of(self, keys: Collection[CursorKey]) -> dict[CursorKey, HookCursor]:
        """Returns a cursor for each key. A cursor that was never set is at version 0."""
        async with self._turn:
            return await self._read(keys)

    async def merge(self, cursors: Collection[HookCursor]) -> list[HookCursor]:
        """Returns the cursors that have advanced to another version."""
        async with self._turn:
            known = await self._read([key_of(cursor) for cursor in cursors])
            risen = []
            for cursor in cursors:
                key = key_of(cursor)
                new = higher(known[key], cursor)
                if new != known[key]:
                    if (new.taken, new.seen) != (known[key].taken, known[key].seen):
                        risen.append(new)
                    self._unsaved[key] = known[key] = new
            return risen

    async def save(self) -> None:
        async with self._turn:
            if self._unsaved:
                with self._logged():
                    await self._file.save(list(self._unsaved.values()))
                    self._unsaved = {}
                    self._failing = False

    async def prune(self, exists: Callable[[str], bool]) -> bool:
        """Deletes the cursors of removed hooks, from where the last call ended.
        Returns whether more hooks remain."""
        async with self._turn:
            after = self._pruned
            self._pruned = ""
            with self._logged():
                hooks = await self._file.hooks(after, PRUNED_MAX)
                removed = [hook for hook in hooks if not exists(hook)]
                if removed:
                    await self._file.remove(removed)
                self._pruned = hooks[-1] if len(hooks) == PRUNED_MAX else ""
            return bool(self._pruned)

    async def checkpoint(self) -> FeedCursor | None:
        found = None
        with self._logged():
            found = await self._file.checkpoint()
        return found

    async def save_checkpoint(self, checkpoint: FeedCursor) -> None:
        async with self._turn:
            with self._logged():
                await self._file.save_checkpoint(checkpoint)

    async def _read(self, keys: Collection[CursorKey]) -> dict[CursorKey, HookCursor]:
        found = {key: self._unsaved.get(key) or HookCursor(*key, 0, 0) for key in keys}
        stored = [key for key in found if key not in self._unsaved]
        if stored:
            with self._logged():
                found |= {key_of(cursor): cursor for cursor in await self._file.read(stored)}
        return found

    @contextmanager
    def _logged(self) -> Iterator[None]:
        try:
            yield
        except StorageError as error:
            if not self._failing:
                log.warning("hook marks not stored", reason=str(error))
            self._failing = True


def key_of(cursor: HookCursor) -> CursorKey:
    return cursor.hook, cursor.repository


def higher(one: HookCursor, other: HookCursor) -> HookCursor:
    taken = max(one.taken, other.taken)
    reports = [each.progress for each in (one, other) if each.progress and each.taken == taken]
    progress = max(reports, key=rank_of) if reports else UNSET
    return HookCursor(one.hook, one.repository, taken, max(one.seen, other.seen), progress)


def rank_of(progress: MirrorProgress) -> tuple[int, int]:
    return progress.version, progress.number
