"""Marks the references in descriptions, comments and the messages of commits and tags.

An autolink becomes a link here, so a job names the autolinks that its reader may see. Any other
reference is only enclosed in comments, because the result is cached for all readers.
``api/web/references.py`` then links it for each reader, if it leads somewhere.

A name is marked only where it is a mention that tells somebody (``pulls/mentions.py``), and so
neither in a quotation nor in a plain message.
"""

import re
from collections.abc import Iterable, Iterator
from functools import lru_cache
from html import escape, unescape

from markupsafe import Markup

from node.records.access.autolinks import PLACEHOLDER, Autolink
from node.records.pulls.mentions import MENTIONS_MAX
from node.records.pulls.references import LETTER, REFERENCE, prose_in
from node.service.workers.charsets import visible

Autolinks = tuple[tuple[str, Autolink], ...]
"""Prefixes and their autolinks. The first one that matches is used."""

REFERENCES_MAX = 500
"""How many references are marked in one text."""

_DIGITS = r"[0-9]{1,40}+"
_COMPOUND = r"(?<=-)(?-i:[A-Z]?[a-z](?:-?[a-z]){0,39}+)(?!-?[0-9a-z])"
"""Matches the rest of an ordinary word with a hyphen, such as ``JIRA-based``."""
_WORD = rf"(?!{_COMPOUND})[0-9a-z](?:-?[0-9a-z]){{0,39}}+"
_CODE = re.compile(
    r"^ {0,3}(?P<fence>```++(?![^\n]*`)|~~~++).*?(?:^ {0,3}(?P=fence)|\Z)"
    r"|(?:\A|(?<=\n\n))(?:(?: {4}|\t)[^\n]*+\n?)++"
    r"|(?<!`)(?P<ticks>`{1,3}+)(?!`)(?:(?!\n\n).)+?(?<!`)(?P=ticks)(?!`)",
    re.DOTALL | re.MULTILINE,
)
"""Matches a fenced block, an indented block or a code span in a plain message."""


def marked_html(html: str, autolinks: Autolinks) -> Markup:
    """The HTML must be sanitized, so that ``<`` and ``>`` occur only as the ends of tags."""
    marker = _Marker(autolinks)
    html = str(html)  # a slice of Markup would escape whatever is added to it
    parts = []
    at = 0
    for start, end, is_quoted in prose_in(html):
        prose = html[start:end]
        parts += [html[at:start], marker.marked(unescape(prose), mentions=not is_quoted) or prose]
        at = end
    return Markup("".join(parts) + html[at:])


def marked_message(text: str, autolinks: Autolinks) -> Markup:
    """Renders plain text. As in Markdown, backticks and indentation denote code."""
    marker = _Marker(autolinks)
    text = visible(text.replace("\r\n", "\n"))
    spans = (each.span() for each in _CODE.finditer(text))
    return Markup(
        "".join(
            escape(part) if is_code else marker.marked(part) or escape(part)
            for part, is_code in _split(text, spans)
        )
    )


def _split(text: str, spans: Iterable[tuple[int, int]]) -> Iterator[tuple[str, bool]]:
    """Yields the parts of a text, each with whether it is one of the spans."""
    at = 0
    for start, end in spans:
        yield text[at:start], False
        yield text[start:end], True
        at = end
    yield text[at:], False


class _Marker:
    """Marks the parts of one text."""

    def __init__(self, autolinks: Autolinks) -> None:
        self._autolinks = autolinks
        self._pattern = _pattern(autolinks)
        self._left = REFERENCES_MAX
        self._names = set[str]()

    def marked(self, prose: str, *, mentions: bool = False) -> str:
        """Returns HTML, or an empty string if there is nothing to mark."""
        html = []
        at = 0
        for found in self._pattern.finditer(prose):
            if not self._left:
                break
            if found.lastgroup == "name" and not (mentions and self._admits(found["name"].lower())):
                continue
            if found.lastgroup:
                self._left -= 1
                html += [escape(prose[at : found.start()]), self._html_of(found, found.lastgroup)]
                at = found.end()
        return "".join(html) + escape(prose[at:]) if html else ""

    def _admits(self, name: str) -> bool:
        if len(self._names) < MENTIONS_MAX:
            self._names.add(name)
        return name in self._names

    def _html_of(self, found: re.Match[str], group: str) -> str:
        if group in REFERENCE.groupindex:
            return f"<!--ref-->{found[0]}<!--/ref-->"
        _, autolink = self._autolinks[int(group.removeprefix("key"))]
        url = autolink.url.replace(PLACEHOLDER, found[group])
        return f'<a href="{escape(url)}" rel="nofollow noreferrer">{found[0]}</a>'


@lru_cache(maxsize=32)
def _pattern(autolinks: Autolinks) -> re.Pattern[str]:
    """Autolinks come first, so the prefix ``#`` takes the numbers from pull requests."""
    if not autolinks:
        return REFERENCE
    keys = "|".join(
        f"{re.escape(prefix)}(?P<key{index}>{_DIGITS if autolink.numeric else _WORD})"
        for index, (prefix, autolink) in enumerate(autolinks)
    )
    return re.compile(rf"(?<!{LETTER}|@)(?ai:{keys})(?!{LETTER}|@)|{REFERENCE.pattern}")
