"""What has happened to a pull request besides its comments and reviews, and who has done it.

No record stores these events. They are derived from the repository's history, which has the note of
each write (``notes.py``) and every move of a branch. Only the departures of automatic merges come
from the record, which has their reasons.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from heapq import merge
from typing import Literal, NamedTuple, Self

from node.protocol.model.change import RefUpdate, Request
from node.protocol.model.ids import ZERO_OID
from node.records.access.rules import client_of
from node.records.pulls import notes
from node.records.pulls.records import Departure, Pull, State, branch_ref

EVENTS_MAX = 250
"""So many of the latest pushes are kept, and as many of the other events."""

Kind = Literal[
    "closed",
    "reopened",
    "base-changed",
    "base-deleted",
    "pushed",
    "head-deleted",
    "head-created",
    "auto-merge-enabled",
    "enqueued",
    "departed",
    "released",
]


class Event(NamedTuple):
    kind: Kind
    logins: tuple[str, ...]
    """The names at that time. There are several if an outpost has sent several pushes as one."""
    at_ms: int
    old: str = ""
    new: str = ""
    """``old`` and ``new`` are the names of the bases, or the tips of the head branch."""
    departure: Departure | None = None


@dataclass(frozen=True, slots=True)
class Timeline:
    """The events of one pull request, oldest first."""

    events: tuple[Event, ...] = ()
    base: str = ""
    state: State | None = None
    """``base`` and ``state`` are those of the latest note."""
    has_opening: bool = False
    """If not, the history begins later, as it does after a recovery."""
    awaits_copy: bool = False
    """Whether a restore has followed these events, and may still put back the head branch."""
    is_cut: bool = False
    """Whether early events were dropped because of ``EVENTS_MAX``, or are lost."""

    def after(self, pull: Pull, request: Request, *, is_copy: bool) -> Self:
        """Adds the history's next write. ``is_copy`` says that a restore or a recovery made it."""
        if self.state == "merged":
            return self
        timeline = self
        for event in self._moves(pull, request, is_copy=is_copy):
            timeline = timeline._with(event)
        if self.awaits_copy and any(each.ref == pull.head_ref for each in request.updates):
            timeline = replace(timeline, awaits_copy=False)
        note = notes.of(request)
        if note is None or note.number != pull.number:
            return timeline
        if notes.Act("pull_request", "opened") in note.acts:
            return type(self)(base=note.base, state=note.state, has_opening=True)

        timeline = timeline._with_base(note.former_base[0] if note.former_base else note.base)
        for event in _acts(note, request):
            timeline = timeline._with(event)
        return replace(timeline, base=note.base, state=note.state, awaits_copy=False)

    def shown(self, pull: Pull) -> tuple[Event, ...]:
        """Returns the events up to the pull request's present state. What happens to the branches
        of a closed one matters only if it is reopened."""
        events = self._with_base(pull.base).events
        if pull.state == "closed":
            ends = [at + 1 for at, event in enumerate(events) if event.kind == "closed"]
            events = events[: max(ends, default=0)]
        departures = map(_departed, pull.departures)
        return tuple(merge(departures, events, key=lambda event: event.at_ms))

    def _moves(self, pull: Pull, request: Request, *, is_copy: bool) -> Iterator[Event]:
        head_ref = pull.head_ref
        base_ref = branch_ref(self.base or pull.base)
        for update in notes.moves(request):
            if update.ref == base_ref and update.deletes:
                yield _event("base-deleted", request, self.base or pull.base)
            elif update.ref == head_ref and update.old != update.new:
                # Any cluster admin can mark a push as a restore's, so the mark hides no later one.
                is_due = self.awaits_copy or not self.has_opening
                is_restored = is_copy and update.old == ZERO_OID and is_due
                if not is_restored:
                    yield _event(_kind_of(update), request, update.old, update.new)

    def _with(self, event: Event) -> Self:
        events = [*self.events, event]
        is_push = event.kind == "pushed"
        alike = [each for each in events if (each.kind == "pushed") == is_push]
        is_full = len(alike) > EVENTS_MAX
        if is_full:
            events.remove(alike[0])
        return replace(self, events=tuple(events), is_cut=self.is_cut or is_full)

    def _with_base(self, base: str) -> Self:
        """A base that was merged and then deleted gives way to another without any write."""
        events = list(self.events)
        if base != self.base:
            for at, event in reversed(list(enumerate(events))):
                if (event.kind, event.old, event.new) == ("base-deleted", self.base, ""):
                    events[at] = event._replace(new=base)
                    break
        return replace(self, events=tuple(events), base=base)


def _acts(note: notes.Note, request: Request) -> Iterator[Event]:
    actions = {act.action for act in note.acts}
    if "reopened" in actions:
        yield _event("reopened", request)
    if note.former_base:
        yield _event("base-changed", request, note.former_base[0], note.base)
    if "closed" in actions and note.state == "closed":
        yield _event("closed", request)
    if "released" in actions:
        yield _event("released", request, new=note.head_oid)
    if "auto_merge_enabled" in actions:
        yield _event("auto-merge-enabled", request)
    if "enqueued" in actions:
        yield Event("enqueued", (), request.at_ms, new=note.base)


def _departed(departure: Departure) -> Event:
    logins = (departure.by,) if departure.by else ()
    return Event("departed", logins, departure.at_ms, departure=departure)


def _kind_of(update: RefUpdate) -> Kind:
    if update.deletes:
        return "head-deleted"
    return "head-created" if update.old == ZERO_OID else "pushed"


def _event(kind: Kind, request: Request, old: str = "", new: str = "") -> Event:
    logins = dict.fromkeys(client_of(actor) or actor for actor in notes.actors_of(request))
    return Event(kind, tuple(logins), request.at_ms, old, new)
