"""Files that commands write beside a running node, and that the node reports: the results of a
backup timer, and which rescued repositories are saved. Blocking."""

from pathlib import Path

import msgspec

SCHEDULE = "backup-schedule.json"
"""The record of a systemd timer that makes nightly backups."""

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
    warning: str = ""
    """What deserves attention although that backup has succeeded."""


def read_schedule(node_folder: Path) -> BackupSchedule | None:
    """Returns ``None`` if no backup is scheduled.
    A record that cannot be read has no folder."""
    try:
        return msgspec.json.decode((node_folder / SCHEDULE).read_bytes(), type=BackupSchedule)
    except (FileNotFoundError, NotADirectoryError):
        return None
    except (OSError, ValueError, msgspec.DecodeError):
        return BackupSchedule("", 0)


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
