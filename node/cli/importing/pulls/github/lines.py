"""Finds the lines on which a comment was written."""

import re
from collections.abc import Iterator, Sequence

from node.cli.importing.pulls.github.answers import LineComment
from node.cli.importing.pulls.model import Lines
from node.records.pulls.records import WHOLE_FILE, Side

type _Row = dict[Side, int]
"""A line of a hunk, with its number on each side that has it."""

_HEADER = re.compile(r"@@ -(\d{1,9})(?:,\d+)? \+(\d{1,9})(?:,\d+)? @@")
_SIDES: dict[str, tuple[Side, ...]] = {"-": ("LEFT",), "+": ("RIGHT",), "\\": ()}


def lines_of(comment: LineComment) -> Lines:
    """A comment from before 2019 has no number. Its line is the last one of its hunk."""
    hunk = comment.diff_hunk or ""
    rows = list(_rows(hunk))
    head = comment.original_commit_id or ""
    if comment.subject_type == "file" or not (comment.original_line or rows):
        return Lines(path=comment.path, side="RIGHT", line=WHOLE_FILE, head=head, hunk="")

    if comment.original_line:
        side = comment.side or "RIGHT"
        line = comment.original_line
    else:
        side = "RIGHT" if "RIGHT" in rows[-1] else "LEFT"
        line = rows[-1][side]
    start = _start(comment, side, rows)
    start_line = start if start and start < line else None
    return Lines(
        path=comment.path, side=side, line=line, start_line=start_line, head=head, hunk=hunk
    )


def _start(comment: LineComment, side: Side, rows: Sequence[_Row]) -> int | None:
    """A range that begins on the other side is moved to the next line of its own side."""
    start = comment.original_start_line
    start_side = comment.start_side or side
    if start is None or start_side == side:
        return start
    first = next((index for index, row in enumerate(rows) if row.get(start_side) == start), None)
    return None if first is None else next((row[side] for row in rows[first:] if side in row), None)


def _rows(hunk: str) -> Iterator[_Row]:
    following: _Row = {}
    for text in hunk.removesuffix("\n").split("\n"):
        if header := _HEADER.match(text):
            following = {"LEFT": int(header[1]), "RIGHT": int(header[2])}
        elif following and (sides := _SIDES.get(text[:1], ("LEFT", "RIGHT"))):
            yield {side: following[side] for side in sides}
            for side in sides:
                following[side] += 1
