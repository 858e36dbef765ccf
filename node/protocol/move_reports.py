"""One node's progress in moving its repositories to where the node list says they belong."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from node.protocol.model.ids import NodeId


@dataclass(frozen=True, slots=True)
class Progress:
    """The result of one node's last pass over its journal."""

    version: int = 0
    """The version of the node list that the pass used, or 0 if nothing has been counted."""
    copies: int = 0
    """The number of copies that the cluster may still need, deleted repositories included. At 0 the node may shut down (P8)."""
    voting: int = 0
    """The number of existing repositories that this node votes on, excluding ``gitquorum/access``."""
    outgoing: int = 0
    """The number of copies that will move away from this node."""
    incoming: Mapping[NodeId, int] = field(default_factory=dict)
    """How many copies each node will receive. Only a repository's first live voter counts its move, so reports can be added."""
    under_replicated: int = 0
    """Repositories with too few live voters (counted by the first live voter), plus those that this node must still restore."""
    without_quorum: int = 0
    """The number of repositories that this node votes on, but for which it cannot reach a quorum."""
    read_replicas: int = 0
    """The number of existing repositories that this node stores without voting on them."""
    problem: str = ""
    """Why a move has failed. It is cleared when the move succeeds or is no longer needed."""
