"""The rows of a diff, and their HTML."""

import re
from collections.abc import Iterator
from typing import Literal, NamedTuple

from markupsafe import Markup, escape

_TAGS = {"+": "ins", "-": "del", " ": "span"}
_HUNK = re.compile(r"@@ -(\d+)(?:,\d+)? \+(\d+)")
CR_MARKER = Markup('<span class="cr" title="carriage return">CR</span>')


Sign = Literal[" ", "+", "-", "@"]


class Row(NamedTuple):
    """``sign`` is git's prefix: space, +, -, or @ for a note.
    ``old`` and ``new`` are line numbers, or 0 if absent."""

    sign: Sign
    old: int
    new: int
    text: str
    has_cr: bool = False
    """Whether the line ends with a carriage return, which ``text`` leaves out."""
    hidden: int = 0
    """If the note is a gap, how many lines it stands for. ``old`` and ``new`` are the first."""


def rows_of(lines: list[str]) -> Iterator[Row]:
    old = 0
    new = 0
    for line in lines:
        sign = line[:1]
        text = line[1:].removesuffix("\r")
        has_cr = line.endswith("\r")
        if hunk := _HUNK.match(line):
            old = int(hunk[1])
            new = int(hunk[2])
            yield Row("@", 0, 0, line)
        elif sign == "+":
            yield Row("+", 0, new, text, has_cr)
            new += 1
        elif sign == "-":
            yield Row("-", old, 0, text, has_cr)
            old += 1
        elif sign == "\\":
            yield Row("@", 0, 0, text.strip())
        else:
            yield Row(" ", old, new, text, has_cr)
            old += 1
            new += 1


def row_html(row: Row, text: str) -> str:
    """For the excerpts in comments. The stylesheet prints the line's numbers."""
    if row.sign == "@":
        return f'<span class="hunk">{escape(text)}\n</span>'
    tag = _TAGS[row.sign]
    numbers = f'data-o="{row.old or ""}" data-n="{row.new or ""}"'
    ending = CR_MARKER if row.has_cr else ""
    return f"<{tag} {numbers}>{escape(text)}{ending}\n</{tag}>"
