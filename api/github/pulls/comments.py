"""The comments of a pull request: those in its conversation, and those on lines or files."""

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Annotated, Literal

from msgspec import Meta
from starlette.responses import Response

from api.github.pulls import shapes
from api.github.pulls.calls import Body, Text, commit_in, number_in, stored_pull, written
from api.github.request import ApiRequest
from api.problems import problem
from api.shared.pulls import commits_of
from node.common.ports.errors import EditRefused
from node.records.pulls.commits import Moved, Place
from node.records.pulls.errors import PullAbsent
from node.records.pulls.records import Comment, Pull, Side, number_of_id
from node.service.github.values import Json
from node.service.pulls.reviews import Commented, Kind, LineComment
from node.service.pulls.store import StoredPull

_Number = Annotated[int, Meta(ge=1, le=2**31)]
_NO_PLACE = "Validation Failed: name the path, and either a line or the subject_type file."


class OnLine(Body):
    body: str
    path: Annotated[str, Meta(max_length=4096)] | None = None
    line: _Number | None = None
    side: Side = "RIGHT"
    start_line: _Number | None = None
    start_side: Side | None = None
    position: _Number | None = None
    subject_type: Literal["line", "file"] = "line"

    def line_comment(self) -> LineComment:
        if self.path and self.subject_type == "file":
            return LineComment(Place(self.path, self.side), self.body)
        if not self.path or not (self.line or self.position):
            raise problem("invalid-request", _NO_PLACE)
        if self.start_side not in (None, self.side):
            raise problem("invalid-request", "Validation Failed: the lines must be on one side.")
        start_line = None if self.start_line == self.line else self.start_line
        place = Place(self.path, self.side, self.line, start_line, self.position)
        return LineComment(place, self.body)


class _NewOnLine(OnLine):
    commit_id: str | None = None
    in_reply_to: int | None = None


async def index(kind: Kind, req: ApiRequest) -> Response:
    stored = await stored_pull(req)
    found = await all_of(req, stored, kind)
    if since := req.query("since"):
        since_ms = _ms_of(since)
        found = [each for each in found if each.updated_ms >= since_ms]
    if req.choice("sort", "created", "updated") == "updated":
        found.sort(key=lambda each: each.updated_ms)
    if req.choice("direction", "asc", "desc") == "desc":
        found.reverse()
    return req.answer(await shown(req, stored.pull, req.page_of(found)))


def _ms_of(text: str) -> int:
    try:
        time = datetime.fromisoformat(text)
        return int(time.replace(tzinfo=time.tzinfo or UTC).timestamp() * 1000)
    except (ValueError, OverflowError) as error:
        advice = "Invalid since: must be a time such as 2027-01-31T12:00:00Z."
        raise problem("invalid-request", advice) from error


async def all_of(req: ApiRequest, stored: StoredPull, kind: Kind) -> list[Comment]:
    ids = {each.id for each in stored.pull.comments if each.kind == kind}
    return await req.service.pulls.reader.store.comments(req.register, stored, ids)


async def shown(req: ApiRequest, pull: Pull, comments: Sequence[Comment]) -> list[Json]:
    """Describes comments of one kind."""
    shape = shapes.of(req)
    comments = await req.service.published.readable(req.register, req.by, comments)
    anchors = list(dict.fromkeys(each.anchor for each in comments if each.anchor))
    if not anchors:
        return [shape.conversation_comment(pull, each) for each in comments]
    moved: Sequence[Moved | None]
    try:
        moved = await commits_of(req).follow(req.register, pull.base_oid, pull.head_oid, anchors)
    except EditRefused:  # the request's commits are gone
        moved = [None] * len(anchors)
    places = dict(zip(anchors, moved, strict=True))
    return [shape.line_comment(pull, each, places[each.anchor]) for each in comments if each.anchor]


async def show(kind: Kind, req: ApiRequest) -> Response:
    identifier = number_in(req, "comment")
    reader = req.service.pulls.reader
    stored = await reader.get(req.register, number_of_id(identifier))
    for comment in await reader.store.comments(req.register, stored, [identifier]):
        if comment.kind == kind:
            return await _answer(req, Commented(stored.pull, comment))
    raise PullAbsent(f"there is no comment {identifier}")


async def create(req: ApiRequest) -> Response:
    body = req.decode_body(Text).body
    reviews = req.service.pulls.reviews
    done = await written(req, lambda by: reviews.comment(by, number_in(req), body))
    return await _answer(req, done, 201)


async def create_on_line(req: ApiRequest) -> Response:
    asked = req.decode_body(_NewOnLine)
    if asked.in_reply_to is not None:
        return await _reply(req, asked.in_reply_to, asked.body)
    head = commit_in(asked.commit_id)
    new = asked.line_comment()
    reviews = req.service.pulls.reviews
    done = await written(req, lambda by: reviews.comment_on_line(by, number_in(req), head, new))
    return await _answer(req, done, 201)


async def reply(req: ApiRequest) -> Response:
    return await _reply(req, number_in(req, "comment"), req.decode_body(Text).body)


async def _reply(req: ApiRequest, to: int, body: str) -> Response:
    reviews = req.service.pulls.reviews
    done = await written(req, lambda by: reviews.reply(by, number_in(req), to, body))
    return await _answer(req, done, 201)


async def update(kind: Kind, req: ApiRequest) -> Response:
    body = req.decode_body(Text).body
    identifier = number_in(req, "comment")
    reviews = req.service.pulls.reviews
    done = await written(req, lambda by: reviews.edit_comment(by, identifier, kind, body))
    return await _answer(req, done)


async def delete(kind: Kind, req: ApiRequest) -> Response:
    identifier = number_in(req, "comment")
    await written(req, lambda by: req.service.pulls.reviews.delete_comment(by, identifier, kind))
    return req.answer(None, 204)


async def _answer(req: ApiRequest, done: Commented, status: int = 200) -> Response:
    (comment,) = await shown(req, done.pull, [done.comment])
    if status == 201:
        req.headers["location"] = comment["url"]
    return req.answer(comment, status)
