"""Attaches comments to lines, and follows those lines through later commits."""

import re
from collections.abc import Iterable, Iterator, Sequence
from difflib import SequenceMatcher
from functools import cache
from typing import NamedTuple

from node.protocol.model.ids import Oid
from node.records.pulls.commits import Moved, Place
from node.records.pulls.records import WHOLE_FILE, Anchor, Side
from node.service.workers.charsets import decode, diff_charset, is_binary, wide_charset
from node.service.workers.diffs import DIFF, NO_MODE, ChangedFile, patches_of
from node.service.workers.git import Git, TooMuch, is_plain
from node.service.workers.git_output import SUBMODULE
from node.service.workers.objects.calls import Refused
from node.service.workers.objects.lookup import content_of, types_of, valid

CONTEXT_LINES = 4
"""How many lines a comment keeps, beginning with its own and going up."""
RANGE_LINES_MAX = 20
"""A comment on a range keeps so many of its last lines."""
LINE_LENGTH_MAX = 400
WIDE_BYTES_MAX = 1024**2
"""In a larger file in UTF-16 or UTF-32, any change outdates all comments."""
PRELOADED_NAMES_LENGTH_MAX = 32 * 1024
"""The names are arguments of one process."""

_HUNK = re.compile(r"@@ -(\d+)(?:,(\d+))? \+(\d+)(?:,(\d+))? @@")


class _Row(NamedTuple):
    """A line of a diff. ``old`` and ``new`` are its numbers, or those of the next line."""

    position: int
    old: int
    new: int
    text: str

    def number(self, side: Side) -> int | None:
        if side == "LEFT":
            return self.old if self.text[0] in " -" else None
        return self.new if self.text[0] in " +" else None


class _Diff:
    """The diff between two commits, whose files are read on demand."""

    def __init__(self, git: Git, old: str, new: str) -> None:
        self._git = git
        self._commits = (old, new)
        listing = git.output(*DIFF, old, new, "-z", "--raw")
        self.files = {file.path: file for file in ChangedFile.parse(listing)}
        self.rows = cache(self._rows)
        self._patches: dict[tuple[int, str, str], str] = {}

    def preload(self, paths: Iterable[str], context: int) -> None:
        """Reads many patches with one process. ``patch`` reads those that this leaves out."""
        files = [self.files[path] for path in dict.fromkeys(paths) if path in self.files]
        names = dict.fromkeys(name for file in files for name in (file.old_path, file.path))
        if len(files) < 2 or sum(map(len, names)) > PRELOADED_NAMES_LENGTH_MAX:
            return
        words = (*DIFF, "-p", f"-U{context}", "--full-index", *self._commits, "--", *names)
        output, is_complete = self._git.limited_output(*words)
        if is_complete:
            patches = patches_of(output.decode(errors="replace"))
            self._patches |= {(context, *oids): text for oids, text in patches}

    def patch(self, file: ChangedFile, context: int) -> list[str]:
        """Returns the lines of a file's patch, from its first hunk on."""
        if preloaded := self._patches.get((context, *file.patch_key)):
            return preloaded.split("\n")
        output = self._git.output(*file.patch_command(*self._commits, f"-U{context}"))
        text = dict(patches_of(output.decode(errors="replace"))).get(file.patch_key)
        return text.split("\n") if text else []

    def _rows(self, path: str) -> list[_Row]:
        return list(_rows_of(self.patch(self.files[path], 3)))

    def old_path(self, path: str) -> str:
        """Returns the name that the file has on the left side."""
        return self.files[path].old_path if path in self.files else path

    def row(self, path: str, side: Side, line: int) -> _Row | None:
        rows = self.rows(path) if path in self.files else ()
        return next((row for row in rows if row.number(side) == line), None)


def _rows_of(patch: Sequence[str]) -> Iterator[_Row]:
    old = new = 0
    for position, text in enumerate(patch):
        if found := _HUNK.match(text):
            old = int(found[1])
            new = int(found[3])
        elif text[:1] in (" ", "+", "-"):
            yield _Row(position, old, new, text)
            if text[0] != "+":
                old += 1
            if text[0] != "-":
                new += 1


def anchors(git: Git, fork: str, head: str, places: Sequence[Place]) -> tuple[Anchor, ...]:
    """Raises ``Refused`` unless each place is a changed file, or a line of one."""
    diff = _Diff(git, fork, head)
    diff.preload((place.path for place in places if not place.is_whole_file), 3)
    return tuple(_anchor(git, diff, Oid(fork), Oid(head), place) for place in places)


def _anchor(git: Git, diff: _Diff, fork: Oid, head: Oid, place: Place) -> Anchor:
    path = place.path
    if path not in diff.files or not is_plain(path):
        raise Refused(f"the pull request does not change the file {path}")
    if place.is_whole_file:
        return Anchor(path, place.side, WHOLE_FILE, head, fork, "")
    rows = diff.rows(path)
    side = place.side
    line = place.line
    if line is None:
        row = next((each for each in rows if each.position == place.position), None)
        if row is None:
            raise Refused(f"the diff of {path} has no line at position {place.position}")
        side = "LEFT" if row.text[0] == "-" else "RIGHT"
        line = row.old if side == "LEFT" else row.new
    if place.start_line is not None and not 0 < place.start_line < line:
        raise Refused("start_line must come before line")

    first = max(place.start_line or line, line - RANGE_LINES_MAX + 1)
    row = diff.row(path, side, line)
    top = diff.row(path, side, first)
    # Rows of one hunk have consecutive positions, because a hunk's header takes one too.
    if row and top and row.position - top.position == rows.index(row) - rows.index(top):
        count = min(max(row.position - top.position + 1, CONTEXT_LINES), 2 * RANGE_LINES_MAX)
        shown = [
            each
            for back, each in enumerate(reversed(rows[: rows.index(row) + 1][-count:]))
            if each.position == row.position - back
        ][::-1]
    else:
        shown = _unchanged_rows(git, diff.files[path], side, first, line)
    position = row.position if row else None
    return Anchor(path, side, line, head, fork, _hunk(shown), place.start_line, position)


def _unchanged_rows(git: Git, file: ChangedFile, side: Side, first: int, line: int) -> list[_Row]:
    texts = _lines_of(_content(git, file, side))
    if not 0 < line <= len(texts):
        raise Refused(f"the file {file.path} has no line {line} on the side {side}")
    numbers = range(max(1, min(first, line - CONTEXT_LINES + 1)), line + 1)
    return [_Row(0, number, number, f" {texts[number - 1]}") for number in numbers]


def _content(git: Git, file: ChangedFile, side: Side) -> bytes:
    mode, oid = (file.old_mode, file.old_oid) if side == "LEFT" else (file.mode, file.oid)
    if mode in (NO_MODE, SUBMODULE):
        return b""
    with git.reader() as reader:
        return content_of(reader, oid)


def _lines_of(content: bytes) -> list[str]:
    """A binary file has none."""
    if not content or is_binary(content):
        return []
    return valid(decode(content, diff_charset(content))).removesuffix("\n").split("\n")


def _hunk(rows: Sequence[_Row]) -> str:
    old_count = sum(row.text[0] != "+" for row in rows)
    new_count = sum(row.text[0] != "-" for row in rows)
    header = f"@@ -{rows[0].old},{old_count} +{rows[0].new},{new_count} @@"
    return "\n".join([header, *(row.text[:LINE_LENGTH_MAX] for row in rows)])


def followed(
    git: Git, fork: str, head: str, anchored: Sequence[Anchor]
) -> tuple[Moved | None, ...]:
    """A comment is outdated if one of its lines has changed, if its file has another name, if
    the commit that it was written on is gone, or if its file's diff has become too large. One about
    a whole file lasts while the diff has that file."""
    present = types_of(git, {oid for each in anchored for oid in (each.commit, each.head)})
    paths = [each.path for each in anchored if not each.is_whole_file]

    @cache
    def diff_of(old: str, new: str, context: int) -> _Diff:
        diff = _Diff(git, old, new)
        diff.preload(paths, context)
        return diff

    @cache
    def hunks(old: str, new: str, path: str) -> list[tuple[int, int, int]] | None:
        return _hunks(git, diff_of(old, new, 0), path) if old != new else []

    def left_hunks(anchor: Anchor) -> list[tuple[int, int, int]] | None:
        """The left side of a renamed file has its lines under the former name."""
        old_path = diff_of(fork, head, 3).old_path(anchor.path)
        former = anchor.path
        if anchor.head in present:
            former = diff_of(anchor.fork, anchor.head, 3).old_path(anchor.path)
        return hunks(anchor.fork, fork, old_path) if old_path == former else None

    def follow(anchor: Anchor) -> Moved | None:
        if fork and anchor.is_whole_file:
            is_listed = anchor.path in diff_of(fork, head, 3).files
            return Moved(WHOLE_FILE, None, None) if is_listed else None
        if not fork or anchor.commit not in present:
            return None
        is_left = anchor.side == "LEFT"
        changes = left_hunks(anchor) if is_left else hunks(anchor.head, head, anchor.path)
        first = anchor.start_line or anchor.line
        shift = None if changes is None else _shift(changes, first, anchor.line)
        if shift is None:
            return None
        line = anchor.line + shift
        row = diff_of(fork, head, 3).row(anchor.path, anchor.side, line)
        return Moved(line, anchor.start_line and first + shift, row.position if row else None)

    too_large = set[str]()

    def follow_if_possible(anchor: Anchor) -> Moved | None:
        if anchor.is_whole_file or anchor.path not in too_large:
            try:
                return follow(anchor)
            except TooMuch:
                too_large.add(anchor.path)
        return None

    return tuple(map(follow_if_possible, anchored))


def _hunks(git: Git, diff: _Diff, path: str) -> list[tuple[int, int, int]] | None:
    """Returns each hunk's first old line, and its numbers of old and new lines.
    Returns ``None`` if no line of the file can be followed."""
    file = diff.files.get(path)
    if file is None:
        is_renamed = any(each.old_path == path for each in diff.files.values())
        return None if is_renamed else []
    if file.old_oid == file.oid:
        return []
    if file.mode == NO_MODE or file.old_path != path:
        return None
    headers = filter(None, map(_HUNK.match, diff.patch(file, 0)))
    hunks = [(int(each[1]), int(each[2] or 1), int(each[4] or 1)) for each in headers]
    return hunks or _hunks_of_wide_file(git, file)


def _hunks_of_wide_file(git: Git, file: ChangedFile) -> list[tuple[int, int, int]] | None:
    """Git takes a file in UTF-16 or UTF-32 for binary."""
    is_file = SUBMODULE not in (file.old_mode, file.mode) and file.old_mode != NO_MODE
    if not is_file:
        return None
    old, new = (git.blob(oid, WIDE_BYTES_MAX) for oid in (file.old_oid, file.oid))
    if not (wide_charset(old) or wide_charset(new)) or WIDE_BYTES_MAX in (len(old), len(new)):
        return None
    changes = SequenceMatcher(None, _lines_of(old), _lines_of(new)).get_opcodes()
    return [
        (old_from + (old_to > old_from), old_to - old_from, new_to - new_from)
        for kind, old_from, old_to, new_from, new_to in changes
        if kind != "equal"
    ]


def _shift(hunks: Sequence[tuple[int, int, int]], first: int, last: int) -> int | None:
    """Returns how far these lines have moved, or ``None`` if a hunk touches them."""
    shift = 0
    for start, removed, added in hunks:
        # A hunk that removes nothing adds its lines after the line ``start``.
        begins = start if removed else start + 1
        if begins + removed <= first:
            shift += added - removed
        elif begins <= last:
            return None
    return shift
