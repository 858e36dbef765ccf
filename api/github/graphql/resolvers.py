"""The values of the fields in ``schema.graphql``. An object is a dictionary, in which a function is a field computed on demand.

Apart from lists of repositories, all data comes from REST requests (``internal.py``). A query may therefore span repositories
on different nodes, and it can do nothing that the caller could not do over REST.
"""

import asyncio
from base64 import b64decode
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

import msgspec

from api.github import listing
from api.github.internal import call
from api.github.repositories import owner_of, summary
from api.github.request import EMPTY, ApiRequest
from api.problems import problem
from node.hooks.github import number_of
from node.protocol.model.names import RepositoryName, check_owner
from node.workers.objects.shapes import Json

PAGE_MAX, CALLS_MAX, CALLS_AT_ONCE, BYTES_MAX = 100, 500, 2, 32 * 1024**2
"""``CALLS_MAX`` limits the REST requests of a query, where a list of repositories counts as ``PAGE_MAX`` requests."""
TIMEOUT_S = 30.0
"""No REST request starts after this time. A running request is not interrupted, because its outcome would be unknown."""

_LACKING = "hasIssuesEnabled hasWikiEnabled hasProjectsEnabled hasDiscussionsEnabled deleteBranchOnMerge isTemplate isMirror"
_CONSTANTS: Json = {
    **dict.fromkeys(_LACKING.split(), False),
    **dict.fromkeys(("mergeCommitAllowed", "rebaseMergeAllowed", "squashMergeAllowed"), True),
    "parent": None,
}
_REPOSITORY = """id:node_id databaseId:id name:name nameWithOwner:full_name description:description url:html_url sshUrl:ssh_url
    homepageUrl:homepage isPrivate:private isArchived:archived stargazerCount:stargazers_count"""
_DETAILS = "createdAt:created_at updatedAt:updated_at pushedAt:pushed_at isFork:fork diskUsage:size"
_RELEASE = """id:node_id databaseId:id name:name tagName:tag_name url:html_url description:body isDraft:draft
    isPrerelease:prerelease createdAt:created_at publishedAt:published_at"""
_NEW = "name:name description:description homepageUrl:homepage teamId:team_id"
_SORTS = {"NAME": "full_name", "CREATED_AT": "created", "UPDATED_AT": "updated", "PUSHED_AT": "pushed"}
_QUALIFIERS: dict[str, Json] = {
    "sort:updated-desc": {"sort": "updated", "descending": True},
    **{f"is:{each}": {"visibilities": [each]} for each in ("public", "private", "internal")},
    **{f"archived:{word}": {"archived": word == "true"} for word in ("true", "false")},
    **{f"fork:{word}": {"fork": fork} for word, fork in (("true", None), ("only", True), ("false", False))},
}


@dataclass(eq=False)
class RestFailed(Exception):
    status: int
    message: str


class Query:
    """The state of one GraphQL request: its remaining budget, and the REST responses that it has read."""

    def __init__(self, req: ApiRequest) -> None:
        self._req, self._calls, self._bytes = req, 0, 0
        self._ends_at = asyncio.get_running_loop().time() + TIMEOUT_S
        self._turns = asyncio.Semaphore(CALLS_AT_ONCE)
        self._reads: dict[str, asyncio.Task[Any]] = {}

    def root(self) -> Json:
        return {
            "viewer": self._owner(self._req.login) | {"__typename": "User"},
            "repositoryOwner": lambda login: self._owner(check_owner(login.lower())),
            "organization": lambda login: self._owner(check_owner(login.lower())),
            "repository": self._named,
            "search": self._search,
            "createRepository": self._create,
            "archiveRepository": partial(self._archive, archived=True),
            "unarchiveRepository": partial(self._archive, archived=False),
        }

    async def aclose(self) -> None:
        for task in self._reads.values():
            task.cancel()
        await asyncio.gather(*self._reads.values(), return_exceptions=True)

    def spend(self, calls: int, size_bytes: int = 0) -> None:
        self._calls, self._bytes = self._calls + calls, self._bytes + size_bytes
        if self._calls > CALLS_MAX or self._bytes > BYTES_MAX:
            raise problem("invalid-request", f"The query needs more than {CALLS_MAX} lookups or {BYTES_MAX} bytes. Split it.")

    async def _rest(self, method: str, path: str, body: object = None, **query: Any) -> Any:
        async with self._turns:
            if asyncio.get_running_loop().time() > self._ends_at:
                raise problem("busy", "The query took too long. Request fewer fields or shorter lists.")
            self.spend(1)
            answer = await call(self._req, method, path, body, **query)
        self.spend(0, len(answer.body))
        content = msgspec.json.decode(answer.body)
        if answer.status_code >= 400:
            raise RestFailed(answer.status_code, f"{content['message']} {content.get('transaction_url', '')}".strip())
        return content

    async def _get(self, path: str, **query: Any) -> Any:
        """Reads a path at most once per query. Returns ``None`` if the resource is absent or the repository is empty."""
        if (key := f"{path} {query}") not in self._reads:
            self._reads[key] = asyncio.create_task(self._rest("GET", path, **query))
        try:
            return await asyncio.shield(self._reads[key])
        except RestFailed as failed:
            if failed.status != 404 and failed.message != EMPTY:
                raise
            return None

    def _owner(self, login: str) -> Json:
        def repositories(first: int, after: str | None = None, **given: Any) -> Awaitable[Json]:
            order = given.get("orderBy") or {"field": "NAME", "direction": "ASC"}
            wanted = listing.Filter(
                owner=login.lower(),
                visibilities=[given["privacy"].lower()] if given.get("privacy") else ["public", "private"],
                fork=given.get("isFork"),
                archived=given.get("isArchived"),
                sort=_SORTS[order["field"]],
                descending=order["direction"] == "DESC",
            )
            return self._list(wanted, first, after)

        shown, fields = owner_of(self._req, login), {"repositories": repositories, "team": partial(self._team, login)}
        return _renamed(shown, "__typename:type id:node_id login:login name:name url:html_url") | fields

    async def _team(self, organization: str, slug: str) -> Json | None:
        path = f"/orgs/{organization}/teams/{slug}/members"
        if "/" in slug or (members := await self._get(path, per_page=PAGE_MAX)) is None:
            return None
        return {"members": {"nodes": [self._owner(each["login"]) for each in members]}}

    async def _search(self, query: str, first: int, after: str | None = None, **_: str) -> Json:
        """Supports the qualifiers that ``gh repo list`` sends. As on GitHub, forks are omitted unless they are requested."""
        given: Json = {"fork": False}
        for word in query.lower().split():
            key, _colon, value = word.partition(":")
            if key in ("user", "org") and "owner" not in given:
                given["owner"] = self._req.login if value == "@me" else check_owner(value)
            elif word in _QUALIFIERS:
                given |= _QUALIFIERS[word]
            else:
                raise problem("invalid-request", f"Cannot search for {word}: use one user:NAME, and {' '.join(_QUALIFIERS)}.")
        return await self._list(listing.Filter(**given), first, after)

    async def _list(self, wanted: listing.Filter, first: int, after: str | None) -> Json:
        window = _window(first, after)
        self.spend(PAGE_MAX)
        found, total = await listing.select(self._req, wanted, window)
        nodes = [self._repository(summary(self._req, each), listed=True) for each in found]
        return _connection(nodes, window, total) | {"totalCount": total, "repositoryCount": total}

    async def _named(self, owner: str, name: str) -> Json:
        if not (shown := await self._get(f"/repos/{RepositoryName.parse(f'{owner}/{name}')}")):
            raise RestFailed(404, f"Could not resolve to a Repository with the name '{owner}/{name}'.")
        return self._repository(shown)

    async def _create(self, input: Json) -> Json:
        path, owner = "/user/repos", input.get("ownerId") or ""
        if owner.startswith("O_"):
            path = f"/orgs/{check_owner(owner[2:])}/repos"
        elif owner and owner != f"U_{number_of(self._req.login)}":
            raise RestFailed(403, "The owner of a new repository must be the caller or an organization.")
        body = {name: input.get(field) for field, name in _pairs(_NEW)} | {"visibility": input["visibility"].lower()}
        return {"repository": self._repository(await self._rest("POST", path, body))}

    async def _archive(self, input: Json, *, archived: bool) -> Json:
        self.spend(PAGE_MAX)
        await self._req.service.access.try_refresh()  # another node may just have created the repository
        if not (name := await listing.name_of(self._req, input["repositoryId"].removeprefix("R_"))):
            raise RestFailed(404, f"Could not resolve to a Repository with the ID '{input['repositoryId']}'.")
        return {"repository": self._repository(await self._rest("PATCH", f"/repos/{name}", {"archived": archived}))}

    def _repository(self, shown: Json, *, listed: bool = False) -> Json:
        path, may = f"/repos/{shown['full_name']}", shown["permissions"]

        async def detail(name: str) -> Any:
            if listed:  # a repository that has lost its majority must not break the whole list
                with suppress(RestFailed):
                    return (await self._get(path) or {}).get(name)
            return (await self._get(path, local=True) or {}).get(name) if listed else shown[name]

        async def is_empty() -> bool:
            return not await self._get(f"{path}/git/matching-refs", per_page=1)

        topics = [{"topic": {"name": name}} for name in shown["topics"]]
        return {
            **_renamed(shown, _REPOSITORY),
            **{field: partial(detail, name) for field, name in _pairs(_DETAILS)},
            **_CONSTANTS,
            "repositoryTopics": lambda first=None: {"nodes": topics[:first]},
            "owner": lambda: self._owner(shown["owner"]["login"]),
            "visibility": shown["visibility"].upper(),
            "isInOrganization": shown["owner"]["type"] == "Organization",
            "isEmpty": is_empty,
            "viewerPermission": "ADMIN" if may["admin"] else "WRITE" if may["push"] else "READ",
            "viewerCanAdminister": may["admin"],
            "defaultBranchRef": partial(self._ref, path, f"refs/heads/{shown['default_branch']}"),
            "ref": lambda **given: self._ref(path, given["qualifiedName"]),
            "object": partial(self._blob, path),
            "latestRelease": partial(self._latest, path),
            "release": lambda **given: self._tagged(path, given["tagName"]),
            "releases": partial(self._releases, path),
        }

    async def _ref(self, path: str, name: str) -> Json | None:
        for each in [name[5:]] if name.startswith("refs/") else [f"heads/{name}", f"tags/{name}"]:
            if shown := await self._get(f"{path}/git/ref/{each}"):
                (kind, _, short), target = each.partition("/"), {"oid": shown["object"]["sha"]}
                return {"id": shown["node_id"], "name": short, "prefix": f"refs/{kind}/", "target": target}
        return None

    async def _blob(self, path: str, expression: str) -> Json | None:
        rev, _, file = expression.partition(":")
        if (shown := await self._get(f"{path}/contents/{file}", ref=rev)) is None:
            return None
        if not isinstance(shown, dict) or shown["type"] != "file":
            raise problem("invalid-request", "The expression must name a file, as in HEAD:README.md.")
        self.spend(0, shown["size"])  # aliases can decode one file many times
        content = b64decode(shown["content"])
        text = content.decode(errors="replace") if len(content) == shown["size"] and b"\0" not in content else None
        return {"id": shown["sha"], "oid": shown["sha"], "byteSize": shown["size"], "text": text}

    def _release(self, path: str, shown: Json) -> Json:
        async def is_latest() -> bool:
            return bool((await self._get(f"{path}/releases/latest") or {}).get("id") == shown["id"])

        return _renamed(shown, _RELEASE) | {"isLatest": is_latest}

    async def _latest(self, path: str) -> Json | None:
        return self._release(path, shown) if (shown := await self._get(f"{path}/releases/latest")) else None

    async def _tagged(self, path: str, tag: str) -> Json | None:
        """Finds a release by its tag. As on GitHub, REST finds drafts only in the list of releases."""
        found = [shown] if (shown := await self._get(f"{path}/releases/tags/{tag}")) else []
        found = found or await self._newest(path, lambda read: any(each["tag_name"] == tag for each in read))
        return next((self._release(path, each) for each in found if each["tag_name"] == tag), None)

    async def _releases(self, path: str, first: int, after: str | None = None, **given: Json | None) -> Json:
        window, ascending = _window(first, after), (given.get("orderBy") or {}).get("direction") == "ASC"
        found = await self._newest(path, lambda read: not ascending and len(read) > window.stop)
        nodes = [self._release(path, each) for each in (found[::-1] if ascending else found)[window]]
        return _connection(nodes, window, len(found))

    async def _newest(self, path: str, is_enough: Callable[[list[Json]], bool]) -> list[Json]:
        """Reads pages of releases, newest first, until there are enough or none remain."""
        found: list[Json] = []
        while len(found) % PAGE_MAX == 0 and not is_enough(found):
            if not (page := await self._get(f"{path}/releases", per_page=PAGE_MAX, page=len(found) // PAGE_MAX + 1)):
                break
            found += page
        return found


def _pairs(names: str) -> list[list[str]]:
    return [each.split(":") for each in names.split()]


def _renamed(shown: Json, names: str) -> Json:
    """Copies the fields of a REST object. ``names`` has a word ``graphqlName:rest_name`` for each field."""
    return {field: shown[name] for field, name in _pairs(names)}


def _window(first: int, after: str | None) -> slice:
    """Returns the requested part of a list. A cursor is the number of items on the earlier pages."""
    if not 0 <= first <= PAGE_MAX or (after and not (after.isdecimal() and len(after) < 10)):
        raise problem("invalid-request", f"Invalid page: first must be 0 to {PAGE_MAX}, and after must be an endCursor.")
    return slice(start := int(after or 0), start + first)


def _connection(nodes: list[Json], window: slice, total: int) -> Json:
    cursor = str(window.start + len(nodes)) if nodes else None
    return {"nodes": nodes, "pageInfo": {"hasNextPage": total > window.stop, "endCursor": cursor}}
