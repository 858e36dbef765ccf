"""Restores the schedule with which the cluster was backed up to a bucket.
A folder's schedule is left out, because it belongs to a machine.

Restoring an earlier time must not bring back a revoked key or a shorter retention. So the schedule
comes from the last backup, and first tries the access that the restore was given. That may
be a key that can only read, which a rehearsal cannot find out without writing. The saved secrets
therefore stay as fallbacks, until a backup has shown which ones work.

A schedule that keeps all backups is meant to have credentials that cannot delete. It never gets the
given ones, which may be stronger.

The last backup may also have the very mistake that the restore undoes, or come from a stolen node.
So the schedule keeps whatever that backup's plan or the chosen one's would keep.
"""

from contextlib import suppress

from msgspec.structs import replace

from node.cli.backup.folder.backup_set import Backup, BackupSet, Damaged
from node.cli.backup.folder.objects import cluster_record
from node.cli.backup.prune.retention import Keep
from node.cli.backup.secrets import secrets_of
from node.cli.client.errors import CommandError
from node.cli.client.progress import Reporter
from node.cli.client.schedules import present_schedule, set_restored_schedule
from node.common.ports.errors import BucketFailed
from node.records.catalog.backup_schedules import BUCKET_KEY, FALLBACKS_MAX, Plan, Schedule, decode


def restore_schedule(url: str, folder: BackupSet, backup: Backup, reporter: Reporter) -> list[str]:
    """The cluster must await a takeover, so that the schedule does not run yet.
    Returns what was left out."""
    chosen = _schedule_in(folder, backup)
    saved = [each for each in (_last_schedule(folder, chosen), chosen) if each]
    if not saved:
        return []
    plan = _with_longer_retention(saved[0].plan, chosen.plan if chosen else None)
    alike = [each for each in saved if each.plan.destination == plan.destination]
    may_delete = all(each.plan.keep for each in alike)
    box, *fallbacks = dict.fromkeys(box for each in alike for box in each.all_secrets)

    given = ""
    if may_delete and plan.destination == folder.destination.name:
        with suppress(CommandError):  # temporary credentials are of no use to a schedule
            given = secrets_of(folder.destination)
    try:
        set_restored_schedule(url, plan, box, fallbacks[:FALLBACKS_MAX], given)
    except CommandError as error:
        return [
            f"the schedule of backups to {plan.destination} ({error}); "
            "see: gitquorum schedule-backup --help"
        ]
    retention = Keep.of_schedule(plan.keep).options or "--keep-all"
    credentials = "the credentials that you gave" if given else "its saved credentials"
    reporter.progress(
        f"the restored schedule for {plan.destination} has {retention}, and stores {credentials}"
    )
    return []


def missing_schedule(url: str, folder: BackupSet, backup: Backup) -> list[str]:
    """After the takeover, a schedule is only reported. It would run at once, and the operator may
    have removed it on purpose."""
    saved = _schedule_in(folder, backup)
    if not saved or present_schedule(url, "").report:
        return []
    return [
        f"the schedule of backups to {saved.plan.destination}, because this cluster has already "
        "taken over; see: gitquorum schedule-backup --help"
    ]


def _with_longer_retention(last: Plan, chosen: Plan | None) -> Plan:
    """A cluster that had no schedule for the destination removed nothing there."""
    if not (chosen and chosen.destination == last.destination and chosen.keep and last.keep):
        return replace(last, keep={})
    keep = dict(last.keep)
    for kind, count in chosen.keep.items():
        keep[kind] = max(count, keep.get(kind, 0))
    return replace(last, keep=keep)


def _last_schedule(folder: BackupSet, chosen: Schedule | None) -> Schedule | None:
    """Returns the schedule in the last backup that can be read, if it is for this bucket or for
    that of the chosen schedule."""
    known = {folder.destination.name, chosen.plan.destination if chosen else ""}
    for _, backup in folder.newest_first():
        with suppress(BucketFailed, Damaged):
            found = _schedule_in(folder, backup)
            return found if found and found.plan.destination in known else None
    return None


def _schedule_in(folder: BackupSet, backup: Backup) -> Schedule | None:
    record = cluster_record(folder, backup, BUCKET_KEY)
    return None if record is None else decode(record)
