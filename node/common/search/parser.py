"""Parses a query in the syntax of GitHub's code search.

    any   = all { "OR" all }
    all   = unary { [ "AND" ] unary }
    unary = "NOT" unary | "(" any ")" | term

``case:`` and ``in:`` are settings of the whole query, wherever they stand.
"""

import re
from collections import deque

from node.common.search import languages
from node.common.search.patterns import compiled, from_glob, literal
from node.common.search.query import (
    And,
    InvalidQuery,
    Not,
    Or,
    Owner,
    Path,
    Query,
    Repository,
    Text,
)
from node.common.search.tokens import UNSUPPORTED, Form, Term, Token, tokens_of

LENGTH_MAX = 1000
TERMS_MAX = 32
REGEXES_MAX = 8
DEPTH_MAX = 16

_SETTINGS = {"case": ("yes", "no"), "in": ("file", "path")}
_AS_TEXT = "To search for this text, put it in quotes."
_NEWLINE = re.compile(r"(?:\[(?:\\.|[^\]])*\]|\\[^n]|[^\\\[])*+\\n(?![?*])")
"""Matches an expression that asks for a line break, outside a class."""


def parse(text: str) -> Query:
    """Raises ``InvalidQuery``."""
    if len(text) > LENGTH_MAX:
        raise InvalidQuery(f"A query may have at most {LENGTH_MAX:,} characters.")
    if re.search(r"[\0\n\ud800-\udfff]", text.strip()):
        raise InvalidQuery("A query must be one line of UTF-8 text.")
    tokens = list(tokens_of(text))
    terms = [token for token in tokens if isinstance(token, Term)]
    if len(terms) > TERMS_MAX:
        raise InvalidQuery(f"A query may have at most {TERMS_MAX} terms. Put a phrase in quotes.")
    if sum(term.form is Form.REGEX for term in terms) > REGEXES_MAX:
        raise InvalidQuery(f"A query may have at most {REGEXES_MAX} regular expressions.")
    return _Parser(tokens).query()


class _Parser:
    def __init__(self, tokens: list[Token]) -> None:
        self._ignores_case = "yes" not in _setting(tokens, "case")
        self._places = _setting(tokens, "in") or {"file"}
        self._tokens = deque(token for token in tokens if not _is_setting(token))

    def query(self) -> Query:
        if not self._tokens:
            raise InvalidQuery("The query has nothing to search for.")
        return self._any(0)

    def _any(self, depth: int) -> Query:
        parts = [self._all(depth, "")]
        while self._takes("OR"):
            parts.append(self._all(depth, "OR"))
        return _joined(Or, parts)

    def _all(self, depth: int, after: str) -> Query:
        parts = [self._unary(depth, after)]
        while self._tokens and self._tokens[0] not in ("OR", ")"):
            parts.append(self._unary(depth, "AND" if self._takes("AND") else ""))
        return _joined(And, _with_alternatives(parts))

    def _unary(self, depth: int, after: str) -> Query:
        if depth > DEPTH_MAX:
            raise InvalidQuery(f"A query may be nested at most {DEPTH_MAX} levels deep.")
        token = self._tokens.popleft() if self._tokens else ""
        if isinstance(token, Term):
            condition = self._condition(token)
            return Not(condition) if token.is_negated else condition
        if token == "NOT":
            return Not(self._unary(depth + 1, "NOT"))
        if token == "(":
            group = self._any(depth + 1)
            if not self._takes(")"):
                raise InvalidQuery(f"A parenthesis is not closed. {_AS_TEXT}")
            return group
        raise InvalidQuery(f"{_missing_term(after, token)} {_AS_TEXT}")

    def _takes(self, operator: str) -> bool:
        is_next = bool(self._tokens) and self._tokens[0] == operator
        if is_next:
            self._tokens.popleft()
        return is_next

    def _condition(self, term: Term) -> Query:
        _check(term)
        match term.qualifier:
            case "":
                return _joined(Or, [self._in(place, term) for place in sorted(self._places)])
            case "content":
                return self._text(term)
            case "path":
                return self._path(_path_expression(term))
            case "filename":
                return self._path(f"(?:^|/)[^/]*{from_glob(term.value)}[^/]*$")
            case "extension":
                return self._path(rf"\.{literal(term.value.removeprefix('.'))}$")
            case "language":
                return Path(languages.paths_of(term.value))
            case "repo":
                return _repository(term.value)
            case _:
                return _owner(term)

    def _in(self, place: str, term: Term) -> Query:
        return self._text(term) if place == "file" else self._path(_path_expression(term))

    def _text(self, term: Term) -> Text:
        if term.form is Form.REGEX:
            compiled(term.value, by_line=True, ignores_case=self._ignores_case)
            if _NEWLINE.match(term.value):
                raise InvalidQuery("A regular expression matches within one line, so not \\n.")
        return Text(term.value, term.form is Form.REGEX, self._ignores_case)

    def _path(self, expression: str) -> Path:
        flags = "(?i)" if self._ignores_case else ""
        compiled(flags + expression)
        return Path(flags + expression)


def _is_setting(token: Token) -> bool:
    return isinstance(token, Term) and token.qualifier in _SETTINGS


def _setting(tokens: list[Token], name: str) -> set[str]:
    """Returns the values that the query gives to a setting."""
    values = set[str]()
    for before, token in zip(["", *tokens], tokens, strict=False):
        if isinstance(token, Term) and token.qualifier == name:
            if token.is_negated or before == "NOT":
                raise InvalidQuery(f"{name}: applies to the whole query, and cannot be negated.")
            values.update(token.value.lower().split(","))
    if not values <= set(_SETTINGS[name]):
        raise InvalidQuery(f"{name}: takes {' or '.join(_SETTINGS[name])}. {_AS_TEXT}")
    return values


def _check(term: Term) -> None:
    name = term.qualifier
    if name in UNSUPPORTED:
        raise InvalidQuery(f"{name}: is not supported. {_AS_TEXT}")
    if not term.value and name:
        raise InvalidQuery(f"{name}: needs a value directly after the colon. {_AS_TEXT}")
    if not term.value:
        raise InvalidQuery("There is nothing between the quotation marks.")
    if term.form is Form.REGEX and name not in ("", "content", "path"):
        raise InvalidQuery(f"{name}: takes no regular expression.")


def _missing_term(after: str, found: str) -> str:
    if after:
        return f"{after} needs a term after it."
    if found == ")":
        return "There is nothing between the parentheses."
    return f"{found} needs a term before it." if found else "A parenthesis is not closed."


def _path_expression(term: Term) -> str:
    """A glob must match up to the end of the path. A leading slash stands for the root."""
    if term.form is Form.REGEX:
        return term.value
    is_rooted = term.value.startswith("/")
    value = term.value.removeprefix("/")
    if term.form is Form.QUOTED or not re.search(r"[*?]", value):
        return ("^" if is_rooted else "") + literal(value)
    start = "^" if is_rooted else "(?:^|/)"
    return start + from_glob(value) + ("" if value.endswith("/") else "$")


def _repository(name: str) -> Repository:
    if not re.fullmatch(r"[^/*]+/[^/*]+", name):
        raise InvalidQuery("repo: takes a full name, as in repo:acme/web. For an owner, use org:.")
    return Repository(name.lower())


def _owner(term: Term) -> Owner:
    if re.search(r"[/*]", term.value):
        raise InvalidQuery(f"{term.qualifier}: takes an owner's name. For a repository, use repo:.")
    return Owner(term.value.lower())


def _with_alternatives(parts: list[Query]) -> list[Query]:
    """No file is in two repositories, so ``repo:a/b repo:a/c`` means either, as ``gh`` expects."""
    for kind in Repository, Owner:
        same = [part for part in parts if isinstance(part, kind)]
        if len(same) > 1:
            parts = [Or(tuple(same)), *(part for part in parts if part not in same)]
    return parts


def _joined(kind: type[And | Or], parts: list[Query]) -> Query:
    return parts[0] if len(parts) == 1 else kind(tuple(parts))
