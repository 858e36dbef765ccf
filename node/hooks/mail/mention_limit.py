"""Limits the mails that one person causes by mentioning others. No I/O.

Mentions count by the time of their writing. So none is lost merely because a day's mail is sent at
once, after an outage. Each node counts for itself, in memory.
"""

from cachetools import LRUCache

MAILS_MAX = 100
"""For one writer, in one hour of the clock."""
HOUR_MS = 3_600_000
COUNTS_MAX = 2000


class MentionLimit:
    def __init__(self) -> None:
        self._mails = LRUCache[tuple[str, int], set[int]](COUNTS_MAX)

    def admits(self, writer: str, at_ms: int, mail_id: str) -> bool:
        """Counts a mail once, however often the history is read."""
        mails = self._mails.setdefault((writer, at_ms // HOUR_MS), set())
        if len(mails) < MAILS_MAX:
            mails.add(hash(mail_id))
        return hash(mail_id) in mails
