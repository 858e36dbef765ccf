"""Reads the events of a pull request from its repository's history, and from the former history
that a restore has brought back.

A search covers only the time in which the pull request was open, and goes on where the previous one
has ended. So a page costs the changes since its last view.
"""

from collections.abc import Sequence
from contextlib import aclosing, suppress
from dataclasses import replace
from typing import NamedTuple

from node.cluster.replica.history import History
from node.common.lru_cache import LruCache
from node.common.ports.errors import HistorySkipped
from node.protocol.model.register import Register
from node.records.pulls.events import Event, Timeline
from node.records.pulls.records import Pull
from node.service.pulls.copies import copied_by
from node.service.pulls.former_history import FormerHistory
from node.service.read.eras import EraReader

CHANGES_MAX = 8192
"""How many changes of one history a call reads."""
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
    era: int
    """How many restores ago the history was written that the search has reached."""
    version: int
    at_ms: int = 0
    """``version`` and ``at_ms`` are those of the last change that was read."""

    def covers(self, register: Register, pull: Pull) -> bool:
        state = self.timeline.state
        if state == "merged" or (not self.era and self.version >= register.position.version):
            return True
        # A change with a wrong time must not end the search before the close.
        is_closed = not pull.is_open and state in (None, pull.state)
        return is_closed and self.at_ms > pull.closed_ms + CLOCK_MARGIN_MS


class PullEvents:
    def __init__(self, history: History, former: FormerHistory) -> None:
        self._history = history
        self._former = former
        self._searches = LruCache[object, _Search](CACHED_EVENTS_MAX)

    async def of(self, register: Register, pull: Pull) -> Events:
        """``pull`` comes from ``PullReader.get``. Raises ``NodeError``."""
        if pull.is_removed:
            return Events((), lacks_earlier=False, lacks_later=False)
        eras = await self._former.eras(register)
        key = (
            register.repository,
            register.deleted_at_version,
            len(eras),
            pull.number,
            pull.created_ms,
        )
        search = self._searches.get(key)
        if search is None or (not search.era and search.version > register.position.version):
            began_ms = pull.imported.at_ms if pull.imported else pull.created_ms
            try:
                search = await self._start(register, eras, began_ms - CLOCK_MARGIN_MS)
            except HistorySkipped:
                return Events((), lacks_earlier=False, lacks_later=True)

        while search.era and not search.covers(register, pull):
            era = search.era
            search = await self._through_era(register, eras, pull, search)
            if search.era == era:
                break
        if not (search.era or search.covers(register, pull)):
            search = await self._continued(self._history, register, pull, search)
        timeline = search.timeline
        self._searches.put(key, search, 1 + len(timeline.events))
        is_covered = search.covers(register, pull)
        events = timeline.shown(pull)
        has_opening = timeline.has_opening
        if pull.imported:
            events = tuple(each for each in events if each.at_ms >= pull.imported.at_ms)
            has_opening = True
        lacks_earlier = timeline.is_cut or (is_covered and not has_opening)
        return Events(events, lacks_earlier, lacks_later=not is_covered)

    async def _start(self, register: Register, eras: Sequence[EraReader], at_ms: int) -> _Search:
        for number, era in reversed(list(enumerate(eras, 1))):
            version = await era.version_before(era.register, at_ms)
            if version < era.register.position.version:
                return _Search(Timeline(), number, version)
        return _Search(Timeline(), 0, await self._history.version_before(register, at_ms))

    async def _through_era(
        self, register: Register, eras: Sequence[EraReader], pull: Pull, search: _Search
    ) -> _Search:
        """Reads on in a former era. At its end, the search passes to the next one."""
        era = eras[search.era - 1]
        if not await era.has(search.version + 1):  # no node will ever have it
            timeline = replace(search.timeline, is_cut=True)
            search = search._replace(
                timeline=timeline, version=era.after_gap(search.version + 1) - 1
            )
        search = await self._continued(era, era.register, pull, search)
        if search.version < era.register.position.version:
            return search
        following = eras[search.era - 2].register if search.era > 1 else register
        timeline = replace(search.timeline, awaits_copy=True)
        return _Search(timeline, search.era - 1, following.deleted_at_version, search.at_ms)

    async def _continued(
        self, history: History, register: Register, pull: Pull, search: _Search
    ) -> _Search:
        versions = range(search.version + 1, register.position.version + 1)[:CHANGES_MAX]
        with suppress(HistorySkipped):
            async with aclosing(history.forward(register, versions)) as entries:
                async for entry in entries:
                    change = entry.change
                    timeline = search.timeline
                    for request in change.requests:
                        is_copy = bool(copied_by(register, request))
                        timeline = timeline.after(pull, request, is_copy=is_copy)
                    at_ms = change.requests[0].at_ms
                    search = _Search(timeline, search.era, change.base.version + 1, at_ms)
                    if search.covers(register, pull):
                        break
        return search
