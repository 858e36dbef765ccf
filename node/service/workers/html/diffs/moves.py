"""Finds moved code, like ``git diff --color-moved``, and also says where it has gone.

A block of removed lines has moved if the same lines are added elsewhere, in the same order. The
longest such block counts, unless it has too few letters and digits to be more than a coincidence.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from node.service.workers.html.rows import Row

ALPHANUMERIC_MIN = 20
"""Git's threshold."""
CANDIDATES_MAX = 50
"""A block is compared with this many places that have its first line."""


class Move(NamedTuple):
    """``length`` lines from the number ``first`` on are also at ``line`` of the file ``file``."""

    sign: str
    first: int
    length: int
    file: int
    line: int


class _Line(NamedTuple):
    file: int
    number: int


class _Side:
    """All removed, or all added lines. A ``None`` in ``texts`` ends each run of them."""

    def __init__(self, files: Mapping[int, Sequence[Row]], sign: str) -> None:
        self.sign = sign
        self.texts: list[str | None] = [None]
        self.lines: dict[int, _Line] = {}
        self.places = defaultdict[str | None, list[int]](list)
        for file, rows in files.items():
            for row in rows:
                if row.sign == sign:
                    self._add(row, _Line(file, row.old or row.new))
                elif self.texts[-1] is not None:
                    self.texts.append(None)
            self.texts.append(None)

    def _add(self, row: Row, line: _Line) -> None:
        text = row.text + "\r" if row.has_cr else row.text
        self.lines[len(self.texts)] = line
        self.places[text].append(len(self.texts))
        self.texts.append(text)


def moves_in(files: Mapping[int, Sequence[Row]]) -> Mapping[int, list[Move]]:
    """Takes the rows of each file, and returns its moves, both by the file's number."""
    removed = _Side(files, "-")
    added = _Side(files, "+")
    moves = defaultdict[int, list[Move]](list)
    for side, other in ((removed, added), (added, removed)):
        for at, count, other_at in _blocks(side, other):
            here = side.lines[at]
            there = other.lines[other_at]
            moves[here.file].append(Move(side.sign, here.number, count, there.file, there.number))
    return moves


def _blocks(side: _Side, other: _Side) -> Iterator[tuple[int, int, int]]:
    """Yields where each moved block begins, its length, and where it begins on the other side."""
    texts = side.texts
    at = 0
    while at < len(texts):
        candidates = other.places.get(texts[at], [])[:CANDIDATES_MAX]
        count = 0
        while candidates:
            found = candidates[0]
            count += 1
            following = texts[at + count]
            if following is None:
                break
            candidates = [each for each in candidates if other.texts[each + count] == following]
        if count and _is_telling(texts[at : at + count]):
            yield at, count, found
            at += count
        else:
            # Git tries each later line of a rejected block too. A long one would take too long.
            at += max(1, count - ALPHANUMERIC_MIN)


def _is_telling(texts: Sequence[str | None]) -> bool:
    return sum(map(str.isalnum, "".join(filter(None, texts)))) >= ALPHANUMERIC_MIN
