"""The payloads of the events of pull requests, reviews and comments."""

from collections.abc import Mapping
from dataclasses import dataclass, replace

from node.protocol.model.ids import Oid
from node.records.pulls.commits import Moved
from node.records.pulls.intents import CAUSES
from node.records.pulls.notes import Act
from node.records.pulls.records import Anchor, Cause, Comment, Departure, Pull, Review
from node.service.github.pulls import PullShapes
from node.service.github.values import Json, timestamp

_REACTIONS = ("total_count", "+1", "-1", "confused", "eyes", "heart", "hooray", "laugh", "rocket")
_REMOVAL_REASONS: Mapping[Cause, str] = {
    "cancelled": "MANUAL",
    "closed": "MANUAL",
    "draft": "MANUAL",
    "base-changed": "MANUAL",
    "conflict": "MERGE_CONFLICT",
    "failed": "CI_FAILURE",
    "unbuilt": "CI_TIMEOUT",
    "timed-out": "CI_TIMEOUT",
    "rights": "BRANCH_PROTECTIONS",
    "unprotected": "BRANCH_PROTECTIONS",
    "unmet": "BRANCH_PROTECTIONS",
    "refused": "BRANCH_PROTECTIONS",
}
"""GitHub's words for why an entry has left a merge queue."""


@dataclass(frozen=True, slots=True)
class Subject:
    """What an event is about."""

    act: Act
    pull: Pull
    by: str
    review: Review | None
    text: Comment | None
    """The comment, or the review's text. A deleted comment is ``None``."""
    before: str
    """For ``synchronize``, the former head."""
    former_base: tuple[str, Oid] | None
    departure: Departure | None = None
    """It comes with ``dequeued`` and ``auto_merge_disabled``."""


def payload(shapes: PullShapes, subject: Subject) -> Json:
    """``changes`` never has the former text, which its author may have wanted to remove."""
    shapes = with_usual_repository(shapes)
    act = subject.act
    pull = subject.pull
    shown: Json = {"action": act.action}
    if act.action == "edited":
        shown["changes"] = {}
    match act.event:
        case "pull_request":
            shown |= _of_request(shapes, subject)
        case "pull_request_review":
            shown["review"] = _review(shapes, subject)
            shown["pull_request"] = shapes.summary(pull)
        case "pull_request_review_comment":
            shown["comment"] = _line_comment(shapes, subject)
            shown["pull_request"] = shapes.summary(pull)
        case "issue_comment":
            comment = shapes.conversation_comment(pull, subject.text or _deleted(subject))
            shown["comment"] = _without_reactions(comment) | {"performed_via_github_app": None}
            shown["issue"] = _without_reactions(shapes.issue(pull))
    return shown | {"repository": shapes.repository, "sender": shapes.user(subject.by)}


def with_usual_repository(shapes: PullShapes) -> PullShapes:
    """Converts the repository of a ``push`` event, which alone has numbers for its times."""
    shown = shapes.repository
    times = {name: timestamp(shown[name]) for name in ("created_at", "pushed_at")}
    return replace(shapes, repository=shown | times | {"url": shapes.api_url, "disabled": False})


def _of_request(shapes: PullShapes, subject: Subject) -> Json:
    pull = subject.pull
    shown: Json = {"number": pull.number, "pull_request": shapes.full(pull, pull.size)}
    if subject.before:
        shown |= {"before": subject.before, "after": pull.head_oid}
    if subject.act.is_group:
        shown["requested_team"] = next(iter(shapes.teams([subject.act.login])), None)
    elif subject.act.login:
        shown["requested_reviewer"] = shapes.user(subject.act.login)
    if subject.former_base:
        name, oid = subject.former_base
        shown["changes"] = {"base": {"ref": {"from": name}, "sha": {"from": oid}}}
    if subject.departure and subject.act.action == "dequeued":
        shown["reason"] = _REMOVAL_REASONS.get(subject.departure.cause, "UNKNOWN_REMOVAL_REASON")
    elif subject.departure:
        shown["reason"] = CAUSES[subject.departure.cause]
    return shown


def _review(shapes: PullShapes, subject: Subject) -> Json:
    """Unlike the REST API, events spell the state in lower case."""
    assert subject.review is not None, "a review is never deleted"
    body = subject.text.body if subject.text else ""
    shown = shapes.review(subject.pull, subject.review, body)
    return shown | {"state": shown["state"].lower(), "body": body or None}


def _line_comment(shapes: PullShapes, subject: Subject) -> Json:
    """Lines are not followed through pushes here, so only a comment on the head has a ``line``."""
    pull = subject.pull
    nowhere = Anchor("", "RIGHT", 1, pull.head_oid, pull.base_oid, "")
    comment = subject.text or _deleted(subject, nowhere)
    anchor = comment.anchor or nowhere
    moved = None
    if subject.text and anchor.head == pull.head_oid:
        moved = Moved(anchor.line, anchor.start_line, anchor.position)
    return _without_reactions(shapes.line_comment(pull, comment, moved))


def _deleted(subject: Subject, anchor: Anchor | None = None) -> Comment:
    """Only the ID and the author of a deleted comment are known."""
    at_ms = subject.pull.updated_ms
    return Comment(subject.act.id, subject.act.login, "", at_ms, at_ms, anchor=anchor)


def _without_reactions(shown: Json) -> Json:
    reactions = {"url": f"{shown['url']}/reactions", **dict.fromkeys(_REACTIONS, 0)}
    return shown | {"reactions": reactions}
