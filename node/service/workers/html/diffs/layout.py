"""Arranges the lines of a file as HTML, unified or side by side.

Both arrangements have the same element for a line: ``ins``, ``del`` or ``span``. The stylesheet
prints its numbers, so that they are not copied with the code. Side by side, the elements alternate
between the sides within a *run*, which has only changed or only unchanged lines. An unchanged line
then has a *twin* on the left. A narrow window hides the twins and sorts each run, and is unified.
"""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from itertools import groupby, zip_longest
from operator import attrgetter
from typing import Literal, NamedTuple

from markupsafe import Markup

from node.common.text.wording import counted
from node.service.workers.html.diffs.changes import Line
from node.service.workers.html.diffs.choices import Span

STEP = 20
"""An arrow expands this many lines."""

Commented = Literal["", "new", "both"]
"""The sides whose lines get a button that begins a comment."""

_TAGS = {"+": "ins", "-": "del", " ": "span"}


class Tier(NamedTuple):
    """What stands at one height: a line, two lines beside each other, or a gap."""

    html: str
    old: int = 0
    new: int = 0
    run: int = 0
    """The number of its run, or 0 if it has the whole width."""


@dataclass(frozen=True, slots=True)
class Layout:
    file: int
    length: int
    """The number of the new side's lines, or 0 if the gaps cannot be expanded."""
    is_split: bool
    commented: Commented
    posted_to: str = ""
    """If the page has typed texts, the escaped address to which an expansion must post them."""
    move_note: Callable[[Line], str] = lambda line: ""
    """Returns the HTML that says where a block has moved."""
    is_for_script: bool = False
    """Whether a script inserts the lines, and handles their buttons. Those then submit nothing,
    because Chromium searches the whole form for each submit button that is inserted."""

    @property
    def _type(self) -> str:
        return ' type="button"' if self.is_for_script else ""

    def html(self, lines: Sequence[Line]) -> Markup:
        return joined(self.tiers(lines))

    def tiers(self, lines: Sequence[Line]) -> list[Tier]:
        if self.is_split:
            return list(self._side_by_side(lines))
        return list(map(self._tier, lines))

    def _tier(self, line: Line) -> Tier:
        if line.hidden:
            return Tier(self._gap(line))
        if line.sign == "@":
            return Tier(f'<span class="hunk">{line.html}\n</span>')
        return Tier(self._line(line), line.old, line.new)

    def _side_by_side(self, lines: Sequence[Line]) -> Iterator[Tier]:
        for run, (kind, group) in enumerate(groupby(_sided(lines), _kind), 1):
            if kind == "changed":
                yield from self._paired(list(group), run)
                continue
            for _, line in group:
                tier = self._tier(line)
                if kind == "unchanged":
                    twin = f'<span class="twin" data-o="{line.old}" aria-hidden="true">'
                    tier = Tier(f"{twin}{line.html}\n</span>{tier.html}", line.old, line.new, run)
                yield tier

    def _paired(self, group: Sequence[tuple[str, Line]], run: int) -> Iterator[Tier]:
        def cell(sign: str, line: Line) -> Tier:
            if line.sign != "@":
                return self._tier(line)
            return Tier(f'<span class="hunk {_TAGS[sign]}">{line.html}\n</span>')

        removed, added = ([cell(*each) for each in group if each[0] == sign] for sign in "-+")
        for left, right in zip_longest(removed, added, fillvalue=Tier("")):
            yield Tier(left.html + right.html, left.old, right.new, run)

    def _line(self, line: Line) -> str:
        tag = _TAGS[line.sign]
        place = f"{self.file}R{line.new}" if line.new else f"{self.file}L{line.old}"
        button = ""
        if self.commented == "both" or (self.commented and line.new):
            words = f"line {line.new}" if line.new else f"removed line {line.old}"
            label = f'aria-label="Comment on {words}"'
            button = f'<button name="at" value="{place}" {label}{self._type}></button>'
        numbers = f'data-o="{line.old or ""}" data-n="{line.new or ""}"'
        moved = ' class="shifted"' if line.is_moved else ""
        note = self.move_note(line) if line.moved_with else ""
        return f'<{tag} {numbers} id="f{place}"{moved}>{button}{note}{line.html}\n</{tag}>'

    def _gap(self, gap: Line) -> str:
        first = gap.new
        last = gap.new + gap.hidden - 1
        words = counted(gap.hidden, "unchanged line")
        arrows = ""
        if self.length:
            if gap.hidden > STEP and first > 1:
                arrows += self._expander(first, first + STEP - 1, "down")
            if gap.hidden > STEP and last < self.length:
                arrows += self._expander(last - STEP + 1, last, "up")
            words = self._expander(first, last, "all", words)
        heading = f'<span class="heading">{gap.html}</span>' if gap.html else ""
        return (
            f'<span class="gap" data-gap="{gap.old}.{gap.new}.{gap.hidden}">'
            f'<span class="arrows">{arrows}</span>{words} {heading}\n</span>'
        )

    def _expander(self, first: int, last: int, kind: str, words: str = "") -> str:
        form = "" if self.posted_to else ' form="diff-view"'
        lines = f"Show lines {first} to {last}" if first < last else f"Show line {first}"
        label = f'title="{lines}"' if words else f'title="{lines}" aria-label="{lines}"'
        return (
            f'<button class="{kind}" name="expand" value="{Span(self.file, first, last)}"{form} '
            f'formaction="{self.posted_to}#f{self.file}R{first}" {label}{self._type}>'
            f"{words}</button>"
        )


def joined(tiers: Sequence[Tier]) -> Markup:
    """Returns the content of the ``pre`` element that shows these tiers."""
    runs = (
        (run, "".join(map(attrgetter("html"), group)))
        for run, group in groupby(tiers, attrgetter("run"))
    )
    return Markup(
        "".join(f'<span class="run">{html}</span>' if run else html for run, html in runs)
    )


def _sided(lines: Sequence[Line]) -> Iterator[tuple[str, Line]]:
    """Yields each line with its sign. A note has that of the line which it is about."""
    sign = "@"
    for line in lines:
        is_note = line.sign == "@" and not line.hidden
        sign = sign if is_note and sign in "-+" else line.sign
        yield sign, line


def _kind(sided: tuple[str, Line]) -> str:
    return {"@": "wide", " ": "unchanged"}.get(sided[0], "changed")
