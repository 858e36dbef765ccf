"""Lists the repositories that the viewer may read, most recently changed first.

No index sorts one viewer's repositories by time. So the order applies only to the ``RECENT_MAX`` most recently changed
repositories of the whole cluster. Older repositories follow in alphabetical order, without a time.
"""

from collections.abc import Callable, Collection
from contextlib import aclosing

from starlette.responses import RedirectResponse, Response

from api.web.new import may_create
from api.web.page_request import NotFound, Page, PageRequest
from node.access.records import SYSTEM
from node.access.rules import Right, right_to_record
from node.ports.journal import Changed
from node.protocol.model.ids import OwnerId, RepoId
from node.protocol.model.names import looks_like_txn

SHOWN = 50
PAGES_MAX = 1000
RECENT_MAX = 5000
SEARCHED_MAX = 100_000
"""One page searches at most this many names, counting only those that the viewer may read. The next page continues there."""


async def index(req: PageRequest) -> Page | Response:
    """Lists the repositories of one owner or all owners, filtered by ``q``. If ``q`` is a push's ID, redirects to that push."""
    owner, wanted, page = req.parts.get("owner", "").lower(), req.query("q").strip(), req.number("page", 1, PAGES_MAX)
    if looks_like_txn(wanted):
        return RedirectResponse(f"{req.root}/-/push/{wanted}", 303)
    words = set(wanted.lower().split())

    def fits(key: str) -> bool:
        theirs = key.startswith(f"{owner}/") if owner else not key.startswith(f"{SYSTEM}/")
        return theirs and all(word in key for word in words)

    after = req.query("after")
    found, has_older = await _readable(req, fits, RECENT_MAX + 1 if after else page * SHOWN + 1)
    shown = [] if after else found[(page - 1) * SHOWN : page * SHOWN]
    more, following = not after and len(found) > page * SHOWN, ""
    if has_older or after:
        older, following = await _by_name(req, owner, fits, after, {each.repository for each in found})
        shown += older
    if owner and not (found or shown or wanted or after or following) and not req.may(Right.READ, OwnerId(owner)):
        raise NotFound
    rows = [(each, req.service.access.snapshot.repository(each.repository)) for each in shown]
    return req.page(
        "repositories.html",
        owner or "Repositories",
        tab="repositories",
        rows=rows,
        wanted=wanted,
        page=page,
        more=more,
        after=after,
        following=following,
        creates=may_create(req),
    )


async def _readable(req: PageRequest, fits: Callable[[str], bool], count: int) -> tuple[list[Changed], bool]:
    """Returns the first ``count`` matches that the viewer may read, and whether the search stopped at ``RECENT_MAX``.

    Pages are numbered, because a cursor would reveal activity in hidden repositories. Permission is checked before ``fits`` is
    called, because the running time of ``fits`` could reveal their names."""
    found, examined = list[Changed](), 0
    async with aclosing(req.service.contents.latest()) as rows:
        async for row in rows:
            if (examined := examined + 1) > RECENT_MAX:
                return found, True
            if row.name and req.may(Right.FETCH, row.repository) and fits(row.name.lower()):
                found.append(row)
            if len(found) == count:
                break
    return found, False


async def _by_name(
    req: PageRequest, owner: str, fits: Callable[[str], bool], after: str, recent: Collection[RepoId]
) -> tuple[list[Changed], str]:
    """Returns the next matches that the viewer may read, except those in ``recent``. If more names remain, also returns the
    last name that was searched. That name never belongs to a hidden repository."""
    access, directory = req.service.access, req.service.directory
    ids, searched, has_more = list[RepoId](), 0, False
    async with aclosing(
        directory.names(owner and f"{owner}/", await directory.reach(access.snapshot, req.who), after)
    ) as pages:
        async for name, each in (pair async for page in pages for pair in page):
            if right_to_record(access.snapshot, req.who, name) < Right.FETCH:
                continue
            matches = each not in recent and fits(name)
            if has_more := searched == SEARCHED_MAX or (matches and len(ids) == SHOWN):
                break
            ids += [each] * matches
            after, searched = name, searched + 1
    return [Changed(0, each.repository, each.name, 0) for each in await directory.located(ids)], after if has_more else ""
