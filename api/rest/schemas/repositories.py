"""Schemas for repositories, their refs and their replicas. The strict ``msgspec`` request bodies are at the end."""

from typing import Literal

import msgspec
from pydantic import BaseModel, Field

from api.rest.schemas.common import DIGEST, SHA1, example
from node.protocol.model.object_format import ObjectFormat


class Listed(BaseModel):
    """A repository in a list."""

    model_config = example({"repo_id": "alice/project", "head": "refs/heads/main", "version": 42, "digest": DIGEST})
    repo_id: str
    head: str
    version: int
    digest: str


class RepositoryPage(BaseModel):
    """The existing repositories that this node knows of, sorted by name."""

    model_config = example({"repositories": [Listed.model_config["json_schema_extra"]["example"]], "next": None})  # type: ignore[index]
    repositories: list[Listed]
    next: str | None = Field(description="Cursor of the next page; the Link header has it too.")


_LIMITS = {"level": 2, "pack_bytes_max": 2 * 1024**3, "lfs_file_bytes_max": 4 * 1024**3}


class PushLimits(BaseModel):
    """This node's limits on a push."""

    model_config = example(_LIMITS)
    level: int = Field(description="The cluster's level. Level 1 accepts only branches, tags and notes.")
    pack_bytes_max: int
    lfs_file_bytes_max: int


class Repository(BaseModel):
    """One repository."""

    model_config = example(
        {
            "repo_id": "alice/project",
            "exists": True,
            "head": "refs/heads/main",
            "version": 42,
            "digest": DIGEST,
            "path": "/var/lib/gitquorum/alice/project.git",
            "size": 123456,
            "large_files": 1,
            "large_files_size": 48000000,
            "about": "The shop",
            "unfinished": "",
            "object_format": "sha1",
            "object_format_fixed": True,
            "limits": _LIMITS,
        }
    )
    repo_id: str
    exists: Literal[True] = True
    head: str
    version: int = Field(description="Number of committed changes.")
    digest: str = Field(description="The chained hash of all changes. Replicas with equal digests are identical.")
    path: str = Field(default="", description="The bare repository on this node's disk. Empty except for cluster admins.")
    size: int = Field(description="Bytes on this node's disk, without large files.")
    large_files: int = Field(description="The number of Git LFS files.")
    large_files_size: int = Field(description="The total size of the Git LFS files, in bytes.")
    about: str = Field(description="Its description, or empty.")
    unfinished: str = Field(default="", description="The restore or import command that has not finished writing it, or empty.")
    object_format: ObjectFormat = Field(description="The hash function that names its objects.")
    object_format_fixed: bool = Field(description="False if the first push is still to decide the object format.")
    limits: PushLimits


class RefState(BaseModel):
    """Where a ref points."""

    model_config = example({"name": "refs/tags/v1", "oid": SHA1, "peeled": SHA1})
    name: str
    oid: str
    peeled: str | None = Field(description="What an annotated tag finally points at.")


class RefPage(BaseModel):
    """Refs in the order of their names."""

    model_config = example(
        {
            "repo_id": "alice/project",
            "version": 42,
            "head": "refs/heads/main",
            "refs": [{"name": "refs/heads/main", "oid": SHA1, "peeled": None}],
            "next": None,
        }
    )
    repo_id: str
    version: int
    head: str
    refs: list[RefState]
    next: str | None = Field(description="Cursor of the next page; the Link header has it too.")


class ReplicaState(BaseModel):
    """One node's copy."""

    model_config = example({"node_id": "node-2", "state": "current", "version": 42, "digest": DIGEST, "applied": 42})
    node_id: str
    state: str = Field(description="current, lagging, divergent, in doubt or offline")
    version: int | None
    digest: str | None
    applied: int | None = Field(description="The latest version known to be applied on that node.")


class Replicas(BaseModel):
    """The state of a repository on every node."""

    model_config = example(
        {
            "repo_id": "alice/project",
            "version": 42,
            "digest": DIGEST,
            "replicas": [{"node_id": "node-1", "state": "current", "version": 42, "digest": DIGEST, "applied": 42}],
        }
    )
    repo_id: str
    version: int
    digest: str
    replicas: list[ReplicaState]


class SweepState(BaseModel):
    """The last sweep of a repository."""

    model_config = example(
        {"repo_id": "alice/project", "marked": 43, "running": False, "packs": 1, "size": 123456, "done_bytes": 0}
    )
    repo_id: str
    marked: int = Field(description="The version at which it began; 0 if there was none.")
    running: bool = Field(description="True until the sweep's pack is committed. Each node then deletes its old files.")
    packs: int
    size: int = Field(description="Bytes of the packs that the repository has now, with their indexes.")
    done_bytes: int = Field(description="While a sweep runs: bytes of the pieces and pushes that were stored since it began.")


class CreateRepository(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    repo_id: str
    head: str | None = None
    parent: str | None = msgspec.field(default=None, name="from")
    home: str | None = None
    object_format: str | None = None


class EditRepository(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    head: str


class SweepRepository(msgspec.Struct, forbid_unknown_fields=True, frozen=True):
    now: bool = False
