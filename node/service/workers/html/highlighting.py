"""Highlights code as lines of HTML, with three colours: for keywords, strings and comments.

Pygments may never finish on a hostile file. Python's regular expressions can be interrupted, so an
alarm signal stops Pygments, and the file is shown without colours.
"""

import re
import signal
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import cache
from itertools import groupby
from operator import itemgetter

from markupsafe import Markup, escape
from pygments.lexer import Lexer
from pygments.token import Comment, Generic, Keyword, Name, Operator, String, _TokenType

from node.service.workers.charsets import visible
from node.service.workers.html import lexers
from node.service.workers.html.rows import CR_MARKER

_ALARMS = ((signal.ITIMER_PROF, signal.SIGPROF, 1.5), (signal.ITIMER_REAL, signal.SIGALRM, 3.5))
"""The CPU and wall-clock time limits.
The wall-clock limit is higher, because a busy machine slows even harmless files."""

COLOURED_LENGTH_MAX = 512 * 1024

Tokens = list[tuple[str, str]]
"""Pieces of text, each preceded by its CSS class. Plain text has an empty class."""

_SPECIAL = re.compile("[&<>'\"\n]")

_CLASSES = (
    (Comment.Preproc, "k"),
    (Comment, "c"),
    (String.Doc, "c"),
    (Generic.Prompt, "c"),
    (String, "s"),
    (Keyword, "k"),
    (Operator.Word, "k"),
    (Name.Tag, "k"),
    (Generic.Heading, "k"),
    (Generic.Subheading, "k"),
)


class OutOfTime(BaseException):
    """The time limit was reached.
    This is not an ``Exception``, so that libraries do not catch it."""


@contextmanager
def in_time(left_s: float) -> Iterator[None]:
    """Raises ``OutOfTime`` in the block after at most ``left_s``.
    Works only in the main thread, and cannot be nested."""

    def ring(*_: object) -> None:
        raise OutOfTime

    try:
        for timer, number, seconds in _ALARMS:
            signal.signal(number, ring)
            signal.setitimer(timer, max(0.01, min(seconds, left_s)))
        yield
    finally:
        for timer, _, _ in _ALARMS:
            signal.setitimer(timer, 0)


def file_lines(text: str, name: str, left_s: float) -> tuple[list[Markup], bool]:
    """Returns the file's lines as HTML, and a flag that is true if highlighting timed out."""
    shown = _shown(text)
    try:
        with in_time(left_s), suppress(RecursionError):
            lexer = lexers.for_file(name) if len(shown) <= COLOURED_LENGTH_MAX else None
            if lexer:
                lines = _lines(_tokens(shown, lexer))
                return _with_markers(lines, text), False
    except OutOfTime:
        return plain_lines(text), True
    return plain_lines(text), False


def plain_lines(text: str) -> list[Markup]:
    """Returns the file's lines as HTML, without colours."""
    return _with_markers(_lines([("", _shown(text))]), text)


def is_crlf(text: str) -> bool:
    """Whether the text has line endings, and all of them are CRLF."""
    return 0 < text.count("\r\n") == text.count("\n")


def _with_markers(lines: list[Markup], text: str) -> list[Markup]:
    """Marks the lines that end with CRLF. If all do, the file's summary says so instead."""
    if "\r\n" not in text or is_crlf(text):
        return lines
    ended = text.split("\n")[:-1]
    marked = {at for at, line in enumerate(ended) if line.endswith("\r")}
    return [line + CR_MARKER if at in marked else line for at, line in enumerate(lines)]


def line_tokens(text: str, name: str, count: int) -> list[Tokens]:
    """Returns the tokens of a file's first ``count`` lines, or none if its language is unknown.
    The caller limits the time."""
    lines: list[Tokens] = [[]]
    lexer = lexers.for_file(name)
    if lexer is None:
        return []
    with suppress(RecursionError):
        for _, kind, value in lexer.get_tokens_unprocessed(_shown(text)):
            if "\n" not in value:
                lines[-1].append((_class(kind), value))
                continue
            first, *rest = value.split("\n")
            lines[-1].append((_class(kind), first))
            lines += ([(_class(kind), part)] for part in rest)
            if len(lines) > count:
                break
    return lines[:-1]


def line_html(tokens: Tokens) -> Markup:
    """Renders the tokens of one line."""
    return _lines(tokens)[0]


def fenced(text: str, language: str, attributes: str) -> str:
    """Highlights a document's code block. Returns an empty string for an unknown language.
    The caller limits the time."""
    lexer = lexers.for_language(language)
    return "\n".join(_lines(_tokens(text, lexer))) if lexer else ""


def _shown(text: str) -> str:
    return visible(text.replace("\r\n", "\n")).removesuffix("\n") + "\n"


def _tokens(text: str, lexer: Lexer) -> Iterable[tuple[str, str]]:
    """Tokenizes the text. Discards the tokens if the lexer drops or adds any text, because the user
    must see the real file."""
    tokens = [(_class(kind), value) for _, kind, value in lexer.get_tokens_unprocessed(text)]
    return tokens if "".join(value for _, value in tokens) == text else [("", text)]


@cache
def _class(kind: _TokenType) -> str:
    return next((name for parent, name in _CLASSES if kind[: len(parent)] == parent), "")


def _lines(tokens: Iterable[tuple[str, str]]) -> list[Markup]:
    """Renders tokens as lines of HTML. No element spans two lines."""
    html = []
    for name, run in groupby(tokens, itemgetter(0)):
        text = "".join(map(itemgetter(1), run))
        if _SPECIAL.search(text):
            parts = str(escape(text)).split("\n")
            html.append(
                "\n".join(
                    [part and f'<span class="{name}">{part}</span>' for part in parts]
                    if name
                    else parts
                )
            )
        else:
            html.append(f'<span class="{name}">{text}</span>' if name and text else text)
    return [Markup(line) for line in "".join(html).removesuffix("\n").split("\n")]
