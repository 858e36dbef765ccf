"""Selects the repositories to list, for both REST and GraphQL. Every filter is either applied or refused.

A listing scans the repository names of one owner or of the whole cluster, and lets other tasks run between batches of names.
Voters are queried only for the repositories up to the end of the requested page.
"""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

from api.github.request import ApiRequest
from api.problems import problem
from api.rest.parameters import PAGE_MAX
from node.access.records import REGISTER
from node.access.rules import Right
from node.hooks.github import number_of
from node.ports.errors import HistorySkipped
from node.protocol.model.change import Request
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register

COUNTED_MAX = 20_000
"""The maximum number of repositories to count beyond the requested page."""
SCAN_S = 20.0
VISIBILITIES = ("public", "private", "internal")


def filter_of(req: ApiRequest) -> Callable[[RepoId], bool]:
    """Returns a predicate for the filters in a REST request's query string. Raises ``Problem`` for an unsupported filter."""
    kind, visibility = req.choice("type", "all", "owner", *VISIBILITIES), req.choice("visibility", "all", *VISIBILITIES)
    wanted, visibilities = set(req.query("affiliation").replace(",", " ").split()), {kind, visibility} & set(VISIBILITIES)
    only_own = kind == "owner" and "owner" not in req.parts
    if wanted - {"owner", "collaborator", "organization_member"}:
        raise problem("invalid-request", "Invalid affiliation: must be a list of owner, collaborator, organization_member.")
    if req.query("since") or req.query("before"):
        raise problem("invalid-request", "Cannot select repositories by time: omit since and before.")

    def matches(repository: RepoId) -> bool:
        settings, holder = req.snapshot.repository(repository), req.who.holder
        is_visible = visibilities <= {"public" if settings.public else "private"}
        if not is_visible or not (wanted or only_own):
            return is_visible
        owner, groups = req.snapshot.lists.name_of(repository).lower().partition("/")[0], req.snapshot.groups.get(holder, ())
        affiliated = {"owner": owner == holder or req.service.access.open, "collaborator": holder in settings.grants}
        affiliated["organization_member"] = any(group == owner or group in settings.grants for group in groups)
        return (affiliated["owner"] or not only_own) and (not wanted or any(affiliated[each] for each in wanted))

    return matches


async def select(req: ApiRequest, owner: str, matches: Callable[[RepoId], bool], window: slice) -> tuple[list[Register], int]:
    """Returns one page of the matching repositories, sorted by name, and the total number of matches. The total may include
    repositories on later pages that are still being created. Counting may stop ``COUNTED_MAX`` matches after the page."""
    async with _turn(req):
        ids, found, located = await _readable(req, owner, matches, window.stop + COUNTED_MAX), list[Register](), 0
        while located < len(ids) and len(found) <= window.stop:
            batch = ids[located : located + min(window.stop + 1 - len(found), PAGE_MAX)]
            found += await req.service.directory.located(batch)
            located += len(batch)
    return found[window], len(found) + len(ids) - located


async def name_of(req: ApiRequest, number: str) -> str:
    """Returns the name of the readable repository with this numeric ID, or an empty string. The ID is a hash of a name."""
    async with _turn(req):
        found = await _readable(req, "", lambda each: str(number_of(each)) == number, 1)
    return req.service.access.snapshot.lists.name_of(found[0]) if found else ""


@asynccontextmanager
async def _turn(req: ApiRequest) -> AsyncIterator[None]:
    try:
        async with req.backend.lists.turn(RepoId(req.client), req.client), asyncio.timeout(SCAN_S):
            yield
    except TimeoutError:
        raise problem("busy", f"The search for repositories took more than {SCAN_S:g} s. Name an owner, or retry.") from None


async def _readable(req: ApiRequest, owner: str, matches: Callable[[RepoId], bool], enough: int) -> list[RepoId]:
    """Returns the IDs of the matching repositories that the caller may read, sorted by name. Stops once there are enough."""
    access, ids = req.service.access, list[RepoId]()
    unlisted = REGISTER.key if access.open and access.snapshot.lists.enabled else None  # as in the native list
    async for page in req.service.directory.ids(owner and f"{owner}/"):
        ids += (each for each in page if each != unlisted and matches(each) and req.may(Right.FETCH, each))
        if len(ids) >= enough:
            break
    return ids


async def change_after(req: ApiRequest, name: RepositoryName, version: int) -> Request | None:
    """Returns the request that changed a repository after this version, or ``None`` if this node lacks that history."""
    with suppress(HistorySkipped):
        for entry in await req.service.inspector.history(name, version, 1):
            return entry.change.requests[0]
    return None
