"""Outposts and their conflicts."""

from typing import Annotated, Literal, TypedDict

from node.common.answers.common import SHA1, Code, example

_OUTPOST = {
    "repo_id": "alice/project",
    "region": "eu",
    "id": "alice/project-eu-3f9a2c1b",
    "writes": "cut-off",
    "policy": "keep-both",
    "state": "active",
    "reachable": True,
    "in_use": False,
    "unsent_refs": 2,
    "unsent_seconds": 41.5,
    "conflicts": 0,
    "problem": "home is not reachable",
    "code": "home-unreachable",
    "problem_seconds": 30.2,
}
_CONFLICT = {
    "name": f"refs/conflicts/eu/heads/main/{SHA1[:10]}",
    "oid": SHA1,
    "region": "eu",
    "ref": "refs/heads/main",
}


@example(_OUTPOST)
class OutpostInfo(TypedDict):
    """An outpost, as the answering node sees it."""

    repo_id: Annotated[str, "The name of its repository."]
    region: str
    id: Annotated[str, "Its own id, as in logs and the data directory."]
    writes: Literal["cut-off", "always"]
    policy: Literal["keep-both", "last-writer-wins", "manual"]
    state: Literal["starting", "active", "removing"]
    reachable: Annotated[
        bool, "Whether one of its voters answers. If not, the counts are unknown and shown as 0."
    ]
    in_use: Annotated[bool, "Whether the answering node sends its clients there now."]
    unsent_refs: Annotated[int, "The number of refs with pushes that have not reached home yet."]
    unsent_seconds: Annotated[float, "The age of the oldest of those pushes."]
    conflicts: Annotated[int, "The number of its conflict refs."]
    problem: Annotated[str, "Why the last attempt to reconcile it with home failed, or empty."]
    code: Code
    problem_seconds: Annotated[float, "For how long every attempt has failed."]


@example({"outposts": [_OUTPOST], "next": "YWxpY2UvcHJvamVjdA"})
class OutpostPage(TypedDict):
    """A list of outposts, sorted by region or by id."""

    outposts: list[OutpostInfo]
    next: str | None


@example({**_CONFLICT, "held": False, "ref_exists": True})
class Conflict(TypedDict):
    """A ref value that lost a conflict, or that the home region refused.
    Deleting its conflict ref resolves the conflict."""

    name: str
    oid: str
    region: Annotated[str, "The outpost's region."]
    ref: Annotated[
        str | None, "The original ref. Null if it did not fit into the conflict ref's name."
    ]
    held: Annotated[
        bool, "Whether the outpost's policy is manual, so that it must be merged at home."
    ]
    ref_exists: Annotated[
        bool, "Whether that ref exists. If not, there is nothing to merge the value with."
    ]


@example(
    {"conflicts": [{**_CONFLICT, "held": False, "ref_exists": True}], "next": "cmVmcy9jb25mbGljdHM"}
)
class ConflictPage(TypedDict):
    """Conflict refs, by name."""

    conflicts: list[Conflict]
    next: str | None
