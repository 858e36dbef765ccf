"""Matches paths with the regular expressions of Gitea's ``CODEOWNERS``.

Python's engine backtracks, so one pattern could occupy a worker for good. Pydantic brings Rust's,
whose time is at most the product of the path's length and the expression's. Like Go's, it has
no look-around and no back-references.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping
from functools import cached_property
from itertools import accumulate
from math import prod

lazy import pydantic_core

from node.records.pulls.owners.lines import EVERYTHING
from node.records.pulls.owners.patterns import Steps

COUNT_MAX = 2000
SIZE_MAX = 200_000
"""The limits of one file. Within them, every expression is compiled in about a second."""
SURE_SIGN = re.compile(
    r"""
      ^\^ | (?<!\\) (?: \$$ | \| )               # an anchor or a choice
    | \(\? | \)[?+] | \.\+ | \\\\[.dw]           # a group, a repetition or Gitea's escape
    | \.\* [^.]*+ (?<=\\)\.                      # .*\.sql
    | (?: [^/]/ | [_-] ) \.\* | (?:^|/) \.\*/    # db/.*, test_.* or .*/db
    """,
    re.VERBOSE,
)
"""Finds what a regular expression often has, and a glob hardly ever."""

_CLASS_SIZE = 500
"""A class such as ``\\w`` has all the letters of Unicode."""
_COMPARISONS_PER_STEP = 256
_COUNT = re.compile(r"\{[\d\s,]*+\}")
_CLASS = re.compile(r"\\[wWdDpPbB]|\(\?\w*i")
_FOLDERS = re.compile(r"(?:[\w-]++/(?![*?{]))*+")
_INERT = re.compile(r"\\.|\[\^?\]?(?:\\.|[^\]\\])*+\]?")
_SURROGATE = re.compile("[\ud800-\udfff]")


class Expression:
    def __init__(self, pattern: str) -> None:
        self._is_negated = pattern.startswith("!")
        self._text = pattern.removeprefix("!")
        self.folder = _folder_of(pattern)
        counts = (
            max(map(int, ["1", *re.findall(r"\d+", each)])) for each in _COUNT.findall(pattern)
        )
        repetitions = prod(counts)
        self.length = len(pattern) * repetitions
        """An upper bound of its length if every repetition is written out."""
        self.size = self.length + _CLASS_SIZE * len(_CLASS.findall(pattern)) * repetitions
        """What it costs to compile."""

    def is_valid(self) -> bool:
        try:
            self.matches("")
        except pydantic_core.SchemaError, UnicodeError:
            return False
        return True

    def matches(self, path: str) -> bool:
        return self._validator.isinstance_python(path) != self._is_negated

    @cached_property
    def _validator(self) -> pydantic_core.SchemaValidator:
        """Gitea puts no group between its anchors, so ``a|b`` also matches ``ax`` and ``xb``."""
        pattern = f"(?s)^{self._text}$"
        schema = pydantic_core.core_schema.str_schema(pattern=pattern, regex_engine="rust-regex")
        return pydantic_core.SchemaValidator(schema)


class Expressions[Key]:
    """Methods yield the keys of the patterns that match. They raise ``TooCostly``."""

    def __init__(self, patterns: Mapping[Key, str], steps: Steps) -> None:
        self._steps = steps
        self._by_folder = defaultdict[str, list[tuple[Key, Expression]]](list)
        for key, pattern in patterns.items():
            expression = Expression(pattern)
            self._by_folder[expression.folder].append((key, expression))

    def of_file(self, path: str) -> Iterator[Key]:
        if not self._by_folder:
            return
        path = _SURROGATE.sub("\ufffd", path)
        folders = accumulate((f"{name}/" for name in path.split("/")[:-1]), initial="")
        for folder in folders:
            for key, expression in self._by_folder.get(folder, ()):
                self._steps.spend(2 + len(path) * expression.length // _COMPARISONS_PER_STEP)
                if expression.matches(path):
                    yield key

    def of_folder(self, path: str) -> Iterator[Key]:
        """Yields those that match any file in this folder, or that begin with it."""
        yield from self.of_file(f"{path}/_")
        self._steps.spend(len(self._by_folder))
        for folder, expressions in self._by_folder.items():
            if folder.startswith(f"{path}/"):
                yield from (key for key, _ in expressions)


def as_glob(pattern: str) -> str:
    """Returns a glob that matches at least what the expression would."""
    folder = _folder_of(pattern)
    return f"/{folder}" if folder else EVERYTHING


def _folder_of(pattern: str) -> str:
    """Returns the folder that has every matching path, with its ``/``, or an empty string."""
    depth = 0
    for character in _INERT.sub("_", pattern) if "|" in pattern else "":
        depth += (character == "(") - (character == ")")
        if character == "|" and depth <= 0:
            return ""
    folders = _FOLDERS.match(pattern)
    return folders[0] if folders else ""
