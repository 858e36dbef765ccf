"""Finds the syntax of the lines of a diff.

A hunk may begin inside a string or a comment, so each side of a file is tokenized from its first
line. A large diff would take seconds that way, so there each hunk is tokenized by itself. It then
begins with the long string or comment that seems to enclose it, which a simple pattern finds.

All files of a page share one time limit. Files that it does not reach, and files without a known
language, stay plain.
"""

import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import PurePosixPath
from typing import NamedTuple

from node.service.workers.charsets import decode, diff_charset
from node.service.workers.git import Git
from node.service.workers.html.diffs.context import blobs_of
from node.service.workers.html.highlighting import (
    COLOURED_LENGTH_MAX,
    OutOfTime,
    Tokens,
    in_time,
    line_tokens,
)

EXACT_LINES_MAX = 1500
"""If a diff would need more lines tokenized, each hunk is tokenized by itself."""
URGENT_LINES_MAX = 100
"""The same limit for an expansion, which should seem instant."""
RESERVE_S = 1.0
"""The time that is left for the rest of the page."""

_ENCLOSED = re.compile(r"""("{3}|'{3}|`{3}|`).*?\1|/\*.*?\*/|<!--.*?-->""", re.DOTALL)
"""Matches the strings and comments that can span lines in common languages."""


class Side(NamedTuple):
    """The old or the new version of a file."""

    oid: str
    path: str
    lines: tuple[int, ...]
    """The numbers of the lines that the diff shows, in ascending order."""


def tokenize(
    git: Git,
    sides: Sequence[Side],
    known: Mapping[str, bytes],
    *,
    is_urgent: bool = False,
) -> tuple[Mapping[Side, Mapping[int, Tokens]], bool]:
    """Returns the tokens of each side by line, and a flag that is true if the time ran out.
    ``known`` has the blobs that were read already."""
    found: dict[Side, Mapping[int, Tokens]] = {}
    if git.budget.work_left_s < RESERVE_S:
        return found, bool(sides)
    blobs = {**known, **blobs_of(git, (side.oid for side in sides if side.oid not in known))}
    sides = [
        each for each in sides if each.oid in blobs and len(blobs[each.oid]) <= COLOURED_LENGTH_MAX
    ]
    is_small = sum(side.lines[-1] for side in sides) <= (
        URGENT_LINES_MAX if is_urgent else EXACT_LINES_MAX
    )
    tokens_of = _from_the_top if is_small else _by_hunk
    with suppress(OutOfTime), in_time(git.budget.work_left_s - RESERVE_S):
        for side in sides:
            name = PurePosixPath(side.path).name
            blob = blobs[side.oid]
            found[side] = tokens_of(decode(blob, diff_charset(blob)), name, side.lines)
        return found, False
    return found, True


def _from_the_top(text: str, name: str, numbers: Sequence[int]) -> dict[int, Tokens]:
    return dict(enumerate(line_tokens(text, name, numbers[-1]), 1))


def _by_hunk(text: str, name: str, numbers: Sequence[int]) -> dict[int, Tokens]:
    enclosing = _enclosing(text)
    spans: list[range] = []
    for number in numbers:
        lines = enclosing.get(number, range(number, number + 1))
        if spans and lines.start <= spans[-1].stop:
            before = spans.pop()
            lines = range(before.start, max(before.stop, lines.stop))
        spans.append(lines)

    texts = text.split("\n")
    tokens: dict[int, Tokens] = {}
    for span in spans:
        part = "".join(f"{line}\n" for line in texts[span.start - 1 : span.stop - 1])
        tokens.update(zip(span, line_tokens(part, name, len(span)), strict=False))
    return tokens


def _enclosing(text: str) -> dict[int, range]:
    """Maps each line of a long string or comment to all of its lines."""
    enclosing: dict[int, range] = {}
    line = 1
    counted = 0
    for found in _ENCLOSED.finditer(text):
        if breaks := found[0].count("\n"):
            line += text.count("\n", counted, found.start())
            counted = found.start()
            lines = range(line, line + breaks + 1)
            enclosing.update(dict.fromkeys(lines, lines))
    return enclosing
