"""Lists the repositories that the viewer may read, most recently changed first.

No index sorts one viewer's repositories by time. If the page can have only a few, the nodes are
asked for the times of those. Otherwise the order applies only to the ``RECENT_MAX`` most recently
changed repositories of the whole cluster. Older repositories follow in alphabetical order, without
a time. A search lists first the older repositories that the index of words finds, and then those
that it can find only by reading the names.
"""

from collections.abc import Callable, Collection
from contextlib import aclosing
from dataclasses import replace

from starlette.responses import RedirectResponse, Response

from api.problems import problem
from api.web.frame import labels_of
from api.web.new import may_create
from api.web.page_request import NotFound, Page, PageRequest
from node.common.ports.journal import Changed
from node.protocol.features import Feature
from node.protocol.model.ids import OwnerId, RepoId
from node.protocol.model.names import RepositoryName, looks_like_txn
from node.records.access.reach import Reach
from node.records.access.records import SYSTEM
from node.records.access.rules import Right, right_to_record
from node.records.access.search import FIELDS, LENGTH_MAX, RepositoryFilter

SHOWN = 50
PAGES_MAX = 1000
RECENT_MAX = 5000
FEW = 256
"""After so many recent repositories, a page checks whether it can have only so many at all."""
SEARCHED_MAX = 20_000
"""Each pass of a page examines at most this many repositories that the viewer may read.
The next page continues there."""


async def index(req: PageRequest) -> Page | Response:
    """Lists the repositories of one owner or all owners, filtered by ``q``.
    If ``q`` is a push's ID, redirects to that push."""
    asked = req.parts.get("owner", "").lower()
    owner = req.service.access.state.present_owner(asked)
    wanted = req.query("q").strip()
    page = req.number("page", 1, PAGES_MAX)
    if looks_like_txn(wanted):
        return RedirectResponse(f"{req.root}/-/push/{wanted}", 303)
    if len(wanted) > LENGTH_MAX:
        raise problem(
            "invalid-request",
            f"A search can have at most {LENGTH_MAX} characters. Use fewer words.",
        )

    search = RepositoryFilter.parse(wanted)
    after = req.query("after") or req.query("described_after")
    count = RECENT_MAX + 1 if after else page * SHOWN + 1
    found, has_older = await _readable(req, owner, _test(req, owner, search), count)
    shown = [] if after else found[(page - 1) * SHOWN : page * SHOWN]
    more = not after and len(found) > page * SHOWN
    following = dict[str, str]()
    if has_older or after:
        older, following = await _older(req, owner, search, {each.repository for each in found})
        shown += older
    owns_nothing_visible = owner and not (found or shown or wanted or after or following)
    if owns_nothing_visible and not req.may(Right.READ, OwnerId(owner)):
        raise NotFound

    lists = req.service.access.state.lists
    names = [lists.resolve(RepositoryName.parse(each.name)) for each in shown]
    labels = await labels_of(req, names)
    records = [req.service.access.state.repository(each.repository) for each in shown]
    return req.page(
        "repositories.html",
        # The viewer may have no right to learn an owner's new name.
        (owner if shown else asked) or "Repositories",
        tab="repositories",
        rows=[
            row
            for row in zip(shown, records, labels, strict=True)
            if req.may(Right.FETCH, row[0].repository)
        ],
        wanted=wanted,
        page=page,
        more=more,
        after=after,
        following=following,
        creates=may_create(req),
    )


async def first_matches(
    req: PageRequest, text: str, count: int
) -> tuple[list[tuple[str, str]], bool]:
    """Returns the names and descriptions of the first repositories that ``index`` would list, and
    whether it may list more. It examines only a few, because a code search waits for it."""
    fits = _test(req, "", RepositoryFilter.parse(text))
    found, has_older = await _readable(req, "", fits, count + 1, 2 * FEW)
    state = req.service.access.state
    rows = [(each.name, state.repository(each.repository).about) for each in found[:count]]
    return rows, has_older or len(found) > count


def _test(req: PageRequest, owner: str, search: RepositoryFilter) -> Callable[[str], bool]:
    """Returns a predicate: whether the repository of a lower-case name belongs in the list."""

    def fits(name: str) -> bool:
        theirs = name.startswith(f"{owner}/") if owner else not name.startswith(f"{SYSTEM}/")
        return theirs and search.matches(name, req.service.access.state.named(name))

    return fits


async def _readable(
    req: PageRequest, owner: str, fits: Callable[[str], bool], count: int, recent_max: int = 0
) -> tuple[list[Changed], bool]:
    """Returns the first ``count`` matches that the viewer may read, and whether the search stopped
    at ``recent_max``, or by default at ``RECENT_MAX``.

    Pages are numbered, because a cursor would reveal activity in hidden repositories. Permission is
    checked before ``fits`` is called, because the running time of ``fits`` could reveal their
    names."""
    found = list[Changed]()
    examined = 0
    async with aclosing(req.service.contents.latest()) as rows:
        async for row in rows:
            examined += 1
            if examined > (recent_max or RECENT_MAX):
                return found, True
            if examined == FEW + 1 and (few := await _all_if_few(req, owner)) is not None:
                return [each for each in few if fits(each.name.lower())][:count], False
            if row.name and req.may(Right.FETCH, row.repository) and fits(row.name.lower()):
                found.append(row)
            if len(found) == count:
                break
    return found, False


async def _all_if_few(req: PageRequest, owner: str) -> list[Changed] | None:
    """Returns all that the viewer may read, most recently changed first, or ``None`` if there may
    be more than ``FEW``."""
    state = req.service.access.state
    directory = req.service.directory
    if not Feature.CHANGE_TIMES.allowed_at(state.level):
        return None
    reach = await directory.reach(state, req.who)
    ids = list[RepoId]()
    async with aclosing(directory.names(owner and f"{owner}/", reach)) as pages:
        async for page in pages:
            ids += (repository for _, repository in page)
            if len(ids) > FEW:
                return None
    return await directory.latest_among([each for each in ids if req.may(Right.FETCH, each)])


async def _older(
    req: PageRequest, owner: str, search: RepositoryFilter, recent: Collection[RepoId]
) -> tuple[list[Changed], dict[str, str]]:
    """Returns the next matches that are not in ``recent``, and the query parameter that continues
    the list, if there is more.

    The first pass finds the repositories that match without their names. Only the second has to
    read all names."""
    reach = await req.service.directory.reach(req.service.access.state, req.who)
    described = search if search.keys else replace(search, fields=FIELDS - {"name"})
    fits = _test(req, owner, search)
    is_described = _test(req, owner, described)
    rows = list[Changed]()
    if described.keys and not req.query("after"):
        narrowed = described.narrowed(req.service.access.state, reach)
        rows, last = await _by_name(
            req, owner, narrowed, is_described, req.query("described_after"), recent
        )
        if last or search.keys:
            return rows, {"described_after": last} if last else {}

    def fits_by_name(name: str) -> bool:
        if not described.keys:
            return fits(name)
        return any(text in name for text in search.texts) and fits(name) and not is_described(name)

    named, last = await _by_name(req, owner, reach, fits_by_name, req.query("after"), recent)
    return rows + named, {"after": last} if last else {}


async def _by_name(
    req: PageRequest,
    owner: str,
    reach: Reach,
    fits: Callable[[str], bool],
    after: str,
    recent: Collection[RepoId],
) -> tuple[list[Changed], str]:
    """Returns the next matches that the viewer may read, except those in ``recent``. If more names
    remain, also returns the last name that was searched. That name never belongs to a hidden
    repository."""
    access = req.service.access
    directory = req.service.directory
    ids = list[RepoId]()
    searched = 0
    has_more = False
    async with aclosing(directory.names(owner and f"{owner}/", reach, after)) as pages:
        async for name, each in (pair async for page in pages for pair in page):
            if right_to_record(access.state, req.who, name) < Right.FETCH:
                continue
            matches = each not in recent and fits(name)
            has_more = searched == SEARCHED_MAX or (matches and len(ids) == SHOWN)
            if has_more:
                break
            if matches:
                ids.append(each)
            after = name
            searched += 1

    located = await directory.located(ids)
    rows = [Changed(0, each.repository, each.name, 0) for each in located]
    return rows, after if has_more else ""
