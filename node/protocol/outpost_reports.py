"""What a node's heartbeats say about the outposts that it reconciles with home."""

from dataclasses import dataclass

from node.protocol.model.ids import RepoId

REPORTS_MAX = 64
PROBLEM_LENGTH_MAX = 200

HOME_UNREACHABLE, VOTERS_UNREACHABLE = "home is not reachable", "none of its voters answers"
"""Problems that other nodes and commands recognize."""


@dataclass(frozen=True, slots=True)
class OutpostReport:
    """The state of one outpost. An outpost with nothing to report has no entry."""

    outpost: RepoId
    unsent: int = 0
    """Refs whose value home does not have."""
    oldest_ms: int = 0
    """When the oldest push that has not reached home was accepted; 0 if there is none."""
    conflicts: int = 0
    problem: str = ""
    """Why the last attempt to reconcile failed."""
    failing_since_ms: int = 0
    """Since when every attempt has failed. An older node drops this field and the next, which are only informational (U2)."""
    pack_bytes_needed: int = 0
    """A value of ``pack_bytes_max`` that should be enough, set if one ref has gained more than the current limit."""
