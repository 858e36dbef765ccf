"""Marks record each hook's delivery progress for each repository. Nodes exchange them, and the higher version wins.

A mark is set only after the receiver has answered. So losing a mark can repeat an event, but can never drop one.
"""

import asyncio
import secrets
from collections.abc import Collection, Iterable
from itertools import takewhile

import structlog

from node.ports.errors import StorageError
from node.ports.hooks import MarkFile
from node.protocol.messages import HookMark, HookMarkPage, HookMarks
from node.protocol.model.ids import RepoId, digest_of

PAGE = 500

log = structlog.get_logger()


class Marks:
    """Holds one node's marks in memory, and saves them to a file shortly afterwards."""

    def __init__(self, file: MarkFile) -> None:
        self.hooks_digest = ""
        """The digest of the hooks whose marks are loaded."""
        self._file = file
        self._hooks: Collection[str] = ()
        self._marks: dict[tuple[str, RepoId], tuple[int, HookMark]] = {}
        """The marks, each paired with the sequence number of its last change, and sorted by that number."""
        self._run = secrets.token_hex(8)
        """A random ID for this process. Peers use it to detect a restart, which invalidates the sequence numbers."""
        self._number = self._saved = 0
        self._failing = False

    def of(self, hook: str, repository: RepoId) -> HookMark:
        found = self._marks.get((hook, repository))
        return found[1] if found else HookMark(hook, repository, 0, 0)

    def merge(self, marks: Iterable[HookMark]) -> list[HookMark]:
        """Returns the marks that have advanced. Marks of unknown hooks are ignored."""
        risen = []
        for mark in marks:
            old = self.of(mark.hook, mark.repository)
            new = HookMark(mark.hook, mark.repository, max(old.taken, mark.taken), max(old.seen, mark.seen))
            if new != old and mark.hook in self._hooks:
                self._number += 1
                self._marks.pop((mark.hook, mark.repository), None)
                self._marks[mark.hook, mark.repository] = self._number, new
                risen.append(new)
        return risen

    def page(self, asked: HookMarks) -> HookMarkPage:
        """Returns the marks that have advanced since a peer's last query."""
        since = asked.since if asked.run == self._run else 0
        newer = self._after(since)
        found = newer[:PAGE]
        reached = found[-1][0] if found else since
        return HookMarkPage(self._run, reached, tuple(mark for _, mark in found), len(newer) > PAGE, self.hooks_digest)

    async def keep(self, hooks: Collection[str]) -> None:
        """Keeps only the marks of the given hooks, and loads their stored marks from disk."""
        self._hooks = hooks
        self._marks = {key: found for key, found in self._marks.items() if key[0] in hooks}
        try:
            stored = await self._file.load(hooks)
            for first in range(0, len(stored), PAGE):
                self.merge(stored[first : first + PAGE])
                await asyncio.sleep(0)  # there may be 100,000 marks
        except StorageError as error:
            self._failed(error)
        self.hooks_digest = digest_of(*sorted(hooks))

    async def save(self) -> None:
        number = self._number
        if number == self._saved:
            return
        try:
            await self._file.save([mark for _, mark in self._after(self._saved)])
        except StorageError as error:
            self._failed(error)
        else:
            self._saved, self._failing = number, False

    def _after(self, number: int) -> list[tuple[int, HookMark]]:
        return list(takewhile(lambda found: found[0] > number, reversed(self._marks.values())))[::-1]

    def _failed(self, error: StorageError) -> None:
        """Handles a storage error. The file may be replaced before the next save, so that save will write all marks."""
        if not self._failing:
            log.warning("hook marks not stored", reason=str(error))
        self._saved, self._failing = 0, True
