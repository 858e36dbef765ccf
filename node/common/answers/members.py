"""The list of nodes, their program versions, and the cluster level."""

from typing import Annotated, Literal, TypedDict

from node.common.answers.common import TIME, Code, Time, example

_NODE = {
    "node_id": "node-1",
    "url": "https://git1.example.org",
    "public_keys": ["11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo="],
    "state": "active",
    "region": "us",
    "zone": "a",
    "weight": 1.0,
    "reachable": True,
    "free_bytes": 412316860416,
    "repositories": 7512,
    "read_replicas": 0,
    "behind_s": 0,
    "incoming": 0,
    "outgoing": 0,
    "problem": "",
    "problem_code": "",
}

_MEMBER = {
    "node_id": "node-1",
    "version": "0.11.0",
    "level": 9,
    "prepared_level": 9,
    "supported_level": 10,
    "obstacle": "",
}


@example(_NODE)
class ListedNode(TypedDict):
    """One member.
    Its self-reported fields are null while it is unreachable or still counting its repositories."""

    node_id: str
    url: str
    public_keys: list[str]
    state: Annotated[
        Literal["joining", "active", "draining", "gone", "removed"],
        "Repositories are placed on active nodes only.",
    ]
    region: str
    zone: str
    weight: float
    reachable: bool
    free_bytes: int | None
    repositories: Annotated[int | None, "The number of repositories that it votes on."]
    read_replicas: Annotated[
        int | None, "The number of repositories that it stores without voting."
    ]
    behind_s: Annotated[
        float | None, "Upper bound on the age of its copies, in seconds; 0 while it keeps up."
    ]
    incoming: Annotated[int, "Repositories that have yet to move to it."]
    outgoing: Annotated[int | None, "Repositories that have yet to leave it."]
    problem: Annotated[str, "Why it cannot take repositories; empty if it can."]
    problem_code: Code


@example(
    {
        "version": 4,
        "replicas": 3,
        "read_replicas": 1,
        "home": "us",
        "nodes": [_NODE],
        "invited": [],
        "under_replicated": 0,
        "settled": True,
    }
)
class ListedNodes(TypedDict):
    """The cluster's members, and the progress of moving repositories between members."""

    version: Annotated[
        int, "The number of changes to the list. While it is 0, the members setting applies."
    ]
    replicas: int | Literal["all"]
    read_replicas: Annotated[int, "Copies of a repository in each region other than its home."]
    home: Annotated[str, "The default home region of repositories."]
    nodes: list[ListedNode]
    invited: Annotated[list[str], "Names with an unused invitation."]
    under_replicated: Annotated[int, "Repositories with too few copies."]
    settled: Annotated[bool, "Whether no reachable node has anything left to move."]


@example({"node_id": "node-4", "invitation": "gqi_lKZub2RlLTS4aHR0cHM6", "expires_at": TIME})
class NodeInvitation(TypedDict):
    """A secret that lets one machine join. It is shown only once."""

    node_id: str
    invitation: str
    expires_at: Time


@example({"sealed": "c2VhbGVk"})
class NodeWelcome(TypedDict):
    """The cluster's settings and shared keys for a new node.
    They are signed, and encrypted with that node's public key."""

    sealed: str


@example(_MEMBER)
class UpgradeMember(TypedDict):
    """One member. Its version and levels are null if it did not answer."""

    node_id: str
    version: str | None
    level: Annotated[int | None, "The level that it works at."]
    prepared_level: Annotated[
        int | None, "Only programs that support this level can open its data."
    ]
    supported_level: Annotated[int | None, "The highest level that its program supports."]
    obstacle: Annotated[str, "Why this member prevents finalizing; empty if it does not."]


@example({"state": "ready", "level": 9, "supported_level": 10, "members": [_MEMBER]})
class UpgradeStatus(TypedDict):
    """The cluster level, and whether it can be raised."""

    state: Annotated[
        Literal["blocked", "ready", "finalizing", "finalized"],
        (
            "blocked: a member has an obstacle. ready: the level can be raised. finalizing: "
            "the nodes are raising it, and finish by themselves once all of them are running. "
            "finalized: the cluster is at the supported level."
        ),
    ]
    level: Annotated[int, "The level that the answering node works at."]
    supported_level: Annotated[int, "The highest level that the answering node supports."]
    members: list[UpgradeMember]
