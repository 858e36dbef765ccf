"""A reader of the feed that keeps only what a real one could store."""

import json
from collections import Counter

from node.common.ports.journal import FeedCursor


class FeedReader:
    """Learns the position of every copy from the feed alone."""

    def __init__(self, page: int, counts: Counter[str]) -> None:
        self.positions = {}
        self.may_be_reset = True
        """The test sets it after a fault that excuses a reset. Any other reset fails."""
        self._page = page
        self._counts = counts
        self._stored = json.dumps(FeedCursor())

    @property
    def cursor(self):
        return FeedCursor(*json.loads(self._stored))

    async def read_page(self, feed, *, flush=True):
        page = await feed.read(self.cursor, self._page, flush=flush)
        assert self.may_be_reset or not page.is_reset, "the feed has no reason not to know"
        if page.is_reset:
            self.positions.clear()
            self._counts["reset"] += bool(self.cursor.timeline)
        elif page.cursor.timeline != self.cursor.timeline:
            self._counts["continued after a start"] += 1
        for row in page.rows:
            self.positions.pop(row.repository, None)
            if row.position.version:
                self.positions[row.repository] = row.position
        self._counts["pages"] += 1
        self.may_be_reset = False
        self._stored = json.dumps(page.cursor)
        return page

    async def read_all(self, feed, *, flush=True):
        """Returns the repositories that the feed has listed."""
        listed = []
        while True:
            page = await self.read_page(feed, flush=flush)
            listed += [row.repository for row in page.rows]
            if page.is_last:
                return listed
