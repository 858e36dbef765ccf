"""Finds who owns the paths that a change touches. This can take a second, so a worker runs it."""

import unicodedata
from collections.abc import Hashable, Iterable, Iterator, Sequence
from typing import NamedTuple

from node.records.pulls.owners.expressions import Expressions
from node.records.pulls.owners.file import PLACES
from node.records.pulls.owners.lines import Line
from node.records.pulls.owners.ownership import Owned, Ownership
from node.records.pulls.owners.patterns import Matcher, Pattern, Steps, TooCostly

PATHS_SHOWN = 5
PATH_LENGTH_SHOWN = 200
OWNERS_MAX = 1000
"""How many owners the different lists of one change may have in all. The node judges each,
on its event loop."""
_AFTER_ALL_LINES = 10**9
_WITHOUT_OWNER = Line(0, "")
"""Whoever can change the file can remove every owner. So it needs an admin if it has no owner."""

type _Place = tuple[Hashable, int]
"""A line's section, and its rank there."""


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
                _key(name, line): (name, line)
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


def _key(file: str, line: Line) -> Hashable:
    """Paths are listed together if they need the same approval."""
    return line.is_optional, line.owners or (file if line.problem else "", line.number)


def _deciding(finder: Finder, change: Changed) -> list[Line]:
    lines = list(finder.lines_of(change))
    is_unguarded = change.path in PLACES and all(line.is_optional for line in lines)
    return [*lines, _WITHOUT_OWNER] if is_unguarded else lines


class Finder:
    """The unusable lines of a section are matched as another section, so they override nothing."""

    def __init__(self, file: str, lines: Sequence[Line]) -> None:
        self._file = file
        steps = Steps()
        self._lines: dict[_Place, Line] = {}
        globs = []
        expressions: dict[_Place, str] = {}
        for line in lines:
            section = line.section, bool(line.problem)
            rank = line.number + (_AFTER_ALL_LINES if line.is_final else 0)
            self._lines[section, rank] = line
            if line.is_expression:
                expressions[section, rank] = line.pattern
            else:
                globs.append(Pattern(rank, line.pattern, section, line.is_exact))
        self._globs = Matcher(globs, steps)
        self._expressions = Expressions(expressions, steps)

    def lines_of(self, change: Changed) -> Iterator[Line]:
        """Yields the lines whose owners must approve, and the unusable ones that may be meant."""
        path = unicodedata.normalize("NFC", change.path)
        places = self._of_file(path)
        if path in PLACES:  # a new file in an earlier place would replace the present one
            places |= self._of_file(self._file)
        if change.may_be_folder:
            places |= {*self._globs.of_folder(path), *self._expressions.of_folder(path)}
        lines = sorted(self._lines[place] for place in places)
        return (line for line in lines if line.owners or line.problem)

    def _of_file(self, path: str) -> set[_Place]:
        matches = self._globs.of_file(path)
        places = set(self._expressions.of_file(path))
        for section, rank in matches.items():
            usable = self._lines[section, rank].section, False
            if rank >= matches.get(usable, 0):
                places.add((section, rank))
        return places


def _owned(file: str, line: Line, paths: Sequence[str]) -> Owned:
    shown = (
        each.encode(errors="surrogateescape").decode(errors="backslashreplace")[:PATH_LENGTH_SHOWN]
        for each in paths[:PATHS_SHOWN]
    )
    return Owned(
        line.number, line.owners, tuple(shown), len(paths), line.problem, file, line.is_optional
    )
