"""Selects the repositories to list, for both REST and GraphQL. Every filter is either applied or
refused.

A listing scans only the names that the caller might be allowed to read. It yields to other tasks
between batches. Voters are not queried about repositories after the requested page. GitHub numbers
its pages, so a request must count all earlier pages. To avoid that cost, pages far down the list
also get a cursor.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from functools import partial
from typing import NamedTuple

from api.github.request import ApiRequest
from api.problems import problem
from api.rest.parameters import PAGE_MAX
from node.protocol.model.ids import RepoId, number_of
from node.protocol.model.register import Register
from node.records.access.reach import Reach
from node.records.access.records import ACCESS_REPOSITORY
from node.records.access.rules import CLUSTER, Right, right_to_record
from node.records.access.terms import Term
from node.records.access.visibility import VISIBILITIES

COUNTED_MAX = 20_000
"""The maximum number of repositories to count beyond the requested page."""
CURSOR_FROM = 1000
"""A page gets a cursor if it ends at or after this offset.
Later pages do not query voters about earlier repositories."""
SCAN_S = 20.0


class Filter(NamedTuple):
    matches: Callable[[RepoId], bool]
    """The filter predicate. Its argument is a repository's name in lower case."""
    within: Reach | None = None
    """If set, only these names can match.
    Otherwise, all names that the caller might read are scanned."""


class Selected(NamedTuple):
    found: list[Register]
    total: int
    """The approximate number of matches. It may include unfinished repositories on other pages, and
    counting may stop ``COUNTED_MAX`` matches after this page."""
    cursor: str
    """Encodes the next page's offset and this page's last name. Empty if the page has no cursor."""


def filter_of(req: ApiRequest) -> Filter:
    """Returns the filters in a REST request's query string.
    Raises ``Problem`` for an unsupported filter."""
    kind = req.choice("type", "all", "owner", *VISIBILITIES)
    visibility = req.choice("visibility", "all", *VISIBILITIES)
    wanted = set(req.query("affiliation").replace(",", " ").split())
    visibilities = {kind, visibility} & set(VISIBILITIES)
    only_own = kind == "owner" and "owner" not in req.parts
    if wanted - {"owner", "collaborator", "organization_member"}:
        raise problem(
            "invalid-request",
            "Invalid affiliation: must be a list of owner, collaborator, organization_member.",
        )
    if req.query("since") or req.query("before"):
        raise problem(
            "invalid-request",
            "Cannot filter repositories by time: omit the 'since' and 'before' parameters.",
        )

    def matches(name: RepoId) -> bool:
        settings = req.access_state.named(name)
        holder = req.who.holder
        is_visible = visibilities <= {settings.visibility}
        if not is_visible or not (wanted or only_own):
            return is_visible
        owner = req.access_state.present_owner(name.partition("/")[0])
        groups = req.access_state.groups_of(holder)
        granted = partial(req.access_state.role_among, settings.grants)
        granted_all = partial(req.access_state.role_among, req.access_state.owner_grants(owner))
        affiliated = {
            "owner": owner == holder or req.service.access.open,
            "collaborator": bool(granted(holder) or granted_all(holder)),
        }
        affiliated["organization_member"] = any(
            group == owner or granted(group) or granted_all(group) for group in groups
        )
        return (affiliated["owner"] or not only_own) and (
            not wanted or any(affiliated[each] for each in wanted)
        )

    if visibilities - {"private"}:
        return Filter(
            matches, having(req, Term.INTERNAL if "internal" in visibilities else Term.PUBLIC)
        )
    is_related = (wanted or only_own) and not req.service.access.open
    return Filter(matches, Reach.of(req.access_state, req.who.holder) if is_related else None)


def having(req: ApiRequest, visibility: Term) -> Reach | None:
    """Returns the public or the internal repositories, unless they are hidden from the caller, who
    must not scan them."""
    is_hidden = (
        visibility is Term.INTERNAL
        and req.who.holder != CLUSTER
        and not req.access_state.user(req.who.holder)
    )
    return None if is_hidden else Reach.having(req.access_state, visibility)


async def select(
    req: ApiRequest, owner: str, wanted: Filter, window: slice, cursor: str
) -> Selected:
    """Returns one page of the matching repositories, sorted by name.
    Ignores a ``cursor`` that belongs to another page."""
    offset, _, after = cursor.partition(":")
    total, after = (window.start, after) if after and offset == str(window.start) else (0, "")
    # From this offset, voters confirm each repository.
    first = window.start if after or window.start >= CURSOR_FROM else 0
    found = list[Register]()
    count = window.stop - first
    async with _turn(req), aclosing(_readable(req, owner, wanted, after)) as pages:
        async for page in pages:
            waiting = page[max(first - total, 0) :]
            total += len(page)
            while waiting:
                size = min(count + 1 - len(found), PAGE_MAX)
                if not size:
                    break
                batch = waiting[:size]
                waiting = waiting[size:]
                existing = await req.service.directory.located(batch)
                found += existing
                total -= len(batch) - len(existing)
            if total >= window.stop + COUNTED_MAX:
                break
    shown = found[window.start - first : count]
    if shown and window.stop >= CURSOR_FROM:
        return Selected(shown, total, f"{window.stop}:{shown[-1].name.lower()}")
    return Selected(shown, total, "")


async def name_of(req: ApiRequest, number: str) -> str:
    """Returns the name of the readable repository with this numeric ID, or an empty string. The
    number is a hash of the repository's ID and cannot be reversed. So all names are scanned, unless
    the number is cached from a recent response."""
    known = req.backend.numbers.get(number)
    if known and req.access_state.lists.is_live(known) and req.may(Right.FETCH, known):
        return req.access_state.lists.name_of(known)
    async with _turn(req), aclosing(_names(req, "", None, "")) as pages:
        async for page in pages:
            for _, each in page:
                if str(number_of(each)) == number and req.may(Right.FETCH, each):
                    req.backend.numbers[number] = each
                    return req.access_state.lists.name_of(each)
    return ""


@asynccontextmanager
async def _turn(req: ApiRequest) -> AsyncIterator[None]:
    try:
        async with req.backend.lists.turn(req.client, req.client), asyncio.timeout(SCAN_S):
            yield
    except TimeoutError:
        raise problem(
            "busy",
            f"The search for repositories took more than {SCAN_S:g} s. Name an owner, or retry.",
        ) from None


async def _readable(
    req: ApiRequest, owner: str, wanted: Filter, after: str
) -> AsyncGenerator[list[RepoId]]:
    """Yields the IDs of matching repositories in pages, sorted by name.
    Omits repositories that the caller may not read."""

    def may_read(name: RepoId) -> bool:  # checking by name avoids reading the repository list
        return right_to_record(req.access_state, req.who, name) >= Right.FETCH

    async with aclosing(_names(req, owner, wanted.within, after)) as pages:
        async for page in pages:
            yield [each for name, each in page if may_read(name) and wanted.matches(name)]


async def _names(
    req: ApiRequest, owner: str, within: Reach | None, after: str
) -> AsyncGenerator[list[tuple[RepoId, RepoId]]]:
    access = req.access_state
    directory = req.service.directory
    # The native API hides it too.
    unlisted = ACCESS_REPOSITORY.key if req.service.access.open else None
    reach = within or await directory.reach(access, req.who)
    async with aclosing(
        directory.names(owner and f"{access.present_owner(owner)}/", reach, after)
    ) as pages:
        async for page in pages:
            yield [each for each in page if each[1] != unlisted]
