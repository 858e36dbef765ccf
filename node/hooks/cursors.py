"""Cursors record each hook's delivery progress for each repository. Nodes exchange them, and the higher version wins.

A cursor is set only after the receiver has answered. So losing a cursor can repeat an event, but can never drop one.
"""

import asyncio
import secrets
from collections.abc import Collection, Iterable
from itertools import takewhile

import structlog

from node.ports.errors import StorageError
from node.ports.hooks import CursorFile
from node.protocol.messages import HookCursor, HookCursorPage, HookCursors
from node.protocol.model.ids import RepoId, digest_of

PAGE = 500

log = structlog.get_logger()


class Cursors:
    """Holds one node's cursors in memory, and saves them to a file shortly afterwards."""

    def __init__(self, file: CursorFile) -> None:
        self.hooks_digest = ""
        """The digest of the hooks whose cursors are loaded."""
        self._file = file
        self._hooks: Collection[str] = ()
        self._cursors: dict[tuple[str, RepoId], tuple[int, HookCursor]] = {}
        """The cursors, each paired with the sequence number of its last change, and sorted by that number."""
        self._run = secrets.token_hex(8)
        """A random ID for this process. Peers use it to detect a restart, which invalidates the sequence numbers."""
        self._number = self._saved = 0
        self._failing = False

    def of(self, hook: str, repository: RepoId) -> HookCursor:
        found = self._cursors.get((hook, repository))
        return found[1] if found else HookCursor(hook, repository, 0, 0)

    def merge(self, cursors: Iterable[HookCursor]) -> list[HookCursor]:
        """Returns the cursors that have advanced. Cursors of unknown hooks are ignored."""
        risen = []
        for cursor in cursors:
            old = self.of(cursor.hook, cursor.repository)
            new = HookCursor(cursor.hook, cursor.repository, max(old.taken, cursor.taken), max(old.seen, cursor.seen))
            if new != old and cursor.hook in self._hooks:
                self._number += 1
                self._cursors.pop((cursor.hook, cursor.repository), None)
                self._cursors[cursor.hook, cursor.repository] = self._number, new
                risen.append(new)
        return risen

    def page(self, asked: HookCursors) -> HookCursorPage:
        """Returns the cursors that have advanced since a peer's last query."""
        since = asked.since if asked.run == self._run else 0
        newer = self._after(since)
        found = newer[:PAGE]
        reached = found[-1][0] if found else since
        return HookCursorPage(self._run, reached, tuple(cursor for _, cursor in found), len(newer) > PAGE, self.hooks_digest)

    async def keep(self, hooks: Collection[str]) -> None:
        """Keeps only the cursors of the given hooks, and loads their stored cursors from disk."""
        self._hooks = hooks
        self._cursors = {key: found for key, found in self._cursors.items() if key[0] in hooks}
        try:
            stored = await self._file.load(hooks)
            for first in range(0, len(stored), PAGE):
                self.merge(stored[first : first + PAGE])
                await asyncio.sleep(0)  # there may be 100,000 cursors
        except StorageError as error:
            self._failed(error)
        self.hooks_digest = digest_of(*sorted(hooks))

    async def save(self) -> None:
        number = self._number
        if number == self._saved:
            return
        try:
            await self._file.save([cursor for _, cursor in self._after(self._saved)])
        except StorageError as error:
            self._failed(error)
        else:
            self._saved, self._failing = number, False

    def _after(self, number: int) -> list[tuple[int, HookCursor]]:
        return list(takewhile(lambda found: found[0] > number, reversed(self._cursors.values())))[::-1]

    def _failed(self, error: StorageError) -> None:
        """Handles a storage error. The file may be replaced before the next save, so that save will write all cursors."""
        if not self._failing:
            log.warning("hook marks not stored", reason=str(error))
        self._saved, self._failing = 0, True
