"""What a new backup schedule takes from the one that it replaces."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby

from node.answers.backups import ScheduledBackup
from node.catalog.backup_schedules import Plan
from node.command.schedule.options import what_is_kept, when
from node.command.schedule.reach import reach, reach_h
from node.common.text.wording import counted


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


def deletions(numbers: Sequence[int]) -> Iterator[str]:
    if numbers:
        noun = "number" if len(numbers) == 1 else "numbers"
        yield f"delete {counted(len(numbers), 'backup')} right away: {noun} {_ranges(numbers)}"


def _ranges(numbers: Sequence[int]) -> str:
    """Names every number, as in "1-4, 7"."""
    groups = groupby(enumerate(numbers), lambda each: each[1] - each[0])
    runs = ([number for _, number in group] for _, group in groups)
    return ", ".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs)
