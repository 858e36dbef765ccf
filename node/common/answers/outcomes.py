"""The outcome of a change."""

from typing import Annotated, Literal, NotRequired, TypedDict

from node.common.answers.common import TXN, Default, Notes, Time, example

PARENT = "9f3c2a1b7d4e5f60718293a4b5c6d7e8f9012345"


class CommittedChange(TypedDict):
    """A change that is stored on a quorum of nodes."""

    repo_id: str
    replicated: Annotated[
        bool, "Whether more than one node stores it. False only in a single-node cluster."
    ]
    peers_confirmed: Annotated[
        int, "How many nodes are known to store it durably, besides the receiving node."
    ]
    quorum: Annotated[int, "The number of yes votes that it needed, including the node's own."]
    version: int
    transaction_id: str
    committed_on: Annotated[list[str], "The nodes known to hold it durably when this was answered."]


COMMITTED = {
    "repo_id": "alice/project",
    "replicated": True,
    "peers_confirmed": 2,
    "quorum": 2,
    "version": 1,
    "transaction_id": TXN,
    "committed_on": ["node-1", "node-2", "node-3"],
}


@example(
    {
        "repo_id": "acme/web",
        "version": 42,
        "branches": 3,
        "tags": 9,
        "large_files": 1,
        "copied_bytes": 0,
    }
)
class Parent(TypedDict):
    """The parent of a fork, and a summary of the data that the fork inherited."""

    repo_id: str
    version: int
    branches: int
    tags: int
    large_files: int
    copied_bytes: Annotated[
        int, "The size of the packs that were copied instead of linked, on the nodes that answered."
    ]


@example({**COMMITTED, "created": True})
class Created(CommittedChange):
    """A repository was created."""

    created: Annotated[Literal[True], Default(True)]
    parent: NotRequired[Annotated[Parent | None, Default(None), "Present only for a fork."]]
    notes: NotRequired[Notes]


@example({**COMMITTED, "head": "refs/heads/develop", "version": 8})
class Edited(CommittedChange):
    """The default branch was changed."""

    head: str


@example({**COMMITTED, "keeps_from": 31, "version": 43})
class Marked(CommittedChange):
    """A sweep has begun."""

    keeps_from: Annotated[int, "Objects that were reachable at this version or later are kept."]


@example({**COMMITTED, "deleted": True, "version": 7})
class Deleted(CommittedChange):
    """A repository was deleted."""

    deleted: Annotated[Literal[True], Default(True)]
    expires_at: NotRequired[
        Annotated[Time | None, Default(None), "Present only if it is in the trash."]
    ]
    notes: NotRequired[Notes]


TIMED_VOTE = {
    "node_id": "node-2",
    "vote": "yes",
    "reason": "",
    "after_ms": 2.1,
    "held_ms": 1.4,
    "disk_ms": 1.1,
    "after_decision": False,
}


@example({"node_id": "node-2", "vote": "no", "reason": "disk full"})
class NodeVote(TypedDict):
    """One voter's part in a transaction."""

    node_id: str
    vote: Annotated[str, "yes, no, no answer, lagging …"]
    reason: str


@example(TIMED_VOTE)
class TimedVote(NodeVote):
    """One voter's part in a transaction, with the time that each step took.
    A time is null if it is not known."""

    after_ms: Annotated[
        float | None, "The time from the first request to the voter until its answer."
    ]
    held_ms: Annotated[
        float | None,
        "The part of after_ms that was spent on the voter. The rest was spent in transit.",
    ]
    disk_ms: Annotated[float | None, "How much of held_ms it waited for its journal."]
    after_decision: Annotated[
        bool, "Whether its answer arrived after the change was decided or abandoned."
    ]


@example(
    {
        **COMMITTED,
        "ref": "refs/heads/main",
        "commit": "c41d8e0a5b6f72839a0b1c2d3e4f5061728394a5",
        "tree": "7be20c9d1f3a4b5c6d7e8f90a1b2c3d4e5f60718",
        "parent": PARENT,
    }
)
class FilesCommitted(CommittedChange):
    """The branch has a new commit."""

    ref: str
    commit: str
    tree: str
    parent: str | None
    outcome: NotRequired[
        Annotated[
            Literal["committed", "outpost"],
            Default("committed"),
            "outpost means that only an outpost has the commit so far. The version is its own.",
        ]
    ]
    outpost: NotRequired[Annotated[str | None, Default(None), "The outpost's region."]]


@example(
    {
        "repo_id": "alice/project",
        "outcome": "unknown",
        "transaction_id": TXN,
        "detail": "quorum not reached (1/2): node-2 no answer",
        "votes": [{"node_id": "node-2", "vote": "no answer", "reason": ""}],
    }
)
class Unsettled(TypedDict):
    """The outcome is not known yet: the change is being settled, and may or may not be
    committed."""

    repo_id: str
    outcome: Annotated[Literal["unknown"], Default("unknown")]
    transaction_id: str
    detail: str
    votes: list[NodeVote]
