"""The events of one repository that a hook's receiver has not accepted yet: those of pull requests,
and pushes in GitHub's format. No I/O.

A ref has at most one waiting event, into which later pushes are merged. A pull request has a queue.
So the events of each stay in order, and a refused event holds up only its own ref or request.

A new event is sent at once. Retries share one pause, so their rate does not grow with the number of
refs. While the receiver is down, new events wait for that pause too.

An outbox is kept in memory only. The hook's cursor stays where it is until the outbox is empty, so
any voter can build the outbox again from the history. That voter cannot know which events have
arrived. It therefore reports the newest value of every ref that has moved, even of one that has
moved back, and repeats the events of requests.
"""

import heapq
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial
from math import inf

from node.common.ports.reception import Reception
from node.protocol.model.ids import Oid, RefName
from node.records.access.hooks.hooks import Hook
from node.service.delivery.backlog import Failing
from node.service.delivery.events import Movement, RefPush
from node.service.delivery.mail.news import WaitingMail
from node.service.delivery.request_events import RequestEvent, RequestHistory

REPORTED = ("refs/heads/", "refs/tags/")
DOWN_AFTER_EVENTS = 3
"""The receiver is considered down once it was unavailable for this many new events in a row."""
EARLY_ATTEMPTS = 4
"""An event with fewer attempts may have failed by chance, and is retried before the others."""


@dataclass(slots=True, kw_only=True)
class _Tried:
    """The attempts to send one event."""

    refusals: int = 0
    failing: Failing | None = None
    found_unavailable: bool = False
    """Whether the last attempt found the receiver unavailable, which no new value can change."""


@dataclass(slots=True)
class RefEvent(_Tried):
    """The pushes that have moved a ref since its last accepted event."""

    ref: RefName
    old: Oid
    new: Oid
    last: RefPush
    postponed: bool = False
    """Whether the last turn has skipped the event, because the ref had moved again."""

    @property
    def rank(self) -> int:
        return -2 if self.postponed else -1

    @property
    def before(self) -> Oid:
        """If the ref has moved back to its old value, the event describes the last push."""
        return self.last.old if self.old == self.new else self.old


@dataclass(slots=True)
class RequestQueue(_Tried):
    """The events of one pull request, or one person's mails about it.
    Only the first is being sent."""

    ref: RefName
    events: deque[RequestEvent | WaitingMail]

    @property
    def rank(self) -> int:
        """Requests come after pushes, in the order of the history."""
        return self.events[0].version


Entry = RefEvent | RequestQueue


class Outbox:
    """The waiting events for the versions after ``start``, up to ``end``."""

    def __init__(self, start: int, hook: Hook) -> None:
        self.start = start
        self.end = start
        self.hook = hook
        """The record with which the history was read."""
        self.requests: RequestHistory | None = None
        """It may lag behind ``end`` while the outbox is full."""
        self.events: dict[RefName, Entry] = {}
        self._queued = 0
        """How many events wait behind the first of their queue."""
        self._retries: Failing | None = None
        """The failed retries since the receiver last accepted an event."""
        self._unavailable_events = 0

    @property
    def size(self) -> int:
        return len(self.events) + self._queued

    @property
    def is_finished(self) -> bool:
        return not self.events and (self.requests is None or self.requests.end >= self.end)

    def fits(self, hook: Hook) -> bool:
        """Whether the hook still asks for the same events."""
        return (hook.refs, hook.events) == (self.hook.refs, self.hook.events)

    def add(self, moved: Movement) -> None:
        """Adds the changes that follow ``end``."""
        self.end = moved.end - moved.changes_left_out
        for ref, (old, new) in moved.refs.items():
            event = self.events.get(ref)
            if isinstance(event, RefEvent):
                event.new = new
                event.last = moved.last[ref]
                if not event.found_unavailable:
                    event.refusals = 0
                    event.failing = None
            elif ref.startswith(REPORTED):
                self.events[ref] = RefEvent(ref, old, new, moved.last[ref])

    def enqueue(self, events: Iterable[RequestEvent]) -> None:
        for event in events:
            self.append(RefName(f"refs/pull/{event.number}/head"), event)

    def append(self, ref: RefName, event: RequestEvent | WaitingMail) -> None:
        queue = self.events.get(ref)
        if isinstance(queue, RequestQueue):
            queue.events.append(event)
            self._queued += 1
        else:
            self.events[ref] = RequestQueue(ref, deque([event]))

    def remove(self, event: Entry) -> None:
        """Removes a ref's event, or the first event of a queue."""
        if isinstance(event, RequestQueue) and len(event.events) > 1:
            event.events.popleft()
            self._queued -= 1
            self.events[event.ref] = RequestQueue(event.ref, event.events)
        else:
            del self.events[event.ref]

    def accepted(self, event: Entry) -> None:
        self.remove(event)
        self._retries = None
        self._unavailable_events = 0

    def refused(self, event: Entry, reception: Reception, now: float) -> None:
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

    def is_due(self, event: Entry, now: float) -> bool:
        return _end_of(self._pause_of(event)) <= now

    def due(self, head: RefName, now: float, limit: int) -> list[Entry]:
        """Returns the next events to send, in order."""
        due = (event for event in self.events.values() if self.is_due(event, now))
        return heapq.nsmallest(limit, due, key=partial(order, head))

    @property
    def pause(self) -> Failing | None:
        """The pause of the event that is due next, or ``None`` if an event need not wait."""
        return min(map(self._pause_of, self.events.values()), key=_end_of, default=None)

    def _pause_of(self, event: Entry) -> Failing | None:
        if event.failing or self.is_receiver_down:
            return max(event.failing, self._retries, key=_end_of)
        return None


def order(head: RefName, event: Entry) -> tuple[int, bool, float, str]:
    """The untried events come first, then the newest failures, and then the others in rotation.
    The default branch leads the first two groups."""
    if event.failing is None:
        return 0, event.ref != head, event.rank, event.ref
    if event.refusals < EARLY_ATTEMPTS:
        return 1, event.ref != head, -event.failing.first_at, event.ref
    return 2, False, event.failing.last_at, event.ref


def _continued(failing: Failing | None, now: float) -> Failing:
    return Failing(failing.first_at if failing else now, now)


def _end_of(pause: Failing | None) -> float:
    return pause.again_at if pause else -inf
