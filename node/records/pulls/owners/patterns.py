"""Finds the last of many ``CODEOWNERS`` patterns that matches a path, without backtracking.

The patterns form a tree with one level for each name of a path. A path is matched by following all
fitting branches at once, and the result for each folder is kept. A branch is built when a path
first reaches it, so a long file costs little. The work is counted, so that every node gives up at
the same point.
"""

import fnmatch
import glob
import re
from collections.abc import Hashable, Iterable, Iterator
from functools import cached_property
from typing import NamedTuple

STEPS_MAX = 6_000_000
"""So many steps take a second or two."""
KEY_LENGTH = 3
_COMPARISONS_PER_STEP = 64
_COMPILE_STEPS = 40
"""For each character of a name with wildcards."""
_CHARACTER = re.compile(r"\\?.", re.DOTALL)
_SPECIAL = re.compile(r"[*?\\]")


class TooCostly(Exception):
    """The paths and the patterns together need more than ``STEPS_MAX``."""


class Steps:
    def __init__(self) -> None:
        self._spent = 0

    def spend(self, steps: int) -> None:
        self._spent += steps
        if self._spent > STEPS_MAX:
            raise TooCostly


class Pattern(NamedTuple):
    line: int
    """The highest number of a section wins."""
    text: str
    section: Hashable
    is_exact: bool = False
    """Whether it matches what is in a folder only if it ends with ``/``."""


type Matches = dict[Hashable, int]
"""The last matching line of each section that has one."""


class Matcher:
    """Methods raise ``TooCostly``."""

    def __init__(self, patterns: Iterable[Pattern], steps: Steps) -> None:
        self._spend = steps.spend
        root = _Node()
        root.pending = list(map(_rest_of, patterns))
        self._top = self._folder_at([root.built()], {})

    def of_file(self, path: str) -> Matches:
        *folders, name = path.split("/")
        folder = self._folder(folders)
        return self._last(folder.lines, (each.lines for each in self._next(folder.nodes, name)))

    def of_folder(self, path: str) -> set[tuple[Hashable, int]]:
        """Returns the lines that own this folder or that name something in it, whatever it has."""
        folder = self._folder(path.split("/"))
        lines = set(folder.lines.items())
        unseen = [node for node in folder.nodes if not node.repeats]
        while unseen:
            for child in map(_Node.built, unseen.pop().children()):
                self._spend(1 + len(child.lines) + len(child.lines_below))
                lines.update(child.lines.items(), child.lines_below.items())
                unseen.append(child)
        return {(section, line) for section, line in lines if line >= folder.lines.get(section, 0)}

    def _folder(self, names: Iterable[str]) -> _Folder:
        folder = self._top
        for name in names:
            if name not in folder.folders:
                folder.folders[name] = self._folder_at(self._next(folder.nodes, name), folder.lines)
            folder = folder.folders[name]
        return folder

    def _folder_at(self, reached: Iterable[_Node], inherited: Matches) -> _Folder:
        nodes = set(reached)
        nodes.update([node.any_folders.built() for node in nodes if node.any_folders])
        return _Folder(nodes, self._last(inherited, (node.lines_below for node in nodes)), {})

    def _last(self, inherited: Matches, found: Iterable[Matches]) -> Matches:
        self._spend(len(inherited))
        last = dict(inherited)
        for lines in filter(None, found):
            self._spend(len(lines))
            for section, line in lines.items():
                _keep_last(last, section, line)
        return last

    def _next(self, nodes: Iterable[_Node], name: str) -> Iterator[_Node]:
        for node in nodes:
            self._spend(2)
            if node.repeats:
                yield node
            if name in node.literals:
                yield node.literals[name].built()
            if node.wildcards:
                yield from self._by_wildcards(node, name)

    def _by_wildcards(self, node: _Node, name: str) -> Iterator[_Node]:
        """Tries only the wildcards whose key is a part of the name."""
        self._spend(len(name) * len(node.key_lengths))
        parts = {name[at : at + size] for size in node.key_lengths for at in range(len(name))}
        for key in node.by_key.keys() & parts:
            for wildcard in node.by_key[key]:
                self._spend(wildcard.steps_for(name))
                if wildcard.regex.match(name):
                    yield wildcard.node.built()


class _Rest(NamedTuple):
    """What is left of a pattern at a node."""

    names: str
    pattern: Pattern
    matches_file: bool
    matches_below: bool


def _rest_of(pattern: Pattern) -> _Rest:
    text = pattern.text
    is_folder = text.endswith("/")
    names = text.strip("/")
    if "/" not in text.removesuffix("/"):
        names = f"**/{names}"
    if pattern.is_exact and not is_folder and names.endswith("/**"):
        names = names.removesuffix("*")
    while names == "**" or names.endswith("/**"):
        names = names.rpartition("/")[0]
        is_folder = True
    # Unlike in .gitignore, docs/* does not reach into the folders of docs.
    is_shallow = pattern.is_exact or names.rpartition("/")[2] == "*"
    return _Rest(names, pattern, not is_folder, is_folder or not is_shallow)


def _keep_last(lines: Matches, section: Hashable, line: int) -> None:
    lines[section] = max(line, lines.get(section, line))


class _Folder(NamedTuple):
    nodes: set[_Node]
    lines: Matches
    """The lines that match everything in the folder."""
    folders: dict[str, _Folder]


class _Node:
    """The patterns that begin with the same names."""

    def __init__(self, *, repeats: bool = False) -> None:
        self.pending: list[_Rest] = []
        """The other attributes are complete once ``built`` has emptied this."""
        self.lines: Matches = {}
        self.lines_below: Matches = {}
        self.repeats = repeats
        """Whether the last of those names is ``**``."""
        self.any_folders: _Node | None = None
        self.literals: dict[str, _Node] = {}
        self.wildcards: dict[str, _Wildcard] = {}
        self.by_key: dict[str, list[_Wildcard]] = {}
        self.key_lengths: set[int] = set()

    def built(self) -> _Node:
        while self.pending:
            names, pattern, matches_file, matches_below = self.pending.pop()
            if names:
                name, _, rest = names.partition("/")
                self._pending_at(name).append(_Rest(rest, pattern, matches_file, matches_below))
                continue
            if matches_file:
                _keep_last(self.lines, pattern.section, pattern.line)
            if matches_below:
                _keep_last(self.lines_below, pattern.section, pattern.line)
        return self

    def children(self) -> Iterator[_Node]:
        if self.any_folders:
            yield self.any_folders
        yield from self.literals.values()
        yield from (each.node for each in self.wildcards.values())

    def _pending_at(self, name: str) -> list[_Rest]:
        if name == "**":
            if not self.repeats and not self.any_folders:
                self.any_folders = _Node(repeats=True)
            return (self.any_folders or self).pending

        literal = name
        if _SPECIAL.search(name):
            characters = _CHARACTER.findall(name)
            if "*" in characters or "?" in characters:
                if name not in self.wildcards:
                    self._add_wildcard(name, characters)
                return self.wildcards[name].pending
            literal = "".join(each[-1] for each in characters)
        if literal not in self.literals:
            self.literals[literal] = _Node()
        return self.literals[literal].pending

    def _add_wildcard(self, name: str, characters: list[str]) -> None:
        """Files it under the rarest few characters that every matching name has."""
        runs = "".join("/" if each in ("*", "?") else each[-1] for each in characters).split("/")
        size = min(KEY_LENGTH, max(map(len, runs)))
        keys = (run[at : at + size] for run in runs for at in range(len(run) - size + 1))
        key = min(keys, key=lambda each: len(self.by_key.get(each, ())))
        wildcard = _Wildcard(name)
        self.wildcards[name] = wildcard
        self.by_key.setdefault(key, []).append(wildcard)
        self.key_lengths.add(size)


class _Wildcard:
    """One name of a pattern that has ``*`` or ``?``."""

    def __init__(self, text: str) -> None:
        self.pending: list[_Rest] = []
        self._text = text
        self._compile_steps = _COMPILE_STEPS * len(text)

    @cached_property
    def node(self) -> _Node:
        node = _Node()
        node.pending = self.pending
        return node

    def steps_for(self, name: str) -> int:
        steps = self._compile_steps + 2 + len(name) * len(self._text) // _COMPARISONS_PER_STEP
        self._compile_steps = 0
        return steps

    @cached_property
    def regex(self) -> re.Pattern[str]:
        """``fnmatch`` uses atomic groups, so the time is at most the product of both lengths."""
        characters = _CHARACTER.findall(self._text)
        quoted = (each if each in ("*", "?") else glob.escape(each[-1]) for each in characters)
        return re.compile(fnmatch.translate("".join(quoted)))
