"""Shows a long list that is sorted by name a page at a time, at the same cost for every page.

A page begins at the name in the query parameter ``LIST_from``. The link to the next page sets it,
and so does a form that jumps to a name. Each list has its own parameter, because a page can have
several lists.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice
from urllib.parse import urlencode

from api.web import page_request
from api.web.page_request import PageRequest
from node.protocol.model.names import FULL_NAME_LENGTH_MAX
from node.records.access import parts

SUFFIX = "_from"


@dataclass(frozen=True, slots=True)
class Listed[Row]:
    """One page of a list."""

    parameter: str
    start: str
    rows: Sequence[tuple[str, Row]]
    following: str
    """The name at which the next page begins. It is empty on the last page."""


def start_of(req: PageRequest, name: str) -> str:
    """Returns the name at which the viewer wants the list ``name`` to begin.
    Only names of owners are in lower case."""
    start = req.query(name + SUFFIX).strip()[:FULL_NAME_LENGTH_MAX]
    return start if name == "tokens" or start.startswith("/") else start.lower()


def listed[Row](
    req: PageRequest, name: str, rows: Iterable[tuple[str, Row]], following: str = ""
) -> Listed[Row]:
    """Takes one page from ``rows``, which begin at ``start_of``.
    If they end early, the list continues at ``following``."""
    size = page_request.PAGE_ROWS
    taken = list(islice(rows, size + 1))
    return Listed(
        name + SUFFIX,
        start_of(req, name),
        taken[:size],
        taken[size][0] if len(taken) > size else following,
    )


def entries[Row](req: PageRequest, name: str, given: Mapping[str, Row]) -> Listed[Row]:
    """Returns one page of a record's members, grants or tokens."""
    start = start_of(req, name)
    first = [(start, given[start])] if start and start in given else []
    return listed(req, name, first + parts.page(given, start, page_request.PAGE_ROWS + 1))


def position(req: PageRequest, **more: str) -> str:
    """Returns a query that keeps every list at its current page, so that a form returns to where it
    was sent from."""
    kept = {
        name: value
        for name, value in req.request.query_params.items()
        if name.endswith(SUFFIX) and value
    }
    return f"?{urlencode(kept | more)}" if kept or more else ""
