"""The cluster level, and the program version of each member."""

from typing import Literal

from pydantic import BaseModel, Field

from api.rest.schemas.common import example

_MEMBER = {"node_id": "node-1", "version": "0.5.0", "level": 3, "prepared_level": 3, "supported_level": 4, "obstacle": ""}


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

    model_config = example({"state": "ready", "level": 3, "supported_level": 4, "members": [_MEMBER]})
    state: Literal["blocked", "ready", "finalizing", "finalized"] = Field(
        description="blocked: a member has an obstacle. ready: the level can be raised. finalizing: the nodes are raising it, "
        "and finish by themselves once all of them are running. finalized: the cluster is at the supported level."
    )
    level: int = Field(description="The level that the answering node works at.")
    supported_level: int = Field(description="The highest level that the answering node supports.")
    members: list[UpgradeMember]
