"""Turns a host's pull request into the message that the cluster takes. A text that is too long for
one comment continues in further ones."""

from collections.abc import Iterator

from msgspec.structs import replace

from node.cli.importing.people.directory import Directory
from node.cli.importing.pulls.commits import Span
from node.cli.importing.pulls.model import Lines, Person, SourceComment, SourcePull, SourceReview
from node.records.pulls import source_pulls as sent
from node.records.pulls.records import BODY_LENGTH_MAX

TIME_MS_MIN = 1000


def translated(pull: SourcePull, span: Span, directory: Directory, version: str) -> sent.SourcePull:
    return sent.fitted(_continued(_Translation(pull, span, directory).pull(version)))


def _continued(pull: sent.SourcePull) -> sent.SourcePull:
    description = sent.SourceComment("description", pull.author, pull.body, pull.created_ms)
    comments = list(_continuations(description))
    for review in pull.reviews:
        key = f"review-{review.key}"
        text = sent.SourceComment(key, review.author, review.body, review.created_ms)
        comments += _continuations(text)
    for comment in pull.comments:
        comments += _beginning(comment), *_continuations(comment)
    reviews = tuple(map(_beginning, pull.reviews))
    return replace(_beginning(pull), reviews=reviews, comments=tuple(comments))


def _beginning[Text: (sent.SourcePull, sent.SourceReview, sent.SourceComment)](text: Text) -> Text:
    return replace(text, body=text.body[:BODY_LENGTH_MAX])


def _continuations(comment: sent.SourceComment) -> Iterator[sent.SourceComment]:
    thread = comment.reply_to or (comment.key if comment.lines else None)
    for at in range(BODY_LENGTH_MAX, len(comment.body), BODY_LENGTH_MAX):
        body = comment.body[at : at + BODY_LENGTH_MAX]
        yield replace(
            comment, key=f"{comment.key}+{at}", body=body, reply_to=thread, resolved_by=None
        )


class _Translation:
    def __init__(self, pull: SourcePull, span: Span, directory: Directory) -> None:
        self._pull = pull
        self._span = span
        self._directory = directory

    def pull(self, version: str) -> sent.SourcePull:
        pull = self._pull
        span = self._span
        reasons = filter(None, map(self._reason, pull.reviews))
        pushers = [each for each in pull.pushers if each != pull.author]
        return sent.SourcePull(
            number=pull.number,
            version=version,
            author=self._person(pull.author),
            title=pull.title,
            body=pull.body,
            state=pull.state,
            draft=pull.draft,
            base=pull.base,
            head=pull.branch or f"pull-{pull.number}",
            has_branch=bool(pull.branch) and not pull.is_from_fork,
            created_ms=self._time(pull.created_ms),
            updated_ms=self._time(pull.updated_ms),
            closed_ms=self._time(pull.closed_ms) if pull.closed_ms else None,
            head_commit=span.head,
            base_commit=span.base,
            fork=span.forks.get(span.head or ""),
            merge_commit=span.merge,
            merged_by=self._person(pull.merged_by) if pull.merged_by else None,
            pushers=tuple(map(self._person, pushers[: sent.PUSHERS_MAX])),
            reviews=tuple(map(self._review, pull.reviews)),
            comments=(*map(self._comment, pull.comments), *reasons),
        )

    def _review(self, review: SourceReview) -> sent.SourceReview:
        return sent.SourceReview(
            key=str(review.id),
            author=self._person(review.author),
            verdict=review.verdict,
            body=review.body,
            created_ms=self._time(review.at_ms),
            commit=review.head or None,
            is_dismissed=review.dismissal is not None,
        )

    def _reason(self, review: SourceReview) -> sent.SourceComment | None:
        """The reason for a dismissal arrives as a comment."""
        dismissal = review.dismissal
        if not (dismissal and dismissal.reason):
            return None
        return sent.SourceComment(
            key=f"dismissal-{review.id}",
            author=self._person(dismissal.by),
            body=dismissal.reason,
            created_ms=self._time(dismissal.at_ms),
        )

    def _comment(self, comment: SourceComment) -> sent.SourceComment:
        is_on_lines = comment.lines or comment.reply_to
        return sent.SourceComment(
            key=f"line-{comment.id}" if is_on_lines else str(comment.id),
            author=self._person(comment.author),
            body=comment.body,
            created_ms=self._time(comment.created_ms),
            updated_ms=self._time(comment.updated_ms),
            lines=self._lines(comment.lines) if comment.lines else None,
            review=str(comment.review) if comment.review else None,
            reply_to=f"line-{comment.reply_to}" if comment.reply_to else None,
            resolved_by=self._person(comment.resolved_by) if comment.resolved_by else None,
        )

    def _lines(self, lines: Lines) -> sent.SourceLines:
        return sent.SourceLines(
            path=lines.path,
            side=lines.side,
            line=lines.line,
            start_line=lines.start_line,
            commit=lines.head or None,
            fork=self._span.forks.get(lines.head),
            hunk=lines.hunk,
        )

    def _person(self, person: Person) -> sent.Person:
        return sent.Person(person.login, self._directory.account_of(person.id))

    def _time(self, time_ms: int) -> int:
        """A host may have stored no time."""
        return time_ms if time_ms >= TIME_MS_MIN else max(self._pull.created_ms, TIME_MS_MIN)
