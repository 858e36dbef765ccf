"""The retry budget: at most a tenth of this node's requests to peers may be retries. A few retries
a second are always allowed.

If every failure causes another request, a retry storm sustains itself. So each retry first takes a
token, or is postponed if there is none. Each first request earns a tenth of a token. The minimum
rate lets a quiet node retry too, although its few requests earn almost nothing. A refused retry
loses nothing: to the protocol it is one more lost message, and a timer triggers the next attempt.
"""

from node.common.ports.system import Clock

RATIO = 0.1
FLOOR_PER_S = 10.0
TOKENS_MAX = 100.0
"""The maximum number of saved tokens, which is the largest burst of retries after a quiet
period."""


class RetryBudget:
    """The budget of one node. ``spent`` and ``refused`` are counters."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._tokens = TOKENS_MAX
        self._filled_at: float | None = None
        self.spent = 0
        self.refused = 0

    def __repr__(self) -> str:
        return (
            f"<RetryBudget {self._tokens:.1f} tokens, {self.spent} spent, {self.refused} refused>"
        )

    def earn(self) -> None:
        """Credits the budget for a request that is not a retry."""
        self._tokens = min(TOKENS_MAX, self._tokens + RATIO)

    def try_spend(self) -> bool:
        """Takes a token if one is available, and returns whether a retry may be made now."""
        now = self._clock.now()
        passed_s = now - (self._filled_at or now)
        self._tokens = min(TOKENS_MAX, self._tokens + passed_s * FLOOR_PER_S)
        self._filled_at = now
        if self._tokens < 1.0:
            self.refused += 1
            return False
        self._tokens -= 1.0
        self.spent += 1
        return True
