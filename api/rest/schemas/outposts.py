"""Outposts and their conflicts."""

from typing import Literal

from pydantic import BaseModel, Field

from api.rest.schemas.common import CODE, SHA1, example
from node.catalog.repositories import Writes
from node.protocol.model.outpost_refs import Policy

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
    "pack_bytes_needed": 0,
}
_CONFLICT = {"name": f"refs/conflicts/eu/heads/main/{SHA1[:10]}", "oid": SHA1, "region": "eu", "ref": "refs/heads/main"}


class OutpostInfo(BaseModel):
    """An outpost, as the answering node sees it."""

    model_config = example(_OUTPOST)
    repo_id: str = Field(description="The name of its repository.")
    region: str
    id: str = Field(description="Its own id, as in logs and the data directory.")
    writes: Writes
    policy: Policy
    state: Literal["starting", "active", "removing"]
    reachable: bool = Field(description="Whether one of its voters answers. If not, the counts are unknown and shown as 0.")
    in_use: bool = Field(description="Whether the answering node sends its clients there now.")
    unsent_refs: int = Field(description="The number of refs with pushes that have not reached home yet.")
    unsent_seconds: float = Field(description="The age of the oldest of those pushes.")
    conflicts: int = Field(description="The number of its conflict refs.")
    problem: str = Field(description="Why the last attempt to reconcile it with home failed, or empty.")
    code: str = Field(default="", description=CODE)
    problem_seconds: float = Field(description="For how long every attempt has failed.")
    pack_bytes_needed: int = Field(description="The pack_bytes_max needed for a ref that is too large to send, or else 0.")


class OutpostPage(BaseModel):
    """A list of outposts, sorted by region or by id."""

    model_config = example({"outposts": [_OUTPOST], "next": "YWxpY2UvcHJvamVjdA"})
    outposts: list[OutpostInfo]
    next: str | None


class Conflict(BaseModel):
    """A ref value that lost a conflict, or that the home region refused. Deleting its conflict ref resolves the conflict."""

    model_config = example({**_CONFLICT, "held": False, "ref_exists": True})
    name: str
    oid: str
    region: str = Field(description="The outpost's region.")
    ref: str | None = Field(description="The original ref. Null if it did not fit into the conflict ref's name.")
    held: bool = Field(description="Whether the outpost's policy is manual, so that it must be merged at home.")
    ref_exists: bool = Field(description="Whether that ref exists. If not, there is nothing to merge the value with.")


class ConflictPage(BaseModel):
    """Conflict refs, by name."""

    model_config = example({"conflicts": [{**_CONFLICT, "held": False, "ref_exists": True}], "next": "cmVmcy9jb25mbGljdHM"})
    conflicts: list[Conflict]
    next: str | None
