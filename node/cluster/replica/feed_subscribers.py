"""Reads the journal's feed for the jobs that keep no cursor of their own.

A commit takes effect up to 1.5 s before it is written (J1). Waiting for that would delay the jobs,
and hurrying it would cost each push a sync. So a replica announces what it applies at once, and the
feed adds the rest: copies that have left, and copies that a rejoin has restored.
"""

from collections.abc import Callable

from cachetools import LRUCache

from node.common.jobs import Periodic, ignore
from node.common.ports.journal import Feed
from node.protocol.effects import Apply
from node.protocol.model.ids import RepoId

type OnChange = Callable[[RepoId, Apply | None], None]
"""Gets the commit or snapshot if a replica has just applied it, perhaps before reads see it.
It must neither block nor raise."""

PAGE = 256
PAUSE_S = 1.0
"""The pause after the last page, so that one query serves many pushes."""
ANNOUNCED_MAX = 4096
"""If more repositories change within that pause, some are reported twice."""


class FeedSubscribers:
    def __init__(self, feed: Feed) -> None:
        self.job = Periodic("feed", self._read, every_s=PAUSE_S, first_s=0.0, on_error=ignore)
        self._feed = feed
        self._cursor = feed.head
        self._announced = LRUCache[RepoId, int](ANNOUNCED_MAX)
        self._on_changes: list[OnChange] = []
        self._on_resets: list[Callable[[], None]] = []

    def subscribe(self, on_change: OnChange, on_reset: Callable[[], None] | None = None) -> None:
        """A subscriber compares everything when it starts, and again in ``on_reset``."""
        self._on_changes.append(on_change)
        if on_reset:
            self._on_resets.append(on_reset)

    def announce(self, effect: Apply) -> None:
        register = effect.register
        self._announced[register.repository] = register.position.version
        self._report(register.repository, effect)

    async def _read(self) -> float:
        await self._feed.wait(self._cursor)
        page = await self._feed.read(self._cursor, PAGE, flush=False)
        if page.is_reset:
            self._cursor = page.cursor._replace(sequence=page.cursor.horizon)
            self._announced.clear()
            for on_reset in self._on_resets:
                on_reset()
            return PAUSE_S

        for row in page.rows:
            if not 0 < row.position.version <= self._announced.get(row.repository, 0):
                self._announced.pop(row.repository, None)
                self._report(row.repository, None)
        self._cursor = page.cursor
        return PAUSE_S if page.is_last else 0.0

    def _report(self, repository: RepoId, effect: Apply | None) -> None:
        for on_change in self._on_changes:
            on_change(repository, effect)
