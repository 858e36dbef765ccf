"""One node's progress in moving its repositories to the placement that the node list implies."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from node.protocol.model.ids import NodeId


@dataclass(frozen=True, slots=True)
class Progress:
    """The result of one node's last pass over its journal."""

    version: int = 0
    """The version of the node list that the pass used, or 0 if nothing has been counted."""
    copies: int = 0
    """Copies that the cluster may still need, including deleted repositories. At 0, the node can be shut down (P8)."""
    voting: int = 0
    """Existing repositories that it votes on, without ``gitquorum/access``."""
    outgoing: int = 0
    """Copies that this node is due to give up."""
    incoming: Mapping[NodeId, int] = field(default_factory=dict)
    """Copies that each node is to receive. Only the first live voter counts a repository, so all nodes' figures add up."""
    under_replicated: int = 0
    """Repositories with too few live voters, counted by the first of them, and those that this node has yet to restore."""
    without_quorum: int = 0
    """Repositories that it votes on, and whose quorum it cannot reach."""
    read_replicas: int = 0
    """Existing repositories that it keeps without a vote."""
    problem: str = ""
    """Why a move has failed. It is cleared when the move succeeds or is no longer needed."""
