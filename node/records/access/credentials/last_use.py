"""What is known about the last use of a token or key, and how the nodes' reports combine into it.

Each node records only the requests that it accepts, and its record may have gaps. The result is
therefore a range of days, and never the claim that a credential was not used at all.
"""

from collections.abc import Callable, Iterable, Sequence
from datetime import date, timedelta
from typing import NamedTuple

from node.protocol.queries import UseReport
from node.records.access.credentials.ssh_keys import Key
from node.records.access.credentials.tokens import Token
from node.records.access.rules import Credential

KEPT_DAYS = 90
"""A node forgets a revoked credential this long after its last use. An import may bring such a
credential back, so the absence of a record proves nothing about earlier days."""


class LastUse(NamedTuple):
    """The bounds of the day of a credential's last use.
    If both are equal, that day is known exactly."""

    day: date | None = None
    """The last day with a recorded use."""
    unused_after: date | None = None
    """The credential was certainly not used on any later day.
    It is ``None`` if a node's record is unavailable."""

    def describe(self, written: Callable[[date], str] = date.isoformat) -> str:
        """Returns the words that follow "last used"."""
        if self.day is None:
            return f"not since {written(self.unused_after)}" if self.unused_after else "unknown"
        if self.unused_after is None:
            return f"{written(self.day)} or later"
        if self.unused_after > self.day:
            return f"between {written(self.day)} and {written(self.unused_after)}"
        return written(self.day)


def identity_of(credential: Token | Key) -> str:
    """Returns the key under which uses are recorded.
    It survives a rename, and differs for a new token with an old name."""
    return credential.sha256 if isinstance(credential, Token) else credential.fingerprint


def credential_of(identity: str) -> Credential:
    return Credential(key=identity) if identity.startswith("SHA256:") else Credential(identity)


def dated(ends: date, identity: str = "") -> str:
    """Returns a second key for the uses of a credential that expires.
    Such keys sort by their day, and after all identities."""
    return f"~{ends} {identity}"


def identity_in(dated_key: str) -> str:
    return dated_key.partition(" ")[2]


def combined(
    credentials: Iterable[str], reports: Sequence[UseReport | None], today: int
) -> dict[str, LastUse]:
    """Combines the reports of all nodes. ``None`` stands for a node that has not answered."""
    bounds = [report.complete_after if report else None for report in reports]
    complete_after = None if None in bounds else min(today, max(bound or 0 for bound in bounds))
    recorded = [dict(report.days) for report in reports if report]

    def last_use(credential: str) -> LastUse:
        days = [each[credential] for each in recorded if credential in each]
        day = max((each for each in days if each <= today), default=None)
        if day == today:
            return LastUse(_date(day), _date(day))
        # A wrong clock has recorded a day in the future.
        if complete_after is None or any(each > today for each in days):
            return LastUse(_date(day))
        return LastUse(
            _date(day), _date(max(complete_after, today - KEPT_DAYS if day is None else day))
        )

    return {credential: last_use(credential) for credential in credentials}


def _date(day: int | None) -> date | None:
    return None if day is None else date(1970, 1, 1) + timedelta(days=day)
