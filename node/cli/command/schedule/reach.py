"""How far back a schedule's backups reach.

``--keep`` counts backups, and ``--keep-hourly`` the hours that have one, so the reach of both
shrinks with the interval. That of ``--keep-daily`` and ``--keep-monthly`` does not.
"""

from collections.abc import Container, Mapping
from math import ceil

from node.common.text.wording import counted
from node.records.catalog.backup_schedules import Plan

DAY_H = 24
MONTH_H = 30 * DAY_H


def reach_h(keep: Mapping[str, int], every_h: int) -> int:
    """Returns 0 if all backups are kept."""
    periods_h = {"daily": DAY_H, "monthly": MONTH_H}
    return max((count * periods_h.get(kind, every_h) for kind, count in keep.items()), default=0)


def reach(keep: Mapping[str, int], every_h: int) -> str:
    hours = reach_h(keep, every_h)
    if hours == keep.get("monthly", 0) * MONTH_H:
        return counted(hours // MONTH_H, "month")
    if hours % DAY_H:
        return counted(hours, "hour")
    return counted(hours // DAY_H, "day")


def with_same_reach(old: Plan, every_h: int, given: Container[str]) -> dict[str, int]:
    """Returns the counts that reach as far back at the new interval as the old ones did.
    The kinds that the operator has ``given`` are not made up for."""
    keep = dict(old.keep)
    if every_h >= old.every_h:
        return keep
    for kind in ("last", "hourly"):
        count = 0 if kind in given else keep.get(kind, 0)
        if not count:
            continue
        if old.every_h == DAY_H:
            keep["daily"] = max(keep.get("daily", 0), count)
        elif count * old.every_h > (keep.get("daily", 0) - 1) * DAY_H:
            keep[kind] = ceil(count * old.every_h / every_h)
    return keep
