"""Restores the schedule with which the cluster was backed up to a bucket.
A folder's schedule is left out, because it belongs to a machine.

Restoring an earlier time must not bring back a revoked key or a shorter retention. So the schedule
comes from the bucket's last backup, and first tries the access that the restore was given. That may
be a key that can only read, which a rehearsal cannot find out without writing. The saved secrets
therefore stay as fallbacks, until a backup has shown which ones work.
"""

from contextlib import suppress

from node.access.records import ACCESS_REPOSITORY
from node.answers.nodes import Health
from node.backup.backup_set import Backup, BackupSet, Damaged
from node.backup.objects import objects_of
from node.backup.proof import value_of
from node.backup.secrets import secrets_of
from node.catalog.backup_schedules import BUCKET_KEY, FALLBACKS_MAX, Schedule, decode
from node.catalog.repositories import cluster_tag
from node.client.errors import CommandError
from node.client.rest import get
from node.client.schedules import set_restored_schedule
from node.protocol.features import Feature
from node.protocol.levels import LOWEST


def restore_schedule(url: str, folder: BackupSet, backup: Backup) -> list[str]:
    """The cluster must await a takeover, so that the schedule does not run yet.
    Returns what was left out."""
    saved = [each for each in (_last_schedule(folder), _schedule_in(folder, backup)) if each]
    if not saved:
        return []
    plan = saved[0].plan
    alike = (each for each in saved if each.plan.destination == plan.destination)
    box, *fallbacks = dict.fromkeys(box for each in alike for box in each.all_secrets)

    given = ""
    level = get(url, "/health").body_as(Health).get("level", LOWEST)
    if not Feature.RESTORED_ACCESS.allowed_at(level):
        fallbacks = []
    elif plan.destination == folder.destination.name:
        with suppress(CommandError):  # temporary credentials are of no use to a schedule
            given = secrets_of(folder.destination)
    try:
        set_restored_schedule(url, plan, box, fallbacks[:FALLBACKS_MAX], given)
    except CommandError:
        return [
            f"the schedule of backups to {plan.destination}, which needs an operator and "
            "the old hook.key; see: gitquorum schedule-backup --help"
        ]
    return []


def _last_schedule(folder: BackupSet) -> Schedule | None:
    """Returns the schedule in the last backup that can be read, if it is for this bucket."""
    if folder.destination.path:
        return None
    for _, backup in folder.newest_first():
        with suppress(Damaged):
            found = _schedule_in(folder, backup)
            return found if found and found.plan.destination == folder.destination.name else None
    return None


def _schedule_in(folder: BackupSet, backup: Backup) -> Schedule | None:
    if ACCESS_REPOSITORY.key not in backup.repositories:
        return None
    register = value_of(folder, backup, ACCESS_REPOSITORY.key)
    ref = register.refs.get(cluster_tag(BUCKET_KEY))
    if ref is None:
        return None
    with objects_of(folder, register) as objects:
        (blob,) = objects.blobs([str(ref.oid)])
    return decode(blob)
