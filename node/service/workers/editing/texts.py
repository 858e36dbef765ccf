"""Compares and merges the lines of texts with git, which is quick even if most lines are alike."""

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from node.service.workers.git import Git, Unreadable
from node.service.workers.objects.text_files import Edit

_TYPED_LABEL = "your text"
_NEWER_LABEL = "newer text"
FIRST_MARKER = f"<<<<<<< {_TYPED_LABEL}"
LAST_MARKER = f">>>>>>> {_NEWER_LABEL}"

type Lines = Sequence[str]

_HUNK = re.compile(r"@@ -(\d+)(?:,(\d+))? \+(\d+)(?:,(\d+))? @@")
_CONFLICTS = range(1, 128)
"""The exit codes with which ``git merge-file`` counts conflicts."""


def diff(git: Git, old: Lines, new: Lines, context: int) -> list[str]:
    """Returns the lines of a unified diff, from its first hunk on."""
    if old == new:
        return []
    with _files(old, new) as paths:
        words = ("diff", "--no-index", "--text", "--no-ext-diff", f"-U{context}", *paths)
        output = git.output(*words, may_find_nothing=True)
    return output[output.index(b"\n@@ ") + 1 :].decode().split("\n")[:-1]


def edits_between(git: Git, old: Lines, new: Lines) -> Iterator[Edit]:
    for hunk in filter(None, map(_HUNK.match, diff(git, old, new, 0))):
        old_start, old_count, new_start, new_count = map(int, hunk.groups("1"))
        # An empty range is named by the line before it.
        first = old_start if old_count else old_start + 1
        yield Edit(first, first + old_count - 1, new[new_start - 1 : new_start - 1 + new_count])


def merged(git: Git, seen: Lines, typed: Lines, newer: Lines) -> tuple[list[str], bool]:
    """Returns the lines with both changes, and whether they are free of conflicts."""
    labels = ("-L", _TYPED_LABEL, "-L", "", "-L", _NEWER_LABEL)
    with _files(typed, seen, newer) as paths:
        try:
            git.output("merge-file", "--quiet", *labels, *paths)
        except Unreadable:
            if git.exit_code not in _CONFLICTS:
                raise
        return Path(paths[0]).read_bytes().decode().split("\n")[:-1], not git.exit_code


@contextmanager
def _files(*texts: Lines) -> Iterator[list[str]]:
    with TemporaryDirectory() as folder:
        paths = [Path(folder, str(number)) for number in range(len(texts))]
        for path, lines in zip(paths, texts, strict=True):
            path.write_bytes("".join(f"{line}\n" for line in lines).encode())
        yield list(map(str, paths))
