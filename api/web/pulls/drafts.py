"""Comments on lines that a reviewer has typed, but not yet sent.

No node stores them. Each is a field of the Files tab's form, and its name says where it belongs:
``body:FORK:HEAD:RIGHT:12:PATH``, with a percent-encoded path. So it keeps its place after a push.
It stands below that line. If it covers a range, the field ``start:FORK:…`` has the first line.
"""

import re
from dataclasses import dataclass
from urllib.parse import quote, unquote

from api.web.forms import Fields
from api.web.pulls import repeats
from api.web.pulls.diff_view import diff_in
from node.records.pulls.commits import Diff, Place
from node.records.pulls.records import Side
from node.records.pulls.suggestions import Lines
from node.service.pulls.reviews import LineComment
from node.service.workers.html.diffs.changes import Changes
from node.service.workers.links import PATH_LENGTH_MAX

_NAME = re.compile(
    rf"body:(\w+):(\w+):(LEFT|RIGHT):([1-9][0-9]{{0,8}}):(.{{1,{3 * PATH_LENGTH_MAX}}})"
)
_LINE = re.compile(r"[0-9]{1,9}")
_BUTTON = re.compile(r"([0-9]{1,9})([LR])([1-9][0-9]{0,8})")


@dataclass(frozen=True, slots=True)
class Draft:
    name: str
    diff: Diff
    path: str
    side: Side
    line: int
    body: str = ""
    start_line: int | None = None

    @property
    def replaced(self) -> Lines | None:
        """The lines that a suggestion would replace."""
        if self.side == "LEFT":
            return None
        return Lines(self.diff.head, self.path, self.start_line or self.line, self.line)

    @property
    def lines(self) -> str:
        return f"old line {self.line}" if self.side == "LEFT" else f"line {self.line}"

    @property
    def where(self) -> repeats.Where:
        return repeats.on_line(self.diff.head, self.path, self.side, self.line)

    @property
    def comment(self) -> LineComment:
        place = Place(self.path, self.side, self.line, self.start_line)
        return LineComment(place, self.body, self.diff)


def drafts_in(fields: Fields) -> dict[str, Draft]:
    """Returns the drafts that have a text, by their fields' names."""
    drafts = (draft_named(name, fields) for name, body in fields.items() if body.strip())
    return {draft.name: draft for draft in drafts if draft}


def draft_named(name: str, fields: Fields) -> Draft | None:
    found = _NAME.fullmatch(name)
    diff = diff_in(found[1], found[2]) if found else None
    if found is None or diff is None:
        return None
    side: Side = "LEFT" if found[3] == "LEFT" else "RIGHT"
    line = int(found[4])
    start = fields.get(name.replace("body:", "start:", 1), "").strip()
    start_line = int(start) if _LINE.fullmatch(start) and int(start) != line else None
    return Draft(name, diff, unquote(found[5]), side, line, fields.get(name, ""), start_line)


def begun_at(button: str, diff: Diff, changes: Changes) -> Draft | None:
    """Returns an empty draft for a line's button, whose value is like ``3R12``."""
    found = _BUTTON.fullmatch(button)
    if found is None:
        return None
    file = next((each for each in changes.shown if each.number == int(found[1])), None)
    if file is None:
        return None
    side: Side = "LEFT" if found[2] == "L" else "RIGHT"
    name = f"body:{diff.fork}:{diff.head}:{side}:{found[3]}:{quote(file.path)}"
    return Draft(name, diff, file.path, side, int(found[3]))
