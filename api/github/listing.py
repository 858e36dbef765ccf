"""Selects and orders the repositories of a list, for REST and GraphQL alike. Every filter is either applied or refused.

A list scans the names of its owner, or of the cluster, and lets other tasks run between pages of names. Voters are queried only
up to the end of the requested page.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Iterator
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from math import inf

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

ORIGINS_MAX = 1000
"""The most repositories that a list may filter by fork or sort by creation. Both need one history lookup per repository."""
COUNTED_MAX = 20_000
"""The most repositories that are counted beyond the requested page, if the list is sorted by name."""
SCAN_S = 20.0
AFFILIATIONS = ("owner", "collaborator", "organization_member")


@dataclass(frozen=True, slots=True, kw_only=True)
class Filter:
    """The conditions and the order of a list. The defaults match every repository."""

    owner: str = ""
    visibilities: Collection[str] = ("public", "private")
    affiliations: Collection[str] | None = None
    archived: bool | None = None
    fork: bool | None = None
    since_s: float | None = None
    before_s: float | None = None
    sort: str = "full_name"
    descending: bool = False


def filter_of(req: ApiRequest) -> Filter:
    """Reads the filter from the path and the query of a REST request. Raises ``Problem`` for an unsupported value."""
    owner, visibilities = req.parts.get("owner", "").lower(), ("public", "private", "internal")
    of_user = "/users/" in req.request.scope["route"].path  # type=member would reveal the grants of that user
    kind = req.choice("type", "all", "owner", "forks", "sources", *visibilities, *(() if of_user else ("member",)))
    visibility = req.choice("visibility", "all", *visibilities)
    sort = req.choice("sort", "full_name", "created", "updated", "pushed")
    affiliations = set(req.query("affiliation").lower().replace(",", " ").split())
    if affiliations - set(AFFILIATIONS):
        raise problem("invalid-request", f"Invalid affiliation: must be a list of {', '.join(AFFILIATIONS)}.")
    by_type = AFFILIATIONS[1:] if kind == "member" else AFFILIATIONS[:1] if kind == "owner" and not owner else None
    return Filter(
        owner=owner,
        visibilities=[each for each in visibilities if {kind, visibility}.intersection(visibilities) <= {each}],
        affiliations=affiliations.intersection(by_type or AFFILIATIONS) if affiliations else by_type,
        fork={"forks": True, "sources": False}.get(kind),
        since_s=req.time_s("since"),
        before_s=req.time_s("before"),
        sort=sort,
        descending=req.choice("direction", *(("asc", "desc") if sort == "full_name" else ("desc", "asc"))) == "desc",
    )


async def select(req: ApiRequest, wanted: Filter, window: slice) -> tuple[list[Register], int]:
    """Returns one page of the matching repositories, and the number of matches. Beyond the page, that number includes names
    whose creation is unfinished, and may stop at ``COUNTED_MAX``."""
    by_origin = wanted.fork is not None or wanted.sort == "created"
    by_change = wanted.sort in ("updated", "pushed") or (wanted.since_s, wanted.before_s) != (None, None)
    enough = inf if by_origin or by_change or wanted.descending else window.stop + COUNTED_MAX
    async with _turn(req):
        ids = await _readable(req, wanted.owner, partial(_matches, req, wanted), enough)
        ids = await _by_origin(req, wanted, ids) if by_origin else ids
        ids = await _by_last_change(req, wanted, ids) if by_change else ids
        ids, found, located = ids[::-1] if wanted.descending else ids, list[Register](), 0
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


async def _readable(req: ApiRequest, owner: str, matches: Callable[[RepoId], bool], enough: float) -> list[RepoId]:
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


def _matches(req: ApiRequest, wanted: Filter, repository: RepoId) -> bool:
    settings = req.service.access.snapshot.repository(repository)
    return (
        ("public" if settings.public else "private") in wanted.visibilities
        and wanted.archived in (None, settings.archived)
        and (wanted.affiliations is None or any(each in wanted.affiliations for each in _affiliations(req, repository)))
    )


def _affiliations(req: ApiRequest, repository: RepoId) -> Iterator[str]:
    access, holder = req.service.access.snapshot, req.who.holder
    name, grants = access.lists.name_of(repository).lower(), access.repository(repository).grants
    owner = name.partition("/")[0]
    if owner == holder or req.service.access.open:
        yield "owner"
    if holder in grants or holder == name:
        yield "collaborator"
    if any(group == owner or group in grants for group in access.groups.get(holder, ())):
        yield "organization_member"


async def _by_origin(req: ApiRequest, wanted: Filter, ids: list[RepoId]) -> list[RepoId]:
    """Applies the fork filter and the order of creation, which only the first change of each repository records."""
    if len(ids) > ORIGINS_MAX:
        said = f"Cannot select forks or sort by creation among more than {ORIGINS_MAX} repositories. Narrow the list first."
        raise problem("invalid-request", said)
    created_ms: dict[RepoId, int] = {}
    for repository in ids:
        first = await change_after(req, RepositoryName.parse(repository), 0)
        if wanted.fork in (None, bool(first and first.parent)):
            created_ms[repository] = first.at_ms if first else 0
    return sorted(created_ms, key=created_ms.__getitem__) if wanted.sort == "created" else list(created_ms)


async def _by_last_change(req: ApiRequest, wanted: Filter, ids: list[RepoId]) -> list[RepoId]:
    """Applies the time filters and the order of last changes. A repository counts as oldest if none of its nodes answers."""
    changed_ms, missing = dict.fromkeys(ids, 0), set(ids)
    async with aclosing(req.service.directory.latest()) as rows:
        while missing and (row := await anext(rows, None)):
            if row.repository in missing:
                missing.remove(row.repository)
                changed_ms[row.repository] = row.at_ms
    ids = [each for each in ids if wanted.since_s is None or changed_ms[each] >= wanted.since_s * 1000]
    ids = [each for each in ids if wanted.before_s is None or changed_ms[each] < wanted.before_s * 1000]
    return sorted(ids, key=changed_ms.__getitem__) if wanted.sort in ("updated", "pushed") else ids
