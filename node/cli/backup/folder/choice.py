"""Chooses a backup by its time."""

from datetime import datetime

from node.cli.backup.folder.backup_set import BackupSet, Damaged
from node.cli.client.errors import CommandError, Exit
from node.cli.client.progress import Reporter
from node.cli.client.times import GivenTime, in_utc


def number_at(folder: BackupSet, time: GivenTime, reporter: Reporter) -> int:
    """Returns the number of the last backup that is not after ``time``, and says which that is.
    Raises ``CommandError``."""
    reporter.progress(time.reading)
    damaged: dict[int, Damaged] = {}
    times = {each.number: datetime.fromisoformat(each.at) for each in folder.summaries(damaged)}
    earlier = [(at, number) for number, at in times.items() if time.includes(at)]
    if not earlier:
        oldest = f"; the oldest is of {in_utc(min(times.values()))}" if times else ""
        raise CommandError(
            f"no readable backup was made by {in_utc(time.at)}{oldest}; "
            f"see: gitquorum backup list {folder.quoted}",
            Exit.NOT_FOUND,
        )

    at, chosen = max(earlier)
    following = min((number for number in times if number > chosen), default=None)
    for number, error in damaged.items():
        if chosen < number and (following is None or number < following):
            reporter.warning(f"backup {number} may be closer to that time, but: {error}")
    reporter.progress(f"the last backup by then is number {chosen}, of {in_utc(at)}")
    return chosen
