"""A time that a user gives to a command, as in ``--at '2027-01-05 14:00'``."""

import re
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from node.cli.client.errors import CommandError, Exit

HELP = "such as '2027-01-05 14:00'. Add UTC or +01:00 for a zone other than this machine's"

_TIME = re.compile(
    r"(?P<day>\d{4}-\d\d-\d\d)[ T]+(?P<clock>\d?\d:\d\d(?::\d\d(?:\.\d+)?)?)"
    r" *(?P<zone>Z|UTC|GMT|[+-]\d\d(?::?\d\d)?)?",
    re.ASCII | re.IGNORECASE,
)


@dataclass(frozen=True, slots=True)
class GivenTime:
    at: datetime
    """The time, in the zone that was given or assumed."""
    is_zone_assumed: bool

    @property
    def reading(self) -> str:
        """Tells the user how the time was understood."""
        zone = f", assuming this machine's zone, {self.at.tzname()}" if self.is_zone_assumed else ""
        return f"--at means {in_utc(self.at)}{zone}"

    def includes(self, other: datetime) -> bool:
        """Whether ``other`` is not later. Listings show whole seconds, so fractions are ignored."""
        return other.replace(microsecond=0) <= self.at


def given_time(text: str) -> GivenTime:
    """Raises ``CommandError`` (USAGE). A day without a time is refused, because it could mean the
    day's beginning or its end."""
    found = _TIME.fullmatch(text.strip())
    if not found:
        raise CommandError(f"--at needs a day and a time, {HELP}", Exit.USAGE)
    hours, _, rest = found["clock"].partition(":")
    zone = found["zone"] or ""
    offset = "Z" if zone.isalpha() else zone
    try:
        at = datetime.fromisoformat(f"{found['day']}T{hours:0>2}:{rest}{offset}")
        at = at if zone else _in_own_zone(at)
        at.astimezone(UTC)
    except (ValueError, OverflowError) as error:
        raise CommandError(f"--at is not a valid time: {error}", Exit.USAGE) from error
    return GivenTime(at, is_zone_assumed=not zone)


def in_utc(at: datetime) -> str:
    return f"{at.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC"


def _in_own_zone(at: datetime) -> datetime:
    first = at.astimezone()
    second = at.replace(fold=1).astimezone()
    if second - first != timedelta():
        raise CommandError(
            f"the clocks were changed at {at:%Y-%m-%d %H:%M}, so that time is ambiguous; "
            f"add {first:%z} or {second:%z} to it",
            Exit.USAGE,
        )
    return first
