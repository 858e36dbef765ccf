"""What a node reports about repositories that have lost a majority of their voters, and about their
recovery."""

from dataclasses import dataclass
from typing import Literal

from node.common.ports.errors import NodeError
from node.protocol.model.ids import NodeId, RepoId
from node.records.catalog.repositories import State


class RecoveryRefused(NodeError):
    """The recovery is unnecessary, or cannot start from this node. The message says what to do."""


@dataclass(frozen=True, slots=True)
class StoredCopy:
    """The copy of a repository on one node that answered."""

    node: NodeId
    version: int
    digest: str
    applied: int
    set_aside: str
    """Why this copy cannot be used. It is empty if the copy is usable."""


@dataclass(frozen=True, slots=True)
class Stored:
    """A repository's voters and copies, as reported by the nodes that answered.
    The repository may be in any state."""

    id: RepoId
    name: str
    """The repository's current or last name. An outpost has the name of its home."""
    state: State
    reference: str
    """The name to use for the repository in messages."""
    voters: tuple[NodeId, ...]
    answering: tuple[NodeId, ...]
    """The voters that count towards the repository's majority."""
    unrestored: tuple[NodeId, ...]
    """The voters that are running, but have lost their data and have not yet restored this
    repository (P6)."""
    has_majority: bool
    copies: tuple[StoredCopy, ...]
    """The repository's copies, newest first, including the copies on read replicas and on replaced
    voters."""
    source: NodeId | None
    """The node that should run the recovery, or ``None`` if any node can."""
    version: int
    """The version that a recovery would keep, or 0 if no usable copy is reachable."""
    home_id: RepoId | None = None
    """The ID of the home repository. Like ``region``, it is set only for an outpost."""
    region: str = ""
    rolled_back: NodeId | None = None
    """A rolled-back voter that has the newest copy, if no usable copy is as new.
    This voter should rejoin first."""
    commands: tuple[str, ...] = ()
    """The recovery commands to run, in order, if there is no majority.
    Data stored only on unreachable nodes is discarded."""


@dataclass(frozen=True, slots=True)
class StoredPage:
    """One page of repositories. It may be empty even if more pages follow."""

    repositories: tuple[Stored, ...]
    next: str | None


@dataclass(frozen=True, slots=True)
class RecoveryReport:
    """What a recovery keeps and discards, and its progress."""

    state: Literal["planned", "copying", "done"]
    old_id: RepoId
    new_id: RepoId | None
    """The new ID, or ``None`` if the repository does not continue under a new ID."""
    version: int
    refs: int
    lost_voters: tuple[NodeId, ...]
    refs_in_doubt: tuple[str, ...]
    missing_files: int
    old_state: State
    reference: str
    kept_in: str
    """The name of the repository that holds the recovered refs. It is empty if nothing is kept."""
    old_copies: tuple[NodeId, ...]
    """The reachable nodes that still have files of the old repository on disk."""
    unusable_copies: tuple[NodeId, ...]
    """The nodes whose copy is newer, but is set aside and cannot be used."""
