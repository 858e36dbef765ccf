"""Finds who owns the paths that a change touches. This can take a second, so a worker runs it."""

import unicodedata
from collections.abc import Hashable, Iterable, Iterator, Sequence
from typing import NamedTuple

from node.pulls.owners.file import PLACES, Line
from node.pulls.owners.ownership import Owned, Ownership
from node.pulls.owners.patterns import Matcher, Pattern, TooCostly

PATHS_SHOWN = 5
PATH_LENGTH_SHOWN = 200
OWNERS_MAX = 1000
"""How many owners the different lists of one change may have in all. The node judges each,
on its event loop."""
_AFTER_ALL_LINES = 10**9
_WITHOUT_OWNER = Line(0, "")
"""Whoever can change the file can remove every owner. So it needs an admin if it has no owner."""


class Changed(NamedTuple):
    path: str
    may_be_folder: bool = False
    """Whether it is or was a symbolic link or a submodule."""


class OwnersFile(NamedTuple):
    path: str
    lines: Sequence[Line]
    is_of_default: bool = False
    """Whether it comes from the default branch instead of the base."""

    @property
    def name(self) -> str:
        return f"{self.path} on the default branch" if self.is_of_default else self.path


def ownership(files: Sequence[OwnersFile], changes: Iterable[Changed]) -> Ownership:
    """A path needs an owner from each of the files. There must be at least one."""
    finders = [(each.name, Finder(each.path, each.lines)) for each in files if each.lines]
    paths: dict[Hashable, list[str]] = {}
    first: dict[Hashable, tuple[str, Line]] = {}
    try:
        for change in changes:
            found = {
                line.owners or (name if line.problem else "", line.number): (name, line)
                for name, finder in finders
                for line in _deciding(finder, change)
            }
            for key, place in found.items():
                paths.setdefault(key, []).append(change.path)
                first.setdefault(key, place)
    except TooCostly:
        return Ownership(files[0].path, is_too_large=True)
    if sum(len(line.owners) or 1 for _, line in first.values()) > OWNERS_MAX:
        return Ownership(files[0].path, is_too_large=True)
    return Ownership(files[0].path, tuple(_owned(*first[key], paths[key]) for key in paths))


def _deciding(finder: Finder, change: Changed) -> list[Line]:
    lines = list(finder.lines_of(change))
    return lines or ([_WITHOUT_OWNER] if change.path in PLACES else [])


class Finder:
    def __init__(self, file: str, lines: Sequence[Line]) -> None:
        self._file = file
        usable = {line.number: line for line in lines if not line.problem}
        unusable = {_rank(line): line for line in reversed(lines) if line.problem}
        self._lines = usable | unusable
        self._usable = Matcher(Pattern(rank, line.pattern) for rank, line in usable.items())
        self._unusable = Matcher(Pattern(rank, line.pattern) for rank, line in unusable.items())
        self._has_unusable = bool(unusable)

    def lines_of(self, change: Changed) -> Iterator[Line]:
        """Yields the lines whose owners must approve, and the unusable ones that may be meant."""
        path = unicodedata.normalize("NFC", change.path)
        ranks = self._of_file(path)
        if path in PLACES:  # a new file in an earlier place would replace the present one
            ranks |= self._of_file(self._file)
        if change.may_be_folder:
            ranks |= self._usable.of_folder(path) | self._unusable.of_folder(path)
        lines = (self._lines[rank] for rank in sorted(ranks) if rank)
        return (line for line in lines if line.owners or line.problem)

    def _of_file(self, path: str) -> set[int]:
        usable = self._usable.of_file(path)
        unusable = self._unusable.of_file(path) if self._has_unusable else 0
        return {usable, max(usable, unusable)}


def _rank(line: Line) -> int:
    return _AFTER_ALL_LINES if line.is_final else line.number


def _owned(file: str, line: Line, paths: Sequence[str]) -> Owned:
    shown = (
        each.encode(errors="surrogateescape").decode(errors="backslashreplace")[:PATH_LENGTH_SHOWN]
        for each in paths[:PATHS_SHOWN]
    )
    return Owned(line.number, line.owners, tuple(shown), len(paths), line.problem, file)
