"""What a new backup schedule takes from the one that it replaces, and from its destination."""

from collections.abc import Iterator, Mapping
from datetime import datetime

from node.answers.backups import ScheduledBackup
from node.backup import Damaged, Destination, Keep, reading
from node.catalog.backup_schedules import Plan
from node.client.errors import CommandError, Exit
from node.command.schedule.options import what_is_kept, when
from node.command.schedule.reach import reach, reach_h
from node.common.text.wording import counted, some


def dropped_settings(old: ScheduledBackup, new: Plan, new_at: str) -> Iterator[str]:
    """``new_at`` is the time of the new plan, in UTC."""
    yield from dropped_retention(old["keep"], new.keep)
    if 0 < reach_h(new.keep, new.every_h) < reach_h(old["keep"], old["every_hours"]):
        before = reach(old["keep"], old["every_hours"])
        yield f"shorten the reach of the backups from {before} to {reach(new.keep, new.every_h)}"
    if (old["every_hours"], old["at"]) != (new.every_h, new_at):
        yield f"stop backing up {when(old['every_hours'], old['at'])}"
    days = old["verify_every_days"]
    if days and not 0 < new.verify_days <= days:
        yield f"stop verifying the backups every {counted(days, 'day')}"


def dropped_retention(old: Mapping[str, int], new: Mapping[str, int]) -> Iterator[str]:
    """An empty retention keeps all backups."""
    lowered = {kind: count for kind, count in old.items() if new.get(kind, 0) < count}
    if new and (lowered or not old):
        yield f"stop keeping {what_is_kept(lowered)}"


def deleted_backups(
    destination: Destination, keep: Mapping[str, int], now: datetime
) -> Iterator[str]:
    """Names the backups that the first run deletes."""
    if not keep:
        return
    try:
        with reading(destination) as folder:
            total = len(folder.numbers())
            numbers = Keep(**keep).displaced(folder, now)
    except (CommandError, Damaged, OSError) as error:
        is_empty = isinstance(error, CommandError) and error.code is Exit.NOT_FOUND
        if not is_empty:
            yield f"delete any other backups there, which cannot be listed now: {error}"
        return
    if numbers:
        share = f"{len(numbers):,} of {counted(total, 'existing backup')}"
        noun = "number" if len(numbers) == 1 else "numbers"
        yield f"delete {share} right away: {noun} {some(numbers)}"
