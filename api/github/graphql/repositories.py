"""Repositories, and lists of them."""

from contextlib import suppress
from functools import partial
from typing import Any

from api.github import listing
from api.github.graphql import owners
from api.github.graphql.objects import Resolvers, connection, pairs, renamed, window
from api.github.graphql.work import SCAN_CALLS, RestFailed, Work, unresolved
from api.github.repositories import summary
from api.problems import problem
from node.protocol.model.ids import RepoId, number_of
from node.protocol.model.names import RepositoryName
from node.records.access.search import RepositoryFilter
from node.records.access.terms import Term
from node.service.github.values import Json

_REPOSITORY = (
    "id:node_id databaseId:id name nameWithOwner:full_name description url:html_url "
    "sshUrl:ssh_url homepageUrl:homepage isPrivate:private isArchived:archived "
    "stargazerCount:stargazers_count mergeCommitAllowed:allow_merge_commit "
    "rebaseMergeAllowed:allow_rebase_merge squashMergeAllowed:allow_squash_merge "
    "autoMergeAllowed:allow_auto_merge deleteBranchOnMerge:delete_branch_on_merge"
)
_DETAILS = "createdAt:created_at updatedAt:updated_at pushedAt:pushed_at isFork:fork diskUsage:size"
_ANY = RepositoryFilter()


def repository(shown: Json, *, listed: bool = False) -> Json:
    """Converts REST's description. One that is ``listed`` lacks the details."""
    may = shown["permissions"]
    if may["admin"]:
        permission = "ADMIN"
    elif may["push"]:
        permission = "WRITE"
    else:
        permission = "READ"
    return renamed(shown, _REPOSITORY) | {
        "__typename": "Repository",
        "visibility": shown["visibility"].upper(),
        "viewerPermission": permission,
        "path": f"/repos/{shown['full_name']}",
        "shown": shown,
        "listed": listed,
    }


async def named(work: Work, _: Json, owner: str, name: str) -> Json:
    parsed = RepositoryName.parse(f"{owner}/{name}")
    shown = await work.find(f"/repos/{parsed}")
    if not shown:
        raise unresolved("Repository", f"name '{owner}/{name}'")
    # The client may come back with an ID, and another node may have answered the REST request.
    known = work.req.access_state.lists.resolve(parsed).key
    work.req.backend.numbers[str(number_of(known))] = known
    return repository(shown)


async def _detail(name: str, work: Work, source: Json) -> Any:
    if not source["listed"]:
        return source["shown"][name]
    with suppress(RestFailed):  # a repository that has lost its majority must not break the list
        return (await work.find(source["path"]) or {}).get(name)
    return (await work.find(source["path"], local=True) or {}).get(name)


def _owner(work: Work, source: Json) -> Json:
    return owners.owner(work, source["shown"]["owner"]["login"])


async def _templates(work: Work, source: Json) -> Any:
    return await work.read(f"{source['path']}/pulls/templates", costly=True)


async def _of_owner(
    work: Work,
    owner: Json,
    first: int,
    after: str | None = None,
    privacy: str | None = None,
    is_fork: bool | None = None,
    **_: object,
) -> Json:
    if is_fork is not None:
        raise problem(
            "invalid-request", "Cannot filter repositories by whether they are forks: omit isFork."
        )
    qualifiers = [f"privacy:{privacy.lower()}"] if privacy else []
    return await selected(work, owner["login"].lower(), qualifiers, first, after)


async def selected(
    work: Work,
    owner: str,
    qualifiers: list[str],
    first: int,
    after: str | None,
    search: RepositoryFilter = _ANY,
) -> Json:
    req = work.req

    def matches(name: RepoId) -> bool:
        settings = req.access_state.named(name)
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

    work.spend(calls=SCAN_CALLS)
    part = window(first, after and after.partition(":")[0])
    term = None
    if "is:internal" in qualifiers:
        term = Term.INTERNAL
    elif "is:public" in qualifiers or "privacy:public" in qualifiers:
        term = Term.PUBLIC
    access = req.access_state
    within = listing.having(req, term) if term else None
    if search.keys:
        reach = await req.service.directory.reach(access, req.who)
        within = search.narrowed(access, reach)
    wanted = listing.Filter(matches, within)
    found, total, cursor = await listing.select(req, owner, wanted, part, after or "")
    nodes = [repository(summary(req, each), listed=True) for each in found]
    return connection(nodes, part.start, total > part.stop, cursor) | {"totalCount": total}


RESOLVERS: Resolvers = {
    "Query.repository": named,
    "User.repositories": _of_owner,
    "Organization.repositories": _of_owner,
    "Repository.owner": _owner,
    "Repository.pullRequestTemplates": _templates,
    **{f"Repository.{field}": partial(_detail, name) for field, name in pairs(_DETAILS)},
}
