"""``gitquorum repo search``: ``git grep`` without a clone."""

from typing import Annotated
from urllib.parse import urlencode

import typer

from node.cli.client.repositories import path_of, repository_name
from node.cli.client.rest import get
from node.cli.command.options import NodeUrl, RepoName
from node.cli.command.output import Output
from node.common.answers.repositories import SearchResult
from node.common.search.notices import skipped_sentence
from node.common.text.printable import printable

SEARCH_S = 600.0
"""The search timeout.
It must exceed the node's own timeouts for getting a worker and for running git."""


def search(
    url: NodeUrl,
    name: RepoName,
    text: Annotated[str, typer.Argument(description="The text to find.")],
    output: Output,
    rev: Annotated[str, typer.Option(description="The branch, tag or commit to search.")] = "HEAD",
    path: Annotated[str, typer.Option(description="Search only this file or directory.")] = "",
    regex: Annotated[
        bool,
        typer.Option(
            "--regex", "-E", description="Treat TEXT as a POSIX extended regular expression."
        ),
    ] = False,
    ignore_case: Annotated[
        bool, typer.Option("--ignore-case", "-i", description="Match upper and lower case alike.")
    ] = False,
    limit: Annotated[
        int, typer.Option(ge=1, le=1000, description="Number of lines to show.")
    ] = 100,
) -> None:
    """Find lines in a repository's text files, like git grep, without a clone."""
    options = {
        "q": text,
        "rev": rev,
        "path": path,
        "regex": regex,
        "ignore_case": ignore_case,
        "limit": limit,
    }
    query = urlencode(options, errors="surrogateescape")
    answer = get(url, f"{path_of(repository_name(name))}/search?{query}", SEARCH_S)
    found = answer.require(f"{name} was not searched", SearchResult)
    lines = [
        printable(f"{each['path']}:{each['line']}:{each['text'].expandtabs(4)}")
        for each in found["matches"]
    ]
    output.result(found, "\n".join(lines) or None)
    skipped = found.get("skipped")
    if skipped and (sentence := skipped_sentence(skipped, is_partial=not found["complete"])):
        output.progress(sentence)
    if not found["complete"]:
        output.warning(
            "there may be more matches: raise --limit, narrow the search with --path, "
            "or use git grep in a clone"
        )
    elif not lines:
        output.progress("no matches")
