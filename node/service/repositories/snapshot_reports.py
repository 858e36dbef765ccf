"""What a node reports to a backup. Commands can import these types without importing the service."""

from collections.abc import Mapping
from dataclasses import dataclass

from node.catalog.repositories import State
from node.protocol.model.ids import NodeId, Position, RepoId
from node.protocol.model.quorum import VoterSet

LISTED = "list"
"""The ``SummaryPage.journal`` of a page taken from the list of repositories. In that case, no other member need be asked."""


@dataclass(frozen=True, slots=True)
class Signers:
    """Who signs the certificates of a cluster."""

    cluster: str
    keys: Mapping[NodeId, tuple[str, ...]]
    """Public keys by node, including retired keys and removed nodes."""


@dataclass(frozen=True, slots=True)
class Copy:
    """A listed repository, as one node knows it."""

    id: RepoId
    name: str
    state: State
    position: Position
    """The position of this node's copy, or version 0 if it has no copy."""
    voters: VoterSet
    """The newest voter set that this node knows."""
    unrestored: bool
    """Whether this node may have forgotten what it stored (P6)."""
    history_missing: bool = False
    """Whether this node has skipped part of the history, and its last attempt to download that part has failed (K10)."""


@dataclass(frozen=True, slots=True)
class CopyPage:
    copies: tuple[Copy, ...]
    next: str | None
