"""The fields of features that gitquorum lacks. They read as empty."""

from functools import partial

from api.github.graphql.objects import Resolvers, page_of

_FALSE = {
    "Repository": (
        "hasIssuesEnabled hasWikiEnabled hasProjectsEnabled hasDiscussionsEnabled isTemplate "
        "hasVulnerabilityAlertsEnabled isMirror"
    ),
    "IssueComment": "isMinimized",
    "PullRequestReview": "includesCreatedEdit",
}
_NULL = {
    "Repository": "parent",
    "PullRequest": "milestone potentialMergeCommit",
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


RESOLVERS: Resolvers = {
    **_always(False, _FALSE),
    **_always(None, _NULL),
    **_always("", _NO_TEXT),
    **_always([], _NO_ITEMS),
    **_always(page_of([]), _EMPTY_PAGE),
}
