"""Puts together what was said in a pull request, from its reviews, their comments and its timeline.

Gitea stores no threads. A reply is filed under the review of the comment that it answers, and the
page shows all comments on one line together.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import datetime

import msgspec

from node.cli.importing.pulls.gitea.answers import Event, LineComment, Push, Review, User, person
from node.cli.importing.pulls.model import (
    Lines,
    Person,
    SourceComment,
    SourceDismissal,
    SourceReview,
    ms_of,
)
from node.records.pulls.records import Verdict

VERDICTS: Mapping[str, Verdict] = {
    "APPROVED": "approved",
    "REQUEST_CHANGES": "changes_requested",
    "COMMENT": "commented",
}

AuthorOf = Callable[[User | None, datetime], Person]
"""Tells who has written what Gitea lists under this account and time."""


def verdict_of(review: Review) -> Verdict | None:
    """Returns ``None`` for a request for a review, and for a review that was not sent. Gitea's
    migration marks requests for changes as pending, and shows them to everybody."""
    if review.state == "PENDING" and review.body and not review.commit_id:
        return "commented"
    return VERDICTS.get(review.state)


class Discussion:
    def __init__(
        self,
        reviews: Sequence[Review],
        line_comments: Mapping[int, Sequence[LineComment]],
        events: Sequence[Event],
        author_of: AuthorOf,
    ) -> None:
        """``line_comments`` has those of each review that was sent, by the review's ID."""
        self._reviews = {each.id: each for each in reviews}
        self._line_comments = line_comments
        self._events = sorted(events, key=lambda each: each.id)
        self._author_of = author_of
        self._sendings = {each.review_id: each for each in self._of_type("review")}

    def reviews(self) -> Iterator[SourceReview]:
        for review in self._reviews.values():
            if verdict := verdict_of(review):
                sending = self._sendings.get(review.id)
                yield SourceReview(
                    id=review.id,
                    author=self._author_of(review.user, review.submitted_at),
                    verdict=verdict,
                    body=sending.body if sending else review.body,
                    head=review.commit_id,
                    at_ms=ms_of(self._sent_at(review)),
                    dismissal=self._dismissal(review),
                )

    def comments(self) -> list[SourceComment]:
        return sorted((*self._conversation(), *self._threads()), key=lambda each: each.id)

    def request_count(self) -> int:
        """Gitea may still list a request that its reviewer has answered. A team's has no user."""
        reviews = self._reviews.values()
        answers = [each for each in reviews if each.user and verdict_of(each)]
        return sum(
            not any(each.user == request.user and each.id > request.id for each in answers)
            for request in reviews
            if request.state == "REQUEST_REVIEW"
        )

    def merger(self) -> Person | None:
        return next((person(each.user) for each in self._of_type("merge_pull")), None)

    def pushers(self) -> list[Person]:
        return list(dict.fromkeys(person(each.user) for each in self._of_type("pull_push")))

    def _conversation(self) -> Iterator[SourceComment]:
        for each in self._of_type("comment"):
            yield SourceComment(
                id=each.id,
                author=self._author_of(each.user, each.created_at),
                body=each.body,
                created_ms=ms_of(each.created_at),
                updated_ms=ms_of(each.updated_at),
            )

    def _threads(self) -> Iterator[SourceComment]:
        pairs = [
            (comment, self._reviews[review])
            for review, comments in self._line_comments.items()
            for comment in comments
        ]
        firsts: dict[tuple[object, ...], int] = {}
        for comment, review in sorted(pairs, key=lambda pair: (pair[0].created_at, pair[0].id)):
            line = comment.path, comment.position, comment.original_position
            # A later review continues a thread only while the line is still the same.
            keys = (*line, review.id), (*line, comment.commit_id)
            first = next((firsts[key] for key in keys if key in firsts), comment.id)
            firsts |= {key: first for key in keys if key not in firsts}
            is_first = first == comment.id
            yield SourceComment(
                id=comment.id,
                author=self._author_of(comment.user, comment.created_at),
                body=comment.body,
                created_ms=ms_of(comment.created_at),
                updated_ms=ms_of(comment.updated_at),
                lines=self._lines(comment, review),
                review=review.id if self._was_sent_with(comment, review) else None,
                reply_to=None if is_first else first,
                resolved_by=person(comment.resolver) if is_first and comment.resolver else None,
            )

    def _lines(self, comment: LineComment, review: Review) -> Lines:
        return Lines(
            path=comment.path,
            side="LEFT" if comment.original_position else "RIGHT",
            line=comment.original_position or comment.position,
            head=self._head_seen(comment, review),
            hunk=comment.diff_hunk,
        )

    def _head_seen(self, comment: LineComment, review: Review) -> str:
        """A review names the head at which it was sent. A push may have come while it was
        pending."""
        sending = self._sendings.get(review.id)
        pushes = self._of_type("pull_push")
        earlier = [each for each in pushes if each.id < comment.id]
        if sending and earlier and any(comment.id < each.id < sending.id for each in pushes):
            with suppress(msgspec.DecodeError):
                if commits := msgspec.json.decode(earlier[-1].body, type=Push).commit_ids:
                    return commits[-1]
        return review.commit_id

    def _was_sent_with(self, comment: LineComment, review: Review) -> bool:
        sending = self._sendings.get(review.id)
        if sending and review.commit_id:
            return comment.id < sending.id
        return comment.user == review.user and comment.created_at <= self._sent_at(review)

    def _sent_at(self, review: Review) -> datetime:
        sending = self._sendings.get(review.id)
        return sending.created_at if sending else review.submitted_at

    def _dismissal(self, review: Review) -> SourceDismissal | None:
        """Only an event tells a dismissal from a verdict that its author has replaced."""
        events = [each for each in self._of_type("dismiss_review") if each.review_id == review.id]
        if not (review.dismissed and events):
            return None
        last = events[-1]
        return SourceDismissal(by=person(last.user), at_ms=ms_of(last.created_at), reason=last.body)

    def _of_type(self, kind: str) -> list[Event]:
        return [each for each in self._events if each.type == kind]
