"""Automatic merges. ``merge_queues.py`` has the entries of queues.

``isMergeQueueEnabled`` is always false. To gh it means that a branch takes no direct merge, so gh
would queue a plain ``pr merge``, and refuse ``--delete-branch``.
"""

from api.github.graphql import owners
from api.github.graphql.objects import Resolvers, renamed
from api.github.graphql.work import Work
from node.service.github.values import Json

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


RESOLVERS: Resolvers = {
    "PullRequest.autoMergeRequest": _request,
    "PullRequest.isInMergeQueue": _is_in_queue,
    "PullRequest.isMergeQueueEnabled": lambda *_: False,
}
