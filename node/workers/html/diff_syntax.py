"""Finds the syntax of the lines of a diff.

A hunk may begin inside a string or a comment, so each side of a file is tokenized from its first
line. All files of a page share one time limit. Files that it does not reach, and files without a
known language, stay plain.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import PurePosixPath
from typing import NamedTuple

from node.workers.charsets import decode
from node.workers.git import Git
from node.workers.html.highlighting import (
    COLOURED_LENGTH_MAX,
    OutOfTime,
    Tokens,
    in_time,
    line_tokens,
)

BLOBS_MAX = 200
"""At most this many versions of files are read. Their IDs must fit in a pipe's buffer."""
BYTES_MAX = 2 * 1024**2
RESERVE_S = 1.0
"""The time that is left for the rest of the page."""


class Side(NamedTuple):
    """The old or the new version of a file."""

    oid: str
    path: str
    last_line: int
    """The number of the last line that the diff shows."""


def tokenize(git: Git, sides: Sequence[Side]) -> tuple[Mapping[Side, Sequence[Tokens]], bool]:
    """Returns the tokens of each side by line, and a flag that is true if the time ran out."""
    found: dict[Side, Sequence[Tokens]] = {}
    if git.budget.work_left_s < RESERVE_S:
        return found, bool(sides)
    blobs = _blobs(git, [side.oid for side in sides[:BLOBS_MAX]]) if sides else {}
    with suppress(OutOfTime), in_time(git.budget.work_left_s - RESERVE_S):
        for side in sides:
            if side.oid in blobs:
                found[side] = line_tokens(
                    decode(blobs[side.oid]), PurePosixPath(side.path).name, side.last_line
                )
        return found, False
    return found, True


def _blobs(git: Git, oids: Sequence[str]) -> dict[str, bytes]:
    """Reads the blobs that are small enough to highlight, up to ``BYTES_MAX`` in all."""
    asked = "".join(f"{oid}\n" for oid in dict.fromkeys(oids)).encode()
    heads, _ = git.limited_output(
        "cat-file", "--batch-check=%(objectname) %(objectsize)", stdin=asked
    )
    wanted = []
    left = BYTES_MAX
    for oid, size in map(str.split, heads.decode().split("\n")[:-1]):
        if size.isdigit() and int(size) <= min(COLOURED_LENGTH_MAX, left):
            wanted.append(oid)
            left -= int(size)
    with git.reader() as reader:
        return {
            oid: blob
            for oid, blob in zip(wanted, reader.contents(*wanted), strict=True)
            if blob is not None
        }
