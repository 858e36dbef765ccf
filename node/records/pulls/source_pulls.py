"""Pull requests as another host has them, and the messages with which an import sends them.

    GET  /pulls/imported?after=N    answers ``Versions``
    POST /pulls/imported            takes a ``Batch``, and answers ``Results``

The body of a POST is the batch as one line of JSON. A Git pack may follow, with the commits that
the batch names and that no branch or tag has. So no ref ever shows those commits to a hook, a
mirror or CI. A batch is one write, and repeating it changes nothing.
"""

import re
from typing import Annotated, Literal

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import replace

from node.records.pulls.records import (
    BODY_LENGTH_MAX,
    COMMENTS_BYTES_MAX,
    COMMENTS_MAX,
    NUMBER_MAX,
    REVIEWS_MAX,
    TITLE_LENGTH_MAX,
    VERDICTS_RESERVED,
    Side,
    State,
    Verdict,
)

BATCH_PULLS_MAX = 500
BATCH_BYTES_MAX = 8 * 1024**2
"""The limit on a batch's JSON. A pull request that is ``fitted`` stays below it."""
PUSHERS_MAX = 100
HUNK_LINES_MAX = 40
HUNK_LINE_LENGTH_MAX = 400
CUT = "…"
"""Ends a text that was too long."""

_HEADER = re.compile(r"@@ -([0-9]{1,10})(?:,[0-9]+)? \+([0-9]{1,10})(?:,[0-9]+)? @@")

Time = Annotated[int, Meta(ge=1000, lt=253_402_300_800_000)]
"""Milliseconds since 1970, before the year 10000."""
_Key = Annotated[str, Meta(min_length=1, max_length=100)]
_Name = Annotated[str, Meta(min_length=1, max_length=255)]
_Commit = Annotated[str, Meta(pattern=r"\A(?:[0-9a-f]{40}|[0-9a-f]{64})\Z")]
_Line = Annotated[int, Meta(ge=0, lt=2**31)]


class _Message(Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    pass


class Person(_Message, frozen=True):
    name: _Name
    """The name at the source."""
    account: _Name | None = None
    """The account here, if an admin has mapped the name to one."""


class SourceLines(_Message, frozen=True):
    """What a comment was written on."""

    path: Annotated[str, Meta(min_length=1, max_length=4096)]
    line: _Line
    """It is 0 for the whole file."""
    side: Side = "RIGHT"
    start_line: _Line | None = None
    commit: _Commit | None = None
    """The head whose diff has these lines. The default is the pull request's last head."""
    fork: _Commit | None = None
    """The left side of that diff. The default is the pull request's ``fork``."""
    hunk: str = ""
    """The diff from its header ``@@`` up to ``line``."""


class SourceComment(_Message, frozen=True):
    key: _Key
    """Tells it from the pull request's other comments, and never changes."""
    author: Person
    body: str
    created_ms: Time
    updated_ms: Time | None = None
    lines: SourceLines | None = None
    """A comment in the conversation has none, and a reply needs none."""
    review: _Key | None = None
    """The key of the review with which a comment on lines was sent."""
    reply_to: _Key | None = None
    """The key of an earlier comment of the same thread."""
    resolved_by: Person | None = None
    """It is given with a thread's first comment."""


class SourceReview(_Message, frozen=True):
    key: _Key
    """Tells it from the pull request's other reviews, and never changes."""
    author: Person
    verdict: Verdict
    created_ms: Time
    body: str = ""
    commit: _Commit | None = None
    is_dismissed: bool = False


class SourcePull(_Message, frozen=True):
    number: Annotated[int, Meta(ge=1, lt=NUMBER_MAX)]
    version: _Key
    """Any text that changes whenever the rest does. A version that is stored is not read again."""
    author: Person
    title: str
    state: State
    base: _Name
    head: _Name
    """The branch, which may be a fork's, or else the topic."""
    has_branch: bool
    """Whether ``head`` is or was a branch of this repository. If not, this becomes a proposal."""
    created_ms: Time
    updated_ms: Time
    body: str = ""
    draft: bool = False
    head_commit: _Commit | None = None
    """Any commit may be unknown, or be named although the source has lost it."""
    base_commit: _Commit | None = None
    """The tip of the base just before the merge. Otherwise it is any tip from which the diff begins
    at ``fork``. Blame credits a merge with all that ``merge_commit`` has and this one lacks."""
    fork: _Commit | None = None
    """The merge base of the two. The default is ``base_commit``."""
    merge_commit: _Commit | None = None
    """The tip of the base just after the merge."""
    merged_by: Person | None = None
    closed_ms: Time | None = None
    pushers: tuple[Person, ...] = ()
    """Who else has pushed or written the commits of an unmerged one. They cannot approve it."""
    reviews: tuple[SourceReview, ...] = ()
    comments: tuple[SourceComment, ...] = ()
    is_cut: bool = False
    """Whether ``fitted`` has shortened a text, or has left some out."""

    @property
    def commits(self) -> set[str]:
        """All that it names."""
        lines = [each.lines for each in self.comments if each.lines]
        named = {self.head_commit, self.base_commit, self.merge_commit}
        named.update(each.commit for each in self.reviews)
        named.update(each.commit for each in lines)
        return {each for each in named if each}

    @property
    def texts(self) -> list[SourceReview | SourceComment]:
        """The reviews and the comments, oldest first."""
        texts: list[SourceReview | SourceComment] = [*self.reviews, *self.comments]
        return sorted(texts, key=lambda each: each.created_ms)


class Batch(_Message, frozen=True):
    source: _Key
    """Identifies the source's repository, as ``import_source.source_digest`` does."""
    pulls: Annotated[tuple[SourcePull, ...], Meta(max_length=BATCH_PULLS_MAX)] = ()
    cursor: Annotated[int, Meta(ge=0, lt=2**53)] | None = None
    """How far the import has come with this batch. It is only stored."""


Flaw = Literal[
    "number-taken",
    "no-room",
    "invalid",
    "cut",
    "commits-lost",
    "base-lost",
    "made-proposal",
    "made-closed",
    "changed-here",
]


class Difference(Struct, frozen=True):
    """A way in which a pull request here differs from the source's."""

    kind: Flaw
    message: str
    """It names neither the repository nor the pull request."""


class Result(Struct, frozen=True):
    number: int
    outcome: Literal["created", "updated", "unchanged", "refused"]
    differences: tuple[Difference, ...] = ()
    """A refused pull request has one, which is the reason."""


class Results(Struct, frozen=True):
    results: tuple[Result, ...]


class Versions(Struct, frozen=True):
    """A page of the imported pull requests."""

    versions: dict[int, str]
    source: str = ""
    cursor: int = 0
    """These two are from the latest batch that had a cursor."""
    next: int | None = None
    """The value of ``after`` for the next page."""


def fitted(pull: SourcePull) -> SourcePull:
    """Shortens the texts to the limits, and leaves out the latest of too many reviews and comments.
    The rest is sorted by time."""
    room = _Room()
    title = room.shortened(_one_line(pull.title), TITLE_LENGTH_MAX)
    body = room.shortened(pull.body, BODY_LENGTH_MAX)
    kept = [each for each in map(room.admitted, pull.texts) if each]
    return replace(
        pull,
        title=title or f"Pull request {pull.number}",
        body=body,
        reviews=tuple(each for each in kept if isinstance(each, SourceReview)),
        comments=tuple(each for each in kept if isinstance(each, SourceComment)),
        is_cut=pull.is_cut or room.has_cut,
    )


class _Room:
    """What is left of the limits of one pull request."""

    def __init__(self) -> None:
        self.has_cut = False
        self._reviews = REVIEWS_MAX - VERDICTS_RESERVED
        self._texts = COMMENTS_MAX
        self._size_bytes = COMMENTS_BYTES_MAX

    def shortened(self, text: str, length_max: int) -> str:
        if len(text) <= length_max:
            return text
        self.has_cut = True
        return text[: length_max - len(CUT)] + CUT

    def admitted(self, text: SourceReview | SourceComment) -> SourceReview | SourceComment | None:
        """A review is worth keeping even without its text."""
        text = replace(text, body=self.shortened(text.body, BODY_LENGTH_MAX))
        if isinstance(text, SourceComment):
            if text.lines:
                text = replace(text, lines=replace(text.lines, hunk=_last_lines(text.lines.hunk)))
            return text if self._takes(text) else None
        if not self._reviews:
            self.has_cut = True
            return None
        self._reviews -= 1
        return text if not text.body or self._takes(text) else replace(text, body="")

    def _takes(self, text: SourceReview | SourceComment) -> bool:
        size_bytes = len(msgspec.json.encode(text))
        if not self._texts or size_bytes > self._size_bytes:
            self.has_cut = True
            return False
        self._texts -= 1
        self._size_bytes -= size_bytes
        return True


def _one_line(title: str) -> str:
    return "".join(
        " " if each < " " or "\x7f" <= each <= "\x9f" else each for each in title
    ).strip()


def _last_lines(hunk: str) -> str:
    """Keeps as much of a hunk as a native comment may, below a header that fits those lines."""
    header, *lines = hunk.removesuffix("\n").split("\n")
    found = _HEADER.match(header)
    rows = [line[:HUNK_LINE_LENGTH_MAX] or " " for line in lines if line[:1] in " +-"]
    if not (found and rows):
        return ""
    dropped = rows[:-HUNK_LINES_MAX]
    kept = rows[-HUNK_LINES_MAX:]
    old = f"{int(found[1]) + _count(dropped, ' -')},{_count(kept, ' -')}"
    new = f"{int(found[2]) + _count(dropped, ' +')},{_count(kept, ' +')}"
    return "\n".join([f"@@ -{old} +{new} @@", *kept])


def _count(rows: list[str], signs: str) -> int:
    return sum(row[0] in signs for row in rows)
