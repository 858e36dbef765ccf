"""The settings that say who a node is, and where it keeps its data."""

from pathlib import Path
from typing import Self

from pydantic import (
    BaseModel,
    ConfigDict,
    Field,
    field_validator,
    model_validator,
)

from node.config.section import Section
from node.config.urls import http_url
from node.protocol.model.names import check_node_id


class Member(BaseModel):
    """A configured member of the cluster, this node included."""

    model_config = ConfigDict(frozen=True, extra="forbid")

    id: str = Field(description="Node id, for example node-1.")
    url: str = Field(description="URL at which clients and peers reach its HTTP front end.")
    public_keys: tuple[str, ...] = Field(
        description=(
            "Ed25519 public keys, in base64. "
            "A signature by any of them is accepted as this member's."
        )
    )
    retired_keys: tuple[str, ...] = Field(
        default=(),
        description="Its earlier public keys. They still verify old changes, but not new ones.",
    )

    @field_validator("id")
    @classmethod
    def _id(cls, value: str) -> str:
        return check_node_id(value)

    @field_validator("url")
    @classmethod
    def _url(cls, value: str) -> str:
        return http_url(value)

    @field_validator("public_keys")
    @classmethod
    def _keys(cls, value: tuple[str, ...]) -> tuple[str, ...]:
        if not value:
            raise ValueError("a member needs at least one public key")
        return value

    @model_validator(mode="after")
    def _retired(self) -> Self:
        if set(self.public_keys) & set(self.retired_keys):
            raise ValueError(
                f"a key of {self.id} is both in public_keys and in retired_keys: "
                "remove it from public_keys"
            )
        return self


class NodeSettings(Section, title="Node and cluster"):
    node_id: str = Field(description="Id of this node. It must be one of the members.")
    cluster: str = Field(
        default="gitquorum",
        pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$",
        description="Name of the cluster. It is part of every signature.",
    )
    members: tuple[Member, ...] = Field(
        description=(
            "This node, and the members through which it first finds its cluster. "
            "Add and remove nodes with gitquorum node (docs/run/scaling.md)."
        )
    )
    existing_cluster: bool = Field(
        default=False,
        description=(
            "This node never founds a cluster. With an empty disk, "
            "it waits for the list of nodes from one of members."
        ),
    )
    replicas: int | None = Field(
        default=None,
        ge=1,
        le=64,
        description=(
            "Initial number of copies of each repository. Unset: all nodes. "
            "Change it with gitquorum node replicas."
        ),
    )
    replace_after_s: float = Field(
        default=900.0,
        ge=0,
        description=(
            "After a node has been silent for this long, its copies are re-created elsewhere. 0: "
            "never."
        ),
    )
    data_dir: Path = Field(
        description="Folder for repositories and journal. Only one process may use it."
    )
    private_key: Path = Field(
        description=(
            "File with this node's Ed25519 private key (PEM). Only its owner may have access."
        )
    )
