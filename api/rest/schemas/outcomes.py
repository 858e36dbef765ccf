"""Schemas for the outcome of a change."""

from datetime import datetime
from typing import Literal

from pydantic import BaseModel, ConfigDict, Field

from api.rest.schemas.common import TXN, example, notes_field

_PARENT = "9f3c2a1b7d4e5f60718293a4b5c6d7e8f9012345"

FILES_EXAMPLE = {
    "branch": "main",
    "expected_head": _PARENT,
    "message": "Release 1.1",
    "files": [{"path": "VERSION", "content": "1.1\n"}, {"path": "VERSION.old", "content": None}],
}


class CommittedChange(BaseModel):
    """A change that is stored on a quorum of nodes."""

    model_config = ConfigDict(extra="forbid")
    repo_id: str
    replicated: bool = Field(description="Whether more than one node stores it. False only in a single-node cluster.")
    peers_confirmed: int = Field(description="How many nodes are known to store it durably, besides the receiving node.")
    quorum: int = Field(description="The number of yes votes that it needed, including the node's own.")
    version: int
    transaction_id: str
    committed_on: list[str] = Field(description="The nodes known to hold it durably when this was answered.")


COMMITTED = {
    "repo_id": "alice/project",
    "replicated": True,
    "peers_confirmed": 2,
    "quorum": 2,
    "version": 1,
    "transaction_id": TXN,
    "committed_on": ["node-1", "node-2", "node-3"],
}


class Parent(BaseModel):
    """The parent of a fork, and a summary of the data that the fork inherited."""

    model_config = example(
        {"repo_id": "acme/web", "version": 42, "branches": 3, "tags": 9, "large_files": 1, "copied_bytes": 0}
    )
    repo_id: str
    version: int
    branches: int
    tags: int
    large_files: int
    copied_bytes: int = Field(
        description="The size of the packs that were copied instead of linked, on the nodes that answered."
    )


class Created(CommittedChange):
    """A repository was created."""

    model_config = example({**COMMITTED, "created": True})
    created: Literal[True] = True
    parent: Parent | None = Field(
        default=None, exclude_if=lambda parent: parent is None, description="Present only for a fork."
    )


class Edited(CommittedChange):
    """The default branch was changed."""

    model_config = example({**COMMITTED, "head": "refs/heads/develop", "version": 8})
    head: str


class Marked(CommittedChange):
    """A sweep has begun."""

    model_config = example({**COMMITTED, "keeps_from": 31, "version": 43})
    keeps_from: int = Field(description="Objects that were reachable at this version or later are kept.")


class Deleted(CommittedChange):
    """A repository was deleted."""

    model_config = example({**COMMITTED, "deleted": True, "version": 7})
    deleted: Literal[True] = True
    expires_at: datetime | None = Field(
        default=None, exclude_if=lambda time: time is None, description="Present only if it is in the trash."
    )
    notes: list[str] = notes_field()


class Unsettled(BaseModel):
    """The outcome is not known yet: the change is being settled, and may or may not be committed."""

    model_config = example(
        {
            "repo_id": "alice/project",
            "outcome": "unknown",
            "transaction_id": TXN,
            "detail": "quorum not reached (1/2): node-2 no answer",
            "votes": [{"node_id": "node-2", "vote": "no answer", "reason": ""}],
        }
    )
    repo_id: str
    outcome: Literal["unknown"] = "unknown"
    transaction_id: str
    detail: str
    votes: list["NodeVote"]


TIMED_VOTE = {
    "node_id": "node-2",
    "vote": "yes",
    "reason": "",
    "after_ms": 2.1,
    "held_ms": 1.4,
    "disk_ms": 1.1,
    "after_decision": False,
}


class NodeVote(BaseModel):
    """One voter's part in a transaction."""

    model_config = example({"node_id": "node-2", "vote": "no", "reason": "disk full"})
    node_id: str
    vote: str = Field(description="yes, no, no answer, lagging …")
    reason: str


class TimedVote(NodeVote):
    """One voter's part in a transaction, with the time that each step took. A time is null if it is not known."""

    model_config = example(TIMED_VOTE)
    after_ms: float | None = Field(description="The time from the first request to the voter until its answer.")
    held_ms: float | None = Field(
        description="The part of after_ms that was spent on the voter. The rest was spent in transit."
    )
    disk_ms: float | None = Field(description="How much of held_ms it waited for its journal.")
    after_decision: bool = Field(description="Whether its answer arrived after the change was decided or abandoned.")


class FilesCommitted(CommittedChange):
    """The branch has a new commit."""

    model_config = example(
        {
            **COMMITTED,
            "ref": "refs/heads/main",
            "commit": "c41d8e0a5b6f72839a0b1c2d3e4f5061728394a5",
            "tree": "7be20c9d1f3a4b5c6d7e8f90a1b2c3d4e5f60718",
            "parent": _PARENT,
        }
    )
    ref: str
    commit: str
    tree: str
    parent: str | None
    outcome: Literal["committed", "outpost"] = Field(
        default="committed", description="outpost means that only an outpost has the commit so far. The version is its own."
    )
    outpost: str | None = Field(default=None, exclude_if=lambda region: region is None, description="The outpost's region.")
