"""The body of a pull request's event, in each format.

The state and the commits are those of the event's time. Texts are always the present ones, so a
text that was replaced or deleted is never sent afterwards.
"""

from collections.abc import Set
from typing import NamedTuple, Protocol

import msgspec
from msgspec.structs import replace

from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.register import Register
from node.records.access.hooks.hooks import Format
from node.records.pulls.records import Comment, Pull, Summary
from node.service.delivery import slack
from node.service.delivery.request_events import Pushed, RequestEvent
from node.service.github import pull_events
from node.service.github.pull_events import Subject
from node.service.github.pulls import PullShapes
from node.service.github.values import Json


class Present(NamedTuple):
    pull: Pull
    text: Comment | None
    """The event's comment, or the text of its review, unless there is none now."""


class PullRecords(Protocol):
    """What webhooks need from ``service/pulls``, a higher layer. Methods raise ``NodeError``."""

    async def open_on(self, register: Register, heads: Set[str]) -> list[Summary]:
        """Returns the open pull requests of these branches."""

    async def base_of(self, register: Register, base: str) -> str:
        """Returns the branch that has taken a deleted base's place, or else ``base``."""

    async def present(self, register: Register, number: int, identifier: int) -> Present: ...


def body(
    format_: Format | None,
    identifier: str,
    shapes: PullShapes,
    event: RequestEvent,
    present: Present,
) -> bytes | None:
    """Returns ``None`` for a comment that was deleted since. Its deletion is a later event."""
    subject = _subject(event, present)
    if subject is None:
        return None
    match format_:
        case "github":
            return msgspec.json.encode(pull_events.payload(shapes, subject))
        case "slack":
            return slack.message(slack.request_line(shapes, subject))
        case _:
            kind = f"{event.act.event}.{event.act.action}"
            data = _data(identifier, shapes, subject, event)
            return msgspec.json.encode({"type": kind, "data": data})


def _subject(event: RequestEvent, present: Present) -> Subject | None:
    act = event.act
    review = next((each for each in present.pull.all_reviews if each.id == act.id), None)
    if review and act.action == "submitted":
        review = replace(review, dismissal=None)
    if act.id and act.action != "deleted" and not (review or present.text):
        return None

    cause = event.cause
    before = ""
    former_base = None
    departure = None
    if isinstance(cause, Pushed):
        before = ObjectFormat.of(cause.new).spelled(cause.old)
    elif act.action == "synchronize":
        before = cause.former_release or ""
    elif act.action == "edited":
        former_base = cause.former_base
    elif act.action in ("dequeued", "auto_merge_disabled"):
        departure = cause.departure
    return Subject(
        act=act,
        pull=_at_the_time(event, present.pull),
        by=event.by,
        review=review,
        text=present.text,
        before=before,
        former_base=former_base,
        departure=departure,
    )


def _at_the_time(event: RequestEvent, pull: Pull) -> Pull:
    cause = event.cause
    intent = pull.intent if pull.intent and pull.intent.asked_ms <= event.at_ms else None
    pull = replace(pull, base=cause.base, updated_ms=event.at_ms, intent=intent)
    if isinstance(cause, Pushed):
        return replace(pull, state="open", evidence=None, head_oid=cause.new)
    is_closing = event.act.action == "closed"
    return replace(
        pull,
        state=cause.state,
        draft=cause.draft,
        head=cause.head,
        head_oid=cause.head_oid,
        base_oid=cause.base_oid,
        closed_ms=event.at_ms if is_closing else min(pull.closed_ms or event.at_ms, event.at_ms),
        evidence=pull.evidence if cause.state == "merged" else None,
    )


def _data(identifier: str, shapes: PullShapes, subject: Subject, event: RequestEvent) -> Json:
    act = subject.act
    pull = subject.pull
    text = subject.text
    data: Json = {
        "repository": shapes.repository["full_name"],
        "id": identifier,
        "version": event.version,
        "by": subject.by,
        "pull_request": {
            "number": pull.number,
            "url": shapes.page(pull),
            "author": pull.author,
            "title": pull.title,
            "body": pull.body or "",
            "state": pull.state,
            "draft": pull.draft,
            "head": str(pull.head),
            "base": pull.base,
            "head_commit": pull.head_oid,
            "merge_commit": pull.landed if pull.state == "merged" else None,
        },
    }
    if pull.proposal:
        data["pull_request"]["proposal"] = True
    if subject.review:
        data["review"] = {
            "id": act.id,
            "author": subject.review.author,
            "verdict": subject.review.verdict,
            "commit": subject.review.head,
            "body": text.body if text else "",
        }
    elif text:
        place: dict[str, object] = {"path": text.anchor.path} if text.anchor else {}
        if text.anchor and not text.anchor.is_whole_file:
            place["line"] = text.anchor.line
        data["comment"] = {"id": act.id, "author": text.author, "body": text.body, **place}
    elif act.id:
        data["comment"] = {"id": act.id, "author": act.login, "body": ""}
    elif act.login:
        data["reviewer"] = act.login
    elif subject.before:
        data["before"] = subject.before
    elif subject.departure:
        data["reason"] = subject.departure.cause
    return data
