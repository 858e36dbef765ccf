"""Finds what a text refers to: ``@ada``, ``#12``, ``acme/web#12`` and the IDs of commits.

Only the spelling is judged here, so a reference may lead nowhere. Pages and mentions both read
texts through this module, and therefore agree.
"""

import re
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

_NAME = r"[A-Za-z0-9](?:[.-]*+[A-Za-z0-9_]){0,63}+"
"""Matches the name of an account or a group, but not a period or a dash that follows it."""

LETTER = r"[^\W\u0e00-\u0eff\u3005-\u30ff\u3400-\u9fff\uac00-\ud7af]"
"""Matches a character that continues a word. In Chinese, Japanese, Korean, Lao and Thai, the next
word follows a reference without a space."""

REFERENCE = re.compile(
    r"://\S++|\bwww\.\S++|[\w.][/+=-]++@"
    rf"|(?<!{LETTER}|@)@(?P<name>{_NAME}(?:/{_NAME})?+)(?!{LETTER}|@)"
    rf"|(?<!{LETTER}|[@/.-])(?P<pull>{_NAME}/[A-Za-z0-9_.-]{{1,100}}+#[1-9][0-9]{{0,9}})(?!{LETTER})"
    rf"|(?<!{LETTER}|[&#])#(?P<number>[1-9][0-9]{{0,9}})(?!{LETTER})"
    rf"|(?<!{LETTER}|[@/#=-])(?P<commit>[0-9a-f]{{7,64}}+)(?!\.?{LETTER}|[@/]|-(?!>))"
)
"""A match without a group skips what only resembles a reference: the rest of a URL, or the ``@``
within a path or an address."""

_MARKUP = re.compile(
    r"<!--.*?(?:-->|\Z)|<(?P<end>/?)(?P<tag>[A-Za-z][A-Za-z0-9]*+)[^<>]*+>", re.DOTALL
)
_VERBATIM = frozenset({"a", "code", "kbd", "pre", "samp", "tt"})
"""The elements in which nothing is a reference."""
_RAW_TEXT_TAG = re.compile(
    r"<(?=/?(?:iframe|noembed|noframes|plaintext|script|style|textarea|title|xmp)[\s/>])",
    re.IGNORECASE,
)


class Prose(NamedTuple):
    """The position of text between two tags."""

    start: int
    end: int
    is_quoted: bool


def escape_raw_text_tags(html: str) -> str:
    """Turns tags such as ``<script>`` into text, as the tag filter of GitHub's Markdown does.
    A sentence that names one would otherwise lose everything after it."""
    return _RAW_TEXT_TAG.sub("&lt;", html)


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
