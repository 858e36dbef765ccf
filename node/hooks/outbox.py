"""The GitHub events of one repository that a hook's receiver has not accepted yet. No I/O.

A ref has at most one waiting event, into which later pushes are merged. So each ref's events stay
in order, and a refused event holds up only its own ref.

An outbox is kept in memory only. The hook's cursor stays where it is until the outbox is empty, so
any voter can build the outbox again from the history. That voter cannot know which events have
arrived. It therefore reports the newest value of every ref that has moved, even of one that has
moved back.
"""

import heapq
from collections.abc import Sequence
from dataclasses import dataclass

from node.hooks.backlog import Failing
from node.hooks.events import Movement, RefPush
from node.protocol.model.ids import Oid, RefName

REPORTED = ("refs/heads/", "refs/tags/")


@dataclass(slots=True)
class RefEvent:
    """The pushes that have moved a ref since its last accepted event."""

    ref: RefName
    old: Oid
    new: Oid
    last: RefPush
    refusals: int = 0
    failing: Failing | None = None
    """The failures of the present value."""
    postponed: bool = False
    """Whether the last turn has skipped the event, because the ref had moved again."""

    @property
    def before(self) -> Oid:
        """If the ref has moved back to its old value, the event describes the last push."""
        return self.last.old if self.old == self.new else self.old

    def refused(self, now: float) -> None:
        self.refusals += 1
        self.failing = Failing(self.failing.first_at if self.failing else now, now)


class Outbox:
    """The waiting events for the versions after ``start``, up to ``end``."""

    def __init__(self, start: int, patterns: Sequence[str]) -> None:
        self.start = start
        self.end = start
        self.patterns = patterns
        """The hook's patterns of refs, with which the history was read."""
        self.events: dict[RefName, RefEvent] = {}

    def add(self, moved: Movement) -> None:
        """Adds the changes that follow ``end``."""
        self.end = moved.end - moved.changes_left_out
        for ref, (old, new) in moved.refs.items():
            if event := self.events.get(ref):
                event.new = new
                event.last = moved.last[ref]
                event.failing = None
            elif ref.startswith(REPORTED):
                self.events[ref] = RefEvent(ref, old, new, moved.last[ref])

    def due(self, head: RefName, now: float, limit: int) -> list[RefEvent]:
        """Returns the next events to send. Those with the fewest refusals go first, and among them
        the default branch."""
        due = (
            event
            for event in self.events.values()
            if event.failing is None or event.failing.again_at <= now
        )

        def order(event: RefEvent) -> tuple[int, bool, bool, str]:
            return event.refusals, event.ref != head, not event.postponed, event.ref

        return heapq.nsmallest(limit, due, key=order)

    @property
    def pause(self) -> Failing | None:
        """The failures of the event that is due next, or ``None`` if an event is still untried."""
        failing = [event.failing for event in self.events.values() if event.failing]
        if len(failing) < len(self.events):
            return None
        return min(failing, key=lambda each: each.again_at, default=None)
