"""The GitHub events of one repository that a hook's receiver has not accepted yet. No I/O.

A ref has at most one waiting event, into which later pushes are merged. So each ref's events stay
in order, and a refused event holds up only its own ref.

A new event is sent at once. Retries share one pause, so their rate does not grow with the number of
refs. While the receiver is down, new events wait for that pause too.

An outbox is kept in memory only. The hook's cursor stays where it is until the outbox is empty, so
any voter can build the outbox again from the history. That voter cannot know which events have
arrived. It therefore reports the newest value of every ref that has moved, even of one that has
moved back.
"""

import heapq
from collections.abc import Sequence
from dataclasses import dataclass
from math import inf

from node.hooks.backlog import Failing
from node.hooks.events import Movement, RefPush
from node.ports.hooks import Reception
from node.protocol.model.ids import Oid, RefName

REPORTED = ("refs/heads/", "refs/tags/")
DOWN_AFTER_EVENTS = 3
"""The receiver is considered down once it was unavailable for this many new events in a row."""
EARLY_ATTEMPTS = 4
"""An event with fewer attempts may have failed by chance, and is retried before the others."""


@dataclass(slots=True)
class RefEvent:
    """The pushes that have moved a ref since its last accepted event."""

    ref: RefName
    old: Oid
    new: Oid
    last: RefPush
    refusals: int = 0
    failing: Failing | None = None
    found_unavailable: bool = False
    """Whether the last attempt found the receiver unavailable, which no new value can change."""
    postponed: bool = False
    """Whether the last turn has skipped the event, because the ref had moved again."""

    @property
    def before(self) -> Oid:
        """If the ref has moved back to its old value, the event describes the last push."""
        return self.last.old if self.old == self.new else self.old


class Outbox:
    """The waiting events for the versions after ``start``, up to ``end``."""

    def __init__(self, start: int, patterns: Sequence[str]) -> None:
        self.start = start
        self.end = start
        self.patterns = patterns
        """The hook's patterns of refs, with which the history was read."""
        self.events: dict[RefName, RefEvent] = {}
        self._retries: Failing | None = None
        """The failed retries since the receiver last accepted an event."""
        self._unavailable_events = 0

    def add(self, moved: Movement) -> None:
        """Adds the changes that follow ``end``."""
        self.end = moved.end - moved.changes_left_out
        for ref, (old, new) in moved.refs.items():
            if event := self.events.get(ref):
                event.new = new
                event.last = moved.last[ref]
                if not event.found_unavailable:
                    event.refusals = 0
                    event.failing = None
            elif ref.startswith(REPORTED):
                self.events[ref] = RefEvent(ref, old, new, moved.last[ref])

    def accepted(self, event: RefEvent) -> None:
        del self.events[event.ref]
        self._retries = None
        self._unavailable_events = 0

    def refused(self, event: RefEvent, reception: Reception, now: float) -> None:
        if not reception.is_unavailable:
            self._unavailable_events = 0
        elif not event.failing:
            self._unavailable_events += 1
        if event.failing or self.is_receiver_down:
            self._retries = _continued(self._retries, now)
        event.refusals += 1
        event.failing = _continued(event.failing, now)
        event.found_unavailable = reception.is_unavailable

    @property
    def is_receiver_down(self) -> bool:
        return self._unavailable_events >= DOWN_AFTER_EVENTS

    def is_due(self, event: RefEvent, now: float) -> bool:
        return _end_of(self._pause_of(event)) <= now

    def due(self, head: RefName, now: float, limit: int) -> list[RefEvent]:
        """Returns the next events to send: the untried ones, then the newest failures, and then
        the others in rotation. The default branch leads the first two groups."""

        def order(event: RefEvent) -> tuple[int, bool, float, str]:
            if event.failing is None:
                return 0, event.ref != head, not event.postponed, event.ref
            if event.refusals < EARLY_ATTEMPTS:
                return 1, event.ref != head, -event.failing.first_at, event.ref
            return 2, False, event.failing.last_at, event.ref

        due = (event for event in self.events.values() if self.is_due(event, now))
        return heapq.nsmallest(limit, due, key=order)

    @property
    def pause(self) -> Failing | None:
        """The pause of the event that is due next, or ``None`` if an event need not wait."""
        return min(map(self._pause_of, self.events.values()), key=_end_of, default=None)

    def _pause_of(self, event: RefEvent) -> Failing | None:
        if event.failing or self.is_receiver_down:
            return max(event.failing, self._retries, key=_end_of)
        return None


def _continued(failing: Failing | None, now: float) -> Failing:
    return Failing(failing.first_at if failing else now, now)


def _end_of(pause: Failing | None) -> float:
    return pause.again_at if pause else -inf
