"""``gitquorum repo search``: ``git grep`` without a clone."""

from typing import Any
from urllib.parse import urlencode

from node.command.client import refuse, request
from node.command.output import Output
from node.command.repo.repositories import path_of, repository_name
from node.common.text.printable import printable

SEARCH_S = 40.0
"""Longer than a node waits for a worker and for git."""


def search(url: str, name: str, text: str, output: Output, **options: object) -> dict[str, Any]:
    """``options`` are the other query parameters of ``GET …/search``."""
    query = urlencode({"q": text, **options}, errors="surrogateescape")
    answer = request(url, "GET", f"{path_of(repository_name(name))}/search?{query}", timeout_s=SEARCH_S)
    if not answer.ok:
        raise refuse(answer, f"{name} was not searched")
    found: dict[str, Any] = answer.body
    lines = [printable(f"{each['path']}:{each['line']}:{each['text'].expandtabs(4)}") for each in found["matches"]]
    output.result(found, "\n".join(lines) or None)
    if not found["complete"]:
        output.warning("there may be more matches: raise --limit, narrow the search with --path, or use git grep in a clone")
    elif not lines:
        output.progress("no matches")
    return found
