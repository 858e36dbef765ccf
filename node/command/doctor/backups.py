"""Checks that the nightly backups succeed."""

from node.command.doctor.check import Check, Statuses
from node.command.setup.service import BACKUP
from node.common.platform.operator_files import BACKUP_AGE_S_MAX


def nightly(statuses: Statuses) -> list[Check]:
    """A cluster may be backed up from elsewhere, so the lack of a schedule is only a note."""
    reports = {node: state["health"] or {} for node, state in statuses.items()}
    found = []
    for node, report in reports.items():
        if (age_s := report.get("backup_age_s")) is None:
            continue
        if age_s <= BACKUP_AGE_S_MAX:
            found.append(Check("backup", "ok", f"{node.id} has a nightly backup, and it is not overdue"))
        else:
            detail = f"{node.id} has made no good backup for {age_s // 3600:,} hours"
            fix = f"remove the cause that this shows, and run the backup: {node.installation.advice(f'journalctl -u {BACKUP}')}"
            found.append(Check("backup", "problem", detail, fix).at(node, f"systemctl start {BACKUP}"))
    if found or not all(node.installation.kind == "systemd" and "backup_age_s" in each for node, each in reports.items()):
        return found
    return [Check("backup", "note", "no machine has a nightly backup", "on one of them: gitquorum schedule-backup FOLDER")]
