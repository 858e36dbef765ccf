"""Push mirrors."""

from typing import Annotated, Literal, NotRequired, TypedDict

from node.common.answers.common import TIME, Time, example

_MIRROR = {"name": "github", "url": "https://github.com/acme/{name}.git", "repos": ["acme/*"]}
_CONFLICT = {"id": "5b8e01c7d2a4f9635b8e", "ref": "refs/heads/main", "oid": "9f3c" * 10}
_PROBLEM = {
    "repository": "acme/web",
    "code": "conflict",
    "detail": "somebody else has changed refs/heads/main at the target",
    "conflicts": [_CONFLICT],
}
_MIRROR_SHOWN = {
    **_MIRROR,
    "trashed": [],
    "transferred": [],
    "refs": [],
    "by": "alice",
    "since": TIME,
    "state": "failing",
    "waiting": 1,
    "lag_s": 41.5,
    "problems": [_PROBLEM],
}


@example(_MIRROR)
class MirrorMade(TypedDict):
    """A new push mirror."""

    name: str
    url: str
    repos: list[str]


@example(_CONFLICT)
class MirrorConflictShown(TypedDict):
    """A ref that somebody else has moved at the target."""

    id: Annotated[str, "Names this conflict in a request to overwrite it."]
    ref: str
    oid: Annotated[str | None, "The ref's value at the target, or null if it was deleted there."]


@example(_PROBLEM)
class MirrorProblemShown(TypedDict):
    """Why a mirror, or one of its repositories, is not current."""

    repository: Annotated[str, "Empty if the whole mirror is affected."]
    code: Annotated[str, "The cause, such as conflict or token-refused. More may be added."]
    detail: Annotated[str, "The last error, with its cure. It may quote the target."]
    conflicts: Annotated[list[MirrorConflictShown], "Up to 100 of them."]


@example(_MIRROR_SHOWN)
class MirrorShown(TypedDict):
    """A push mirror and its state."""

    name: str
    url: str
    repos: list[str]
    trashed: Annotated[
        list[str], "Its repositories in the trash. It resumes if they are undeleted."
    ]
    transferred: NotRequired[
        Annotated[list[str], "Its repositories that may have changed owners since it was added."]
    ]
    refs: Annotated[list[str], "The only refs that are sent. Empty for all branches and tags."]
    by: Annotated[str, "The account that added it, or operator."]
    since: Time
    state: Annotated[
        Literal["current", "behind", "failing", "paused", "unknown"],
        "It is current only if a comparison has found the targets equal. It is unknown while that "
        "is running, or too few nodes answer.",
    ]
    waiting: Annotated[int, "The number of repositories that are behind, counted up to about 100."]
    lag_s: Annotated[float, "How long the nodes have known of the oldest change that waits."]
    problems: list[MirrorProblemShown]


@example({"mirrors": [_MIRROR_SHOWN], "next": None})
class MirrorList(TypedDict):
    """A page of push mirrors."""

    mirrors: list[MirrorShown]
    next: Annotated[str | None, "The cursor of the next page, or null on the last one."]
