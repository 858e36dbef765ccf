"""The feed of changed repositories. ``ports.Feed`` states what it promises.

The feed stores no entries. Every commit, snapshot and departure gives the repository's row the next
sequence number in the same transaction, and a page is a range of the index of these numbers.
``tables/timelines.py`` tells whether the numbers still mean what they meant to a cursor.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

from node.common.ports.journal import FeedCursor, FeedPage, UnverifiedRow
from node.common.waiters import Waiters
from node.storage.journal.tables.timelines import Timelines

type Query = Callable[[int, int], Awaitable[tuple[int, int, Sequence[UnverifiedRow]]]]
"""Takes a sequence number and a limit, and returns the journal's newest number, the number of the
page's last row, and the rows. All three come from one snapshot."""


class JournalFeed:
    """Implements ``ports.Feed``."""

    def __init__(
        self,
        timelines: Timelines,
        sequence: int,
        query: Query,
        flush: Callable[[], Awaitable[None]],
    ) -> None:
        self._state = timelines, sequence
        """The writer thread replaces both at once."""
        self._query = query
        self._flush = flush
        self._waiters = Waiters()
        self._waiting_loop: asyncio.AbstractEventLoop | None = None

    @property
    def head(self) -> FeedCursor:
        timelines, sequence = self._state
        return FeedCursor(timelines.current, sequence, sequence)

    async def read(self, cursor: FeedCursor, limit: int, *, flush: bool = True) -> FeedPage:
        if flush:
            await self._flush()
        if cursor == self.head:
            return FeedPage((), cursor, is_reset=False)

        # The timeline is taken before the query. If it is discarded meanwhile, so is the cursor.
        timelines, sequence = self._state
        is_current = cursor.timeline == timelines.current
        is_known = is_current or cursor.horizon <= timelines.ended.get(cursor.timeline, -1)
        newest, reached, rows = await self._query(cursor.sequence if is_known else 0, limit)
        horizon = max(newest, sequence)
        if is_known and cursor.horizon > horizon:
            return await self.read(FeedCursor(), limit, flush=False)
        # A damaged row may have any number, and must not move the cursor beyond the journal.
        reached = min(reached, horizon) if len(rows) == limit else horizon
        return FeedPage(rows, FeedCursor(timelines.current, horizon, reached), not is_known)

    async def wait(self, cursor: FeedCursor) -> None:
        def has_more() -> bool:
            self._waiting_loop = asyncio.get_running_loop()
            return cursor != self.head

        await self._waiters.until(has_more)

    def advance(self, sequence: int, timelines: Timelines | None = None) -> None:
        """Publishes a durable write, and any new timeline. Any thread may call it."""
        self._state = timelines or self._state[0], sequence
        if loop := self._waiting_loop:
            self._waiting_loop = None
            with suppress(RuntimeError):  # a closed event loop has no waiters
                loop.call_soon_threadsafe(self._waiters.wake)
