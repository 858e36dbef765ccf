"""Restores the schedule with which the cluster was backed up to a bucket.
A folder's schedule is left out, because it belongs to a machine."""

from node.access.records import ACCESS_REPOSITORY
from node.backup.backup_set import Backup, BackupSet
from node.backup.objects import objects_of
from node.backup.proof import value_of
from node.catalog.backup_schedules import BUCKET_KEY, decode
from node.catalog.repositories import cluster_tag
from node.client.errors import CommandError
from node.client.schedules import set_schedule


def restore_schedule(url: str, folder: BackupSet, backup: Backup) -> list[str]:
    """The cluster must await a takeover, so that the schedule does not run yet.
    Returns what was left out."""
    if ACCESS_REPOSITORY.key not in backup.repositories:
        return []
    register = value_of(folder, backup, ACCESS_REPOSITORY.key)
    ref = register.refs.get(cluster_tag(BUCKET_KEY))
    if ref is None:
        return []
    with objects_of(folder, register) as objects:
        (blob,) = objects.blobs([str(ref.oid)])
    saved = decode(blob)
    try:
        set_schedule(url, saved.plan, saved.secrets, restored=True)
    except CommandError:
        return [
            f"the schedule of backups to {saved.plan.destination}, which needs an operator and "
            "the old hook.key; see: gitquorum schedule-backup --help"
        ]
    return []
