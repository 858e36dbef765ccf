"""Splits a query into terms, operators and parentheses.

Code is full of punctuation, so a character is syntax only where it can hardly be meant as text.
``load(``, ``std::move``, ``(void*)p`` and ``/usr/bin`` are all plain words.
"""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import Enum, auto
from itertools import starmap

from node.common.search.query import InvalidQuery

QUALIFIERS = (
    "case",
    "content",
    "extension",
    "filename",
    "in",
    "language",
    "org",
    "owner",
    "path",
    "repo",
    "user",
)
UNSUPPORTED = ("fork", "is", "size", "symbol")
"""GitHub's other qualifiers. If they were taken as text, a search would silently find nothing."""

_PLACES = ("org", "owner", "repo", "user")
_QUALIFIER = re.compile(rf"(-?)({'|'.join(QUALIFIERS + UNSUPPORTED)}):(?!:)")
_QUOTED = re.compile(r'"((?:[^"\\]|\\.)*)"')
_REGEX = re.compile(r"/((?:[^/\\]|\\.)+)/(?=\)*(?:\s|$))|/(\S+)/(?=\)*(?:\s|$))")
"""A slash needs no backslash in an expression that has no space."""
_OPERATOR = re.compile(r"(AND|OR|NOT)(?=[\s(]|\)*$)")


class Form(Enum):
    WORD = auto()
    QUOTED = auto()
    REGEX = auto()


@dataclass(frozen=True, slots=True)
class Term:
    value: str
    form: Form
    qualifier: str = ""
    is_negated: bool = False


type Token = Term | str
"""A string is an operator or a parenthesis."""


def tokens_of(text: str) -> Iterator[Token]:
    """Raises ``InvalidQuery``."""
    return (token for token, _ in _scanned(text))


def with_names(text: str, names: Mapping[str, str]) -> str:
    """Replaces the names of repositories and owners in a valid query. Keys are in lower case."""

    def rewritten(token: Token, source: str) -> str:
        if not isinstance(token, Term) or token.qualifier not in _PLACES:
            return source
        name = names.get(token.value.lower())
        if name is None:
            return source
        sign = "-" if token.is_negated else ""
        return f'{sign}{token.qualifier}:"{name}"{source.removeprefix(source.rstrip())}'

    return "".join(starmap(rewritten, _scanned(text)))


def _scanned(text: str) -> Iterator[tuple[Token, str]]:
    """Yields each token with its text, which includes the white space after it."""
    depth = 0
    rest = text.strip()
    while rest:
        token: Token
        if rest.startswith("(") and _opens_group(_first_word(rest)):
            token, length = "(", 1
            depth += 1
        elif rest.startswith(")") and depth:
            token, length = ")", 1
            depth -= 1
        elif operator := _OPERATOR.match(rest):
            token, length = operator[0], operator.end()
        else:
            token, length = _term(rest, depth)
        following = rest[length:].lstrip()
        yield token, rest[: len(rest) - len(following)]
        rest = following


def _term(text: str, depth: int) -> tuple[Term, int]:
    """Returns the term with which the text begins, and its length."""
    qualified = _QUALIFIER.match(text)
    if qualified is None:
        value, form, length = _value(text, depth)
        return Term(value, form), length
    value, form, length = _value(text[qualified.end() :], depth)
    return Term(value, form, qualified[2], bool(qualified[1])), qualified.end() + length


def _value(text: str, depth: int) -> tuple[str, Form, int]:
    if text.startswith('"'):
        quoted = _QUOTED.match(text)
        if quoted is None:
            raise InvalidQuery(
                'A quotation mark is not closed. To search for one, write \\" inside quotes.'
            )
        return re.sub(r'\\(["\\])', r"\1", quoted[1]), Form.QUOTED, quoted.end()
    regex = _REGEX.match(text)
    if regex and regex[0].strip("/"):
        return regex[1] or regex[2], Form.REGEX, regex.end()
    word = _first_word(text)
    for _ in range(depth):
        if word.endswith(")") and word.count(")") > word.count("("):
            word = word[:-1]
    return word, Form.WORD, len(word)


def _first_word(text: str) -> str:
    return re.split(r"\s", text, maxsplit=1)[0]


def _opens_group(word: str) -> bool:
    """A parenthesis is text if it is closed in the middle of its word, or encloses nothing."""
    if word.startswith(('("', "(/")):
        return True
    depth = 0
    for at, character in enumerate(word):
        depth += {"(": 1, ")": -1}.get(character, 0)
        if not depth:
            return at > 1 and not word[at:].strip(")")
    return True
