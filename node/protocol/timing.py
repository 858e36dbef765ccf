"""How long things may take. For liveness only: no safety rule depends on these values."""

from dataclasses import dataclass, replace

from node.protocol.change import Change, Request


@dataclass(frozen=True, slots=True)
class Timing:
    """In seconds. ``prepare_s`` is "the deadline" in messages and documentation."""

    prepare_s: float = 2.0
    """Quorum deadline of a request, from its submission to its decision."""
    abort_s: float = 0.6
    """How much longer a client waits for the abort of its change before it gets ``unknown``."""
    hold_s: float = 0.3
    """C7: how long after an acceptance another node's claim may be delayed."""
    turn_s: float = 0.3
    """C7: how much longer a node pauses for a rival that has claimed, and has not proposed yet. 0: nodes take no turns."""
    doubt_jitter_s: float = 0.4
    """R1: spreads the nodes that settle a doubt, so that they do not duel."""
    backoff_s: float = 0.03
    """First pause after a lost claim; doubles up to ``backoff_max_s``."""
    backoff_max_s: float = 1.0
    resend_s: float = 0.5
    """Interval between identical resends of what must not be given up."""
    grace_s: float = 0.1
    """After a decision: how long the answer waits for the other live voters, so that it can name them."""
    ready_s: float = 0.5
    """P3: how long a handover holds up other requests while the new voters catch up."""
    updates_in_time: int = 2_500
    """These times are for a change of at most so many ref updates."""

    def of(self, work: Change | Request | None) -> "Timing":
        """C1: a larger change has more time, in proportion. Every voter reads, checks and stores each of its updates."""
        factor = work.update_count / self.updates_in_time if work else 0
        return self if factor <= 1 else replace(self, prepare_s=factor * self.prepare_s, resend_s=factor * self.resend_s)
