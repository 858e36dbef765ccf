"""Checks that the base only ever has commits that have passed, and that every acknowledged intent
lands once, or ends with a reason that is true.

Each request adds files of its own, so stock git tells whose landing a move of the base was. A
request that nobody has disturbed must land, whatever has failed around it.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from tests.longruns.nemesis.checks.pulls import Call, Move, PullFindings
from tests.longruns.nemesis.history import Outcome

ASK = "ask"
CANCEL = "cancel"
PUSH = "push"
OWNER_APPROVES = "owner approves"

OWNED = ".prod"
CLASHING = ".right"
"""A tree fails if it has a file with this suffix and ``LEFT``, which only the base has."""
LEFT = "left"
LATE = ".late"
"""Somebody other than the giver pushes such a file, and nobody approves it."""

DUE_PER_MINUTE = {
    "intents landed": 1.0,
    "intents landed with an owner": 0.2,
    "intents ended as failed": 0.2,
    "intents ended as cancelled": 0.1,
    "intents ended as pushed": 0.1,
    "candidates built on a failing one": 0.05,
}
"""A run with fewer of these shows too little."""


class Entry(NamedTuple):
    """A request as it is shown at the end."""

    topic: str
    files: tuple[str, ...]
    """The files of its first commit."""
    commit: str | None
    """The commit that it has landed, if it is merged."""
    has_intent: bool
    cause: str | None
    """Why its intent has ended."""


def fails(files: Collection[str]) -> bool:
    return LEFT in files and any(each.endswith(CLASHING) for each in files)


def check_queue(
    calls: Sequence[Call],
    entries: Sequence[Entry],
    moves: Sequence[Move],
    built: Mapping[str, Collection[str]],
) -> PullFindings:
    """``built`` has the files of each commit on which CI may have reported."""
    found = PullFindings()
    moves_of = defaultdict[str, list[Move]](list)
    for move in moves:
        topics = {name.partition(".")[0] for name in move.files}
        if move.commit not in built or fails(built[move.commit]):
            found.bad.append(f"the base has moved to {move.commit}, which has not passed")
        if len(topics) == 1:
            moves_of[topics.pop()].append(move)
        else:
            found.bad.append(f"the move to {move.commit} is not the landing of one request")

    for entry in entries:
        own = [each for each in calls if each.topic == entry.topic]
        flaws = _flaws(entry, own, moves_of.pop(entry.topic, []))
        found.bad += [f"{entry.topic}: {each}" for each in flaws]
        found.counts.update(_events(entry, own))
    found.bad += [f"{topic}: it has landed without a request" for topic in moves_of]
    return found


def _flaws(entry: Entry, calls: Sequence[Call], moves: Sequence[Move]) -> Iterator[str]:
    written = {each.kind for each in calls if each.may_have_written}
    if [move.commit for move in moves] != ([entry.commit] if entry.commit else []):
        yield f"its record says {entry.commit}, and the base has moved for it {len(moves)} times"
    if entry.has_intent:
        yield "its intent has neither landed nor ended"
    elif moves:
        yield from _landing_flaws(calls, written, moves[0])
    elif entry.cause:
        causes = {
            "failed": fails([LEFT, *entry.files]),
            "cancelled": CANCEL in written,
            "pushed": PUSH in written,
        }
        if not causes.get(entry.cause):
            yield f"its intent has ended as {entry.cause}, which is not true"
    elif any(each.kind == ASK and each.is_acknowledged for each in calls):
        yield "an acknowledged intent is gone without a reason"


def _landing_flaws(calls: Sequence[Call], written: Collection[str], move: Move) -> Iterator[str]:
    if ASK not in written:
        yield "it has landed without an intent"
    if any(name.endswith(OWNED) for name in move.files) and OWNER_APPROVES not in written:
        yield "it has landed without its owner"
    if any(name.endswith(LATE) for name in move.files):
        yield "it has landed with a file that nobody has approved"
    # An intent with an unknown outcome may arrive after the cancellation.
    is_doubtful = any(each.kind == ASK and each.outcome is Outcome.UNKNOWN for each in calls)
    if not is_doubtful and any(each.kind == CANCEL and each.is_acknowledged for each in calls):
        yield "it has landed after an acknowledged cancellation"


def _events(entry: Entry, calls: Sequence[Call]) -> Iterator[str]:
    if any(each.kind == ASK and each.is_acknowledged for each in calls):
        yield "intents acknowledged"
    if entry.commit:
        yield "intents landed"
        if any(name.endswith(OWNED) for name in entry.files):
            yield "intents landed with an owner"
    elif entry.cause:
        yield f"intents ended as {entry.cause}"
