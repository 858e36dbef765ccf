"""Reads the events of a pull request from its repository's history.

A search covers only the time in which the pull request was open, and goes on where the previous one
has ended. So a page costs the changes since its last view.
"""

from collections.abc import Sequence
from contextlib import aclosing, suppress
from typing import NamedTuple

from node.cluster.replica.history import HistoryReader
from node.common.lru_cache import LruCache
from node.common.ports.errors import HistorySkipped
from node.protocol.model.register import Register
from node.records.pulls.events import Event, Timeline
from node.records.pulls.records import Pull
from node.service.pulls.copies import copied_by

CHANGES_MAX = 8192
"""How many changes one call reads."""
CLOCK_MARGIN_MS = 600_000
"""A search extends this far to both sides, because the nodes' clocks may differ."""
CACHED_EVENTS_MAX = 32_768


class Events(NamedTuple):
    events: Sequence[Event]
    lacks_earlier: bool
    lacks_later: bool
    """Whether a part of the history is unread or out of reach. Another call may get further."""


class _Search(NamedTuple):
    timeline: Timeline
    version: int
    at_ms: int = 0
    """``version`` and ``at_ms`` are those of the last change that was read."""

    def covers(self, register: Register, pull: Pull) -> bool:
        state = self.timeline.state
        if state == "merged" or self.version >= register.position.version:
            return True
        # A change with a wrong time must not end the search before the close.
        is_closed = not pull.is_open and state in (None, pull.state)
        return is_closed and self.at_ms > pull.closed_ms + CLOCK_MARGIN_MS


class PullEvents:
    def __init__(self, history: HistoryReader) -> None:
        self._history = history
        self._searches = LruCache[object, _Search](CACHED_EVENTS_MAX)

    async def of(self, register: Register, pull: Pull) -> Events:
        """``pull`` comes from ``PullReader.get``. Raises ``StorageError``."""
        key = register.repository, register.deleted_at_version, pull.number, pull.created_ms
        search = self._searches.get(key)
        if search is None or search.version > register.position.version:
            try:
                since_ms = pull.created_ms - CLOCK_MARGIN_MS
                search = _Search(Timeline(), await self._history.version_before(register, since_ms))
            except HistorySkipped:
                return Events((), lacks_earlier=False, lacks_later=True)

        if not search.covers(register, pull):
            search = await self._continued(register, pull, search)
        timeline = search.timeline
        self._searches.put(key, search, 1 + len(timeline.events))
        is_covered = search.covers(register, pull)
        lacks_earlier = timeline.is_cut or (is_covered and not timeline.has_opening)
        return Events(timeline.shown(pull), lacks_earlier, lacks_later=not is_covered)

    async def _continued(self, register: Register, pull: Pull, search: _Search) -> _Search:
        versions = range(search.version + 1, register.position.version + 1)[:CHANGES_MAX]
        with suppress(HistorySkipped):
            async with aclosing(self._history.forward(register, versions)) as entries:
                async for entry in entries:
                    change = entry.change
                    timeline = search.timeline
                    for request in change.requests:
                        is_copy = bool(copied_by(register, request))
                        timeline = timeline.after(pull, request, is_copy=is_copy)
                    search = _Search(timeline, change.position.version, change.requests[0].at_ms)
                    if search.covers(register, pull):
                        break
        return search
