"""The status of outpost reconciliation, as reported in a node's heartbeats."""

from dataclasses import dataclass

from node.protocol.model.ids import RepoId
from node.protocol.model.reasons import Reason, received
from node.protocol.unset import UNSET, Unset

REPORTS_MAX = 64
PROBLEM_LENGTH_MAX = 200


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
    """When the consecutive failures began. Older nodes drop this field and the next, which are only informational (U2)."""
    pack_bytes_needed: int = 0
    """A suggested value for ``pack_bytes_max``. It is set if the new objects of one ref exceed the current limit."""
    code: str | Unset = UNSET
    """The code of ``problem``, or "" if it has none. Older nodes drop it, and send none."""

    @property
    def reason(self) -> Reason | None:
        return received(self.code, self.problem) if self.problem else None
