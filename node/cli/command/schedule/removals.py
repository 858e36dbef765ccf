"""What a new backup schedule takes from the one that it replaces."""

from collections.abc import Iterator, Mapping, Sequence
from itertools import groupby

from node.cli.command.schedule.options import utc_time, what_is_kept, when
from node.cli.command.schedule.reach import reach, reach_h
from node.common.text.wording import counted
from node.records.catalog.backup_schedules import Plan


def dropped_settings(old: Plan, new: Plan) -> Iterator[str]:
    yield from dropped_retention(old.keep, new.keep)
    if 0 < reach_h(new.keep, new.every_h) < reach_h(old.keep, old.every_h):
        before = reach(old.keep, old.every_h)
        yield f"shorten the reach of the backups from {before} to {reach(new.keep, new.every_h)}"
    if (old.every_h, utc_time(old)) != (new.every_h, utc_time(new)):
        yield f"stop backing up {when(old.every_h, utc_time(old))}"
    if old.verify_days and not 0 < new.verify_days <= old.verify_days:
        yield f"stop verifying the backups every {counted(old.verify_days, 'day')}"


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
