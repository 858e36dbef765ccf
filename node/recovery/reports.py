"""What a node reports about repositories that have lost a majority of their voters, and about their recovery."""

from dataclasses import dataclass
from typing import Literal

from node.catalog.repositories import State
from node.ports.errors import NodeError
from node.protocol.model.ids import NodeId, RepoId


class RecoveryRefused(NodeError):
    """The recovery is unnecessary, or cannot start from this node. The message says what to do."""


@dataclass(frozen=True, slots=True)
class StoredCopy:
    """What one answering node has of a repository."""

    node: NodeId
    version: int
    digest: str
    applied: int
    set_aside: str
    """Why this copy cannot be used, or empty."""


@dataclass(frozen=True, slots=True)
class Stored:
    """A repository in any state, as the nodes that answer know it."""

    id: RepoId
    name: str
    """Its present or last name. An outpost has its home's."""
    state: State
    reference: str
    """How messages name it."""
    voters: tuple[NodeId, ...]
    answering: tuple[NodeId, ...]
    """The voters that count towards its majority."""
    unrestored: tuple[NodeId, ...]
    """The voters that run, but have lost their data and have not restored this repository (P6)."""
    has_majority: bool
    copies: tuple[StoredCopy, ...]
    """Its copies, newest first, including those of read replicas and replaced voters."""
    source: NodeId | None
    """The node that should run the recovery, or ``None`` if any node can."""
    version: int
    """The version that a recovery would keep, or 0 if no usable copy is reachable."""
    home_id: RepoId | None = None
    """The ID of its home. Like ``region``, it is set only for an outpost."""
    region: str = ""
    commands: tuple[str, ...] = ()
    """The commands that recover it, in order, if it has no majority. They give up whatever only the silent nodes have."""


@dataclass(frozen=True, slots=True)
class StoredPage:
    """One page of repositories. It may be empty although more follow."""

    repositories: tuple[Stored, ...]
    next: str | None


@dataclass(frozen=True, slots=True)
class RecoveryReport:
    """What a recovery keeps and gives up, and how far it has got."""

    state: Literal["planned", "copying", "done"]
    old_id: RepoId
    new_id: RepoId | None
    """The new ID, or ``None`` if no repository continues under one."""
    version: int
    refs: int
    lost_voters: tuple[NodeId, ...]
    refs_in_doubt: tuple[str, ...]
    missing_files: int
    old_state: State
    reference: str
    kept_in: str
    """The name of the repository that has the kept refs, or empty if nothing is kept."""
    old_copies: tuple[NodeId, ...]
    """The answering nodes on whose disks the files of the old ID stay."""
    unusable_copies: tuple[NodeId, ...]
    """The nodes with a newer copy that is set aside."""
