"""Translates the source's patterns of refs into this cluster's
(``access/protection/ref_patterns.py``)."""

import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from itertools import product

from node.protocol.model.names import NameRefused
from node.records.access.protection.ref_patterns import check_pattern, lookup

BRANCHES = "refs/heads/"
TAGS = "refs/tags/"
WILDCARDS_MAX = 6
"""It bounds the time that matching takes, and the number of patterns that one glob becomes."""

_TOKEN = re.compile(r"(?<=/)\*\*/|\*\*+|\[[^]]+\]|\{[^{}]*\}|.", re.DOTALL)
_EXPRESSIONS = {"**/": "(?:.*/)?", "**": ".*", "*": "[^/]*", "?": "[^/]"}


@dataclass(frozen=True, slots=True)
class Glob:
    """A pattern of full ref names, as on GitHub and Gitea. ``*`` and ``?`` stop at a slash, ``**``
    does not, and ``[…]`` and ``{…,…}`` are choices."""

    text: str
    ignores_case: bool = False

    def matching(self, refs: Collection[str]) -> set[str]:
        """Returns no refs for a glob that is malformed or too complex."""
        tokens = self._tokens()
        if not tokens:
            return set()
        expression = "".join(map(_expression, tokens))
        flags = re.IGNORECASE if self.ignores_case else re.NOFLAG
        try:
            return set(filter(re.compile(expression, flags).fullmatch, refs))
        except re.error:
            return set()

    def patterns(self, refs: Collection[str]) -> list[str]:
        """Returns patterns that cover the glob, and no other of these refs, or else an empty list.

        A final ``*`` also matches slashes here. That is harmless below a prefix, but a lone ``*``
        would protect every future topic branch too."""
        tokens = self._tokens()
        if not tokens or self.text == f"{BRANCHES}*":
            return []
        choices = [_spellings(tokens, at) for at in range(len(tokens))]
        patterns = sorted({"".join(each) for each in product(*choices)})
        try:
            for pattern in patterns:
                check_pattern(pattern)
        except NameRefused:
            return []
        covered = set(filter(lookup(dict.fromkeys(patterns, "yes")), refs))
        return patterns if covered == self.matching(refs) else []

    def _tokens(self) -> list[str]:
        found = [re.sub(r"\A\*{3,}\Z", "**", each) for each in _TOKEN.findall(self.text)]
        wildcards = sum(each.count("*") > 0 or each.count(",") for each in found)
        has_nested_choices = "{" in found
        return found if wildcards <= WILDCARDS_MAX and not has_nested_choices else []


def _expression(token: str) -> str:
    if token in _EXPRESSIONS:
        return _EXPRESSIONS[token]
    if len(token) == 1:
        return re.escape(token)
    if token.startswith("["):
        return re.sub(r"\A\[!", "[^", token)
    return f"(?:{'|'.join(_alternatives(token))})"


def _alternatives(braces: str) -> Iterator[str]:
    for each in braces[1:-1].split(","):
        yield "".join(map(_expression, _TOKEN.findall(each)))


def _spellings(tokens: Sequence[str], at: int) -> list[str]:
    token = tokens[at]
    if token.startswith("{") and len(token) > 1:
        return token[1:-1].split(",")
    if token != "**":
        return [token]
    if at == len(tokens) - 1:
        return ["*"]
    return ["**/*"] if tokens[at - 1] == "/" else ["*", "*/**/*"]
