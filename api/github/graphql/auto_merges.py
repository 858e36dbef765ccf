"""Automatic merges, and the merge queue.

``isMergeQueueEnabled`` is always false. To gh it means that a branch takes no direct merge, so gh
would queue a plain ``pr merge``, and refuse ``--delete-branch``.
"""

from api.github.graphql import commits, owners
from api.github.graphql.objects import Resolvers, renamed
from api.github.graphql.work import Work
from node.github.values import Json

_REQUEST = "commitHeadline:commit_title commitBody:commit_message enabledAt:enabled_at"


def _request(_: Work, pull: Json) -> Json | None:
    shown = pull["autoMerge"]
    if shown is None:
        return None
    return renamed(shown, _REQUEST) | {
        "mergeMethod": shown["merge_method"].upper(),
        "enabledBy": owners.actor(shown["enabled_by"]),
        "authorEmail": None,
    }


def _is_queued(pull: Json) -> bool:
    return bool(pull["autoMerge"] and pull["autoMerge"]["queued"])


def is_gh_pr_merge(work: Work) -> bool:
    """gh's own queries name a feature, unlike those of ``gh api``. Of these, only that of
    ``pr merge`` asks whether the base has a queue."""
    headers = work.req.request.headers
    is_gh = headers.get("user-agent", "").startswith("GitHub CLI") and "graphql-features" in headers
    return is_gh and "isMergeQueueEnabled" in work.query


def _is_in_queue(work: Work, pull: Json) -> bool:
    """If this is true, ``gh pr merge`` does nothing, even with ``--disable-auto``."""
    return _is_queued(pull) and not is_gh_pr_merge(work)


async def _entry(work: Work, pull: Json) -> Json | None:
    if not _is_queued(pull):
        return None
    # The pull request may have landed since it was read.
    shown = (await work.read(pull["pullPath"], costly=True)).get("merge_queue_entry")
    if shown is None:
        return None
    built = shown["candidate"]
    return {
        "id": f"MQE_{pull['id']}",
        "position": shown["position"],
        "headCommit": built and commits.commit(pull["path"], built["sha"], pull["baseRefName"]),
    }


async def _entry_of_payload(work: Work, payload: Json) -> Json | None:
    return await _entry(work, payload["pullRequest"])


async def _queue(work: Work, repository: Json, branch: str | None = None) -> Json | None:
    """Renovate stops rebasing its branches once it finds a queue."""
    branch = branch or repository["shown"]["default_branch"]
    if not repository["autoMergeAllowed"]:
        return None
    shown = await commits.checks_of(work, repository["path"], branch)
    return {"id": f"MQ_{repository['id']}_{branch}"} if shown["strict"] else None


RESOLVERS: Resolvers = {
    "Repository.mergeQueue": _queue,
    "PullRequest.autoMergeRequest": _request,
    "PullRequest.isInMergeQueue": _is_in_queue,
    "PullRequest.isMergeQueueEnabled": lambda *_: False,
    "PullRequest.mergeQueueEntry": _entry,
    "EnqueuePullRequestPayload.mergeQueueEntry": _entry_of_payload,
}
