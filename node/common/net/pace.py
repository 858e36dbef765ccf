"""The minimum speed of a download, which is the same for HTTP and SSH.

Progress is what the client's TCP has acknowledged. The buffers above the kernel empty in steps of
up to 256 KiB, between which a slow client would look stalled. Only the node that holds the client's
connection can see that progress, so only that node judges the client.
"""

from node.common.net.tcp import TcpState

BYTES_MIN = 16 * 1024
FORWARDED_S = 3600.0
"""How long a peer that passes a download on to its client may take nothing."""


class Pace:
    """Judges a client while output waits for it. Each byte earns time, up to one period.
    TCP shows progress in steps, so fixed periods would cut off some clients above the minimum."""

    def __init__(self, period_s: float, bytes_min: int = BYTES_MIN) -> None:
        self._period_s = period_s
        self._bytes_min = bytes_min
        self._due_at: float | None = None
        self._position = 0

    @property
    def reason(self) -> str:
        return f"the client read less than {self._bytes_min // 1024} KiB in {self._period_s:g} s"

    def restart(self) -> None:
        """Records that no output waits for the client."""
        self._due_at = None

    def is_missed(self, now: float, connection: TcpState | None, unsent_bytes: int) -> bool:
        """Call it many times in a period. ``unsent_bytes`` counts if the kernel tells nothing."""
        position = (connection and connection.delivered_bytes) or unsent_bytes
        latest_at = now + self._period_s
        if self._due_at is None:
            self._due_at = latest_at
        earned_s = abs(position - self._position) * self._period_s / self._bytes_min
        self._due_at = min(self._due_at + earned_s, latest_at)
        self._position = position
        return now >= self._due_at
