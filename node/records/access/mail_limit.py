"""Limits how often an account mutes, unmutes, or turns its mail off and on. No I/O.

Each such change stays in the history of accounts forever, and makes every node judge its waiting
merges again. Each node counts for itself, in memory.
"""

from collections import Counter

from node.records.access.records import Record, RecordRefused, User

CHOICES_MAX = 60
"""For one account, in one hour of the clock."""
HOUR_MS = 3_600_000


def changes_choice(before: Record | None, after: Record | None) -> bool:
    return (
        isinstance(before, User)
        and isinstance(after, User)
        and (before.muted, before.mail_off) != (after.muted, after.mail_off)
    )


class ChoiceLimit:
    def __init__(self) -> None:
        self._hour = 0
        self._counts = Counter[str]()

    def count(self, account: str, now_ms: int) -> None:
        """Raises ``RecordRefused`` beyond the limit. An unsubscribe link is not counted, because it
        can only stop mail, and so cannot be used in a loop."""
        hour = now_ms // HOUR_MS
        if hour != self._hour:
            self._hour = hour
            self._counts.clear()
        if self._counts[account] >= CHOICES_MAX:
            raise RecordRefused(
                f"an account can change which mail it gets {CHOICES_MAX} times an hour: "
                "try again later, or stop mail with the link at the end of a mail"
            )
        self._counts[account] += 1
