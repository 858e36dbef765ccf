"""Lists the repositories that the viewer may read, most recently changed first."""

from collections.abc import Callable
from contextlib import aclosing

from starlette.responses import RedirectResponse, Response

from api.web.new import may_create
from api.web.page_request import NotFound, Page, PageRequest
from node.access.records import SYSTEM
from node.access.rules import Right
from node.ports.journal import Changed
from node.protocol.model.names import looks_like_txn

SHOWN = 50
PAGES_MAX = 1000


async def index(req: PageRequest) -> Page | Response:
    """Lists the repositories of one owner or of all owners. ``q`` filters the list; a transaction ID redirects to that push."""
    owner, wanted, page = req.parts.get("owner", "").lower(), req.query("q").strip(), req.number("page", 1, PAGES_MAX)
    if looks_like_txn(wanted):
        return RedirectResponse(f"{req.root}/-/push/{wanted}", 303)
    words = set(wanted.lower().split())

    def fits(key: str) -> bool:
        theirs = key.startswith(f"{owner}/") if owner else not key.startswith(f"{SYSTEM}/")
        return theirs and all(word in key for word in words)

    found = await _readable(req, fits, page * SHOWN + 1)
    if owner and not found and not wanted and not req.may(Right.READ, owner):  # type: ignore[arg-type]
        raise NotFound
    snapshot = req.service.access.snapshot
    rows = [(each, snapshot.repository(each.repository)) for each in found[(page - 1) * SHOWN : page * SHOWN]]
    more = len(found) > page * SHOWN
    return req.page(
        "repositories.html",
        owner or "Repositories",
        tab="repositories",
        rows=rows,
        wanted=wanted,
        page=page,
        more=more,
        creates=may_create(req),
    )


async def _readable(req: PageRequest, fits: Callable[[str], bool], count: int) -> list[Changed]:
    """Returns the first ``count`` readable matches. Paging is by number, as a cursor would leak hidden repositories' activity.

    Permission is checked first, because the running time of ``fits`` could leak the names of hidden repositories."""
    found: list[Changed] = []
    async with aclosing(req.service.contents.latest()) as rows:
        async for row in rows:
            if req.may(Right.FETCH, row.repository) and fits(row.name.lower()):
                found.append(row)
            if len(found) == count:
                break
    return found
