"""``gitquorum search``: ``git grep`` in the default branches of all repositories."""

import sys
from collections.abc import Iterator
from typing import Annotated
from urllib.parse import urlencode

import typer
from rich.text import Text

from node.cli.client.errors import CommandError, Exit
from node.cli.client.rest import get
from node.cli.command.options import NodeUrl
from node.cli.command.output import Output
from node.common.answers.search import (
    CONTEXT_MAX,
    FILES_MAX,
    LINES_MAX,
    CodeResults,
    ExcerptLine,
    FilePlace,
    FoundFile,
)
from node.common.search.notices import UNCOUNTED, UNCOVERED, skipped_sentence
from node.common.text.printable import printable
from node.common.text.wording import counted

SEARCH_S = 120.0
NAMED_MAX = 20
"""How many uncovered repositories are printed. The JSON has the others."""

type Row = list[tuple[str, str]]
"""The pieces of one printed line, each with its style."""


def search(
    url: NodeUrl,
    query: Annotated[
        list[str],
        typer.Argument(
            metavar="QUERY",
            description=(
                'Text, a "phrase" or a /regular expression/, with OR, NOT, repo:, org:, path:, '
                "language: and case:yes. Put it in single quotes for the shell."
            ),
        ),
    ],
    output: Output,
    every: Annotated[
        bool, typer.Option("--all", description="List every file, also its copies in forks.")
    ] = False,
    limit: Annotated[
        int, typer.Option(ge=1, description="Number of files to list without --all.")
    ] = 30,
    files_with_matches: Annotated[
        bool, typer.Option("--files-with-matches", "-l", description="List only the files.")
    ] = False,
    around: Annotated[
        int,
        typer.Option(
            "--context", "-C", ge=0, le=CONTEXT_MAX, description="Lines to show around each match."
        ),
    ] = 0,
) -> None:
    """Search the default branches of all repositories that you may read.

    Prints OWNER/REPO:PATH:LINE:TEXT. If a repository could not be searched, the command names it,
    and exits with 4.
    """
    options = {
        "q": " ".join(query),
        "lines": 0 if files_with_matches else LINES_MAX,
        "context": around,
    }
    printer = _Printer(output, names_only=files_with_matches, has_context=around > 0)
    found: CodeResults | None = None
    count = copies = 0
    cut = list[str]()
    for page in _pages(url, options, None if every else limit):
        count += len(page["files"])
        for file in page["files"]:
            copies += len(file["copies"])
            for place in (file, *file["copies"]) if every else (file,):
                printer.print(place, file)
            if file["has_more_lines"] and not files_with_matches:
                cut.append(f"{file['repository']}:{file['path']}")
        found = _joined(found, page, keeps_files=output.as_json)
    assert found is not None
    output.result(found)

    if sentence := skipped_sentence(found["skipped"], is_partial=found["has_partial_counts"]):
        output.progress(sentence)
    if found["has_partial_counts"]:
        output.progress(UNCOUNTED)
    if copies and not (every or output.as_json):
        output.progress(f"--all also lists {counted(copies, 'identical file')} in forks")
    if found["next"]:
        output.warning(f"stopped after {counted(count, 'file')}; --all lists every match")
    _require_coverage(output, found)
    if cut:
        raise CommandError(
            f"too many lines match in {printable(', '.join(cut))}; use git grep in a clone"
        )
    if not count:
        output.progress("no matches")


def _pages(url: str, options: dict[str, object], limit: int | None) -> Iterator[CodeResults]:
    left = sys.maxsize if limit is None else limit
    cursor: str | None = ""
    while cursor is not None and left > 0:
        paging = {"limit": min(left, FILES_MAX), **({"cursor": cursor} if cursor else {})}
        query = urlencode(options | paging, errors="surrogateescape")
        page = get(url, f"/-/search?{query}", SEARCH_S).require("the search failed", CodeResults)
        yield page
        cursor = page["next"]
        left -= len(page["files"])


def _joined(before: CodeResults | None, page: CodeResults, *, keeps_files: bool) -> CodeResults:
    """Adds a page to the earlier ones. A repository stays uncovered if it was so for any page."""
    if before is None:
        return page
    pages = before, page
    uncovered = {each["repository"]: each for one in pages for each in one["uncovered"]}
    if keeps_files:
        before["files"] += page["files"]
    return before | {
        "next": page["next"],
        "uncovered": list(uncovered.values()),
        "uncovered_count": max(len(uncovered), *(one["uncovered_count"] for one in pages)),
        "has_partial_counts": any(one["has_partial_counts"] for one in pages),
    }


def _require_coverage(output: Output, found: CodeResults) -> None:
    if not found["uncovered_count"]:
        return
    for each in found["uncovered"][:NAMED_MAX]:
        output.warning(f"{each['repository']} {UNCOVERED.get(each['reason'], each['reason'])}")
    least = "at least " if found["has_partial_counts"] else ""
    repositories = counted(found["uncovered_count"], "repository", "repositories")
    raise CommandError(
        f"results may be missing from {least}{repositories}; try again, "
        "or search one directly with: gitquorum repo search OWNER/REPO TEXT",
        Exit.UNAVAILABLE,
    )


class _Printer:
    """Prints files as ``git grep -n`` does, with its colours on a terminal."""

    def __init__(self, output: Output, *, names_only: bool, has_context: bool) -> None:
        self._output = output
        self._names_only = names_only
        self._has_context = has_context
        self._has_printed = False

    def print(self, place: FilePlace, file: FoundFile) -> None:
        if self._output.as_json:
            return
        rows = list(self._rows(printable(f"{place['repository']}:{place['path']}"), file))
        if self._output.terminal_width:
            self._output.result(None, Text("\n").join(Text.assemble(*row) for row in rows))
        else:  # this is much faster, and keeps tabs
            sys.stdout.write("".join("".join(text for text, _ in row) + "\n" for row in rows))
            sys.stdout.flush()

    def _rows(self, name: str, file: FoundFile) -> Iterator[Row]:
        if self._names_only or not file["lines"]:
            yield [(name, "magenta")]
            return
        previous = -1
        for line in file["lines"]:
            if self._has_context and self._has_printed and line["number"] != previous + 1:
                yield [("--", "cyan")]
            separator = ":" if line["ranges"] else "-", "cyan"
            number = str(line["number"]), "green"
            yield [(name, "magenta"), separator, number, separator, *_marked(line)]
            previous = line["number"]
            self._has_printed = True


def _marked(line: ExcerptLine) -> Row:
    text = line["text"]
    before, after = line.get("cut", (0, 0))
    pieces = [("…" if before else "", "")]
    at = 0
    for start, end in line["ranges"]:
        pieces += (text[at:start], ""), (text[start:end], "bold red")
        at = end
    pieces += (text[at:], ""), ("…" if after else "", "")
    return [(printable(piece, keep="\t"), style) for piece, style in pieces]
