"""Finds the last of many ``CODEOWNERS`` patterns that matches a path, without backtracking.

The patterns form a tree with one level for each name of a path. A path is matched by following all
fitting branches at once, and the result for each folder is kept. The work is counted, so that every
node gives up at the same point.
"""

import fnmatch
import glob
import re
from collections.abc import Iterable, Iterator
from functools import cached_property
from typing import NamedTuple

STEPS_MAX = 6_000_000
"""So many steps take a second or two."""
KEY_LENGTH = 3
_COMPARISONS_PER_STEP = 64
_COMPILE_STEPS = 40
"""For each character of a name with wildcards."""
_CHARACTER = re.compile(r"\\?.", re.DOTALL)
_NOTHING = 0


class TooCostly(Exception):
    """The paths and the patterns together need more than ``STEPS_MAX``."""


class Pattern(NamedTuple):
    line: int
    """A number above 0. The highest one wins."""
    text: str


class Matcher:
    """Methods return a line, or 0 if no pattern matches. They raise ``TooCostly``."""

    def __init__(self, patterns: Iterable[Pattern]) -> None:
        self._steps = 0
        self._root = _Node()
        for pattern in patterns:
            self._add(pattern)
        self._top = self._folder_at([self._root], _NOTHING)

    def of_file(self, path: str) -> int:
        *folders, name = path.split("/")
        folder = self._folder(folders)
        return max([folder.line, *(node.line for node in self._next(folder.nodes, name))])

    def of_folder(self, path: str) -> set[int]:
        """Returns the lines that own this folder or that name something in it, whatever it has."""
        folder = self._folder(path.split("/"))
        lines = {folder.line}
        unseen = [node for node in folder.nodes if not node.repeats]
        while unseen:
            self._spend(1)
            for child in unseen.pop().children():
                lines.update((child.line, child.line_below))
                unseen.append(child)
        return {line for line in lines if line and line >= folder.line}

    def _add(self, pattern: Pattern) -> None:
        text = pattern.text
        is_folder = text.endswith("/")
        names = text.strip("/").split("/")
        if "/" not in text.removesuffix("/"):
            names.insert(0, "**")
        while names and names[-1] == "**":
            names.pop()
            is_folder = True

        node = self._root
        for name in names:
            node = node.child(name)
        if not is_folder:
            node.line = max(node.line, pattern.line)
        # Unlike in .gitignore, docs/* does not reach into the folders of docs.
        if is_folder or names[-1] != "*":
            node.line_below = max(node.line_below, pattern.line)

    def _folder(self, names: Iterable[str]) -> _Folder:
        folder = self._top
        for name in names:
            if name not in folder.folders:
                folder.folders[name] = self._folder_at(self._next(folder.nodes, name), folder.line)
            folder = folder.folders[name]
        return folder

    def _folder_at(self, reached: Iterable[_Node], inherited: int) -> _Folder:
        nodes = set(reached)
        nodes.update([node.any_folders for node in nodes if node.any_folders])
        line = max([inherited, *(node.line_below for node in nodes)])
        return _Folder(nodes, line, {})

    def _next(self, nodes: Iterable[_Node], name: str) -> Iterator[_Node]:
        for node in nodes:
            self._spend(2)
            if node.repeats:
                yield node
            if name in node.literals:
                yield node.literals[name]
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
                    yield wildcard.node

    def _spend(self, steps: int) -> None:
        self._steps += steps
        if self._steps > STEPS_MAX:
            raise TooCostly


class _Folder(NamedTuple):
    nodes: set[_Node]
    line: int
    """The last line that matches everything in the folder."""
    folders: dict[str, _Folder]


class _Node:
    """The patterns that begin with the same names."""

    def __init__(self, *, repeats: bool = False) -> None:
        self.line = _NOTHING
        self.line_below = _NOTHING
        self.repeats = repeats
        """Whether the last of those names is ``**``."""
        self.any_folders: _Node | None = None
        self.literals: dict[str, _Node] = {}
        self.wildcards: dict[str, _Wildcard] = {}
        self.by_key: dict[str, list[_Wildcard]] = {}
        self.key_lengths: set[int] = set()

    def children(self) -> Iterator[_Node]:
        if self.any_folders:
            yield self.any_folders
        yield from self.literals.values()
        yield from (each.node for each in self.wildcards.values())

    def child(self, name: str) -> _Node:
        if name == "**":
            if not self.repeats and not self.any_folders:
                self.any_folders = _Node(repeats=True)
            return self.any_folders or self

        characters = _CHARACTER.findall(name)
        if "*" in characters or "?" in characters:
            if name not in self.wildcards:
                self._add_wildcard(name, characters)
            return self.wildcards[name].node
        literal = "".join(each[-1] for each in characters)
        if literal not in self.literals:
            self.literals[literal] = _Node()
        return self.literals[literal]

    def _add_wildcard(self, name: str, characters: list[str]) -> None:
        """Files it under the rarest few characters that every matching name has."""
        runs = "".join("/" if each in ("*", "?") else each[-1] for each in characters).split("/")
        size = min(KEY_LENGTH, max(map(len, runs)))
        keys = (run[at : at + size] for run in runs for at in range(len(run) - size + 1))
        key = min(keys, key=lambda each: len(self.by_key.get(each, ())))
        wildcard = _Wildcard(characters, _Node())
        self.wildcards[name] = wildcard
        self.by_key.setdefault(key, []).append(wildcard)
        self.key_lengths.add(size)


class _Wildcard:
    """One name of a pattern that has ``*`` or ``?``."""

    def __init__(self, characters: list[str], node: _Node) -> None:
        self.node = node
        self._characters = characters
        self._compile_steps = _COMPILE_STEPS * len(characters)

    def steps_for(self, name: str) -> int:
        steps = self._compile_steps + 2 + len(name) * len(self._characters) // _COMPARISONS_PER_STEP
        self._compile_steps = 0
        return steps

    @cached_property
    def regex(self) -> re.Pattern[str]:
        """``fnmatch`` uses atomic groups, so the time is at most the product of both lengths."""
        quoted = (
            each if each in ("*", "?") else glob.escape(each[-1]) for each in self._characters
        )
        return re.compile(fnmatch.translate("".join(quoted)))
