"""Offers a lexer of Pygments only the rules that can begin with the next character. The tokens stay the same.

A lexer tries the rules of its state in order: 34 for each token of Python, and that is most of the time of a file's page.
This file uses private parts of Pygments and of ``re``. A test compares the tokens with and without it.
"""

import re
from functools import cache
from importlib import import_module
from typing import Any

from pygments.lexer import Lexer, RegexLexer

_parse = import_module("re._parser").parse

Rule = tuple[Any, Any, Any]
"""Of Pygments: the ``match`` of an expression, what to make of a match, and the next state."""

ASCII = frozenset(map(chr, range(128)))
"""Before any other character all rules are tried."""

_CATEGORIES = {
    f"CATEGORY_{name}": frozenset(re.findall(form, "".join(ASCII)))
    for name, form in (("DIGIT", r"\d"), ("SPACE", r"\s"), ("WORD", r"\w"))
}


def quickened(lexer: Lexer) -> Lexer:
    if isinstance(lexer, RegexLexer) and "_tokens" not in vars(lexer):  # else its rules depend on options
        vars(lexer)["_tokens"] = _states(type(lexer))
    return lexer


@cache
def _states(kind: Any) -> dict[str, "_State"]:
    return {name: _State(rules) for name, rules in kind._tokens.items()}


class _State(list[Rule]):
    """Its first rule never matches, but sees the next character, and puts the rules for that character behind itself."""

    def __init__(self, rules: list[Rule]) -> None:
        super().__init__([(self._look, None, None)])
        self._all = rules
        self._by_character: dict[str, list[Rule]] = {}

    def _look(self, text: str, at: int, _end: int = 0) -> None:
        character = text[at : at + 1]
        try:
            self[1:] = self._by_character[character]
        except KeyError:
            self[1:] = self._all
            if character in ASCII:
                self._by_character[character] = [rule for rule in self._all if character in _beginnings(rule[0].__self__)]


@cache
def _beginnings(expression: re.Pattern[str]) -> frozenset[str]:
    """At least the characters of ASCII before which it can match."""
    first, may_be_empty = _first(_parse(expression.pattern, expression.flags))
    return ASCII if may_be_empty else frozenset(first | {character.swapcase() for character in first})


def _first(items: Any) -> tuple[set[str], bool]:
    """(what a match of these parsed items may begin with, whether it may be empty). What is not known may be anything."""
    first: set[str] = set()
    for kind, value in items:
        may_be_empty = False
        match kind.name:
            case "AT" | "ASSERT" | "ASSERT_NOT":
                continue
            case "LITERAL":
                first |= _characters(kind, value)
            case "IN":
                first.update(*(_characters(*each) for each in value))
            case "SUBPATTERN" | "BRANCH" | "MAX_REPEAT" | "MIN_REPEAT":
                parts = [_first(part) for part in (value[-1] if kind.name == "BRANCH" else value[-1:])]
                first.update(*(characters for characters, _ in parts))
                may_be_empty = any(empty for _, empty in parts) or (kind.name.endswith("REPEAT") and value[0] == 0)
            case _:
                return set(ASCII), True
        if not may_be_empty:
            return first, False
    return first, True


def _characters(kind: Any, value: Any) -> frozenset[str]:
    if kind.name == "CATEGORY":
        return _CATEGORIES.get(value.name, ASCII)
    if kind.name not in ("LITERAL", "RANGE"):
        return ASCII
    low, high = value if kind.name == "RANGE" else (value, value)
    beyond = "iks" if high > 127 else ""  # without case, some other letters match these
    return frozenset(map(chr, range(low, min(high, 127) + 1))).union(beyond)
