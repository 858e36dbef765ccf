"""What a node reports to a backup.
Commands can import these types without importing the service."""

from collections.abc import Mapping
from dataclasses import dataclass

from node.protocol.model.ids import NodeId, Position, RepoId
from node.protocol.model.quorum import VoterSet
from node.records.catalog.repositories import State

LISTED = "list"
"""The value of ``SummaryPage.journal`` if the page comes from the list of repositories.
Such a page covers all members."""


@dataclass(frozen=True, slots=True)
class Signers:
    """The nodes that sign a cluster's certificates."""

    cluster: str
    keys: Mapping[NodeId, tuple[str, ...]]
    """Public keys by node, including retired keys and removed nodes."""


@dataclass(frozen=True, slots=True)
class Copy:
    """One node's view of a listed repository."""

    id: RepoId
    name: str
    state: State
    position: Position
    """The position of this node's copy, or version 0 if it has no copy."""
    voters: VoterSet
    """The newest voter set known to this node."""
    unrestored: bool
    """Whether this node may have lost some of this repository's data (P6)."""
    history_missing: bool = False
    """Whether this node has skipped part of the history, and its last attempt to download that part
    has failed (K10)."""


@dataclass(frozen=True, slots=True)
class CopyPage:
    copies: tuple[Copy, ...]
    next: str | None
