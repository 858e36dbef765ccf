"""Parses git's diff of two commits into rows for a page."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Protocol

from markupsafe import Markup

from node.protocol.model.object_format import is_zero
from node.service.workers.charsets import (
    SNIFF_BYTES,
    UTF_8,
    decode,
    diff_charset,
    is_binary,
    text_of,
)
from node.service.workers.diffs import DIFF, NO_MODE, ChangedFile, patches_of
from node.service.workers.git import Absent, Git, TooMuch
from node.service.workers.git_output import LINK, SUBMODULE
from node.service.workers.html.diff_syntax import Side, tokenize
from node.service.workers.html.highlighting import Tokens
from node.service.workers.html.rows import Row, row_html, rows_of
from node.service.workers.html.word_diff import marked
from node.service.workers.jobs import IMAGES

FOLDED_ABOVE = 400
"""A file with more changed lines than this is shown collapsed."""
LINES_MAX = 5000
"""For a longer diff, the page lists only file names, and each file has its own page."""
BYTES_MAX = 1024**2
"""Like ``LINES_MAX``, but for the size of the diff."""
FILE_LINES_MAX = 12_000
FILES_MAX = 1000
"""The list of a diff's files has this many on each page."""
WIDE_FILES_MAX = 20
"""At most this many binary files in a diff are checked for UTF-16 text."""

_KINDS = {"100755": "executable", LINK: "symbolic link", SUBMODULE: "submodule"}


class Options(Protocol):
    """What a viewer has chosen to see of a diff."""

    @property
    def ignore_spaces(self) -> bool: ...

    @property
    def file(self) -> int:
        """The number of the only file to show, or 0."""

    @property
    def page(self) -> int: ...


@dataclass(slots=True)
class File(ChangedFile):
    rows: list[Row] = field(default_factory=list)
    charsets: tuple[str, ...] = ()
    """The encodings of the old and the new side, if the file was converted from UTF-16 or UTF-32.
    Other files are shown as UTF-8, with invalid bytes as escapes."""
    syntax: Sequence[Tokens] = ()
    """The tokens of each row, if the file is highlighted."""
    excess: str = ""
    """The limit that keeps even the file's own page from showing its rows."""

    @property
    def encoding(self) -> str:
        """The encoding label, or "" for UTF-8. The label explains the diff of a re-encoded file,
        whose text looks unchanged."""
        return "" if set(self.charsets) <= {UTF_8} else " → ".join(dict.fromkeys(self.charsets))

    @property
    def folded(self) -> bool:
        return self.added + self.removed > FOLDED_ABOVE

    @property
    def lines(self) -> Iterator[tuple[Row, Markup]]:
        """Yields each row together with its text as HTML."""
        signs = "".join(row.sign for row in self.rows)
        texts = [_with_visible_mark(row) for row in self.rows]
        return zip(self.rows, marked(signs, texts, self.syntax), strict=True)

    @property
    def html(self) -> Markup:
        """The content of the ``pre`` element that shows the rows."""
        return Markup("".join(row_html(row, text) for row, text in self.lines))

    @property
    def sides(self) -> tuple[Side | None, Side | None]:
        """The old and the new side, each only if it is a regular file with a line in the diff."""
        removed = tuple(row.old for row in self.rows if row.sign == "-")
        old = Side(self.old_oid, self.old_path, removed)
        new = Side(self.oid, self.path, tuple(row.new for row in self.rows if row.new))
        return (
            old if old.lines and self.old_mode.startswith("100") else None,
            new if new.lines and self.mode.startswith("100") else None,
        )

    @property
    def remark(self) -> str:
        if self.mode == NO_MODE:
            return "deleted"
        if self.old_mode == NO_MODE:
            return f"new {_KINDS.get(self.mode, '')}".rstrip()
        if self.old_mode != self.mode:
            return f"mode {self.old_mode} → {self.mode}"
        return _KINDS[LINK] if self.mode == LINK else ""


@dataclass(frozen=True, slots=True)
class Diff:
    """A diff. ``shown`` is a subset of ``files``.
    If ``rows`` is false, only the file names are available."""

    files: list[File]
    shown: list[File]
    rows: bool
    hurried: bool
    """Whether some files are not highlighted, because the time ran out."""

    @property
    def page(self) -> int:
        """The page of the list of files on which the shown ones are."""
        return (self.shown[0].number - 1) // FILES_MAX + 1 if self.shown else 1

    @property
    def has_next_page(self) -> bool:
        return len(self.files) > self.page * FILES_MAX

    @property
    def added(self) -> int:
        return sum(file.added for file in self.files)

    @property
    def removed(self) -> int:
        return sum(file.removed for file in self.files)


def between(git: Git, job: Options, old: str, new: str) -> Diff:
    """Raises ``TooMuch``, ``Absent``."""
    spaces = ("-w",) if job.ignore_spaces else ()
    words = (*DIFF, *spaces, old, new)
    files = File.parse(git.output(*words, "-z", "--raw", "--numstat"))
    shown = _requested(job, files)

    lines = sum(file.added + file.removed for file in shown)
    lines_max = FILE_LINES_MAX if job.file else LINES_MAX
    too_many_files = len(files) > FILES_MAX and not job.file
    excess = f"{FILE_LINES_MAX:,} lines"
    if too_many_files or lines > lines_max:
        patch = b""
        complete = False
    else:
        whole = (*words, "-p", "--full-index")
        command = shown[0].patch_command(old, new, *spaces) if job.file else whole
        patch, complete = _patch(git, command, shown, is_single=bool(job.file))
        if not complete:
            excess = f"{BYTES_MAX >> 20} MiB"
        complete = complete and patch.count(b"\n") <= FILE_LINES_MAX + 1000
    if job.file and not complete:
        shown[0].excess = excess
        return Diff(files, shown, rows=True, hurried=False)

    hunks = dict(_hunks(text_of(patch))) if complete else {}
    for file in shown:
        file.rows = hunks.get(file.patch_key, [])

    binary = [
        file
        for file in shown
        if complete and file.binary and Path(file.path).suffix.lower() not in IMAGES
    ]
    for file in binary[:WIDE_FILES_MAX]:
        if (
            git.budget.work_left_s > 1
            and file.oid != file.old_oid
            and SUBMODULE not in (file.old_mode, file.mode)
        ):
            _compare_as_text(git, job, file, FILE_LINES_MAX - lines)
            lines += len(file.rows)

    hurried = _highlight(git, shown)
    return Diff(files, shown, complete, hurried)


def _patch(
    git: Git, command: Sequence[str], shown: Sequence[File], *, is_single: bool
) -> tuple[bytes, bool]:
    """Returns the patch up to its limit, and whether it is complete."""
    try:
        patch, complete = git.limited_output(*command, bytes_max=BYTES_MAX)
    except TooMuch:
        # Git loads a whole binary file that is added or deleted, which may exhaust its memory.
        if any(file.binary for file in shown):
            return b"", False
        raise
    if is_single and not complete and len(patch) < BYTES_MAX:  # the time has run out
        raise TooMuch
    return patch, complete


def _requested(job: Options, files: list[File]) -> list[File]:
    if job.file > len(files):
        raise Absent("The requested file is not in this diff.")
    if job.file:
        return [files[job.file - 1]]
    skipped = (job.page - 1) * FILES_MAX
    if skipped and skipped >= len(files):
        raise Absent("This diff has no more files.")
    return files[skipped : skipped + FILES_MAX]


def _highlight(git: Git, files: Sequence[File]) -> bool:
    """Gives the files their syntax, the collapsed ones last. Returns whether the time ran out."""
    ordered = sorted(files, key=lambda file: file.folded)
    found, hurried = tokenize(git, [side for file in ordered for side in file.sides if side])

    for file in files:
        old, new = (found.get(side, {}) if side else {} for side in file.sides)
        file.syntax = [
            old.get(row.old, []) if row.sign == "-" else new.get(row.new, []) for row in file.rows
        ]
    return hurried


def _with_visible_mark(row: Row) -> str:
    """Browsers draw no byte order mark, so a line that gains one would look unchanged."""
    if row.sign != " " and row.text.startswith("\ufeff"):
        return f"\\ufeff{row.text[1:]}"
    return row.text


def _compare_as_text(git: Git, job: Options, file: File, rows_max: int) -> None:
    """Diffs a UTF-16 file by converting it to UTF-8, since git treats UTF-16 as binary.
    Skips large and truly binary files."""
    oids = file.old_oid, file.oid
    existing = [oid for oid in oids if not is_zero(oid)]
    if any(side and side.size >= BYTES_MAX for side in git.headers(existing)):
        return
    if any(is_binary(git.blob(oid, SNIFF_BYTES)) for oid in existing):
        return
    sides = [b"" if is_zero(oid) else git.blob(oid, BYTES_MAX) for oid in oids]

    with TemporaryDirectory() as folder:
        paths = Path(folder, "old"), Path(folder, "new")
        for path, side in zip(paths, sides, strict=True):
            path.write_bytes(decode(side, diff_charset(side)).encode(errors="surrogateescape"))
        spaces = ("-w",) if job.ignore_spaces else ()
        words = ("diff", "--no-index", "--text", "--full-index", *spaces, *map(str, paths))
        patch, complete = git.limited_output(
            *words, bytes_max=BYTES_MAX // 4, may_find_nothing=True
        )

    rows = [row for _, hunk in _hunks(text_of(patch)) for row in hunk]
    if complete and len(rows) <= rows_max:
        file.charsets = tuple(diff_charset(side) for side in sides if side)
        file.rows = rows
        file.binary = False
        file.added = sum(row.sign == "+" for row in rows)
        file.removed = sum(row.sign == "-" for row in rows)


def _hunks(patch: str) -> Iterator[tuple[tuple[str, str], list[Row]]]:
    return ((oids, list(rows_of(text.split("\n")))) for oids, text in patches_of(patch))
