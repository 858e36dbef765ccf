"""All of a node's cursors in the order of their changes, for a cluster that is not at the level of
``Feature.OWNED_HOOKS``.

Earlier releases cannot ask for single cursors. They ask for all that have advanced since their last
query, and count an answer only if it is for the same set of hooks. Such a cluster has few hooks, so
the log is kept in memory.
"""

import asyncio
import secrets
from collections.abc import Iterable, Mapping
from itertools import takewhile

from node.access.hooks.hooks import Hook
from node.hooks.backlog import id_of
from node.hooks.cursors import Cursors, higher, key_of
from node.ports.hooks import CursorKey
from node.protocol.messages import HookCursor, HookCursorPage, HookCursors
from node.protocol.model.ids import digest_of

PAGE = 500


class CursorLog:
    """It starts empty, and is filled by the first call of ``follow``."""

    def __init__(self) -> None:
        self.digest = ""
        """The digest of the hooks whose cursors are loaded."""
        self._hooks: Mapping[str, Hook] = {}
        self._cursors: dict[CursorKey, tuple[int, HookCursor]] = {}
        """The cursors, each paired with the sequence number of its last change, and sorted by that
        number."""
        self._run = secrets.token_hex(8)
        """A random ID for this process.
        Peers use it to detect a restart, which invalidates the sequence numbers."""
        self._number = 0

    async def follow(self, hooks: Mapping[str, Hook], cursors: Cursors) -> bool:
        """Drops the cursors of removed hooks.
        Returns whether any hook has changed since the last call."""
        if hooks == self._hooks:
            return False
        if not self.digest:
            stored = await cursors.everything()
            for first in range(0, len(stored), PAGE):
                self.add(stored[first : first + PAGE])
                await asyncio.sleep(0)  # there may be 100,000 cursors
        ids = {id_of(*each) for each in hooks.items()}
        removed = {id_of(*each) for each in self._hooks.items()} - ids
        if removed:
            self._cursors = {
                key: found for key, found in self._cursors.items() if key[0] not in removed
            }
        self.digest = digest_of(*sorted(ids))
        self._hooks = hooks
        return True

    def add(self, cursors: Iterable[HookCursor]) -> None:
        for cursor in cursors:
            _, old = self._cursors.pop(key_of(cursor), (0, cursor))
            self._number += 1
            self._cursors[key_of(cursor)] = self._number, higher(old, cursor)

    def page(self, asked: HookCursors) -> HookCursorPage:
        """Returns the cursors that have advanced since a peer's last query."""
        since = asked.since if asked.run == self._run else 0
        newer = list(takewhile(lambda found: found[0] > since, reversed(self._cursors.values())))
        newer.reverse()
        found = newer[:PAGE]
        reached = found[-1][0] if found else since
        return HookCursorPage(
            self._run, reached, tuple(cursor for _, cursor in found), len(newer) > PAGE, self.digest
        )
