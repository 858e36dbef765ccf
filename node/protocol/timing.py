"""The protocol's timeouts and delays.
They affect only liveness: no safety rule depends on these values."""

from dataclasses import dataclass, replace

from node.protocol.model.change import Change, Request


@dataclass(frozen=True, slots=True)
class Timing:
    """Timeouts and delays, in seconds.
    Messages and documentation call ``prepare_s`` "the deadline"."""

    prepare_s: float = 2.0
    """How long a quorum may be silent before a request is given up (C14)."""
    limit_s: float = 60.0
    """How long a request may wait in all, even if a quorum is working."""
    keepalive_s: float = 0.1
    """A node sends keepalives at this interval, once a claim or a proposal has taken this long, or
    twice as long between distant voters (C14)."""
    abort_s: float = 0.6
    """The least extra time allowed for aborting a change."""
    outage_s: float = 0.0
    """How long a majority may be missing before requests stop waiting for it (C8)."""
    hold_s: float = 0.3
    """How long a voter that has just accepted a change may delay another node's claim (C7)."""
    turn_s: float = 0.3
    """How much longer a node waits for a rival that has claimed a round but proposed nothing yet
    (C7). 0 disables the wait."""
    busy_s: float = 1.0
    """After contention with another node, a node forwards its requests to the round's owner for
    this long (C9)."""
    recall_s: float = 0.3
    """Delegated requests are recalled if the round's owner is silent for this long (C11)."""
    wasted_claim_s: float = 10.0
    """After an early claim that served no request, a node makes none for this long (C13)."""
    doubt_jitter_s: float = 0.4
    """The maximum jitter before a node settles a doubt, so that nodes do not preempt each other
    (R1)."""
    backoff_s: float = 0.03
    """The first pause after a failed claim. It doubles up to ``backoff_max_s``."""
    backoff_max_s: float = 1.0
    resend_s: float = 0.5
    """The interval between resends of a message that must be delivered."""
    grace_s: float = 0.1
    """How long the reply to the client is delayed after a decision, to collect the votes of the
    remaining live voters."""
    ready_s: float = 0.5
    """How long a handover may delay other requests while the new voters catch up (P3)."""
    updates_in_time: int = 2_500
    """Timeouts are scaled up for a change that has more ref updates than this."""

    @property
    def doubt_s(self) -> float:
        """How long after its deadline a client waits for the outcome of a change in doubt.
        After that, it receives the outcome ``unknown`` (C5)."""
        return max(self.abort_s, self.outage_s - self.prepare_s)

    def extra_s(self, work: Change | Request | None) -> float:
        """How long a voter may be too busy with a large change to say anything."""
        return self.of(work).prepare_s - self.prepare_s

    def of(self, work: Change | Request | None) -> Timing:
        """Return longer timeouts for a large change, because every voter must read, check and store
        each ref update (C1)."""
        factor = work.update_count / self.updates_in_time if work else 0
        if factor <= 1:
            return self
        return replace(self, prepare_s=factor * self.prepare_s, resend_s=factor * self.resend_s)
