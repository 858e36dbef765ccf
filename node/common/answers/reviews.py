"""The report on how the moves of a branch were reviewed."""

from typing import Annotated, NotRequired, TypedDict

from node.common.answers.common import SHA1, TIME, Page, Time, example

_STATUS = {"context": "ci", "state": "success", "reporter": "acme/web/ci"}
_OWNED = {"owners": ["@ops"], "paths": ["prod/deploy"], "path_count": 1, "approvers": ["carol"]}
_ROW = {
    "finding": "reviewed",
    "at": TIME,
    "until": None,
    "version": 42,
    "old": "1e" * 20,
    "new": SHA1,
    "by": "bob/laptop",
    "request": 7,
    "title": "Add a search box",
    "author": "bob",
    "pushers": ["bob"],
    "approvers": ["carol"],
    "approvals_required": 1,
    "statuses": [_STATUS],
    "detail": "",
    "owners": [_OWNED],
    "asked_by": "bob",
    "tested": SHA1,
    "released_by": None,
}


@example(_STATUS)
class MergedStatus(TypedDict):
    """A status that the head or the candidate had at the merge."""

    context: str
    state: str
    reporter: str


@example(_OWNED)
class MergedPaths(TypedDict):
    """The changed paths that had the same code owners."""

    owners: Annotated[
        list[str],
        "As CODEOWNERS named them. Empty if an unusable line covered the paths, and in the last "
        "of 100 entries, which stands for all further paths.",
    ]
    paths: Annotated[list[str], "The first five."]
    path_count: int
    approvers: Annotated[list[str], "Whose approvals counted for these paths."]


@example(_ROW)
class ReviewRow(TypedDict):
    """One move of the branch, or a range of time. Names are those of that time."""

    finding: Annotated[
        str, "reviewed, unapproved, exempt, pushed, no-rule or unknown. Only reviewed is good."
    ]
    at: Annotated[Time | None, "Null for a range without a beginning."]
    until: Annotated[Time | None, "The end of a range. Null for a move, and if the range goes on."]
    version: Annotated[int | None, "Null for a range, and for a merge from before a restore."]
    old: str | None
    new: str | None
    by: Annotated[str | None, "The credential that merged, pushed, or changed the rules."]
    request: int | None
    title: str | None
    author: str | None
    pushers: list[str]
    approvers: list[str]
    approvals_required: int | None
    statuses: list[MergedStatus]
    detail: str
    owners: NotRequired[Annotated[list[MergedPaths], "Empty unless a rule required code owners."]]
    asked_by: NotRequired[Annotated[str | None, "Who asked for the merge, if it was automatic."]]
    tested: NotRequired[Annotated[str | None, "The commit that had the statuses."]]
    released_by: NotRequired[Annotated[str | None, "Who released a proposal's head for building."]]


@example({"repo_id": "acme/web", "branch": "main", "tip": SHA1, "rows": [_ROW], "next": None})
class ReviewRows(Page):
    """A part of the report. It may be empty although another follows."""

    repo_id: str
    branch: str
    tip: Annotated[str | None, "Null if the branch does not exist now."]
    rows: list[ReviewRow]
