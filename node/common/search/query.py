"""A parsed query: a condition on one file.

``Text`` is true if any line of the file has it, so the terms of an ``And`` may be on different
lines. The parser turns ``language:``, ``filename:`` and ``extension:`` into ``Path``.
"""

from collections.abc import Iterator
from dataclasses import dataclass

type Query = Text | Path | Repository | Owner | Not | And | Or


@dataclass(frozen=True, slots=True)
class Text:
    """A substring or an RE2 expression, which never matches across the end of a line."""

    pattern: str
    is_regex: bool = False
    ignores_case: bool = True


@dataclass(frozen=True, slots=True)
class Path:
    """An RE2 expression, with its own flags, that matches anywhere in the file's path."""

    pattern: str


@dataclass(frozen=True, slots=True)
class Repository:
    name: str
    """``owner/repo``, in lower case."""


@dataclass(frozen=True, slots=True)
class Owner:
    name: str
    """In lower case."""


@dataclass(frozen=True, slots=True)
class Not:
    part: Query


@dataclass(frozen=True, slots=True)
class And:
    parts: tuple[Query, ...]


@dataclass(frozen=True, slots=True)
class Or:
    parts: tuple[Query, ...]


class InvalidQuery(ValueError):
    """The message names the cause, and is shown to the user."""


def terms(query: Query, *, wanted: bool = True) -> Iterator[tuple[Query, bool]]:
    """Yields each leaf, and whether it is wanted. It is not if it is below an odd number of NOT."""
    match query:
        case Not(part):
            yield from terms(part, wanted=not wanted)
        case And(parts) | Or(parts):
            for part in parts:
                yield from terms(part, wanted=wanted)
        case _:
            yield query, wanted
