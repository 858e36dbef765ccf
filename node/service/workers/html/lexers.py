"""Finds the Pygments lexer for a file, and lets it skip the rules that cannot match.

At each token, a lexer tries its rules in turn, and most of them fail at the first character. So the
rules are indexed by the characters with which they can begin. The tokens stay the same, and
highlighting takes between a quarter and a half of the time.
"""

import fnmatch
import re
import string
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import cache, lru_cache
from re import _parser  # type: ignore[attr-defined]
from typing import Any

from pygments.lexer import Lexer, RegexLexer
from pygments.lexers import find_lexer_class_by_name, find_lexer_class_for_filename, get_all_lexers
from pygments.util import ClassNotFound

Rule = tuple[Any, Any, Any]
"""A pattern's ``match`` method, the action, and the change of state."""

_INDEXED = frozenset(map(chr, range(32, 127))) | {"\t", "\n"}
"""At any other character, all rules are tried. No flag changes the categories of these."""
_ANYWHERE = _INDEXED | {""}
"""In a set of first characters, the empty string says that a pattern can match without any."""
_CATEGORIES = {
    "CATEGORY_DIGIT": frozenset(string.digits),
    "CATEGORY_SPACE": frozenset(" \t\n"),
    "CATEGORY_WORD": frozenset(string.ascii_letters + string.digits + "_"),
}
_CATEGORIES |= {name.replace("_", "_NOT_"): _INDEXED - each for name, each in _CATEGORIES.items()}
_FOLDED_FROM_OTHERS = frozenset("iks")
"""The only letters that equal a character beyond ASCII if case is ignored."""


def for_file(name: str) -> Lexer | None:
    """A search among all lexers takes a millisecond. For most names, only the suffix matters."""
    _, dot, suffix = name.rpartition(".")
    found = _class_for_file(name if _special_names().match(name) else f"_{dot}{suffix}")
    return _with_index(found()) if found else None


def for_language(language: str) -> Lexer | None:
    try:
        return _with_index(find_lexer_class_by_name(language)())
    except ClassNotFound:
        return None


_class_for_file = lru_cache(maxsize=64)(find_lexer_class_for_filename)


@cache
def _special_names() -> re.Pattern[str]:
    """Matches the names for which a lexer has a pattern other than ``*.SUFFIX``."""
    patterns = {pattern for _, _, names, _ in get_all_lexers() for pattern in names}
    special = (pattern for pattern in patterns if not re.fullmatch(r"\*\.\w+", pattern))
    return re.compile("|".join(map(fnmatch.translate, special)))


class _States(dict[str, Sequence[Rule]]):
    """Stands for a lexer's table of states, and indexes each state when it is first entered."""

    def __init__(self, plain: Mapping[str, Sequence[Rule]]) -> None:
        self._plain = plain

    def __missing__(self, state: str) -> Sequence[Rule]:
        self[state] = _indexed(self._plain[state])
        return self[state]


_states: dict[type[Lexer], _States] = {}


def _with_index(lexer: Lexer) -> Lexer:
    plain = getattr(lexer, "_tokens", None)
    if isinstance(lexer, RegexLexer) and plain:
        vars(lexer)["_tokens"] = _states.setdefault(type(lexer), _States(plain))
    return lexer


def _indexed(rules: Sequence[Rule]) -> Sequence[Rule]:
    """Returns the list that Pygments iterates over at each token. Its first rule never matches, but
    replaces the others with those that can begin with the next character."""
    listed = list[Rule]()

    def select(text: str, at: int, end: int = 0) -> None:
        listed[:] = by_character.get(text[at : at + 1], every)

    head = select, None, None
    every = [head, *rules]
    firsts = [(rule, _first_of_rule(rule[0])) for rule in rules]
    by_character = {
        character: [head, *(rule for rule, first in firsts if character in first)]
        for character in _INDEXED
    }
    listed.append(head)
    return listed


@cache
def _first_of_rule(match: Callable[..., object]) -> frozenset[str]:
    """Returns the indexed characters at which the rule may match, in either case."""
    pattern = getattr(match, "__self__", None)
    if not isinstance(pattern, re.Pattern):
        return _INDEXED
    first = _first_of_sequence(_parser.parse(pattern.pattern, pattern.flags))
    return _INDEXED if "" in first else first.union(map(str.swapcase, first))


def _first_of_sequence(items: Iterable[tuple[object, Any]]) -> frozenset[str]:
    """Returns a superset of the characters with which a match can begin."""
    found = frozenset[str]()
    for operator, operand in items:
        first = _first_of_item(str(operator), operand)
        found |= first
        if "" not in first:
            return found - {""}
    return found | {""}


def _first_of_item(operator: str, operand: Any) -> frozenset[str]:
    match operator:
        case "LITERAL":
            return _first_of_class([(operator, operand)])
        case "IN":
            return _first_of_class([(str(kind), value) for kind, value in operand])
        case "SUBPATTERN":
            return _first_of_sequence(operand[-1])
        case "BRANCH":
            return frozenset[str]().union(*map(_first_of_sequence, operand[-1]))
        case "MAX_REPEAT" | "MIN_REPEAT":
            least, _, repeated = operand
            first = _first_of_sequence(repeated)
            return first if least else first | {""}
        case "AT" | "ASSERT" | "ASSERT_NOT":  # these only narrow what follows
            return frozenset({""})
        case _:
            return _ANYWHERE


def _first_of_class(members: Sequence[tuple[str, Any]]) -> frozenset[str]:
    found = set[str]()
    is_negated = False
    has_others = False
    for kind, value in members:
        if kind == "NEGATE":
            is_negated = True
        elif kind in ("LITERAL", "RANGE"):
            low, high = value if kind == "RANGE" else (value, value)
            found.update(map(chr, range(low, min(high, 127) + 1)))
            has_others |= high > 127
        elif kind == "CATEGORY" and str(value) in _CATEGORIES:
            found |= _CATEGORIES[str(value)]
        else:
            return _INDEXED
    if is_negated:
        return _INDEXED - found
    return _INDEXED & (found | _FOLDED_FROM_OTHERS if has_others else found)
