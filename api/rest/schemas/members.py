"""The list of nodes, their program versions, and the cluster level."""

from datetime import datetime
from typing import Literal

from pydantic import BaseModel, Field

from api.rest.schemas.common import TIME, example
from node.catalog.nodes import NodeRecordState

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
}

_MEMBER = {"node_id": "node-1", "version": "0.6.0", "level": 4, "prepared_level": 4, "supported_level": 5, "obstacle": ""}


class ListedNode(BaseModel):
    """One member. Its self-reported fields are null while it is unreachable or still counting its repositories."""

    model_config = example(_NODE)
    node_id: str
    url: str
    public_keys: list[str]
    state: NodeRecordState = Field(description="Repositories are placed on active nodes only.")
    region: str
    zone: str
    weight: float
    reachable: bool
    free_bytes: int | None
    repositories: int | None = Field(description="The number of repositories that it votes on.")
    read_replicas: int | None = Field(description="The number of repositories that it stores without voting.")
    behind_s: float | None = Field(description="Upper bound on the age of its copies, in seconds; 0 while it keeps up.")
    incoming: int = Field(description="Repositories that have yet to move to it.")
    outgoing: int | None = Field(description="Repositories that have yet to leave it.")
    problem: str = Field(description="Why it cannot take repositories; empty if it can.")


class ListedNodes(BaseModel):
    """The cluster's members, and the progress of moving repositories between members."""

    model_config = example(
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
    version: int = Field(description="The number of changes to the list. While it is 0, the members setting applies.")
    replicas: int | Literal["all"]
    read_replicas: int = Field(description="Copies of a repository in each region other than its home.")
    home: str = Field(description="The default home region of repositories.")
    nodes: list[ListedNode]
    invited: list[str] = Field(description="Names with an unused invitation.")
    under_replicated: int = Field(description="Repositories with too few copies.")
    settled: bool = Field(description="Whether no reachable node has anything left to move.")


class NodeInvitation(BaseModel):
    """A secret that lets one machine join. It is shown only once."""

    model_config = example({"node_id": "node-4", "invitation": "gqi_lKZub2RlLTS4aHR0cHM6", "expires_at": TIME})
    node_id: str
    invitation: str
    expires_at: datetime


class NodeWelcome(BaseModel):
    """The cluster's settings and shared keys for a new node. They are signed, and encrypted with that node's public key."""

    model_config = example({"sealed": "c2VhbGVk"})
    sealed: str


class UpgradeMember(BaseModel):
    """One member. Its version and levels are null if it did not answer."""

    model_config = example(_MEMBER)
    node_id: str
    version: str | None
    level: int | None = Field(description="The level that it works at.")
    prepared_level: int | None = Field(description="Only programs that support this level can open its data.")
    supported_level: int | None = Field(description="The highest level that its program supports.")
    obstacle: str = Field(description="Why this member prevents finalizing; empty if it does not.")


class UpgradeStatus(BaseModel):
    """The cluster level, and whether it can be raised."""

    model_config = example({"state": "ready", "level": 4, "supported_level": 5, "members": [_MEMBER]})
    state: Literal["blocked", "ready", "finalizing", "finalized"] = Field(
        description="blocked: a member has an obstacle. ready: the level can be raised. finalizing: the nodes are raising it, "
        "and finish by themselves once all of them are running. finalized: the cluster is at the supported level."
    )
    level: int = Field(description="The level that the answering node works at.")
    supported_level: int = Field(description="The highest level that the answering node supports.")
    members: list[UpgradeMember]
