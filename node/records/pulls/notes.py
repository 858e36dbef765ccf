"""What a write has done to a pull request. The note stays in the repository's history, from which
webhooks are sent.

History is kept for good, so a note has no text that somebody may want to remove. It names reviews
and comments by their IDs, and an event takes their texts from the present record. Earlier records
are never needed, so garbage collection cannot lose an event.

A push from an outpost has another kind of note, which names all who cannot approve its commits.
"""

from collections.abc import Iterator, Sequence
from typing import Literal

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from node.protocol.model.change import RefUpdate, Request
from node.protocol.model.ids import ZERO_OID, Oid
from node.protocol.model.names import IMPORTED_PUSH_KEY_PREFIX
from node.protocol.model.proposal_refs import UnstoredUpdate
from node.records.access.hooks.hook_events import RequestEventName
from node.records.pulls.edits import Edited
from node.records.pulls.records import Comment, Departure, Head, Pull, State, WithHead

ACTORS_MAX = 60
"""So many names of the greatest length fit into a note."""

Action = Literal[
    "opened",
    "reopened",
    "closed",
    "edited",
    "synchronize",
    "ready_for_review",
    "converted_to_draft",
    "review_requested",
    "review_request_removed",
    "submitted",
    "dismissed",
    "created",
    "deleted",
    "auto_merge_enabled",
    "auto_merge_disabled",
    "enqueued",
    "dequeued",
    "released",
]


class Act(Struct, frozen=True, array_like=True, omit_defaults=True):
    """One thing that was done, in the words of GitHub's events."""

    event: RequestEventName
    action: Action
    id: int = 0
    """The review or the comment."""
    login: str = ""
    """The requested reviewer, or the author of a deleted comment."""
    is_group: bool = False
    """Whether the requested reviewer is a group."""


class Note(Struct, WithHead, frozen=True, omit_defaults=True):
    """The acts of one write, in order, and how that write has left the pull request."""

    number: int
    acts: tuple[Act, ...]
    state: State
    head: Head
    base: str
    head_oid: Oid
    base_oid: Oid
    draft: bool = False
    former_base: tuple[str, Oid] | None = None
    """The name and the tip of the base that this write has replaced."""
    departure: Departure | None = None
    """It comes with ``dequeued`` and ``auto_merge_disabled``, and lacks the detail and the link.
    The record has those under the same ID."""
    giver: str = ""
    """Who has asked for the automatic merge that this write enables, enqueues or lands."""
    mentioned: tuple[str, ...] = ()
    """The accounts and groups that an edited text mentions now, and did not mention before."""
    is_decline: bool = False
    """Whether a reviewer has declined to review again. GitHub has no event for that, so such a note
    has no acts."""
    admins: tuple[str, ...] = ()
    """The admins for whom the request has begun to wait. Such a note has no acts either."""
    former_head: Oid | None = None
    """The commit from which this write has moved a proposal, or zeros at its opening."""
    former_release: Oid | None = None
    """With ``released``, the commit that was released for building before, if there was one."""

    @property
    def was_open(self) -> bool:
        """Whether the pull request was open before this write."""
        actions = {act.action for act in self.acts}
        if actions & {"opened", "reopened"}:
            return False
        return "closed" in actions or self.state == "open"


class _Combined(Struct, frozen=True):
    """The note of several pushes that an outpost has sent home as one."""

    actors: Sequence[str]


_DECODER = msgspec.json.Decoder(Note)
_COMBINED = '{"actors":'
_MOVED = '"former_head":'


def of(request: Request) -> Note | None:
    """Returns what the write has done to a pull request, if it has done anything."""
    if not request.note or request.note.startswith(_COMBINED):
        return None
    return _DECODER.decode(request.note)


def moves(request: Request) -> Sequence[RefUpdate]:
    """Returns the write's updates, with that of a proposal's computed ref. So a push to a proposal
    reads like a push to a branch."""
    note = of(request) if request.note and _MOVED in request.note else None
    if note is None or note.former_head is None:
        return request.updates
    return (UnstoredUpdate(note.head_ref, note.former_head, note.head_oid), *request.updates)


def actors_of(request: Request) -> Sequence[str]:
    """Returns the credentials whose pushes this write has."""
    if request.note and request.note.startswith(_COMBINED):
        return msgspec.json.decode(request.note, type=_Combined).actors
    return [request.actor]


def is_import(request: Request) -> bool:
    """Whether an admin has marked a push as an import's."""
    return (request.key or "").startswith(IMPORTED_PUSH_KEY_PREFIX)


def combining(actors: Sequence[str]) -> str:
    """Returns the note for a write that has the pushes of these credentials."""
    if len(actors) < 2:
        return ""
    return msgspec.json.encode(_Combined(actors[:ACTORS_MAX])).decode()


def encode(
    before: Pull | None, edited: Edited, removed: Sequence[Comment], mentioned: Sequence[str] = ()
) -> str:
    """Returns the note for a write, or an empty string if it has nothing to announce.
    ``removed`` has the comments and the texts of reviews that the write removes."""
    pull = edited.pull
    acts = [Act("pull_request", "opened"), *_of_requests(pull.reviewers, pull.reviewer_groups)]
    former_base = None
    former_release = None
    departure = None
    if before and pull.is_removed:
        acts = [Act("pull_request", "closed")] if before.is_open else []
    elif before:
        departure = _new_departure(before, pull)
        acts = [
            *(Act("pull_request", action) for action in _of_intent(before, pull, departure)),
            *(Act("pull_request", action) for action in _actions(before, pull)),
            *_of_reviewers(before, pull),
            *_of_reviews(before, pull),
            *_of_texts(before, edited.comments, removed),
        ]
        if before.base != pull.base:
            former_base = before.base, before.base_oid
        if _released(before) != _released(pull):
            former_release = _released(before)
    admins = [each for each in pull.told_admins if before and each not in before.told_admins]
    former_head = _former_head(before, pull)
    if not (acts or edited.is_decline or admins or former_head):
        return ""
    note = Note(
        number=pull.number,
        acts=tuple(acts),
        state=pull.state,
        head=pull.head,
        base=pull.base,
        head_oid=pull.head_oid,
        base_oid=pull.base_oid,
        draft=pull.draft,
        former_base=former_base,
        departure=departure,
        giver=_giver(pull, acts),
        mentioned=tuple(mentioned) if any(act.action == "edited" for act in acts) else (),
        is_decline=edited.is_decline and not acts,
        admins=tuple(admins),
        former_head=former_head,
        former_release=former_release,
    )
    return msgspec.json.encode(note).decode()


def _former_head(before: Pull | None, pull: Pull) -> Oid | None:
    former = before.head_oid if before else ZERO_OID
    return former if pull.proposal and former != pull.head_oid and not pull.is_removed else None


def _released(pull: Pull) -> Oid | None:
    return pull.proposal.released if pull.proposal else None


def _actions(before: Pull, pull: Pull) -> Iterator[Action]:
    if _released(pull) != _released(before):
        yield "released"
    if pull.is_open and not before.is_open:
        yield "reopened"
    if (pull.title, pull.body, pull.base) != (before.title, before.body, before.base):
        yield "edited"
    if pull.draft != before.draft:
        yield "converted_to_draft" if pull.draft else "ready_for_review"
    if before.is_open and not pull.is_open:
        yield "closed"


def _new_departure(before: Pull, pull: Pull) -> Departure | None:
    if pull.departures[-1:] == before.departures[-1:]:
        return None
    return replace(pull.departures[-1], detail="", url="")


def _of_intent(before: Pull, pull: Pull, departure: Departure | None) -> Iterator[Action]:
    if departure and departure.was_queued:
        yield "dequeued"
    if departure and departure.has_ended:
        yield "auto_merge_disabled"
    if pull.intent is None:
        return
    earlier = None if departure and departure.has_ended else before.intent
    if earlier is None:
        yield "auto_merge_enabled"
    if pull.intent.is_queued and not (earlier and earlier.is_queued):
        yield "enqueued"


def _giver(pull: Pull, acts: Sequence[Act]) -> str:
    actions = {act.action for act in acts}
    if pull.intent and actions & {"auto_merge_enabled", "enqueued"}:
        return pull.intent.giver
    return pull.evidence.asked_by if pull.evidence and "closed" in actions else ""


def _of_reviewers(before: Pull, pull: Pull) -> Iterator[Act]:
    """New reviewers are found by their place, as that write also updates the names of renamed
    accounts. A reviewer who answers leaves the list without an event."""
    yield from _of_requests(
        pull.reviewers[len(before.reviewers) :], pull.reviewer_groups[len(before.reviewer_groups) :]
    )
    if len(pull.reviews) == len(before.reviews):
        accounts = _removed(before.reviewers, pull.reviewers)
        groups = _removed(before.reviewer_groups, pull.reviewer_groups)
        yield from _of_requests(accounts, groups, "review_request_removed")


def _removed(before: Sequence[str], after: Sequence[str]) -> list[str]:
    return [name for name in before if name not in after] if len(after) < len(before) else []


def _of_requests(
    accounts: Sequence[str], groups: Sequence[str], action: Action = "review_requested"
) -> Iterator[Act]:
    yield from (Act("pull_request", action, login=name) for name in accounts)
    yield from (Act("pull_request", action, login=name, is_group=True) for name in groups)


def _of_reviews(before: Pull, pull: Pull) -> Iterator[Act]:
    for earlier, review in zip(before.reviews, pull.reviews, strict=False):
        if review.dismissal and not earlier.dismissal:
            yield Act("pull_request_review", "dismissed", review.id)
    for review in pull.reviews[len(before.reviews) :]:
        yield Act("pull_request_review", "submitted", review.id)


def _of_texts(
    before: Pull, written: Sequence[Comment], removed: Sequence[Comment]
) -> Iterator[Act]:
    known = {each.id for each in before.comments} | {each.id for each in before.all_reviews}
    for comment in (*written, *removed):
        if comment.kind == "review":
            if comment.id in known:
                yield Act("pull_request_review", "edited", comment.id)
        elif comment in removed:
            yield Act(_event_of(comment), "deleted", comment.id, comment.author)
        else:
            action: Action = "edited" if comment.id in known else "created"
            yield Act(_event_of(comment), action, comment.id)


def _event_of(comment: Comment) -> RequestEventName:
    return "pull_request_review_comment" if comment.kind == "line" else "issue_comment"
