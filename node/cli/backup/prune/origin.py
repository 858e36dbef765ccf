"""Tells whether a schedule has made a backup whose manifest does not say so."""

from node.cli.backup.folder.backup_set import BackupSet, Damaged, Summary
from node.cli.backup.folder.objects import cluster_records
from node.cli.client.errors import CommandError
from node.records.catalog.backup_schedules import PREFIX, decode


def was_scheduled(folder: BackupSet, backup: Summary) -> bool:
    """A node claims a run before it begins, so a scheduled backup has saved its own claim.
    In doubt, the backup counts as made by hand."""
    if not backup.with_keys:
        return False
    try:
        records = cluster_records(folder, folder.backup(backup.number), PREFIX)
    except CommandError, Damaged:
        return False
    schedules = map(decode, records)
    claims = (each.running for each in schedules if each.plan.destination == str(folder))
    return any(claim and claim.task == "backup" for claim in claims)
