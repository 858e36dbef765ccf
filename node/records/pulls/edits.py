"""The changes that people make to a pull request, as pure functions. They raise ``EditRefused``."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

import msgspec
from msgspec.structs import replace

from node.common.ports.errors import EditRefused
from node.records.pulls.errors import AlreadyWritten, PullAbsent
from node.records.pulls.records import (
    BODY_LENGTH_MAX,
    COMMENTS_BYTES_MAX,
    COMMENTS_MAX,
    IDS_PER_REQUEST,
    NUMBER_MAX,
    RECEIPTS_MAX,
    REVIEWS_MAX,
    TITLE_LENGTH_MAX,
    VERDICTS_RESERVED,
    Comment,
    CommentEntry,
    Counter,
    Pull,
    Receipt,
    Resolution,
    Review,
)


@dataclass(slots=True)
class Edited:
    """A pull request's next record, and the comments that it adds or replaces."""

    pull: Pull
    comments: list[Comment] = field(default_factory=list)
    is_decline: bool = False
    """Whether the writer declines to repeat an outdated verdict."""

    def change(self, **fields: object) -> None:
        self.pull = replace(self.pull, **fields)

    def new_id(self, *, is_exempt: bool = False) -> int:
        """The last IDs are kept for dismissals, which are exempt."""
        reserved = 0 if is_exempt else REVIEWS_MAX
        if self.pull.last_id + 1 >= IDS_PER_REQUEST - reserved:
            raise EditRefused("this pull request has used all of its IDs: open a new one")
        self.change(last_id=self.pull.last_id + 1)
        return self.pull.number * IDS_PER_REQUEST + self.pull.last_id

    def put(self, comment: Comment, *, is_exempt: bool = False) -> None:
        """Adds or replaces a comment. One that is exempt may exceed the pull request's limits."""
        check_body(comment.body)
        entry = CommentEntry(comment.id, comment.kind, len(msgspec.json.encode(comment)))
        before = {each.id: each for each in self.pull.comments}
        after = tuple((before | {entry.id: entry}).values())
        grows = entry.id not in before or entry.size_bytes > before[entry.id].size_bytes
        size_bytes = sum(each.size_bytes for each in after)
        is_full = len(after) > COMMENTS_MAX or size_bytes > COMMENTS_BYTES_MAX
        if grows and is_full and not is_exempt:
            raise EditRefused(
                f"a pull request can have {COMMENTS_MAX:,} comments, with "
                f"{COMMENTS_BYTES_MAX >> 20} MiB in all: "
                "delete some, or send a verdict without a text"
            )
        self.change(comments=after)
        self.comments.append(comment)

    def rewrite(self, comment: Comment) -> None:
        """Replaces a text at its author's wish."""
        self.put(comment)
        self._keep_from_import(comment.id)

    def remove(self, identifier: int) -> None:
        self.change(comments=tuple(each for each in self.pull.comments if each.id != identifier))
        self._keep_from_import(identifier)

    def _keep_from_import(self, identifier: int) -> None:
        imported = self.pull.imported
        if imported and any(each.id == identifier for each in imported.copies):
            edited = tuple(sorted({*imported.edited, identifier}))
            self.change(imported=replace(imported, edited=edited))

    def add_review(self, review: Review) -> None:
        reserved = VERDICTS_RESERVED if review.verdict == "commented" else 0
        if len(self.pull.reviews) >= REVIEWS_MAX - reserved:
            raise EditRefused(
                f"a pull request can have {REVIEWS_MAX} reviews, of which the last "
                f"{VERDICTS_RESERVED} must be verdicts: open a new pull request"
            )
        self.change(reviews=(*self.pull.reviews, review))

    def replace_review(self, review: Review) -> None:
        reviews = (review if each.id == review.id else each for each in self.pull.reviews)
        self.change(reviews=tuple(reviews))

    def set_resolution(self, thread: int, resolution: Resolution | None) -> None:
        others = tuple(each for each in self.pull.resolutions if each.thread != thread)
        self.change(resolutions=(*others, resolution) if resolution else others)

    def add_receipt(self, key: str, before: Pull | None) -> Receipt:
        last_id = before.last_id if before else 0
        first_new = last_id + 1 if self.pull.last_id > last_id else 0
        receipt = Receipt(key, self.pull.number * IDS_PER_REQUEST + first_new)
        self.change(receipts=(*self.pull.receipts, receipt)[-RECEIPTS_MAX:])
        return receipt


def with_next_number(counter: Counter) -> Counter:
    if counter.last >= NUMBER_MAX:
        raise EditRefused(f"a pull request's number can be at most {NUMBER_MAX:,}")
    return replace(counter, last=counter.last + 1, revision=counter.revision + 1)


def with_base(pull: Pull, base: str) -> Pull:
    """What the former base has brought into the branch is now a part of the change. So whoever had
    it merged in counts as a pusher."""
    if base == pull.base:
        return pull
    pushers = joined(pull.pushers, pull.updaters)
    return replace(pull, base=base, pushers=pushers, updaters=(), is_base_unconfirmed=True)


def joined(*groups: Iterable[str]) -> tuple[str, ...]:
    return tuple(dict.fromkeys(name for group in groups for name in group))


def review_of(reviews: Sequence[Review], identifier: int) -> Review:
    for review in reviews:
        if review.id == identifier:
            return review
    raise PullAbsent(f"there is no review {identifier}")


def checked_title(title: str) -> str:
    """A title becomes the subject of a commit, so it must be one line."""
    title = title.strip()
    if not 0 < len(title) <= TITLE_LENGTH_MAX:
        raise EditRefused(
            f"the title must have 1 to {TITLE_LENGTH_MAX} characters", invalid("title")
        )
    if any(character < " " or "\x7f" <= character <= "\x9f" for character in title):
        raise EditRefused("the title must be one line without control characters", invalid("title"))
    return title


def check_body(body: str | None) -> None:
    if len(body or "") > BODY_LENGTH_MAX:
        raise EditRefused(f"a text can have {BODY_LENGTH_MAX:,} characters", invalid("body"))


def check_unwritten(pull: Pull, key: str | None) -> None:
    """Raises ``AlreadyWritten``."""
    for receipt in pull.receipts:
        if receipt.key == key:
            raise AlreadyWritten(receipt)


def check_open(pull: Pull, action: str) -> None:
    if not pull.is_open:
        raise EditRefused(f"#{pull.number} is {pull.state}, so {action}")


def invalid(name: str) -> dict[str, str]:
    """Returns GitHub's error code for a field."""
    return {"resource": "PullRequest", "field": name, "code": "invalid"}


def custom(message: str) -> EditRefused:
    """Returns a refusal whose words GitHub's clients look for among its errors."""
    return EditRefused(message, {"resource": "PullRequest", "code": "custom", "message": message})
