"""Places a pull request's threads, drafts and marks in its diff."""

from collections import defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, override

from api.web.forms import Fields
from api.web.pulls.drafts import Draft
from api.web.pulls.threads import Thread
from node.records.pulls.commits import Diff
from node.records.pulls.records import WHOLE_FILE, Side
from node.service.workers.html.diffs.changes import Changes, ShownFile
from node.service.workers.html.diffs.choices import Span
from node.service.workers.html.diffs.layout import Commented
from node.service.workers.html.diffs.page import Block, Comments, DiffPage

CONTEXT_LINES = 3
"""A comment on an unchanged line is shown with this many lines above and below."""
RANGE_LINES_MAX = 20
"""At most this many lines of a range are expanded, because every viewer gets them."""

NO_CHANGES = Changes(0, 0, 0, [], 1, has_next_page=False, hurried=False)


class Remark(NamedTuple):
    """A thread or a draft, with its lines in the diff that the page shows."""

    thread: Thread | None
    draft: Draft | None
    path: str
    side: Side
    first: int
    last: int


@dataclass(frozen=True, slots=True)
class Remarks:
    diff: Diff
    threads: Sequence[Thread]
    drafts: Sequence[Draft]

    def __iter__(self) -> Iterator[Remark]:
        """Yields those that have a place in the diff."""
        for thread in self.threads:
            if moved := thread.moved:
                first = moved.start_line or moved.line
                yield Remark(
                    thread, None, thread.anchor.path, thread.anchor.side, first, moved.line
                )
        for draft in self.drafts:
            if draft.diff == self.diff:
                first = min(draft.start_line or draft.line, draft.line)
                yield Remark(None, draft, draft.path, draft.side, first, draft.line)

    def hidden_in(self, changes: Changes) -> Iterator[Span]:
        """Yields what must be expanded, so that each stands below its lines."""
        files = {file.path: file for file in changes.shown if file.length}
        for remark in self:
            file = files.get(remark.path)
            if file is None or not _has_lines_in(changes, remark):
                continue
            for gap in (line for line in file.lines if line.hidden):
                shift = gap.new - gap.old if remark.side == "LEFT" else 0
                first = max(
                    remark.first + shift, remark.last + shift - RANGE_LINES_MAX + 1, gap.new
                )
                last = min(remark.last + shift, gap.new + gap.hidden - 1)
                if first <= last:
                    yield Span(file.number, first - CONTEXT_LINES, last + CONTEXT_LINES)


@dataclass(kw_only=True)
class PullDiff(DiffPage):
    may_comment: bool
    marked: Collection[str]
    outdated: Collection[str]
    """The keys of the files that are viewed, and of those that were."""
    typed: Fields
    remarks: Remarks
    other_threads: list[Thread] = field(init=False)
    other_drafts: list[Draft] = field(init=False)
    """These have no place among the files, and stand at the end of the page."""

    def __post_init__(self) -> None:
        files = {file.path: file for file in self.changes.shown}
        self._placed = defaultdict[str, list[Remark]](list)
        for remark in self.remarks:
            if remark.path in files and self._fits(files[remark.path], remark):
                self._placed[remark.path].append(remark)
        placed = {id(each.thread or each.draft) for some in self._placed.values() for each in some}
        self.other_threads = [each for each in self.remarks.threads if id(each) not in placed]
        self.other_drafts = [each for each in self.remarks.drafts if id(each) not in placed]

    def _fits(self, file: ShownFile, remark: Remark) -> bool:
        if remark.last == WHOLE_FILE:
            return True
        if not _has_lines_in(self.changes, remark):
            return False
        lines = (line for line in file.lines if not line.hidden)
        numbers = (line.old if remark.side == "LEFT" else line.new for line in lines)
        return file.is_deferred or remark.last in numbers

    def below(self, file: ShownFile, block: Block | None) -> list[Remark]:
        """Without a block, returns what is about the whole file, or about its deferred lines."""
        remarks = self._placed.get(file.path, [])
        if block is None:
            return [each for each in remarks if each.last == WHOLE_FILE or file.is_deferred]
        ends = {"LEFT": block.old, "RIGHT": block.new}
        return [each for each in remarks if WHOLE_FILE != each.last == ends[each.side]]

    @property
    def viewed_count(self) -> int:
        return sum(map(self.is_viewed, self.changes.shown))

    @property
    def markable_count(self) -> int:
        return sum(bool(file.key) for file in self.changes.shown)

    @property
    def unshown_count(self) -> int:
        return sum(file.is_deferred or self.is_hidden(file) for file in self.changes.shown)

    @override
    def interrupted(self, file: ShownFile) -> tuple[Collection[int], Collection[int]]:
        remarks = [each for each in self._placed.get(file.path, ()) if each.last != WHOLE_FILE]
        left = {each.last for each in remarks if each.side == "LEFT"}
        return left, {each.last for each in remarks if each.side == "RIGHT"}

    @override
    def commented(self, file: ShownFile) -> Commented:
        if not (self.may_comment and file.takes_comments):
            return ""
        return "both" if self.changes.has_left else "new"

    @override
    def comments(self, file: ShownFile) -> Comments:
        remarks = self._placed.get(file.path, [])
        resolved = sum(bool(each.thread and each.thread.is_resolved) for each in remarks)
        return Comments(len(remarks), len(remarks) - resolved)

    @override
    def is_viewed(self, file: ShownFile) -> bool:
        return file.key in self.marked

    @override
    def was_viewed(self, file: ShownFile) -> bool:
        return file.key in self.outdated

    @override
    def is_open(self, file: ShownFile) -> bool:
        remarks = self._placed.get(file.path, [])
        is_asked_for = file.number in (self.choices.file, self.choices.start)
        is_expanded = any(span.file == file.number for span in self.choices.expanded)
        if any(
            each.draft or (each.thread and self.typed.get(each.thread.field)) for each in remarks
        ):
            return True
        if self.is_viewed(file):
            return is_asked_for
        return is_asked_for or is_expanded or bool(remarks) or not file.folded


def _has_lines_in(changes: Changes, remark: Remark) -> bool:
    return remark.last != WHOLE_FILE and (changes.has_left or remark.side == "RIGHT")
