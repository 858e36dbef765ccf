"""Derives from a term what a line must contain to match it, as a query of FTS5.

The result only selects candidates, so it may ask for less than the term does, but never for more.
Whatever is not understood in a regular expression stands for any text.
"""

import re
from collections import deque

from node.common.search.query import Text
from node.service.workers.index.database import folded

TRIGRAMS_MAX = 32
"""The limit for one literal. Each trigram costs a lookup, and further ones rule out little."""
DEPTH_MAX = 8

_TOKEN = re.compile(
    r"""
      \\Q (?P<quoted> .*?) (?: \\E | $)
    | (?P<flags> \(\? [a-zA-Z-]* \))
    | (?P<open> \( (?: \? (?: P?<[^>]*> | [a-zA-Z-]* :))?)
    | (?P<close> \))
    | (?P<bar> \|)
    | (?P<optional> [*?] | \{ 0+ (?: , \d*)? \})
    | (?P<repeated> \+ | \{ \d+ (?: , \d*)? \})
    | \\ (?P<escaped> [^0-9a-zA-Z])
    | (?P<other>
          \[ \^? \]? (?: \[:\^?\w+:\] | \\. | [^\]])* \]
        | \\ (?: [pPx] \{ [^}]* \} | [pP] . | x .. | \d{1,3} | .)
        | [.^$]
      )
    | (?P<plain> .)
    """,
    re.VERBOSE | re.DOTALL,
)


class _Condition(str):
    """A query of FTS5, as opposed to a character. If it is empty, it is always true."""

    __slots__ = ()


ANYTHING = _Condition()


def required_by(term: Text) -> str:
    """Returns an empty string if any line may match."""
    if not term.is_regex:
        return _of_literal(term.pattern)
    if "-[:" in term.pattern:  # a range may end in the bracket, and so end its class early
        return ""
    return _alternatives(deque(_TOKEN.finditer(term.pattern)), 0)


def _alternatives(tokens: deque[re.Match[str]], depth: int) -> str:
    """Consumes the tokens up to the parenthesis that closes the group."""
    branches: list[list[str]] = [[]]
    while tokens and (token := tokens.popleft()).lastgroup != "close":
        atoms = branches[-1]
        match token.lastgroup:
            case "bar":
                branches.append([])
            case "open":
                atoms.append(_Condition(_alternatives(tokens, depth + 1)))
            case "optional":
                _make_optional(atoms)
            case "repeated":
                atoms.append(_Repeated())
            case "other":
                atoms.append(ANYTHING)
            case "quoted" | "escaped" | "plain" as name:
                atoms.extend(token[name])
    each = [_sequence(atoms) for atoms in branches]
    if depth > DEPTH_MAX or not all(each):
        return ""
    return " OR ".join(f"({condition})" for condition in each) if len(each) > 1 else each[0]


class _Repeated(_Condition):
    """Follows an atom that occurs at least once, and so ends a literal."""

    __slots__ = ()


def _make_optional(atoms: list[str]) -> None:
    while atoms and isinstance(atoms.pop(), _Repeated):
        pass
    atoms.append(ANYTHING)


def _sequence(atoms: list[str]) -> str:
    conditions = []
    literal = ""
    for atom in [*atoms, ANYTHING]:
        if isinstance(atom, _Condition):
            conditions += [_of_literal(literal), atom and f"({atom})"]
            literal = ""
        else:
            literal += atom
    return " AND ".join(filter(None, conditions))


def _of_literal(literal: str) -> str:
    text = folded(literal)
    trigrams = list(dict.fromkeys(text[at : at + 3] for at in range(len(text) - 2)))
    trigrams = [each for each in trigrams if "\n" not in each]
    if len(trigrams) > TRIGRAMS_MAX:
        last = len(trigrams) - 1
        trigrams = [trigrams[each * last // (TRIGRAMS_MAX - 1)] for each in range(TRIGRAMS_MAX)]
    return " AND ".join('"' + each.replace('"', '""') + '"' for each in trigrams)
