"""Pull requests. Only the fields that need it judge a merge."""

from functools import partial
from typing import Any

from api.github.graphql import commits, ids, owners, repositories
from api.github.graphql.auto_merges import is_gh_pr_merge
from api.github.graphql.objects import (
    Resolvers,
    connection,
    page_of,
    pairs,
    renamed,
    window,
)
from api.github.graphql.work import Work, unresolved
from api.problems import problem
from node.service.github.values import Json

_PULL = (
    "id:node_id databaseId:id number title url:html_url isDraft:draft createdAt:created_at "
    "updatedAt:updated_at closedAt:closed_at mergedAt:merged_at "
    "authorAssociation:author_association imported"
)
_SIZE = "additions deletions changedFiles:changed_files"
_MERGEABLE = {True: "MERGEABLE", False: "CONFLICTING", None: "UNKNOWN"}
_ORDERS = {"CREATED_AT": "created", "UPDATED_AT": "updated"}


def pull(shown: Json) -> Json:
    """Converts REST's description, as lists have it."""
    repository = repositories.repository(shown["base"]["repo"], listed=True)
    path = repository["path"]
    landed = shown["merge_commit_sha"]
    proposal = shown["proposal"]
    return renamed(shown, _PULL) | {
        "__typename": "PullRequest",
        "fullDatabaseId": str(shown["id"]),
        "state": "MERGED" if shown["merged_at"] else shown["state"].upper(),
        "closed": shown["state"] == "closed",
        "merged": bool(shown["merged_at"]),
        "body": shown["body"] or "",
        "author": owners.actor(shown["user"]),
        "headRefName": proposal["topic"] if proposal else shown["head"]["ref"],
        "headRefOid": shown["head"]["sha"],
        "isCrossRepository": bool(proposal),
        "maintainerCanModify": bool(proposal and proposal["writers_may_push"]),
        # Without a repository, gh fetches and tracks refs/pull/N/head.
        "headRepository": None if proposal else repository,
        "headOwner": shown["head"]["user"]["login"],
        **renamed(shown["base"], "baseRefName:ref baseRefOid:sha"),
        **dict.fromkeys(("repository", "baseRepository"), repository),
        "mergeCommit": landed and commits.commit(path, landed),
        "autoMerge": shown["auto_merge"],
        "reviewers": shown["requested_reviewers"],
        "teams": shown["requested_teams"],
        "path": path,
        "pullPath": f"{path}/pulls/{shown['number']}",
    }


async def numbered(work: Work, repository: Json, number: int) -> Json:
    found = await work.find(f"{repository['path']}/pulls/search", number=number)
    if not found:
        raise unresolved("PullRequest", f"number of {number}")
    return pull(found["items"][0])


async def _node(work: Work, root: Json, id: str) -> Json:
    if ids.is_of("Repository", id):
        owner, name = (await ids.locate(work, "Repository", id)).repository.split("/")
        return await repositories.named(work, root, owner, name)
    located = await ids.locate(work, "PullRequest", id)
    return await numbered(work, {"path": located.path}, located.number)


async def searched(work: Work, path: str, first: int | None, after: str | None, **by: str) -> Json:
    """Returns a page of a repository's requests. It is empty if the repository is absent."""
    part = window(first, after)
    found = await work.find(
        f"{path}/pulls/search", skip=part.start, count=part.stop - part.start, **by
    )
    found = found or {"items": [], "total_count": 0, "end": 0, "has_more": False}
    nodes = [pull(each) for each in found["items"]]
    page = connection(nodes, part.start, found["has_more"], str(found["end"] or ""))
    return page | dict.fromkeys(("totalCount", "issueCount"), found["total_count"])


async def _listed(
    work: Work,
    repository: Json,
    first: int | None = None,
    after: str | None = None,
    states: list[str] | None = None,
    head_ref_name: str | None = None,
    base_ref_name: str | None = None,
    labels: list[str] | None = None,
    order_by: Json | None = None,
) -> Json:
    if labels or "" in (head_ref_name, base_ref_name):
        return page_of([])
    order = order_by or {"field": "CREATED_AT", "direction": "ASC"}
    terms = [f"sort:{_ORDERS[order['field']]}-{order['direction'].lower()}"]
    if states:
        terms.append(f"states:{','.join(sorted(set(states))).lower()}")
    by = {"q": " ".join(terms), "head": head_ref_name or "", "base": base_ref_name or ""}
    return await searched(work, repository["path"], first, after, **by)


async def _judged(work: Work, source: Json) -> Json:
    """Returns REST's full description. That of a closed request needs no git."""
    shown: Json = await work.read(source["pullPath"], costly=not source["closed"])
    return shown


async def judged_field(name: str, work: Work, source: Json) -> Any:
    return (await _judged(work, source))[name]


async def _mergeable(work: Work, source: Json) -> str:
    return _MERGEABLE[(await _judged(work, source))["mergeable"]]


async def _merge_state(work: Work, source: Json) -> str:
    """If the state allows a merge, ``gh pr merge --auto`` merges directly, with the caller's
    exemptions and past the queue. With ``UNKNOWN``, gh sends the mutation that was asked for."""
    shown = await _judged(work, source)
    state: str = shown["mergeable_state"].upper()
    is_misleading = state in ("CLEAN", "UNSTABLE") and shown.get("auto_merge_would_wait")
    return "UNKNOWN" if is_misleading and is_gh_pr_merge(work) else state


async def _review_decision(work: Work, source: Json) -> str | None:
    decision = (await _judged(work, source))["review_decision"]
    return decision.upper() if decision else None


async def _merged_by(work: Work, source: Json) -> Json | None:
    """An import may not know who has merged."""
    merger = (await _judged(work, source))["merged_by"] if source["merged"] else None
    return owners.actor(merger) if merger else None


def _head_owner(work: Work, source: Json) -> Json:
    return owners.owner(work, source["headOwner"])


async def _head_branch(work: Work, source: Json) -> Json | None:
    """A branch with the name of a proposal's topic has nothing to do with it."""
    return None if source["isCrossRepository"] else await _branch("headRefName", work, source)


async def _branch(field: str, work: Work, source: Json) -> Json | None:
    return await commits.ref(work, source, f"refs/heads/{source[field]}")


async def _is_required(
    work: Work,
    status: Json,
    pull_request_id: str | None = None,
    pull_request_number: int | None = None,
) -> bool:
    commit = status["commit"]
    if pull_request_number is None:
        pull_request_number = ids.number_in("PullRequest", pull_request_id or "")
    if pull_request_number is None:
        raise problem("invalid-request", "isRequired needs pullRequestId or pullRequestNumber.")
    base = (await numbered(work, commit, pull_request_number))["baseRefName"]
    checks = (await commits.checks_of(work, commit["path"], base, commit["oid"]))["checks"]
    return any(each["required"] for each in checks if each["context"] == status["context"])


RESOLVERS: Resolvers = {
    "Query.node": _node,
    "Repository.pullRequest": numbered,
    "Repository.pullRequests": _listed,
    **{f"PullRequest.{field}": partial(judged_field, name) for field, name in pairs(_SIZE)},
    "PullRequest.mergeable": _mergeable,
    "PullRequest.mergeStateStatus": _merge_state,
    "PullRequest.reviewDecision": _review_decision,
    "PullRequest.mergedBy": _merged_by,
    "PullRequest.headRepositoryOwner": _head_owner,
    "PullRequest.headRef": _head_branch,
    "PullRequest.baseRef": partial(_branch, "baseRefName"),
    "StatusContext.isRequired": _is_required,
}
