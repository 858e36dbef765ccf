"""The fields of features that gitquorum lacks. They read as empty, and a write is refused."""

from functools import partial

from api.github.graphql.objects import Resolvers, page_of
from api.problems import problem

_FALSE = {
    "Repository": (
        "hasIssuesEnabled hasWikiEnabled hasProjectsEnabled hasDiscussionsEnabled isTemplate "
        "hasVulnerabilityAlertsEnabled deleteBranchOnMerge autoMergeAllowed isMirror"
    ),
    "PullRequest": "isCrossRepository maintainerCanModify isInMergeQueue isMergeQueueEnabled",
    "IssueComment": "isMinimized",
    "PullRequestReview": "includesCreatedEdit",
}
_NULL = {
    "Repository": "parent mergeQueue",
    "PullRequest": "milestone autoMergeRequest potentialMergeCommit",
    "IssueComment": "minimizedReason",
}
_NO_TEXT = {"PullRequest": "viewerMergeHeadlineText viewerMergeBodyText"}
_NO_ITEMS = dict.fromkeys(("PullRequest", "IssueComment", "PullRequestReview"), "reactionGroups")
_EMPTY_PAGE = {
    "Repository": "issues labels milestones projectsV2",
    "PullRequest": "assignees labels projectCards projectItems closingIssuesReferences",
    "User": "projectsV2",
    "Organization": "projectsV2",
}


def _always(value: object, fields: dict[str, str]) -> Resolvers:
    constant = partial(_constant, value)
    return {f"{kind}.{name}": constant for kind, names in fields.items() for name in names.split()}


def _constant(value: object, *_: object, **_arguments: object) -> object:
    return value


def _no_automatic_merge(*_: object, **_arguments: object) -> None:
    raise problem(
        "invalid-request",
        "gitquorum has no automatic merges. Merge the pull request once it meets its requirements. "
        "Its page names those that it lacks, and so does gh pr merge --admin, which skips none.",
    )


RESOLVERS: Resolvers = {
    **_always(False, _FALSE),
    **_always(None, _NULL),
    **_always("", _NO_TEXT),
    **_always([], _NO_ITEMS),
    **_always(page_of([]), _EMPTY_PAGE),
    "Mutation.enablePullRequestAutoMerge": _no_automatic_merge,
    "Mutation.disablePullRequestAutoMerge": _no_automatic_merge,
}
