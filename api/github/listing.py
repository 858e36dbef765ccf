"""Selects and orders the repositories of a list, for REST and GraphQL alike. Every filter is either applied or refused.

Each request scans all names of the owner, or of the cluster, to count the matches. Voters are queried only up to the end of the
requested page.
"""

from collections.abc import Callable, Collection, Iterator
from contextlib import aclosing
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial

from api.github.request import ApiRequest
from api.problems import problem
from api.rest.parameters import PAGE_MAX
from node.access.records import REGISTER
from node.access.rules import Right
from node.protocol.model.ids import RepoId
from node.protocol.model.names import RepositoryName
from node.protocol.model.register import Register

ORIGINS_MAX = 1000
"""The most repositories that a list may filter by fork or sort by creation. Both need one history lookup per repository."""
AFFILIATIONS = ("owner", "collaborator", "organization_member")


@dataclass(frozen=True, slots=True, kw_only=True)
class Filter:
    """The conditions and the order of a list. The defaults match every repository."""

    owner: str = ""
    visibilities: Collection[str] = ("public", "private")
    affiliations: Collection[str] | None = None
    archived: bool | None = None
    fork: bool | None = None
    since_ms: float | None = None
    before_ms: float | None = None
    sort: str = "full_name"
    descending: bool = False


def filter_of(req: ApiRequest) -> Filter:
    """Reads the filter from the path and the query of a REST request. Raises ``Problem`` for an unsupported value."""

    def choice(name: str, *values: str) -> str:
        if (value := req.query(name).lower() or values[0]) not in values:
            raise problem("invalid-request", f"Invalid {name}: must be one of {', '.join(values)}.")
        return value

    def time_ms(name: str) -> float | None:
        try:
            at = datetime.fromisoformat(req.query(name)) if req.query(name) else None
        except ValueError:
            raise problem("invalid-request", f"Invalid {name}: must be a time such as 2026-01-31T12:00:00Z.") from None
        return at.replace(tzinfo=at.tzinfo or UTC).timestamp() * 1000 if at else None

    owner, visibilities = req.parts.get("owner", "").lower(), ("public", "private", "internal")
    of_user = "/users/" in req.request.scope["route"].path  # type=member would reveal the grants of that user
    kind = choice("type", "all", "owner", "forks", "sources", *visibilities, *(() if of_user else ("member",)))
    visibility, sort = choice("visibility", "all", *visibilities), choice("sort", "full_name", "created", "updated", "pushed")
    affiliations = set(req.query("affiliation").lower().replace(",", " ").split())
    if affiliations - set(AFFILIATIONS):
        raise problem("invalid-request", f"Invalid affiliation: must be a list of {', '.join(AFFILIATIONS)}.")
    by_type = AFFILIATIONS[1:] if kind == "member" else AFFILIATIONS[:1] if kind == "owner" and not owner else None
    return Filter(
        owner=owner,
        visibilities=[each for each in visibilities if {kind, visibility}.intersection(visibilities) <= {each}],
        affiliations=affiliations.intersection(by_type or AFFILIATIONS) if affiliations else by_type,
        fork={"forks": True, "sources": False}.get(kind),
        since_ms=time_ms("since"),
        before_ms=time_ms("before"),
        sort=sort,
        descending=choice("direction", *(("asc", "desc") if sort == "full_name" else ("desc", "asc"))) == "desc",
    )


async def select(req: ApiRequest, wanted: Filter, window: slice) -> tuple[list[Register], int]:
    """Returns one page of the matching repositories, and the number of matches. Beyond the page, that number includes names
    whose creation is unfinished."""
    async with req.backend.lists.turn(RepoId(req.client), req.client):
        ids = await readable(req, wanted.owner, partial(_matches, req, wanted))
        if wanted.fork is not None or wanted.sort == "created":
            ids = await _by_origin(req, wanted, ids)
        if wanted.sort in ("updated", "pushed") or (wanted.since_ms, wanted.before_ms) != (None, None):
            ids = await _by_last_change(req, wanted, ids)
        ids, found, located = ids[::-1] if wanted.descending else ids, list[Register](), 0
        while located < len(ids) and len(found) <= window.stop:
            batch = ids[located : located + min(window.stop + 1 - len(found), PAGE_MAX)]
            found += await req.service.directory.located(batch)
            located += len(batch)
    return found[window], len(found) + len(ids) - located


async def readable(req: ApiRequest, owner: str, matches: Callable[[RepoId], bool]) -> list[RepoId]:
    """Returns the IDs of the matching repositories that the caller may read, sorted by name."""
    access, ids = req.service.access, list[RepoId]()
    unlisted = REGISTER.key if access.open and access.snapshot.lists.enabled else None  # as in the native list
    async for page in req.service.directory.ids(owner and f"{owner}/"):
        ids += (each for each in page if each != unlisted and req.may(Right.FETCH, each) and matches(each))
    return ids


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
        for entry in await req.service.inspector.history(RepositoryName.parse(repository), 0, 1):
            if wanted.fork in (None, bool(entry.change.requests[0].parent)):
                created_ms[repository] = entry.change.requests[0].at_ms
    return sorted(created_ms, key=created_ms.__getitem__) if wanted.sort == "created" else list(created_ms)


async def _by_last_change(req: ApiRequest, wanted: Filter, ids: list[RepoId]) -> list[RepoId]:
    """Applies the time filters and the order of last changes. A repository counts as oldest if none of its nodes answers."""
    changed_ms, missing = dict.fromkeys(ids, 0), set(ids)
    async with aclosing(req.service.directory.latest()) as rows:
        while missing and (row := await anext(rows, None)):
            if row.repository in missing:
                missing.remove(row.repository)
                changed_ms[row.repository] = row.at_ms
    ids = [each for each in ids if wanted.since_ms is None or changed_ms[each] >= wanted.since_ms]
    ids = [each for each in ids if wanted.before_ms is None or changed_ms[each] < wanted.before_ms]
    return sorted(ids, key=changed_ms.__getitem__) if wanted.sort in ("updated", "pushed") else ids
