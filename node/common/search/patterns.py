"""Builds and compiles RE2 expressions, whose time is linear in the text."""

import re
from collections.abc import Iterator
from typing import Protocol

lazy import re2  # type: ignore[import-untyped]

from node.common.search.query import InvalidQuery

MEMORY_BYTES = 4 * 1024**2
"""The limit for one expression, including the states that it caches while it runs."""

_GLOB_PARTS = re.compile(r"\*\*/|\*\*|.", re.DOTALL)
_WILDCARDS = {"**/": "(?:.*/)?", "**": ".*", "*": "[^/]*", "?": "[^/]"}
_POSIX_PARTS = re.compile(r"\[\^?\]?(?:\[:\w+:\]|[^\]])*\]|\\.|\{,\d+\}")


class Match(Protocol):
    def span(self) -> tuple[int, int]: ...


class Pattern(Protocol):
    def search(self, text: bytes, pos: int = 0) -> Match | None: ...

    def finditer(self, text: bytes) -> Iterator[Match]: ...


def compiled(expression: str, *, by_line: bool = False, ignores_case: bool = False) -> Pattern:
    """Compiles an expression for UTF-8. Raises ``InvalidQuery``."""
    options = re2.Options()
    options.max_mem = MEMORY_BYTES
    options.log_errors = False
    options.never_capture = True
    options.never_nl = by_line
    options.dot_nl = not by_line
    options.case_sensitive = not ignores_case
    flags = "(?m)" if by_line else ""
    try:
        pattern: Pattern = re2.compile(f"{flags}{expression}".encode(errors="replace"), options)
    except re2.error as error:
        cause = error.args[0].decode(errors="replace").replace("(?m)", "", 1)
        raise InvalidQuery(f"The regular expression is not valid: {_explained(cause)}.") from None
    finally:
        re2.purge()  # its cache would keep the memory of 128 expressions
    return pattern


def _explained(cause: str) -> str:
    if re.search(r": \(\?<?[=!]", cause):
        return "lookahead and lookbehind are not supported"
    if re.search(r": \\[1-9]$", cause):
        return "backreferences are not supported"
    return cause


def literal(text: str) -> str:
    """Returns the expression that matches exactly this text."""
    return re.sub(r"[\\.+*?()|\[\]{}^$]", r"\\\g<0>", text)


def from_glob(glob: str) -> str:
    """``*`` and ``?`` stay within a folder, and ``**`` crosses folders."""
    return "".join(_WILDCARDS.get(part) or literal(part) for part in _GLOB_PARTS.findall(glob))


def from_posix(expression: str) -> str:
    """Rewrites the parts of a POSIX extended expression that mean something else to RE2."""

    def rewritten(found: re.Match[str]) -> str:
        part = found[0]
        if part.startswith("["):
            return part.replace("\\", "\\\\")
        if part.startswith("{"):
            return "{0" + part[1:]
        return r"\b" if part in (r"\<", r"\>") else part

    return _POSIX_PARTS.sub(rewritten, expression)
