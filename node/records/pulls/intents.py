"""The changes of an intent to merge, as pure functions.

    asked ──▶ waiting ──▶ queued ──▶ has a candidate ──▶ landed
                 ▲  │                      │
                 └──┼──────────────────────┤  a departure: it has changed, or lost a requirement
                    └──▶ ended ◀───────────┘  a departure that ends it

Where no rule wants the branch up to date, a waiting intent lands without a queue. An intent never
ends without landing, and an entry never leaves its queue, unless the record gets a departure.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from node.records.pulls.records import DEPARTURES_MAX, Cause, Departure, Intent, Pull, Slot, Wish

DETAIL_LENGTH_MAX = 1000

CAUSES: Mapping[Cause, str] = {
    "cancelled": "it was cancelled",
    "closed": "the pull request was closed",
    "draft": "the pull request became a draft",
    "base-changed": "the base was changed",
    "pushed": "the branch was changed",
    "rights": "whoever had asked for it may no longer merge",
    "restored": "the repository was restored or undeleted",
    "unprotected": "the base lost its protection",
    "unmet": "a requirement was no longer met",
    "conflict": "the branch conflicted with the base",
    "failed": "the candidate failed a required status",
    "unbuilt": "CI never reported on the candidate",
    "timed-out": "CI did not finish the candidate in time",
    "refused": "the merge was refused",
    "error": "the cluster could not compute or write the merge",
}
"""Each text completes "The automatic merge has ended, because". Guests may read these."""


class Why(NamedTuple):
    """The reason for a departure. Its fields are those of ``Departure``."""

    cause: Cause
    detail: str = ""
    url: str = ""
    by: str = ""


def ended(pull: Pull, why: Why, now_ms: int) -> Pull:
    assert pull.intent is not None
    departed = _departed(pull, why, now_ms, has_ended=True)
    return replace(departed, intent=None, last_wish=wish_of(pull.intent))


def wish_of(intent: Intent) -> Wish:
    return Wish(intent.method, intent.title, intent.message)


def dequeued(pull: Pull, why: Why, now_ms: int) -> Pull:
    assert pull.intent is not None
    waiting = replace(pull.intent, is_queued=False, candidate=None, conflicts_with=None)
    return replace(_departed(pull, why, now_ms, has_ended=False), intent=waiting)


def settled(pull: Pull, by: str, now_ms: int) -> Pull:
    """Removes an intent that the rest of the record no longer allows. Every write does this."""
    if pull.state == "merged":
        return replace(pull, intent=None, last_wish=None)
    cause = contradiction(pull)
    return ended(pull, Why(cause, by=by), now_ms) if cause else pull


def contradiction(pull: Pull) -> Cause | None:
    if pull.intent is None:
        return None
    if not pull.is_open:
        return "closed"
    if pull.draft:
        return "draft"
    return "base-changed" if pull.base != pull.intent.base else None


def last_ending(pull: Pull) -> Departure | None:
    """Returns how the latest automatic merge has ended, unless another has been asked for."""
    return pull.departures[-1] if pull.departures and pull.is_open and not pull.intent else None


def listed(slots: Sequence[Slot], pull: Pull, now_ms: int) -> tuple[Slot, ...]:
    """Returns a repository's list of intents after a write of this record."""
    wanted = slot_of(pull)
    kept = [
        each
        for each in slots
        if each.number != pull.number or replace(each, first_since_ms=0) == wanted
    ]
    if wanted and all(each.number != pull.number for each in kept):
        kept.append(wanted)

    firsts = {each.base: each for each in reversed(kept) if each.is_queued}
    return tuple(
        replace(each, first_since_ms=each.first_since_ms or now_ms)
        if firsts.get(each.base) == each
        else each
        for each in kept
    )


def slot_of(pull: Pull) -> Slot | None:
    return Slot(pull.number, pull.intent.base, pull.intent.is_queued) if pull.intent else None


def queue_of(slots: Sequence[Slot], base: str) -> list[Slot]:
    return [each for each in slots if each.is_queued and each.base == base]


def _departed(pull: Pull, why: Why, now_ms: int, *, has_ended: bool) -> Pull:
    intent = pull.intent
    assert intent is not None
    departure = Departure(
        id=pull.departures[-1].id + 1 if pull.departures else 1,
        giver=intent.giver,
        cause=why.cause,
        at_ms=now_ms,
        has_ended=has_ended,
        was_queued=intent.is_queued,
        by=why.by,
        detail=why.detail[:DETAIL_LENGTH_MAX],
        candidate=intent.candidate,
        url=why.url,
    )
    return replace(pull, departures=(*pull.departures, departure)[-DEPARTURES_MAX:])
