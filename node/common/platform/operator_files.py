"""Files that commands write beside a running node, and that the node reports: the backup schedule,
and which rescued repositories are saved. Blocking."""

import time
from pathlib import Path

import msgspec

SCHEDULE = "backup-schedule.json"
BACKUP_AGE_S_MAX = 26 * 3600
"""A nightly backup is overdue at this age. The alert ``BackupOverdue`` has the same limit."""

RESCUED = ".rescued"
"""The folder for replicas that diverged from the cluster's history.
They are out of service, and kept for an operator."""
SAVED = "gitquorum-saved"
"""A file that marks a rescued repository whose pushes are all in the cluster."""


class BackupSchedule(msgspec.Struct, frozen=True):
    folder: str
    scheduled_at_s: int
    good_at_s: int = 0
    """When the last backup without any failure ended, or 0 if there was none."""


def read_schedule(node_folder: Path) -> BackupSchedule | None:
    """Returns ``None`` if no backup is scheduled.
    A record that cannot be read counts as overdue."""
    try:
        return msgspec.json.decode((node_folder / SCHEDULE).read_bytes(), type=BackupSchedule)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (OSError, ValueError, msgspec.DecodeError):
        return BackupSchedule("", 0)


def backup_age_s(node_folder: Path) -> int | None:
    """Returns the age of the last good backup, or of the schedule if there was none."""
    schedule = read_schedule(node_folder)
    if schedule is None:
        return None
    return max(0, int(time.time()) - (schedule.good_at_s or schedule.scheduled_at_s))


def unsaved(data_dir: Path) -> list[Path]:
    """Returns the rescued repositories that may have the only copy of a push.
    Internal repositories have no pushes."""
    try:
        found = (
            each
            for each in (data_dir / RESCUED).glob("*.git-*")
            if not each.name.startswith("gitquorum--")
        )
        return sorted(each for each in found if not (each / SAVED).exists())
    except OSError:  # the node reports a failed disk elsewhere
        return []
