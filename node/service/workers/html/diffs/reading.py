"""Reads git's diff of two commits into rows.

A page lists up to ``FILES_MAX`` files, but has the lines of only one *batch* of them. The others
are *deferred*: a link leads to their batch, and ``diff.js`` loads them after the page has appeared.
"""

from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory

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
from node.service.workers.html.diffs import context
from node.service.workers.html.diffs.choices import Choices, Span
from node.service.workers.html.diffs.moves import Move, moves_in
from node.service.workers.html.rows import Row, rows_of
from node.service.workers.jobs import IMAGES

FOLDED_ABOVE = 400
"""A file with more changed lines than this is shown collapsed."""
BATCH_FILES = 40
LATER_BATCH_FILES = 100
"""Only the first batch keeps a reader waiting."""
BATCH_LINES = 2500
BYTES_MAX = 1024**2
"""The size of the patch of a batch, or of a single file."""
FILE_LINES_MAX = 12_000
WHOLE_LINES_MAX = 30_000
WHOLE_BYTES_MAX = 4 * 1024**2
"""A diff within these limits is read whole, so that moves between its batches are found."""
FILES_MAX = 1000
"""The list of a diff's files has this many on each page."""
WIDE_FILES_MAX = 20
"""At most this many binary files in a batch are checked for UTF-16 text."""

_KINDS = {"100755": "executable", LINK: "symbolic link", SUBMODULE: "submodule"}

_Patches = Mapping[tuple[str, str], str]


@dataclass(slots=True)
class File(ChangedFile):
    rows: list[Row] = field(default_factory=list)
    charsets: tuple[str, ...] = ()
    """The encodings of the old and the new side, if the file was converted from UTF-16 or UTF-32.
    Other files are shown as UTF-8, with invalid bytes as escapes."""
    moves: Sequence[Move] = ()
    length: int = 0
    """The number of the new side's lines, or 0 if the gaps cannot be expanded."""
    is_deferred: bool = False
    excess: str = ""
    """The limit that keeps even the file's own page from showing its rows."""

    @property
    def encoding(self) -> str:
        """The encoding label, or "" for UTF-8. The label explains the diff of a re-encoded file,
        whose text looks unchanged."""
        return "" if set(self.charsets) <= {UTF_8} else " → ".join(dict.fromkeys(self.charsets))

    @property
    def changed(self) -> int:
        return self.added + self.removed

    @property
    def has_patch(self) -> bool:
        """A change of a file's type has lines that git does not count."""
        return bool(self.changed) or self.is_retyped

    @property
    def folded(self) -> bool:
        return self.changed > FOLDED_ABOVE

    @property
    def was_regular(self) -> bool:
        return self.old_mode.startswith("100")

    @property
    def is_regular(self) -> bool:
        return self.mode.startswith("100")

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
    files: list[File]
    shown: list[File]
    """One page of ``files``, or the only one that was asked for."""
    blobs: Mapping[str, bytes]
    """The versions of files that were read."""
    added: int
    removed: int
    """Git's totals, as in a pull request's size. They leave out the files in UTF-16, whose lines
    are known only for one batch."""


def between(git: Git, choices: Choices, old: str, new: str) -> Diff:
    """Raises ``TooMuch``, ``Absent``."""
    spaces = ("-w",) if choices.ignore_spaces else ()
    words = (*DIFF, *spaces, old, new)
    whole = (*words, "-p", "--full-index")
    with nullcontext() if choices.file else git.ahead(whole):
        files = File.parse(git.output(*words, "-z", "--raw", "--numstat"))
        shown = _requested(choices, files)
        _defer(shown)
        batch = _batch(shown, choices.file or choices.start)
        patches = {} if choices.file else _patches_for(git, whole, files, batch)

    # The file that was asked for is never deferred again, so every link leads somewhere.
    asked = next((each for each in batch if each.number == (choices.file or choices.start)), None)
    if asked and asked.has_patch:
        patches = {
            **patches,
            **_patch_of(git, asked, patches, asked.patch_command(old, new, *spaces)),
        }
    _fill(batch, patches)
    added = sum(file.added for file in files)
    removed = sum(file.removed for file in files)
    _compare_wide(git, choices, batch)

    moves = moves_in({file.number: file.rows or _rows(patches, file) for file in shown})
    for file in batch:
        file.moves = moves.get(file.number, ())
    return Diff(files, shown, _add_context(git, batch, choices.expanded), added, removed)


def _requested(choices: Choices, files: list[File]) -> list[File]:
    if choices.file > len(files):
        raise Absent("The requested file is not in this diff.")
    if choices.file:
        return [files[choices.file - 1]]
    skipped = (choices.page - 1) * FILES_MAX
    if skipped and skipped >= len(files):
        raise Absent("This diff has no more files.")
    return files[skipped : skipped + FILES_MAX]


def _defer(files: Sequence[File]) -> None:
    """Defers each file that has something to load."""
    for file in files:
        if file.changed > FILE_LINES_MAX:
            file.excess = f"{FILE_LINES_MAX:,} lines"
        else:
            file.is_deferred = file.has_patch or (file.binary and file.oid != file.old_oid)


def _batch(shown: Sequence[File], start: int) -> list[File]:
    """A file that is longer than a batch is left out, unless it is the one that was asked for."""
    if not any(file.number == start for file in shown):
        start = 0
    files_max = LATER_BATCH_FILES if start else BATCH_FILES
    batch: list[File] = []
    lines = 0
    for file in shown:
        is_long = file.changed > BATCH_LINES
        if not file.is_deferred or file.number < start or (is_long and file.number != start):
            continue
        lines += file.changed
        if batch and (lines > BATCH_LINES or len(batch) == files_max):
            break
        batch.append(file)
    return batch


def _patches_for(
    git: Git, command: Sequence[str], files: Sequence[File], batch: Sequence[File]
) -> _Patches:
    """Returns as many of the batch's patches as the limits allow, and perhaps those of others."""
    first = next((file for file in batch if file.has_patch), None)
    if first is None:
        return {}
    if sum(file.changed for file in files) <= WHOLE_LINES_MAX:
        patches, complete = _patches(git, command, WHOLE_BYTES_MAX)
        if complete or batch[-1].patch_key in patches:
            return patches
    patches, _ = _patches(git, (*command, f"--skip-to={first.path}"), BYTES_MAX)
    return patches


def _patches(git: Git, command: Sequence[str], bytes_max: int) -> tuple[_Patches, bool]:
    """Returns the complete patches within the limit, and whether those are all."""
    try:
        output, complete = git.limited_output(*command, bytes_max=bytes_max)
    except TooMuch:  # git loads a whole binary file that is added, which may exhaust its memory
        return {}, False
    patches = list(patches_of(text_of(output)))
    return dict(patches if complete else patches[:-1]), complete


def _patch_of(git: Git, file: File, known: _Patches, command: Sequence[str]) -> _Patches:
    """Returns the patch of one file, or else notes the limit that it exceeds."""
    file.is_deferred = False
    patch = known.get(file.patch_key, "")
    complete = len(patch) <= BYTES_MAX
    if not patch:
        output, complete = git.limited_output(*command, bytes_max=BYTES_MAX)
        if not complete and len(output) < BYTES_MAX:  # the time has run out
            raise TooMuch
        patch = dict(patches_of(text_of(output))).get(file.patch_key, "")
    if not complete:
        file.excess = f"{BYTES_MAX >> 20} MiB"
    elif patch.count("\n") > FILE_LINES_MAX + 1000:
        file.excess = f"{FILE_LINES_MAX:,} lines"
    return {} if file.excess else {file.patch_key: patch}


def _fill(batch: Sequence[File], patches: _Patches) -> None:
    """Gives the files their rows. Those whose patch is missing or has no room stay deferred."""
    left = BYTES_MAX
    for file in batch:
        size = len(patches.get(file.patch_key, ""))
        if not file.has_patch:
            file.is_deferred = False
        elif 0 < size <= left and not file.excess:
            left -= size
            file.is_deferred = False
            file.rows = _rows(patches, file)


def _rows(patches: _Patches, file: File) -> list[Row]:
    patch = patches.get(file.patch_key)
    return list(rows_of(patch.split("\n"))) if patch and not file.excess else []


def _add_context(git: Git, batch: Sequence[File], spans: Sequence[Span]) -> dict[str, bytes]:
    """Puts gaps between the hunks, and expands ``spans``. Returns the blobs that it has read."""
    files = [file for file in batch if file.rows]
    blobs = context.blobs_of(
        git, (each.oid for each in files if each.was_regular and each.is_regular)
    )
    expander = context.Expander()
    for file in files:
        has_context = file.was_regular and file.is_regular and file.oid in blobs
        lines = context.lines_of(blobs[file.oid]) if has_context else []
        own = [span for span in spans if span.file == file.number]
        rows = list(context.with_gaps(file.rows, len(lines)))
        file.length = len(lines)
        file.rows = []
        for row in rows:
            file.rows += expander.expanded(row, own, lines) if row.hidden and lines else [row]
    return blobs


def _compare_wide(git: Git, choices: Choices, batch: Sequence[File]) -> None:
    lines = sum(len(file.rows) for file in batch)
    binary = [
        file for file in batch if file.binary and Path(file.path).suffix.lower() not in IMAGES
    ]
    for file in binary[:WIDE_FILES_MAX]:
        if git.budget.work_left_s > 1 and SUBMODULE not in (file.old_mode, file.mode):
            _compare_as_text(git, choices, file, FILE_LINES_MAX - lines)
            lines += len(file.rows)


def _compare_as_text(git: Git, choices: Choices, file: File, rows_max: int) -> None:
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
        spaces = ("-w",) if choices.ignore_spaces else ()
        words = ("diff", "--no-index", "--text", "--full-index", *spaces, *map(str, paths))
        patch, complete = git.limited_output(
            *words, bytes_max=BYTES_MAX // 4, may_find_nothing=True
        )

    rows = [row for _, text in patches_of(text_of(patch)) for row in rows_of(text.split("\n"))]
    if complete and len(rows) <= rows_max:
        file.charsets = tuple(diff_charset(side) for side in sides if side)
        file.rows = rows
        file.binary = False
        file.added = sum(row.sign == "+" for row in rows)
        file.removed = sum(row.sign == "-" for row in rows)
