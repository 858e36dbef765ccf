"""One node's progress in moving its repositories to their assigned nodes."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from node.protocol.model.ids import NodeId


@dataclass(frozen=True, slots=True)
class Progress:
    """The result of one node's last pass over its journal."""

    version: int = 0
    """The version of the node list that these counts are based on, or 0 if nothing has been counted yet."""
    copies: int = 0
    """How many copies on this node are still needed. Deleted repositories count too. At 0, the node may shut down (P8)."""
    voting: int = 0
    """The number of existing repositories that this node votes on, excluding ``gitquorum/access``."""
    outgoing: int = 0
    """The number of copies that will move away from this node."""
    incoming: Mapping[NodeId, int] = field(default_factory=dict)
    """How many copies each node will receive. Only a repository's first live voter counts a move, so reports can be added."""
    under_replicated: int = 0
    """How many repositories await a restore here or have too few live voters. Only the first live voter counts the latter."""
    without_quorum: int = 0
    """The number of repositories for which this node is a voter and cannot reach a quorum."""
    read_replicas: int = 0
    """The number of existing repositories that this node stores without voting on them."""
    problem: str = ""
    """Why a move has failed. It is cleared when the move succeeds or is no longer needed."""
