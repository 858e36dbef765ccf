"""Comments on lines that a reviewer has typed, but not yet sent.

No node stores them. Each is a field of the Files tab's form, and its name says where it belongs:
``body:FORK:HEAD:RIGHT:12:PATH``, with a percent-encoded path. So it keeps its place after a push.
"""

import re
from dataclasses import dataclass
from urllib.parse import quote, unquote

from api.web.forms import Fields
from api.web.pulls import repeats
from api.web.pulls.diff_view import diff_in
from node.records.pulls.commits import Diff, Place
from node.records.pulls.records import Side
from node.service.pulls.reviews import LineComment
from node.service.workers.links import PATH_LENGTH_MAX
from node.service.workers.pulls.jobs import Changes

_NAME = re.compile(
    rf"body:(\w+):(\w+):(LEFT|RIGHT):([1-9][0-9]{{0,8}}):(.{{1,{3 * PATH_LENGTH_MAX}}})"
)
_BUTTON = re.compile(r"([0-9]{1,9})([LR])([1-9][0-9]{0,8})")


@dataclass(frozen=True, slots=True)
class Draft:
    name: str
    diff: Diff
    path: str
    side: Side
    line: int
    body: str = ""

    @property
    def lines(self) -> str:
        return f"old line {self.line}" if self.side == "LEFT" else f"line {self.line}"

    @property
    def where(self) -> repeats.Where:
        return repeats.on_line(self.diff.head, self.path, self.side, self.line)

    @property
    def comment(self) -> LineComment:
        return LineComment(Place(self.path, self.side, self.line), self.body, self.diff)


def drafts_in(fields: Fields) -> dict[str, Draft]:
    """Returns the drafts that have a text, by their fields' names."""
    drafts = {}
    for name, body in fields.items():
        found = _NAME.fullmatch(name)
        if found is None or not body.strip():
            continue
        if diff := diff_in(found[1], found[2]):
            side: Side = "LEFT" if found[3] == "LEFT" else "RIGHT"
            drafts[name] = Draft(name, diff, unquote(found[5]), side, int(found[4]), body)
    return drafts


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
