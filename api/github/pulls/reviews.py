"""Lists, sends and dismisses the reviews of a pull request."""

from typing import Annotated, Literal

from msgspec import Meta, Raw, Struct
from starlette.responses import Response

from api.github.pulls import comments, shapes
from api.github.pulls.calls import Body, Text, commit_in, number_in, stored_pull, written
from api.github.pulls.comments import OnLine
from api.github.request import ApiRequest
from api.problems import problem
from node.records.pulls.edits import review_of
from node.records.pulls.records import Review, Verdict
from node.service.github.values import Json
from node.service.pulls.reviews import LINE_COMMENTS_MAX, NewReview
from node.service.pulls.store import StoredPull

_VERDICTS: dict[str, Verdict] = {
    "APPROVE": "approved",
    "REQUEST_CHANGES": "changes_requested",
    "COMMENT": "commented",
}
_NO_DRAFTS = (
    "Validation Failed: A review cannot be pending. Send the event APPROVE, "
    "REQUEST_CHANGES or COMMENT together with the comments."
)


class _NewReview(Body):
    event: Literal["APPROVE", "REQUEST_CHANGES", "COMMENT", "PENDING", ""] | None = None
    body: str | None = None
    commit_id: str | None = None
    comments: tuple[OnLine, ...] | None = None


class _Undecoded(Struct):
    """Lets a review's comments be counted before they are decoded, which costs far more."""

    comments: Annotated[list[Raw], Meta(max_length=LINE_COMMENTS_MAX)] | None = None


class _Dismissal(Body):
    message: str
    event: Literal["DISMISS"] = "DISMISS"


async def index(req: ApiRequest) -> Response:
    stored = await stored_pull(req)
    return req.answer(await _shown(req, stored, list(req.page_of(stored.pull.all_reviews))))


async def show(req: ApiRequest) -> Response:
    stored = await stored_pull(req)
    review = review_of(stored.pull.all_reviews, number_in(req, "review"))
    (shown,) = await _shown(req, stored, [review])
    return req.answer(shown)


async def _shown(req: ApiRequest, stored: StoredPull, reviews: list[Review]) -> list[Json]:
    store = req.service.pulls.reader.store
    texts = await store.comments(req.register, stored, {each.id for each in reviews})
    bodies = {each.id: each.body for each in texts}
    shape = shapes.of(req)
    return [shape.review(stored.pull, each, bodies.get(each.id, "")) for each in reviews]


async def comments_of(req: ApiRequest) -> Response:
    stored = await stored_pull(req)
    review = review_of(stored.pull.all_reviews, number_in(req, "review"))
    found = [
        each for each in await comments.all_of(req, stored, "line") if each.review == review.id
    ]
    return req.answer(await comments.shown(req, stored.pull, req.page_of(found)))


async def create(req: ApiRequest) -> Response:
    req.decode_body(_Undecoded)
    asked = req.decode_body(_NewReview)
    if asked.event not in _VERDICTS:
        raise problem("invalid-request", _NO_DRAFTS)
    new = NewReview(
        verdict=_VERDICTS[asked.event],
        body=asked.body or "",
        head=commit_in(asked.commit_id),
        comments=[each.line_comment() for each in asked.comments or ()],
    )
    reviews = req.service.pulls.reviews
    done = await written(req, lambda by: reviews.review(by, number_in(req), new))
    return req.answer(shapes.of(req).review(*done))


async def update(req: ApiRequest) -> Response:
    body = req.decode_body(Text).body
    ids = number_in(req), number_in(req, "review")
    done = await written(req, lambda by: req.service.pulls.reviews.set_text(by, *ids, body))
    return req.answer(shapes.of(req).review(*done))


async def dismiss(req: ApiRequest) -> Response:
    reason = req.decode_body(_Dismissal).message
    ids = number_in(req), number_in(req, "review")
    done = await written(req, lambda by: req.service.pulls.reviews.dismiss(by, *ids, reason))
    return req.answer(shapes.of(req).review(*done))
