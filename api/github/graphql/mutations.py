"""Each mutation is a REST request, which checks the rights and the input."""

from collections.abc import Awaitable, Callable
from functools import partial

from api.github.graphql import conversation, ids, merge_queues, owners, pulls
from api.github.graphql.objects import Resolvers, pairs
from api.github.graphql.repositories import repository
from api.github.graphql.work import RestFailed, Work
from api.github.root import EXCLUDED
from api.problems import problem
from node.protocol.model.ids import number_of
from node.protocol.model.names import check_owner
from node.service.github.values import Json

_NEW_REPOSITORY = "name description homepageUrl:homepage teamId:team_id"
_NEW_PULL = "title body draft headRefName:head baseRefName:base"
_LACKING = ("assigneeIds", "labelIds", "milestoneId", "projectIds")
_NO_REBASE = "The server does not rebase a branch. Update it with a merge, or rebase it with git."


async def _create_repository(work: Work, given: Json) -> Json:
    path = "/user/repos"
    owner = given.get("ownerId") or ""
    if owner.startswith("O_"):
        path = f"/orgs/{check_owner(owner[2:])}/repos"
    elif owner and owner != f"U_{number_of(work.req.login)}":
        raise RestFailed(
            403, "The owner of a new repository must be the caller or an organization."
        )
    body = _body(given, _NEW_REPOSITORY) | {"visibility": given["visibility"].lower()}
    return {"repository": repository(await work.write("POST", path, body))}


async def _archive_repository(work: Work, given: Json) -> Json:
    # The numeric ID is accepted too.
    found = await ids.locate(work, "Repository", f"R_{given['repositoryId'].removeprefix('R_')}")
    return {"repository": repository(await work.write("PATCH", found.path, {"archived": True}))}


async def _create(work: Work, given: Json) -> Json:
    if given.get("headRepositoryId") not in (None, given["repositoryId"]):
        raise problem("invalid-request", "The head must be a branch of the same repository.")
    found = await ids.locate(work, "Repository", given["repositoryId"])
    shown = await work.write("POST", f"{found.path}/pulls", _body(given, _NEW_PULL))
    return {"pullRequest": pulls.pull(shown)}


async def _update(work: Work, given: Json) -> Json:
    if any(map(given.get, _LACKING)):
        raise problem("invalid-request", EXCLUDED)
    fields = "title body baseRefName:base maintainerCanModify:maintainer_can_modify"
    return await _patch(_body(given, fields), work, given)


async def _patch(changes: Json, work: Work, given: Json) -> Json:
    found = await _pull_in(work, given)
    return {"pullRequest": pulls.pull(await work.write("PATCH", _path(found), changes))}


async def _request_reviews(work: Work, given: Json) -> Json:
    """Without ``union``, the accounts and teams replace those that were asked before."""
    if given.get("botIds"):
        raise problem("invalid-request", "A review can be requested only from accounts and teams.")
    found = await _pull_in(work, given)
    path = f"{_path(found)}/requested_reviewers"
    logins = await owners.logins_of(work, found.repository, given.get("userIds") or ())
    logins += owners.groups_of(work, given.get("teamIds") or ())
    shown = await work.write("POST", path, {"reviewers": logins})
    groups = owners.groups_of(work, [each["node_id"] for each in shown["requested_teams"]])
    others = {*(each["login"] for each in shown["requested_reviewers"]), *groups} - set(logins)
    if others and not given.get("union"):
        shown = await work.write("DELETE", path, {"reviewers": sorted(others)})
    return {"pullRequest": pulls.pull(shown)}


async def _review(work: Work, given: Json) -> Json:
    found = await _pull_in(work, given)
    body = _body(given, "event body commitOID:commit_id")
    shown = await work.write("POST", f"{_path(found)}/reviews", body)
    return {"pullRequestReview": conversation.review(work, found.path, shown)}


async def _merge(work: Work, given: Json) -> Json:
    body = _merge_body(given)
    found = await _pull_in(work, given)
    await work.write("PUT", f"{_path(found)}/merge", body)
    return {"path": found.path, "number": found.number}


async def _enable_auto_merge(work: Work, given: Json) -> Json:
    body = _merge_body(given)
    found = await _pull_in(work, given)
    return {"pullRequest": pulls.pull(await work.write("PUT", f"{_path(found)}/auto_merge", body))}


async def _disable_auto_merge(work: Work, given: Json) -> Json:
    found = await _pull_in(work, given)
    return {"pullRequest": pulls.pull(await work.write("DELETE", f"{_path(found)}/auto_merge"))}


async def _dequeue(work: Work, given: Json) -> Json:
    """Cancels the automatic merge, because the pull request would otherwise join again."""
    found = await ids.locate(work, "PullRequest", given["id"])
    pull = await pulls.numbered(work, {"path": found.path}, found.number)
    if not pull["autoMerge"]:
        raise problem("invalid-request", f"Pull request #{found.number} is not in the merge queue.")
    entry = await merge_queues.entry_of(work, pull)
    shown = await work.write("DELETE", f"{_path(found)}/auto_merge")
    return {"mergeQueueEntry": entry and entry | {"pullRequest": pulls.pull(shown)}}


def _merge_body(given: Json) -> Json:
    body = _body(given, "commitHeadline:commit_title commitBody:commit_message expectedHeadOid:sha")
    body |= _body(given, "authorEmail:author_email")
    method = given.get("mergeMethod")
    return body | {"merge_method": method.lower()} if method else body


async def _update_branch(work: Work, given: Json) -> Json:
    if given.get("updateMethod") == "REBASE":
        raise problem("invalid-request", _NO_REBASE)
    found = await _pull_in(work, given)
    body = _body(given, "expectedHeadOid:expected_head_sha")
    await work.write("PUT", f"{_path(found)}/update-branch", body)
    return {"path": found.path, "number": found.number}


async def _read_again(work: Work, payload: Json) -> Json:
    return await pulls.numbered(work, payload, payload["number"])


async def _comment(work: Work, given: Json) -> Json:
    found = await ids.locate(work, "PullRequest", given["subjectId"])
    path = f"{found.path}/issues/{found.number}/comments"
    shown = await work.write("POST", path, _body(given, "body"))
    return {"commentEdge": {"node": conversation.comment(work, shown)}}


async def _edit_comment(work: Work, given: Json) -> Json:
    shown = await work.write("PATCH", await _comment_path(work, given), _body(given, "body"))
    return {"issueComment": conversation.comment(work, shown)}


async def _delete_comment(work: Work, given: Json) -> Json:
    await work.write("DELETE", await _comment_path(work, given))
    return {}


async def _comment_path(work: Work, given: Json) -> str:
    found = await ids.locate(work, "IssueComment", given["id"])
    return f"{found.path}/issues/comments/{found.number}"


async def _pull_in(work: Work, given: Json) -> ids.Located:
    return await ids.locate(work, "PullRequest", given["pullRequestId"])


def _path(pull: ids.Located) -> str:
    return f"{pull.path}/pulls/{pull.number}"


def _body(given: Json, names: str) -> Json:
    return {name: given[field] for field, name in pairs(names) if given.get(field) is not None}


async def _mutate(
    write: Callable[[Work, Json], Awaitable[Json]], work: Work, _: Json, input: Json
) -> Json:
    return await write(work, input) | {"clientMutationId": input.get("clientMutationId")}


_WRITES: Resolvers = {
    "createRepository": _create_repository,
    "archiveRepository": _archive_repository,
    "createPullRequest": _create,
    "updatePullRequest": _update,
    "closePullRequest": partial(_patch, {"state": "closed"}),
    "reopenPullRequest": partial(_patch, {"state": "open"}),
    "markPullRequestReadyForReview": partial(_patch, {"draft": False}),
    "convertPullRequestToDraft": partial(_patch, {"draft": True}),
    "requestReviews": _request_reviews,
    "addPullRequestReview": _review,
    "mergePullRequest": _merge,
    "enablePullRequestAutoMerge": _enable_auto_merge,
    "disablePullRequestAutoMerge": _disable_auto_merge,
    "enqueuePullRequest": _enable_auto_merge,
    "dequeuePullRequest": _dequeue,
    "updatePullRequestBranch": _update_branch,
    "addComment": _comment,
    "updateIssueComment": _edit_comment,
    "deleteIssueComment": _delete_comment,
}
RESOLVERS: Resolvers = {
    **{f"Mutation.{name}": partial(_mutate, write) for name, write in _WRITES.items()},
    "MergePullRequestPayload.pullRequest": _read_again,
    "UpdatePullRequestBranchPayload.pullRequest": _read_again,
}
