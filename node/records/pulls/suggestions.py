"""A suggestion is a fenced block in a comment on lines, with the text that is to replace them.

Nothing is stored besides the comment. Whoever applies a suggestion names the digest of the text
that was shown, so a later edit of the comment cannot change what is committed.
"""

from hashlib import sha256
from typing import NamedTuple

from msgspec import Struct

from node.records.pulls.records import Anchor

APPLIED_MAX = 100
"""How many suggestions one commit may have."""
DIGEST_LENGTH = 32


class Choice(NamedTuple):
    """A suggestion that somebody wants to apply."""

    comment: int
    digest: str


class Chosen(Struct, frozen=True):
    """A choice with its comment's present text."""

    anchor: Anchor
    body: str
    digest: str


class Lines(Struct, frozen=True):
    """Consecutive lines of a file in a commit."""

    commit: str
    path: str
    first: int
    last: int


class Suggestion(Struct, frozen=True):
    lines: Lines
    text: str


class Applied(Struct, frozen=True):
    """The commit with the suggestions, and its new objects."""

    commit: str
    pack: bytes


def lines_of(anchor: Anchor) -> Lines | None:
    """Returns the lines that a suggestion would replace. The base's lines take none."""
    if anchor.side == "LEFT" or anchor.is_whole_file:
        return None
    return Lines(anchor.head, anchor.path, anchor.start_line or anchor.line, anchor.line)


def digest_of(text: str) -> str:
    return sha256(text.encode()).hexdigest()[:DIGEST_LENGTH]
