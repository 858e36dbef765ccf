"""A diff as one viewer gets it. The macros of ``diff_parts.html`` print this."""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import groupby
from typing import NamedTuple

from markupsafe import Markup, escape

from node.service.workers.diffs import NO_MODE
from node.service.workers.html.diffs.changes import Changes, Line, ShownFile
from node.service.workers.html.diffs.choices import Choices
from node.service.workers.html.diffs.layout import Commented, Layout, joined
from node.service.workers.html.formatting import on_one_line
from node.service.workers.links import Links

FOLDER_DEPTH_MAX = 12
"""Below this depth, the tree shows the rest of a path as a name."""


class Block(NamedTuple):
    """Consecutive lines of a file, which one ``pre`` element shows."""

    html: Markup
    height: int
    old: int
    new: int
    """The numbers of its last lines, or 0."""


class Comments(NamedTuple):
    """The numbers of a file's threads and drafts."""

    total: int
    unresolved: int


class Folder(NamedTuple):
    name: str
    entries: Sequence[Folder | Leaf]


class Leaf(NamedTuple):
    name: str
    file: ShownFile


@dataclass
class DiffPage:
    """For a pull request, a subclass adds the comments and the marks."""

    changes: Changes
    choices: Choices
    ends: str
    """The IDs of the old and the new commit, with a colon between them."""
    links: Links
    """They lead to the new side."""
    command: str
    """Shows the diff in a clone."""
    has_texts: bool = False
    """Whether the page prints typed texts. Only a button can take those along to another view."""
    has_marks: bool = False
    """Whether the viewer can mark files as viewed."""
    edit_link: Callable[[str], str] | None = None
    """Returns the address at which the viewer can edit a path, if there is one."""

    def blocks(self, file: ShownFile) -> Iterator[Block]:
        """Cuts the file's lines after each one that has something below it."""
        posted_to = escape(self.choices.link()) if self.has_texts else ""
        layout = Layout(
            file.number,
            file.length,
            self.is_split(file),
            self.commented(file),
            posted_to,
            lambda line: self._move_note(file, line),
            is_for_script=self.choices.is_bare,
        )
        tiers = layout.tiers(file.lines)
        left, right = self.interrupted(file)
        ends = {end for end, tier in enumerate(tiers, 1) if tier.old in left or tier.new in right}
        start = 0
        for end in sorted({*ends, len(tiers)}):
            last = tiers[end - 1]
            yield Block(joined(tiers[start:end]), end - start, last.old, last.new)
            start = end

    def is_split(self, file: ShownFile) -> bool:
        """A new or a deleted file has only one side."""
        return self.choices.is_split and NO_MODE not in (file.mode, file.old_mode)

    def commented(self, file: ShownFile) -> Commented:
        return ""

    def interrupted(self, file: ShownFile) -> tuple[Collection[int], Collection[int]]:
        """Returns the old and the new lines that have something below them."""
        return (), ()

    def comments(self, file: ShownFile) -> Comments:
        return Comments(0, 0)

    def has_gaps(self, file: ShownFile) -> bool:
        return bool(file.length) and any(line.hidden for line in file.lines)

    def is_viewed(self, file: ShownFile) -> bool:
        return False

    def was_viewed(self, file: ShownFile) -> bool:
        """Whether the file has lost its mark, because its change is different now."""
        return False

    def is_open(self, file: ShownFile) -> bool:
        return file.number in (self.choices.file, self.choices.start) or not file.folded

    def is_hidden(self, file: ShownFile) -> bool:
        return self.choices.filter.lower() not in file.path.lower()

    @property
    def hides_all(self) -> bool:
        return bool(self.choices.filter) and all(map(self.is_hidden, self.changes.shown))

    @cached_property
    def tree(self) -> list[Folder | Leaf]:
        return _entries([Leaf(file.path, file) for file in self.changes.shown], FOLDER_DEPTH_MAX)

    @cached_property
    def _by_number(self) -> dict[int, ShownFile]:
        return {file.number: file for file in self.changes.shown}

    def _move_note(self, file: ShownFile, line: Line) -> str:
        assert line.moved_with is not None
        number, at = line.moved_with
        other = self._by_number[number]
        side, words = ("R", "Moved to") if line.sign == "-" else ("L", "Moved from")
        path = other.path if side == "R" else other.old_path
        name = "" if other is file else f"{on_one_line(path.rpartition('/')[2])}, "
        # A link to another page would lose the typed texts.
        page = self.choices.link(start=number) if other.is_deferred and not self.has_texts else ""
        note = escape(f"{words} {name}line {at}")
        return f'<a class="move" href="{escape(page)}#f{number}{side}{at}" aria-label="{note}"></a>'


def _entries(leaves: Sequence[Leaf], depth_left: int) -> list[Folder | Leaf]:
    """Keeps the order of the diff. A folder that has only another one is shown together with it."""
    entries: list[Folder | Leaf] = []
    for folder, group in groupby(leaves, _top_folder):
        if not (folder and depth_left):
            entries += group
            continue
        below = [Leaf(leaf.name[len(folder) + 1 :], leaf.file) for leaf in group]
        match _entries(below, depth_left - 1):
            case [Folder() as only]:
                entries.append(Folder(f"{folder}/{only.name}", only.entries))
            case inner:
                entries.append(Folder(folder, inner))
    return entries


def _top_folder(leaf: Leaf) -> str:
    return leaf.name.partition("/")[0] if "/" in leaf.name else ""
