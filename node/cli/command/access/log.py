"""``gitquorum access log``: shows who changed which right, and when.
It prints one line for each changed setting, while the pages arrive."""

import json
import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from itertools import batched, chain
from textwrap import indent
from typing import Annotated
from urllib.parse import urlencode

import typer

from node.cli.client.errors import CommandError, Exit
from node.cli.client.records import owner_name
from node.cli.client.repositories import next_page
from node.cli.client.rest import get
from node.cli.command.options import NodeUrl
from node.cli.command.output import Output, table
from node.common.answers.access import AccessChange, AccessLog
from node.records.access.descriptions import words

COLUMNS = ("time (UTC)", "who", "record", "change")
ROWS_AT_ONCE = 500
"""How many rows are aligned together. Later rows may widen a column."""


def show(
    url: NodeUrl,
    account: Annotated[
        str | None,
        typer.Argument(description="Only changes made by or to this account.", metavar="NAME"),
    ],
    output: Output,
    since: Annotated[
        datetime | None, typer.Option(description="Only changes from this time on (UTC).")
    ] = None,
    until: Annotated[
        datetime | None, typer.Option(description="Only changes before this time (UTC).")
    ] = None,
) -> None:
    """Show the history of permission changes for everything you administer.
    Exits with 1 if some of its records are lost."""
    if since and until and since >= until:
        raise CommandError("--since must be earlier than --until", Exit.USAGE)
    if account and "/" in account:
        advice = "leave it out, and look for a repository in the column 'record'"
        raise CommandError(f"NAME must be an account: {advice}", Exit.USAGE)
    wanted = {
        "account": account and owner_name(account),
        "from": since and f"{since.isoformat()}Z",
        "before": until and f"{until.isoformat()}Z",
    }
    query = {name: value for name, value in wanted.items() if value}
    changes = _Changes(url, query, output)
    if output.as_json:
        _print_json(changes)
    else:
        _print_table(changes, output)
    if changes.is_incomplete:
        raise CommandError(
            "the log is incomplete: choose another time with --since or --until, "
            "or see: gitquorum manual reference/access#lost-records"
        )


@dataclass(slots=True)
class _Changes:
    """Iterates over the changes of all pages, and prints their notes.
    The logs from before restores come first."""

    url: str
    query: Mapping[str, object]
    output: Output
    is_incomplete: bool = False

    def __iter__(self) -> Iterator[AccessChange]:
        told: list[str] = []
        own = self._pages(self.query)
        first = next(own)
        numbers = range(first.get("former_logs", 0), 0, -1)
        former = (self._pages({**self.query, "former": number}) for number in numbers)
        for page in chain(*former, [first], own):
            notes = page.get("notes", [])
            for note in notes:
                if note not in told:
                    self.output.warning(note)
            told = notes
            self.is_incomplete |= page.get("incomplete", False)
            yield from page["changes"]

    def _pages(self, query: Mapping[str, object]) -> Iterator[AccessLog]:
        path: str | None = f"/access/log?{urlencode(query)}".removesuffix("?")
        while path is not None:
            answer = get(self.url, path)
            yield answer.require("cannot read the access log", AccessLog)
            path = next_page(answer.link)


def _print_json(changes: Iterable[AccessChange]) -> None:
    """If a page fails, the array is left open, so that no program takes it for the whole log."""
    is_empty = True
    for change in changes:
        sys.stdout.write("[\n" if is_empty else ",\n")
        sys.stdout.write(indent(json.dumps(change, indent=2), "  "))
        is_empty = False
    sys.stdout.write("[]\n" if is_empty else "\n]\n")
    sys.stdout.flush()


def _print_table(changes: Iterable[AccessChange], output: Output) -> None:
    rows = (
        (each["at"][:19].replace("T", " "), each["actor"], each["record"], what)
        for each in changes
        for what in ([each["problem"]] if each["problem"] else words(each["before"], each["after"]))
    )
    widths = [len(name) for name in COLUMNS[:-1]]
    is_first = True
    for batch in batched(rows, ROWS_AT_ONCE, strict=False):
        shown = table(COLUMNS, batch)
        shown.show_header = is_first
        for number, width in enumerate(widths):
            shown.columns[number].min_width = None if is_first else width
            widths[number] = max(width, *(len(row[number]) for row in batch))
        output.result(None, shown)
        is_first = False
    if is_first:
        output.result(None, "no change that you may see")
