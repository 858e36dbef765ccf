"""Reads the patches for one page of changed files.
If they exceed the limit together, the largest are left out."""

from collections.abc import Iterator, Sequence
from itertools import groupby

from node.service.workers.diffs import ChangedFile, patches_of
from node.service.workers.git import Git, is_plain

BYTES_MAX = 2 * 1024**2
"""The limit on the patches of one page."""
LATER_ABOVE = 1000
"""Files with more changed lines are read last, because the time may run out."""
PATHS_LENGTH_MAX = 256 * 1024
"""The limit on the paths that are passed to git as arguments."""
RESERVE_S = 0.5

Patches = dict[tuple[str, str], str]
"""The keys are those of ``ChangedFile.patch_key``."""

_DIFF = ("diff-tree", "-r", "-p", "--full-index", "--no-ext-diff", "--no-textconv")


def read(git: Git, old: str, new: str, files: Sequence[ChangedFile]) -> Patches:
    with_lines = sorted((file for file in files if file.added or file.removed), key=_group)
    kept: Patches = {}
    for _, group in groupby(with_lines, _group):
        for found in _in_parts(git, old, new, list(group)):
            kept = _smallest(kept | found, with_lines)
    return kept


def as_arguments(paths: Sequence[str]) -> Sequence[str]:
    """Returns no paths, which selects all files, if git could not take these."""
    is_usable = all(map(is_plain, paths)) and sum(map(len, paths)) <= PATHS_LENGTH_MAX
    return paths if is_usable else ()


def _group(file: ChangedFile) -> tuple[bool, bool]:
    """Renamed files are read apart, or git might find renames that the whole diff does not have."""
    return file.added + file.removed > LATER_ABOVE, file.old_path != file.path


def _in_parts(git: Git, old: str, new: str, files: list[ChangedFile]) -> Iterator[Patches]:
    """Runs git again wherever its output was cut off. The files must be in git's order."""
    renames = "-M" if files[0].old_path != files[0].path else "--no-renames"
    while files and git.budget.work_left_s > RESERVE_S:
        paths = as_arguments([path for file in files for path in {file.old_path, file.path}])
        words = (*_DIFF, renames, old, new, "--", *paths)
        for_s = git.budget.work_left_s - RESERVE_S
        output, is_complete = git.limited_output(*words, bytes_max=BYTES_MAX, for_s=for_s)
        if not is_complete:
            output = output.rpartition(b"\ndiff --git ")[0]
        found = dict(patches_of(output.decode(errors="replace")))
        yield found
        if is_complete or not paths:
            return
        left = [file for file in files if file.patch_key not in found]
        is_first_too_large = len(left) == len(files)
        files = left[1:] if is_first_too_large else left


def _smallest(patches: Patches, files: Sequence[ChangedFile]) -> Patches:
    """Several files can have the same patch, which then counts for each."""
    keys = [file.patch_key for file in files if file.patch_key in patches]
    kept: Patches = {}
    size = 0
    for key in sorted(keys, key=lambda key: (len(patches[key]), key)):
        size += len(patches[key])
        if size > BYTES_MAX:
            kept.pop(key, None)
            break
        kept[key] = patches[key]
    return kept
