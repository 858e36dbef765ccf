"""What a viewer has chosen to see of a diff, and how an address says it."""

import re
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Any, NamedTuple
from urllib.parse import urlencode

SPANS_MAX = 100
"""An address names at most this many expansions."""

_SPAN = re.compile(r"([0-9]{1,9})\.([0-9]{1,9})-([0-9]{1,9})")


class Span(NamedTuple):
    """Lines of the new side of a file, which has its number in the diff."""

    file: int
    first: int
    last: int

    def __str__(self) -> str:
        return f"{self.file}.{self.first}-{self.last}"


@dataclass(frozen=True, slots=True, kw_only=True)
class Choices:
    ignore_spaces: bool = False
    file: int = 0
    """The number of the only file to show, or 0."""
    page: int = 1
    start: int = 0
    """If not all lines fit on one page, the number of the first file that must have its lines."""
    is_bare: bool = False
    """Whether the deferred files and the tree are left out, because a script has them."""
    expanded: tuple[Span, ...] = ()
    filter: str = ""
    """Files whose paths lack this text are hidden."""
    is_split: bool = False
    """Whether the sides are shown beside each other. A cookie has this, and no address."""

    def query(self) -> dict[str, str]:
        query = {
            "w": int(self.ignore_spaces),
            "file": self.file,
            "page": self.page if self.page > 1 else 0,
            "start": self.start,
            "expanded": "_".join(map(str, self.expanded)),
            "filter": self.filter,
        }
        return {name: str(value) for name, value in query.items() if value}

    def link(self, layout: str = "", **changed: Any) -> str:
        """Returns the address of this view, with some choices changed.
        The numbers of files and lines mean something else in another view, so they are dropped."""
        if changed.keys() - {"start"}:
            changed = {"start": 0, "expanded": (), **changed}
        query = replace(self, **changed).query()
        return "?" + urlencode({**query, "layout": layout} if layout else query)


def spans_in(*texts: str) -> tuple[Span, ...]:
    """Ignores whatever is no span. Of too many, it keeps the last."""
    spans = [Span(*map(int, found)) for text in texts for found in _SPAN.findall(text)]
    return joined(span for span in spans[-SPANS_MAX:] if span.first <= span.last)


def joined(spans: Iterable[Span]) -> tuple[Span, ...]:
    """Sorts the spans, and joins those that touch."""
    result: list[Span] = []
    for span in sorted(spans):
        if result and result[-1].file == span.file and span.first <= result[-1].last + 1:
            result[-1] = result[-1]._replace(last=max(result[-1].last, span.last))
        else:
            result.append(span)
    return tuple(result)
