"""Reads the systemd timer with which releases 0.6.0 to 0.9.0 made nightly backups.

The timer keeps running ``backup make``, but the cluster does not learn its results. ``doctor``
reports it, and ``schedule-backup`` replaces it with a schedule that has the same settings.
"""

import re
from pathlib import Path
from typing import NamedTuple

TIMER_UNIT = "gitquorum-backup"
TIMER_RECORD = "backup-schedule.json"
"""The file in a node's folder that has the timer's results. Nodes of 0.9.0 still report it."""
CGROUPS = Path("/proc/self/cgroup")


class Timer(NamedTuple):
    """A field is empty if the units lack it, or an operator has changed its form."""

    folder: str
    keep: int | None
    at: str
    """The time of day, as ``HH:MM`` by this machine's clock."""


def installed_timer(units: Path) -> Timer | None:
    timer = units / f"{TIMER_UNIT}.timer"
    if not timer.exists():
        return None
    service = units / f"{TIMER_UNIT}.service"
    keep = _find(service, r"ExecStart=.* backup make \S+ --keep (\d+) --with-keys")
    return Timer(
        folder=_find(service, r"ExecStart=.* backup make (/\S+).*"),
        keep=int(keep) if keep else None,
        at=_find(timer, r"OnCalendar=\*-\*-\* ((?:[01]\d|2[0-3]):[0-5]\d)"),
    )


def is_run_by_timer() -> bool:
    """The unit passes no option that says so, but systemd names a process's cgroup after it."""
    try:
        groups = CGROUPS.read_text().splitlines()
    except OSError:
        return False
    return any(group.endswith(f"/{TIMER_UNIT}.service") for group in groups)


def _find(unit: Path, line: str) -> str:
    try:
        found = re.search(f"^{line}$", unit.read_text(errors="replace"), re.MULTILINE)
    except OSError:
        return ""
    return found[1] if found else ""
