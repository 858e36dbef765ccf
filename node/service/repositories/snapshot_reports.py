"""What a node reports to a backup. Commands import these types without the service."""

from collections.abc import Mapping
from dataclasses import dataclass

from node.catalog.repositories import State
from node.protocol.model.ids import NodeId, Position, RepoId
from node.protocol.model.quorum import VoterSet

LISTED = "list"
"""The ``SummaryPage.journal`` of a page that comes from the list of repositories, and so needs no other member's page."""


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
    """Its position, which is version 0 if this node has no copy."""
    voters: VoterSet
    """The newest voter set that this node knows."""
    unrestored: bool
    """Whether this node may have forgotten what it stored (P6)."""
    history_missing: bool = False
    """Whether this node has skipped a part of the history, and its last attempt to download that has failed (K10)."""


@dataclass(frozen=True, slots=True)
class CopyPage:
    copies: tuple[Copy, ...]
    next: str | None
