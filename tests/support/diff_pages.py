"""Reads the lines of a diff from a page, as a browser shows them."""

from dataclasses import dataclass, field
from html.parser import HTMLParser


@dataclass
class Line:
    """A line, the left twin of one, or a gap."""

    tag: str
    attributes: dict
    text: str = ""
    buttons: list = field(default_factory=list)
    run: int = 0

    def number(self, side):
        """A line that has a twin leaves the left side to it."""
        if side == "LEFT" and self.run and self.tag == "span" and not self.is_twin:
            return 0
        return int(self.attributes.get("data-o" if side == "LEFT" else "data-n") or 0)

    @property
    def is_twin(self):
        return self.attributes.get("class") == "twin"

    @property
    def is_moved(self):
        return self.attributes.get("class") == "shifted"

    def hidden(self, side):
        """Returns the numbers for which a gap stands."""
        old, new, count = map(int, self.attributes.get("data-gap", "0.0.0").split("."))
        first = old if side == "LEFT" else new
        return range(first, first + count)


class DiffPage(HTMLParser):
    """``files`` has the lines of each path. A thread is among them as its ID, and a draft as the
    name of its field."""

    def __init__(self, html):
        super().__init__()
        self.files = {}
        self._items = []
        self._line = None
        self._open = []
        self._in_lines = False
        self._runs = 0
        self._in_run = False
        self.feed(html.partition('id="review"')[0])

    def handle_starttag(self, tag, attrs):
        given = dict(attrs)
        if "data-file" in given:
            self._items = self.files.setdefault(given["data-file"], [])
        elif given.get("id") == "no-files":
            self._items = []
        elif tag == "pre":
            self._in_lines = "data-path" in given
        elif given.get("class") == "thread":
            self._items.append(given["id"])
        elif tag == "textarea" and given["name"].startswith("body:"):
            self._items.append(given["name"])
        elif self._in_lines:
            self._start_in_lines(tag, given)

    def _start_in_lines(self, tag, given):
        self._open.append(given)
        if given.get("class") == "run":
            self._runs += 1
            self._in_run = True
        elif "data-o" in given or "data-gap" in given:
            self._line = Line(tag, given, run=self._runs if self._in_run else 0)
            self._items.append(self._line)
        elif tag == "button":
            self._line.buttons.append(given)

    def handle_endtag(self, tag):
        if tag == "pre":
            self._in_lines = False
        elif self._in_lines:
            closed = self._open.pop()
            if closed.get("class") == "run":
                self._in_run = False
            elif self._line and closed is self._line.attributes:
                self._line.text = self._line.text.removesuffix("\n")
                self._line = None

    def handle_data(self, data):
        if self._line:
            self._line.text += "\r" if self._open[-1].get("class") == "cr" else data

    def lines(self, path):
        return [each for each in self.files[path] if isinstance(each, Line)]

    def above(self, path, item):
        """Returns the lines that stand directly above a thread or a draft: one, or two beside each
        other."""
        items = self.files[path]
        *_, before, last = [None, *(e for e in items[: items.index(item)] if isinstance(e, Line))]
        is_beside = (
            before
            and before.run == last.run != 0
            and before.number("LEFT")
            and last.number("RIGHT")
        )
        return [before, last] if is_beside else [last]
