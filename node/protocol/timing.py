"""The protocol's timeouts and delays. They affect only liveness: no safety rule depends on these values."""

from dataclasses import dataclass, replace

from node.protocol.model.change import Change, Request


@dataclass(frozen=True, slots=True)
class Timing:
    """Timeouts and delays, in seconds. Messages and documentation call ``prepare_s`` "the deadline"."""

    prepare_s: float = 2.0
    """The time allowed for a request to reach a quorum, from its submission to its decision."""
    abort_s: float = 0.6
    """How much longer a client waits for its change to be aborted before it is told that the outcome is ``unknown``."""
    hold_s: float = 0.3
    """For how long after accepting a change a voter may delay another node's claim (C7)."""
    turn_s: float = 0.3
    """The extra pause for a rival that has claimed a round but not yet proposed a change (C7). 0 disables taking turns."""
    doubt_jitter_s: float = 0.4
    """Staggers the nodes that settle a doubt, so that they do not preempt each other (R1)."""
    backoff_s: float = 0.03
    """The first pause after a failed claim. It doubles up to ``backoff_max_s``."""
    backoff_max_s: float = 1.0
    resend_s: float = 0.5
    """The interval between identical resends of a message that must not be abandoned."""
    grace_s: float = 0.1
    """After a decision, how long the reply to the client is delayed so that it can list the other live voters' votes."""
    ready_s: float = 0.5
    """How long a handover may delay other requests while the new voters catch up (P3)."""
    updates_in_time: int = 2_500
    """The largest number of ref updates in a change for which these times are not scaled up."""

    def of(self, work: Change | Request | None) -> "Timing":
        """Scale the times to the size of a large change, since every voter reads, checks and stores each update (C1)."""
        factor = work.update_count / self.updates_in_time if work else 0
        return self if factor <= 1 else replace(self, prepare_s=factor * self.prepare_s, resend_s=factor * self.resend_s)
