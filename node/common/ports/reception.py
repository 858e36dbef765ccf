"""How a receiver of webhooks, or a mail server, has responded."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Reception:
    """A receiver's response to an event."""

    status: int
    """The HTTP status, or 0 if there was no response."""
    summary: str
    """A readable summary.
    It contains no part of the URL, and no part of the response except the status."""
    retry_after_s: float = 0.0
    """The delay before a retry, as requested by the receiver."""

    @property
    def ok(self) -> bool:
        return 200 <= self.status < 300

    @property
    def is_unavailable(self) -> bool:
        """Whether a failure suggests that the receiver would not accept another event either."""
        is_misdirected = 300 <= self.status < 400 or self.status in (401, 404, 405, 410)
        return is_misdirected or self.status in (0, 429, 502, 503, 504) or self.retry_after_s > 0
