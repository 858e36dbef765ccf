"""Checks that no acknowledged review is lost, that no merge passes an acknowledged veto, and that
a request is merged exactly if its base has moved, once.

Each request adds files of its own. So the files that a move of the base has changed, as stock git
lists them, tell whose merge it was, whatever the request's record says.
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import product
from math import ceil, inf
from typing import NamedTuple

from tests.longruns.nemesis.history import Outcome

APPROVE = "APPROVED"
VETO = "CHANGES_REQUESTED"
COMMENT = "COMMENTED"
REVIEWS = (APPROVE, VETO, COMMENT)
OPEN = "open"
MERGE = "merge"
PUSH = "push"
READ = "read"

DUE_PER_MINUTE = {
    "merged": 2.0,
    "merges stopped by a veto": 0.5,
    "races of a merge and a veto": 0.5,
    "races that the veto won": 0.1,
    "races that the merge won": 0.1,
    "races of two merges": 0.25,
    "races of a merge and a push": 0.25,
}
"""A run with fewer of these shows too little."""


@dataclass(frozen=True)
class Call:
    """What a client has asked about one request, and what it was told."""

    topic: str
    """The request's branch. The names of its files begin with this and a dot."""
    kind: str
    start: float
    end: float
    outcome: Outcome
    by: str = ""
    text: str = ""
    """The text of a review, which no other review has."""
    files: tuple[str, ...] = ()
    """The files that a reviewer has read."""
    told: int | str | bool | None = None
    """The request's number, the review's ID, the merge's commit, or whether a read saw a merge."""

    @property
    def is_acknowledged(self) -> bool:
        return self.outcome is Outcome.COMMITTED

    @property
    def is_refused(self) -> bool:
        return self.outcome is Outcome.REJECTED

    @property
    def may_have_written(self) -> bool:
        return self.outcome in (Outcome.COMMITTED, Outcome.UNKNOWN)

    @property
    def done_by(self) -> float:
        """A write with an unknown outcome may take effect at any later time."""
        return inf if self.outcome is Outcome.UNKNOWN else self.end


class Review(NamedTuple):
    id: int
    by: str
    kind: str
    text: str


class Request(NamedTuple):
    """A request as it is stored at the end."""

    number: int
    topic: str
    commit: str | None
    """The commit that it has landed, if it is merged."""
    reviews: Sequence[Review]


class Move(NamedTuple):
    """A move of the base branch in the repository's history."""

    commit: str
    files: tuple[str, ...]


@dataclass
class PullFindings:
    counts: Counter[str] = field(default_factory=Counter)
    bad: list[str] = field(default_factory=list)


def check_pulls(
    calls: Sequence[Call], requests: Sequence[Request], moves: Sequence[Move]
) -> PullFindings:
    found = PullFindings()
    calls_of = defaultdict[str, list[Call]](list)
    for call in calls:
        calls_of[call.topic].append(call)
    requests_of = defaultdict[str, list[Request]](list)
    for request in requests:
        requests_of[request.topic].append(request)
    moves_of = defaultdict[str, list[Move]](list)
    for move in moves:
        topics = {name.partition(".")[0] for name in move.files}
        if len(topics) == 1:
            moves_of[topics.pop()].append(move)
        else:
            found.bad.append(f"the move to {move.commit} is not the merge of one request")

    for topic in sorted({*calls_of, *requests_of, *moves_of}):
        flaws = _flaws(calls_of[topic], requests_of[topic], moves_of[topic])
        found.bad += [f"{topic}: {each}" for each in flaws]
        found.counts.update(_events(calls_of[topic], bool(moves_of[topic])))
    return found


def too_few(
    counts: Mapping[str, int], minutes: float, rates: Mapping[str, float] = DUE_PER_MINUTE
) -> list[str]:
    due = {what: ceil(rate * minutes) for what, rate in rates.items()}
    return [
        f"too few to show anything: {what}: {counts.get(what, 0)} of {number}"
        for what, number in due.items()
        if counts.get(what, 0) < number
    ]


def _flaws(
    calls: Sequence[Call], requests: Sequence[Request], moves: Sequence[Move]
) -> Iterator[str]:
    if len(requests) > 1:
        yield "the branch has several requests"
    request = requests[0] if requests else Request(0, "", None, ())
    if any(each.is_acknowledged and each.told != request.number for each in _of(calls, OPEN)):
        yield "an acknowledged request is lost"
    yield from _review_flaws(_of(calls, *REVIEWS), request.reviews)
    yield from _merge_flaws(calls, request, moves)
    yield from _read_flaws(calls, bool(moves))
    if moves or request.commit:
        yield from _veto_flaws(calls, request.reviews)
    texts = {each.text for each in request.reviews}
    approved = {each.files for each in _of(calls, APPROVE) if each.text in texts}
    if any(move.files not in approved for move in moves):
        yield "files have landed that nobody has approved"


def _review_flaws(sent: Sequence[Call], stored: Sequence[Review]) -> Iterator[str]:
    for call in sent:
        if call.is_acknowledged and (call.told, call.by, call.kind, call.text) not in stored:
            yield f"the acknowledged review '{call.text}' is lost"
    possible = {each.text for each in sent if each.may_have_written}
    for text, count in Counter(each.text for each in stored).items():
        if text not in possible:
            yield f"the review '{text}' is stored, but was refused or never sent"
        if count > 1:
            yield f"the review '{text}' is stored {count} times"


def _merge_flaws(calls: Sequence[Call], request: Request, moves: Sequence[Move]) -> Iterator[str]:
    merges = _of(calls, MERGE)
    acknowledged = [each.told for each in merges if each.is_acknowledged]
    commits = [move.commit for move in moves]
    if len(moves) > 1 or len(acknowledged) > 1:
        yield "the request was merged more than once"
    if request.commit and request.commit not in commits:
        yield f"the request is merged, but the base has not moved to {request.commit}"
    if moves and not request.commit:
        yield "the base has moved, but the request is not merged"
    if any(commit not in commits for commit in acknowledged):
        yield "an acknowledged merge is lost"
    if moves and not any(each.may_have_written for each in merges):
        yield "the base has moved, although every merge was refused"

    # Authors merge only after an acknowledged approval.
    has_obstacle = any(each.may_have_written for each in _of(calls, VETO, PUSH))
    if not moves and not has_obstacle and any(each.is_refused for each in merges):
        yield "an approved request could not be merged"


def _read_flaws(calls: Sequence[Call], has_moved: bool) -> Iterator[str]:
    """Some reads ask for the request, and others for its file on the base. All must agree."""
    seen_at = _seen_merged_at(calls)
    reads = [each for each in _of(calls, READ) if each.is_acknowledged]
    if any(not each.told and each.start > seen_at for each in reads):
        yield "a read has missed a merge that a client had seen before"
    if not has_moved and any(each.told for each in reads):
        yield "a read has shown a merge that never happened"


def _veto_flaws(calls: Sequence[Call], stored: Sequence[Review]) -> Iterator[str]:
    """A merged request takes no verdict, so every veto has come before the merge."""
    texts = {each.text for each in stored}
    merged_by = _seen_merged_at(calls)
    approvals = [
        each for each in _of(calls, APPROVE) if each.text in texts and each.start < merged_by
    ]
    passed = {
        veto.by
        for veto in _of(calls, VETO)
        if veto.is_acknowledged
        and not any(each.by == veto.by and each.done_by > veto.start for each in approvals)
    }
    latest = {each.by: each.kind for each in stored if each.kind != COMMENT}
    passed |= {by for by, kind in latest.items() if kind == VETO}
    for by in sorted(passed):
        yield f"the merge has passed a veto by {by}"


def _seen_merged_at(calls: Sequence[Call]) -> float:
    ends = (each.end for each in _of(calls, MERGE, READ) if each.is_acknowledged and each.told)
    return min(ends, default=inf)


def _events(calls: Sequence[Call], has_moved: bool) -> Iterator[str]:
    """Names what the run has exercised with one request."""
    merges = _of(calls, MERGE)
    vetoes = [each for each in _of(calls, VETO) if each.is_acknowledged]
    if has_moved:
        yield "merged"
    if has_moved and not any(each.is_acknowledged for each in merges):
        yield "merged without an answer"
    yield from ("merges of unknown outcome" for each in merges if each.outcome is Outcome.UNKNOWN)
    yield from ("acknowledged reviews" for each in _of(calls, *REVIEWS) if each.is_acknowledged)
    yield from ("acknowledged vetoes" for _ in vetoes)
    yield from ("reads" for each in _of(calls, READ) if each.is_acknowledged)

    was_approved_again = min(
        (each.start for each, veto in product(_of(calls, APPROVE), vetoes) if each.by == veto.by),
        default=inf,
    )
    if any(
        merge.is_refused and veto.end < merge.start and merge.end < was_approved_again
        for merge, veto in product(merges, vetoes)
    ):
        yield "merges stopped by a veto"
    for _, veto in _races(calls, VETO)[:1]:
        yield "races of a merge and a veto"
        yield "races that the veto won" if veto.is_acknowledged else "races that the merge won"
    if _races(calls, MERGE):
        yield "races of two merges"
    if _races(calls, PUSH):
        yield "races of a merge and a push"


def _races(calls: Sequence[Call], kind: str) -> list[tuple[Call, Call]]:
    """Returns the merges and the calls of this kind that were decided at the same time."""
    decided = [each for each in calls if each.is_acknowledged or each.is_refused]
    return [
        (merge, other)
        for merge, other in product(_of(decided, MERGE), _of(decided, kind))
        if merge is not other and merge.start < other.end and other.start < merge.end
    ]


def _of(calls: Sequence[Call], *kinds: str) -> list[Call]:
    return [each for each in calls if each.kind in kinds]
