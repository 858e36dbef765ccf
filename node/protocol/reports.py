"""What a node's heartbeats report about its background work: moving repositories, and reconciling
outposts."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.reasons import Reason, from_code
from node.protocol.unset import UNSET, Unset

REPORTS_MAX = 64
PROBLEM_LENGTH_MAX = 200


@dataclass(frozen=True, slots=True)
class Progress:
    """The result of one node's last pass over its journal."""

    version: int = 0
    """The version of the node list that these counts are based on, or 0 if nothing has been counted
    yet."""
    copies: int = 0
    """How many copies on this node are still needed. Deleted repositories count too.
    At 0, the node may shut down (P8)."""
    voting: int = 0
    """The number of existing repositories that this node votes on, excluding
    ``gitquorum/access``."""
    outgoing: int = 0
    """The number of copies that will move away from this node. It includes the repositories from
    which this node has yet to remove silent voters that no other node replaces."""
    incoming: Mapping[NodeId, int] = field(default_factory=dict)
    """How many copies each node will receive.
    Only a repository's first live voter counts a move, so reports can be added."""
    under_replicated: int = 0
    """How many repositories await a restore here or have too few live voters.
    Only the first live voter counts the latter."""
    without_quorum: int = 0
    """The number of repositories for which this node is a voter and cannot reach a quorum."""
    read_replicas: int = 0
    """The number of existing repositories that this node stores without voting on them."""
    problem: str = ""
    """Why a move has failed. It is cleared when the move succeeds or is no longer needed."""


@dataclass(frozen=True, slots=True)
class OutpostReport:
    """The state of one outpost. An outpost with nothing to report has no entry."""

    outpost: RepoId
    unsent: int = 0
    """The number of refs whose current value has not reached home."""
    oldest_ms: int = 0
    """When the outpost accepted its oldest unsent push, or 0 if all pushes have reached home."""
    conflicts: int = 0
    problem: str = ""
    """Why the last attempt to reconcile failed."""
    failing_since_ms: int = 0
    """When the consecutive failures began."""
    code: str | Unset = UNSET
    """The code of ``problem``, or "" if it has none."""

    @property
    def reason(self) -> Reason | None:
        return from_code(self.code) if self.problem else None
