"""Pull requests as a host describes them, and the interface by which it supplies them.

A host only translates its API. It maps no name, enforces no limit and runs no git. Times are in
milliseconds since 1970, on the source's clock. A commit that the host does not name is an empty
string.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Protocol

from msgspec import Struct

from node.records.pulls.records import Side, State, Verdict


class PullSource[Entry: Listed](Protocol):
    """The pull requests of one repository. Methods raise ``CommandError``."""

    read_at_once: int
    """How many pull requests one call of ``read`` may get."""
    readers: int
    """How many threads may call ``read`` at the same time."""

    def listing(self, since_ms: int) -> Iterator[Entry]:
        """Yields, page by page, every pull request that may have changed at or after that time.
        With 0, those are all. One may be repeated. One may be missed only if it changes meanwhile,
        because the caller then lists again."""

    def read(self, entries: Sequence[Entry]) -> Sequence[SourcePull | Unreadable]:
        """Returns each pull request with all that was said in it. It omits those that are gone."""


class Listed(Struct, frozen=True, kw_only=True):
    """An entry of a listing. A host's subclass may keep what ``read`` needs."""

    number: int
    updated_ms: int
    """The time of the latest change that ``listing`` goes by."""
    stamp: str
    """Changes whenever the pull request does, so that one with a known stamp is not read again.
    It is empty if the listing cannot tell."""


class Unreadable(Struct, frozen=True):
    number: int
    problem: str


class Person(Struct, frozen=True):
    login: str
    id: int | None = None
    """The ID of the account at the source. Without one, the name is never mapped to an account."""


GHOST = Person("ghost")
"""Stands for any deleted account."""


class Lines(Struct, frozen=True, kw_only=True):
    """What a comment was written on, as it was at that time."""

    path: str
    side: Side
    line: int
    """The last line, or ``WHOLE_FILE``."""
    start_line: int | None = None
    head: str
    """The head of the pull request whose diff the author saw."""
    hunk: str
    """The diff up to ``line``, beginning with its ``@@`` header."""


class SourceComment(Struct, frozen=True, kw_only=True):
    id: int
    """It is unique among the comments with ``lines``, and among those without."""
    author: Person
    body: str
    created_ms: int
    updated_ms: int
    lines: Lines | None = None
    review: int | None = None
    """The ID of the review with which a comment on lines was sent."""
    reply_to: int | None = None
    """The ID of the thread's first comment."""
    resolved_by: Person | None = None
    """Set on the first comment of a resolved thread."""


class SourceDismissal(Struct, frozen=True, kw_only=True):
    by: Person
    at_ms: int
    reason: str


class SourceReview(Struct, frozen=True, kw_only=True):
    """A review that was sent. Pending ones are private, and stay behind with their comments."""

    id: int
    author: Person
    verdict: Verdict
    """What the author said, even if it was dismissed later."""
    body: str
    head: str
    at_ms: int
    dismissal: SourceDismissal | None = None


class SourcePull(Struct, frozen=True, kw_only=True):
    number: int
    author: Person
    title: str
    body: str
    state: State
    draft: bool = False
    created_ms: int
    updated_ms: int
    closed_ms: int = 0
    base: str
    """The short name of the branch that it merges into."""
    branch: str
    """The short name of the head's branch, which may be gone. It is empty if there was none."""
    is_from_fork: bool = False
    """Whether ``branch`` is, or was, in another repository."""
    fork_path: str = ""
    """The owner and the name of that repository, if it still exists."""
    head_oid: str
    """What git finds at ``refs/pull/NUMBER/head`` takes precedence."""
    base_oid: str
    """A commit that the base had while the pull request was open, such as the merge base."""
    merge_commit: str = ""
    """The base's tip after the merge, whatever the method was."""
    merged_by: Person | None = None
    pushers: Sequence[Person] = ()
    """Who has pushed or written its commits. It may be empty after a merge."""
    reviews: Sequence[SourceReview] = ()
    comments: Sequence[SourceComment] = ()
    attachments: int | None = 0
    """How many uploaded files belong to its texts. ``None`` means as many as before."""
    review_requests: int = 0
    """How many people and teams an open one is waiting for."""

    @property
    def people(self) -> set[Person]:
        named = {self.author, self.merged_by, *self.pushers}
        named.update(each.author for each in self.reviews)
        named.update(each.author for each in self.comments)
        named.update(each.dismissal.by for each in self.reviews if each.dismissal)
        named.update(each.resolved_by for each in self.comments)
        return {each for each in named if each}

    @property
    def reviewed_heads(self) -> set[str]:
        heads = {each.head for each in self.reviews}
        heads.update(each.lines.head for each in self.comments if each.lines)
        return heads - {""}


def ms_of(time: datetime | None) -> int:
    return round(time.timestamp() * 1000) if time else 0
