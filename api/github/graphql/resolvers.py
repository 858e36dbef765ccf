"""Resolves the fields in ``schema.graphql``. Each GraphQL object is a dictionary. Values that are
functions are called lazily.

Apart from lists of repositories, all data comes from REST requests (``internal.py``). A query may
therefore span repositories on different nodes, and it can do nothing that the caller could not do
over REST.
"""

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

import msgspec

from api.github import listing
from api.github.internal import call
from api.github.repositories import owner_of, summary
from api.github.request import ApiRequest
from api.problems import KINDS, problem
from node.access.search import FIELDS, LENGTH_MAX, Search
from node.access.terms import Term
from node.github.values import Json
from node.protocol.model.ids import RepoId, number_of
from node.protocol.model.names import RepositoryName, check_owner

PAGE_MAX = 100
BYTES_MAX = 32 * 1024**2
CALLS_AT_ONCE = 2
CALLS_MAX = 500
"""One query may send at most ``CALLS_MAX`` REST requests.
A list of repositories counts as ``PAGE_MAX`` requests."""
TIMEOUT_S = 30.0
"""After this time, a query starts no more REST requests.
Running requests finish, so that their outcome is known."""

_LACKING = (
    "hasIssuesEnabled hasWikiEnabled hasProjectsEnabled hasDiscussionsEnabled deleteBranchOnMerge "
    "isTemplate isMirror"
)
_CONSTANTS: Json = {
    **dict.fromkeys(_LACKING.split(), False),
    **dict.fromkeys(("mergeCommitAllowed", "rebaseMergeAllowed", "squashMergeAllowed"), True),
    "parent": None,
}
_REPOSITORY = (
    "id:node_id databaseId:id name:name nameWithOwner:full_name description:description "
    "url:html_url sshUrl:ssh_url homepageUrl:homepage isPrivate:private isArchived:archived "
    "stargazerCount:stargazers_count"
)
_DETAILS = "createdAt:created_at updatedAt:updated_at pushedAt:pushed_at isFork:fork diskUsage:size"
_RELEASE = (
    "id:node_id databaseId:id name:name tagName:tag_name url:html_url isDraft:draft "
    "isPrerelease:prerelease createdAt:created_at publishedAt:published_at"
)
_NEW = "name:name description:description homepageUrl:homepage teamId:team_id"
_ANY = Search()
_QUALIFIERS = (
    "is:public",
    "is:private",
    "is:internal",
    "archived:true",
    "archived:false",
    "fork:true",
    "sort:updated-desc",
)


@dataclass(eq=False)
class RestFailed(Exception):
    status: int
    message: str
    problem_type: str = ""


class Query:
    """The state of one GraphQL request: its remaining budget, and the REST responses that it has
    read."""

    def __init__(self, req: ApiRequest) -> None:
        self._req = req
        self._calls = 0
        self._bytes = 0
        self._ends_at = asyncio.get_running_loop().time() + TIMEOUT_S
        self._turns = asyncio.Semaphore(CALLS_AT_ONCE)
        self._reads: dict[str, asyncio.Task[Any]] = {}

    def root(self) -> Json:
        return {
            "viewer": self._owner(self._req.login) | {"__typename": "User"},
            "repositoryOwner": self._named_owner,
            "organization": self._named_owner,
            "repository": self._named,
            "search": self._search,
            "createRepository": self._create,
            "archiveRepository": self._archive,
        }

    async def aclose(self) -> None:
        for task in self._reads.values():
            task.cancel()
        await asyncio.gather(*self._reads.values(), return_exceptions=True)

    def spend(self, calls: int, size_bytes: int = 0) -> None:
        self._calls = self._calls + calls
        self._bytes = self._bytes + size_bytes
        if self._calls > CALLS_MAX or self._bytes > BYTES_MAX:
            raise problem(
                "invalid-request",
                f"The query needs more than {CALLS_MAX} lookups or {BYTES_MAX} bytes. Split it.",
            )

    async def _rest(self, method: str, path: str, body: object = None, **query: Any) -> Any:
        async with self._turns:
            if asyncio.get_running_loop().time() > self._ends_at:
                raise problem(
                    "busy",
                    f"The query took more than {TIMEOUT_S:g} s. "
                    "Request fewer fields or shorter lists.",
                )
            self.spend(1)
            answer = await call(self._req, method, path, body, **query)
        self.spend(0, len(answer.body))
        content = msgspec.json.decode(answer.body)
        if answer.status_code >= 400:
            message = f"{content['message']} {content.get('transaction_url', '')}".strip()
            raise RestFailed(answer.status_code, message, content.get("documentation_url", ""))
        return content

    async def _get(self, path: str, **query: Any) -> Any:
        """Reads a path at most once per query.
        Returns ``None`` if the resource is absent or the repository is empty."""
        if (key := f"{path} {query}") not in self._reads:
            self._reads[key] = asyncio.create_task(self._rest("GET", path, **query))
        try:
            return await asyncio.shield(self._reads[key])
        except RestFailed as failed:
            # Only emptiness conflicts with a read.
            if failed.status != 404 and failed.problem_type != KINDS["conflict"].type:
                raise
            return None

    def _named_owner(self, login: str) -> Json:
        return self._owner(self._req.access_state.present_owner(check_owner(login.lower())))

    def _owner(self, login: str) -> Json:
        def repositories(
            first: int, after: str | None = None, privacy: str | None = None, **given: Any
        ) -> Awaitable[Json]:
            if given.get("isFork") is not None:
                raise problem(
                    "invalid-request",
                    "Cannot filter repositories by whether they are forks: omit isFork.",
                )
            return self._list(
                login.lower(), [f"privacy:{privacy.lower()}"] if privacy else [], first, after
            )

        shown = owner_of(self._req, login)
        fields = {"repositories": repositories, "team": partial(self._team, login)}
        return (
            _renamed(shown, "__typename:type id:node_id login:login name:name url:html_url")
            | fields
        )

    async def _team(self, organization: str, slug: str) -> Json | None:
        if "/" in slug:
            return None
        members = await self._get(f"/orgs/{organization}/teams/{slug}/members", per_page=PAGE_MAX)
        if members is None:
            return None
        return {"members": {"nodes": [self._owner(each["login"]) for each in members]}}

    async def _search(self, query: str, first: int, after: str | None = None, **_: str) -> Json:
        """Forks are always included.
        No index covers the parts of names, so a search of names needs an owner or a topic."""
        words = query.lower().split()
        owners = [word.partition(":")[2] for word in words if word.startswith(("user:", "org:"))]
        fields = (
            frozenset(
                each for word in words if word.startswith("in:") for each in word[3:].split(",")
            )
            or FIELDS
        )
        rest = (
            word
            for word in words
            if word not in _QUALIFIERS and not word.startswith(("user:", "org:", "in:"))
        )
        search = Search.parse(" ".join(rest), fields)
        is_known = fields <= FIELDS and not any(
            ":" in text or text.startswith("-") for text in search.texts
        )
        if (
            len(query) > LENGTH_MAX
            or not is_known
            or len(owners) > 1
            or not (owners or search.keys)
        ):
            needs = (
                f"in at most {LENGTH_MAX} characters, give one user:NAME, a topic:NAME, "
                "or words with in:description,topics"
            )
            raise problem(
                "invalid-request",
                f"Cannot search for {query}: {needs}. You can add {' '.join(_QUALIFIERS)}.",
            )
        owner = "".join(self._req.login if each == "@me" else check_owner(each) for each in owners)
        return await self._list(
            owner, [word for word in words if word in _QUALIFIERS], first, after, search
        )

    async def _list(
        self,
        owner: str,
        qualifiers: list[str],
        first: int,
        after: str | None,
        search: Search = _ANY,
    ) -> Json:
        def matches(name: RepoId) -> bool:
            settings = self._req.access_state.named(name)
            # As on GitHub, this includes internal.
            privacy = "privacy:public" if settings.public else "privacy:private"
            facts = (
                f"is:{settings.visibility}",
                privacy,
                "archived:true" if settings.archived else "archived:false",
            )
            has_facts = all(
                word in facts
                for word in qualifiers
                if word.startswith(("is:", "privacy:", "archived:"))
            )
            return has_facts and search.matches(name, settings)

        self.spend(PAGE_MAX)
        window = _window(first, after and after.partition(":")[0])
        term = None
        if "is:internal" in qualifiers:
            term = Term.INTERNAL
        elif "is:public" in qualifiers or "privacy:public" in qualifiers:
            term = Term.PUBLIC
        access = self._req.access_state
        within = listing.having(self._req, term) if term else None
        if search.keys:
            reach = await self._req.service.directory.reach(access, self._req.who)
            within = search.narrowed(access, reach)
        wanted = listing.Filter(matches, within)
        found, total, cursor = await listing.select(self._req, owner, wanted, window, after or "")
        nodes = [self._repository(summary(self._req, each), listed=True) for each in found]
        return _connection(nodes, window.start, total > window.stop, cursor) | {
            "totalCount": total,
            "repositoryCount": total,
        }

    async def _named(self, owner: str, name: str) -> Json:
        shown = await self._get(f"/repos/{RepositoryName.parse(f'{owner}/{name}')}")
        if not shown:
            raise RestFailed(
                404, f"Could not resolve to a Repository with the name '{owner}/{name}'."
            )
        return self._repository(shown)

    async def _create(self, input: Json) -> Json:
        path = "/user/repos"
        owner = input.get("ownerId") or ""
        if owner.startswith("O_"):
            path = f"/orgs/{check_owner(owner[2:])}/repos"
        elif owner and owner != f"U_{number_of(self._req.login)}":
            raise RestFailed(
                403, "The owner of a new repository must be the caller or an organization."
            )
        body = {name: input.get(field) for field, name in _pairs(_NEW)} | {
            "visibility": input["visibility"].lower()
        }
        return {"repository": self._repository(await self._rest("POST", path, body))}

    async def _archive(self, input: Json) -> Json:
        self.spend(PAGE_MAX)
        # Another node may just have created the repository.
        await self._req.service.access.try_refresh()
        name = await listing.name_of(self._req, input["repositoryId"].removeprefix("R_"))
        if not name:
            raise RestFailed(
                404, f"Could not resolve to a Repository with the ID '{input['repositoryId']}'."
            )
        return {
            "repository": self._repository(
                await self._rest("PATCH", f"/repos/{name}", {"archived": True})
            )
        }

    def _repository(self, shown: Json, *, listed: bool = False) -> Json:
        path = f"/repos/{shown['full_name']}"
        may = shown["permissions"]

        async def detail(name: str) -> Any:
            if listed:  # a repository that has lost its majority must not break the whole list
                with suppress(RestFailed):
                    return (await self._get(path) or {}).get(name)
            return (await self._get(path, local=True) or {}).get(name) if listed else shown[name]

        if may["admin"]:
            permission = "ADMIN"
        elif may["push"]:
            permission = "WRITE"
        else:
            permission = "READ"
        return {
            **_renamed(shown, _REPOSITORY),
            **{field: partial(detail, name) for field, name in _pairs(_DETAILS)},
            **_CONSTANTS,
            "owner": lambda: self._owner(shown["owner"]["login"]),
            "visibility": shown["visibility"].upper(),
            "viewerPermission": permission,
            "defaultBranchRef": partial(self._ref, path, f"refs/heads/{shown['default_branch']}"),
            "ref": lambda **given: self._ref(path, given["qualifiedName"]),
            "release": lambda **given: self._tagged(path, given["tagName"]),
            "releases": partial(self._releases, path),
        }

    async def _ref(self, path: str, name: str) -> Json | None:
        if not name.startswith("refs/"):
            raise problem(
                "invalid-request",
                "qualifiedName must be the full name of a ref, such as refs/tags/v1.",
            )
        shown = await self._get(f"{path}/git/ref/{name.removeprefix('refs/')}")
        return {"id": shown["node_id"], "name": name.split("/", 2)[-1]} if shown else None

    def _release(self, path: str, shown: Json) -> Json:
        async def is_latest() -> bool:
            return bool((await self._get(f"{path}/releases/latest") or {}).get("id") == shown["id"])

        return _renamed(shown, _RELEASE) | {"isLatest": is_latest}

    async def _tagged(self, path: str, tag: str) -> Json | None:
        """Finds a release by its tag.
        REST cannot look up a draft by tag, so the first page of releases is also searched."""
        shown = await self._get(f"{path}/releases/tags/{tag}")
        found = [shown] if shown else await self._get(f"{path}/releases", per_page=PAGE_MAX) or []
        return next((self._release(path, each) for each in found if each["tag_name"] == tag), None)

    async def _releases(
        self, path: str, first: int, after: str | None = None, **given: Json | None
    ) -> Json:
        """Lists releases from a single REST page.
        The result may have fewer than ``first`` releases even if more exist."""
        if (given.get("orderBy") or {}).get("direction") == "ASC":
            raise problem(
                "invalid-request", "Unsupported order: releases can only be listed newest first."
            )
        start = _window(first, after).start
        page, skipped = divmod(start, PAGE_MAX)
        found = await self._get(f"{path}/releases", per_page=PAGE_MAX, page=page + 1) or []
        nodes = [self._release(path, each) for each in found[skipped : skipped + first]]
        return _connection(nodes, start, len(found) == PAGE_MAX or len(found) > skipped + first)


def _pairs(names: str) -> list[list[str]]:
    return [each.split(":") for each in names.split()]


def _renamed(shown: Json, names: str) -> Json:
    """Copies and renames the fields of a REST object.
    ``names`` lists space-separated ``graphqlName:rest_name`` pairs."""
    return {field: shown[name] for field, name in _pairs(names)}


def _window(first: int, after: str | None) -> slice:
    """Returns the requested part of a list.
    A cursor is the number of items on the earlier pages."""
    if not 0 <= first <= PAGE_MAX or (after and not (after.isdecimal() and len(after) < 10)):
        raise problem(
            "invalid-request",
            f"Invalid page: `first` must be 0 to {PAGE_MAX}, and `after` must be an endCursor.",
        )
    start = int(after or 0)
    return slice(start, start + first)


def _connection(nodes: list[Json], start: int, has_more: bool, cursor: str = "") -> Json:
    end = cursor or str(start + len(nodes))
    return {
        "nodes": nodes,
        "pageInfo": {"hasNextPage": has_more, "endCursor": end if nodes else None},
    }
