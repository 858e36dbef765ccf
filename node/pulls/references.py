"""Finds what a text refers to: ``@ada``, ``#12`` and the IDs of commits.

Only the spelling is judged here, so a reference may lead nowhere. Pages and mentions both read
texts through this module, and therefore agree.
"""

import re
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

_NAME = r"[A-Za-z0-9](?:\.*+[A-Za-z0-9_-]){0,63}+"
"""Matches the name of an account or a group, but not the period that ends a sentence."""

REFERENCE = re.compile(
    r"://\S++"
    rf"|(?<![\w@/+=-])@(?P<name>{_NAME}(?:/{_NAME})?+)(?![\w@])"
    r"|(?<![\w&#])#(?P<number>[1-9][0-9]{0,9})(?!\w)"
    r"|(?<![\w@/#=-])(?P<commit>[0-9a-f]{7,64}+)(?![\w@/-]|\.\w)"
)
"""A match without a group is the rest of a URL, in which nothing is a reference."""

_MARKUP = re.compile(
    r"<!--.*?(?:-->|\Z)|<(?P<end>/?)(?P<tag>[A-Za-z][A-Za-z0-9]*+)[^<>]*+>", re.DOTALL
)
_VERBATIM = frozenset({"a", "code", "kbd", "pre", "samp", "script", "style", "tt"})
"""The elements in which nothing is a reference."""


class Prose(NamedTuple):
    """The position of text between two tags."""

    start: int
    end: int
    is_quoted: bool


def prose_in(html: str) -> Iterator[Prose]:
    """Yields the text that is outside code and links. It takes linear time for any input."""
    depths = Counter[str]()
    start = 0
    for found in _MARKUP.finditer(html):
        if start < found.start() and not depths["verbatim"]:
            yield Prose(start, found.start(), depths["blockquote"] > 0)
        start = found.end()
        tag = (found["tag"] or "").lower()
        kind = "verbatim" if tag in _VERBATIM else tag
        depths[kind] = max(0, depths[kind] - 1) if found["end"] else depths[kind] + 1
    if start < len(html) and not depths["verbatim"]:
        yield Prose(start, len(html), depths["blockquote"] > 0)
