"""Turns the rows of a diff into ``Changes``: with syntax, changed words, moves and images."""

from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import PurePosixPath
from typing import Literal

from node.records.pulls.viewed_files import key_of
from node.service.workers.charsets import visible
from node.service.workers.git import Git, is_plain
from node.service.workers.git_output import SUBMODULE
from node.service.workers.html.diffs import reading
from node.service.workers.html.diffs.changes import Changes, Line, Picture, ShownFile
from node.service.workers.html.diffs.choices import Choices
from node.service.workers.html.diffs.moves import Move
from node.service.workers.html.diffs.reading import FILES_MAX, File
from node.service.workers.html.diffs.syntax import Side, tokenize
from node.service.workers.html.diffs.words import marked
from node.service.workers.html.highlighting import Tokens
from node.service.workers.html.rows import CR_MARKER, Row
from node.service.workers.jobs import IMAGES
from node.service.workers.links import fits

_POINTER = "version https://git-lfs.github.com/spec/"


def between(
    git: Git, choices: Choices, old: str, new: str, old_commits: Sequence[str] = ()
) -> Changes:
    """If ``old`` is a tree that no client can read, its images are sought in ``old_commits``.
    Raises ``TooMuch``, ``Absent``."""
    diff = reading.between(git, choices, old, new)
    ordered = sorted(diff.shown, key=lambda file: file.folded)
    sides = [side for file in ordered for side in _sides(file) if side]
    found, hurried = tokenize(git, sides, diff.blobs)

    def shown(file: File) -> ShownFile:
        before, after = (found.get(side, {}) if side else {} for side in _sides(file))
        syntax = [
            before.get(row.old, []) if row.sign == "-" else after.get(row.new, [])
            for row in file.rows
        ]
        lines = lines_of(file.rows, syntax, file.moves)
        return _file(file, lines, list(_pictures(git, file, old_commits or [old], new)))

    page = (diff.shown[0].number - 1) // FILES_MAX + 1 if diff.shown else 1
    return Changes(
        file_count=len(diff.files),
        added=diff.added,
        removed=diff.removed,
        shown=list(map(shown, diff.shown)),
        page=page,
        has_next_page=len(diff.files) > page * FILES_MAX,
        hurried=hurried,
    )


def lines_of(
    rows: Sequence[Row], syntax: Sequence[Tokens], moves: Sequence[Move] = ()
) -> list[Line]:
    """``syntax`` has the tokens of each row."""
    starts = {(move.sign, move.first): (move.file, move.line) for move in moves}
    moved = {(move.sign, move.first + step) for move in moves for step in range(move.length)}
    keys = [(row.sign, row.old or row.new) for row in rows]
    # A moved line is no edit of the line that has taken its place.
    signs = "".join(" " if key in moved else key[0] for key in keys)
    texts = marked(signs, list(map(_with_visible_mark, rows)), syntax)
    return [
        Line(
            row.sign,
            row.old,
            row.new,
            f"{text}{CR_MARKER if row.has_cr else ''}",
            row.hidden,
            key in moved,
            starts.get(key),
        )
        for row, key, text in zip(rows, keys, texts, strict=True)
    ]


def _with_visible_mark(row: Row) -> str:
    """Browsers draw no byte order mark, so a line that gains one would look unchanged."""
    if row.sign != " " and row.text.startswith("\ufeff"):
        return f"\\ufeff{row.text[1:]}"
    return row.text


def _sides(file: File) -> tuple[Side | None, Side | None]:
    """The old and the new side, each only if it is a regular file with a line in the diff."""
    removed = tuple(row.old for row in file.rows if row.sign == "-")
    present = tuple(row.new for row in file.rows if row.sign in " +")
    return (
        Side(file.old_oid, file.old_path, removed) if removed and file.was_regular else None,
        Side(file.oid, file.path, present) if present and file.is_regular else None,
    )


def _file(file: File, lines: list[Line], pictures: list[Picture]) -> ShownFile:
    is_in_lfs = any(row.text.startswith(_POINTER) and 1 in (row.old, row.new) for row in file.rows)
    return ShownFile(
        number=file.number,
        old_path=_sendable(file.old_path),
        path=_sendable(file.path),
        old_mode=file.old_mode,
        mode=file.mode,
        old_oid=file.old_oid,
        oid=file.oid,
        added=file.added,
        removed=file.removed,
        binary=file.binary,
        remark=file.remark,
        encoding=file.encoding,
        folded=file.folded,
        excess=file.excess,
        is_deferred=file.is_deferred,
        length=file.length,
        is_pointer=is_in_lfs or SUBMODULE in (file.old_mode, file.mode),
        takes_comments=_sendable(file.path) == file.path and is_plain(file.path),
        key=key_of(file.old_path, file.path),
        lines=lines,
        pictures=pictures,
    )


def _sendable(path: str) -> str:
    """Escapes a path that is not UTF-8."""
    return path if path.encode(errors="ignore").decode() == path else visible(path)


def _pictures(git: Git, file: File, old_commits: Sequence[str], new: str) -> Iterator[Picture]:
    """Yields the versions of an image that a raw address can serve."""
    if file.is_deferred or file.oid == file.old_oid:
        return
    versions: list[tuple[Literal["Before", "After"], Sequence[str], str, str]] = []
    if file.was_regular:
        versions.append(("Before", old_commits, file.old_path, file.old_oid))
    if file.is_regular:
        versions.append(("After", [new], file.path, file.oid))
    for side, commits, path, oid in versions:
        if PurePosixPath(path).suffix.lower() in IMAGES and fits(path) and is_plain(path):
            found = git.headers([f"{commit}:{path}" for commit in commits])
            having = ((commit, blob) for commit, blob in zip(commits, found, strict=True) if blob)
            pictures = (
                Picture(side, commit, path, blob.size) for commit, blob in having if blob.oid == oid
            )
            yield from islice(pictures, 1)
