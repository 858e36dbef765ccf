"""The output of a command: progress on stderr, the result on stdout (as JSON on request), one line
per error, and an exit code.

Scripts may rely on the exit codes (``docs/use/laptops.md``) and on the JSON; the text for
people may change.
"""

import json
import sys
from collections.abc import Collection, Iterator, Mapping, MappingView, Sequence
from contextlib import contextmanager
from itertools import islice
from typing import Any, override

from rich.console import Console, RenderableType
from rich.table import Table
from rich.text import Text

from node.common.text.printable import printable, printable_lines

PIPE_WIDTH = 400
TOKENS_PER_WRITE = 10_000
"""JSON tokens are written in batches.
Standard output may be unbuffered, and one system call per token would be too slow."""


class _PlainConsole(Console):
    """Prints every string as text: no markup, emoji codes or control characters."""

    @override
    def render_str(self, text: str, **options: Any) -> Text:
        return Text(printable_lines(text), style=options.get("style", ""))


class Output:
    """Prints a command's output. With ``as_json``, the result is one JSON document on stdout."""

    def __init__(self, as_json: bool = False) -> None:
        self.as_json = as_json
        self._err = _PlainConsole(stderr=True, highlight=False, soft_wrap=True)
        # Rows are never wrapped when the output is piped, so that grep sees whole rows.
        width = None if sys.stdout.isatty() else PIPE_WIDTH
        self._out = _PlainConsole(highlight=False, soft_wrap=True, width=width)

    @property
    def terminal_width(self) -> int | None:
        """It is ``None`` if the result goes to a pipe or a file, or is JSON."""
        return self._out.width if sys.stdout.isatty() and not self.as_json else None

    def progress(self, line: str) -> None:
        """Prints a progress line to stderr."""
        self._err.print(line)

    def warning(self, line: str) -> None:
        self._err.print(line, style="yellow")

    @contextmanager
    def waiting(self, line: str) -> Iterator[None]:
        """Shows a spinner on a terminal, and a plain line elsewhere."""
        if not self._err.is_terminal:
            self.progress(line)
            yield
            return
        with self._err.status(Text(printable(line))):
            yield

    def result(self, data: Any, human: RenderableType | None = None) -> None:
        """Prints ``data`` as JSON if that was requested, and otherwise ``human``, if given."""
        if self.as_json:
            sys.stdout.writelines(json_pieces(data, indent=2))
            sys.stdout.write("\n")
            sys.stdout.flush()
        elif human is not None:
            self._out.print(human)


def json_pieces(data: Any, indent: int | None = None) -> Iterator[str]:
    """Encodes JSON incrementally.
    A mapping's key or value view is encoded as an array, without loading it all at once."""
    tokens = json.JSONEncoder(indent=indent, default=_Array).iterencode(data)
    return iter(lambda: "".join(islice(tokens, TOKENS_PER_WRITE)), "")


class _Array(list[Any]):
    """Wraps a mapping view as a list for ``iterencode``, which needs only ``len`` and iteration."""

    def __init__(self, view: Collection[Any]) -> None:
        if not isinstance(view, MappingView):
            raise TypeError(f"{type(view).__name__} cannot be encoded as JSON")
        self._view: Collection[Any] = view

    def __len__(self) -> int:
        return len(self._view)

    def __iter__(self) -> Iterator[Any]:
        return iter(self._view)


def table(columns: Sequence[str], rows: Sequence[Sequence[object]]) -> Table:
    """A plain table: no frame, readable when piped."""
    made = Table(box=None, pad_edge=False, header_style="bold")
    for column in columns:
        made.add_column(column, overflow="fold")
    for row in rows:
        made.add_row(*(_cell(cell) for cell in row))
    return made


def facts(pairs: Mapping[str, object]) -> Table:
    """Returns a table with one name and value per line."""
    made = Table(box=None, pad_edge=False, show_header=False)
    made.add_column(style="bold")
    made.add_column(overflow="fold")
    for name, value in pairs.items():
        made.add_row(_cell(name), _cell(value))
    return made


def _cell(value: object) -> Text:
    """Formats a cell.
    Line feeds are escaped too, so that a value cannot be mistaken for another row."""
    return Text("–" if value is None or value == "" else printable(str(value)))
