"""What a node's heartbeats say about the outposts that it reconciles with home."""

from dataclasses import dataclass

from node.protocol.ids import RepoId

REPORTS_MAX = 64
PROBLEM_LENGTH_MAX = 200


@dataclass(frozen=True, slots=True)
class OutpostReport:
    """An outpost without a report has nothing to tell."""

    outpost: RepoId
    unsent: int = 0
    """Refs whose value home does not have."""
    oldest_ms: int = 0
    """When the oldest push that is not home was taken; 0 if there is none."""
    conflicts: int = 0
    problem: str = ""
    """Why the last attempt to reconcile failed."""
