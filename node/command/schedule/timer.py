"""The systemd timer that makes nightly backups until the cluster's level lets it store a schedule.
Timers that earlier releases have installed are of the same kind."""

import re
import time
from datetime import UTC, datetime
from pathlib import Path

from node.backup import Keep, reading
from node.command.backup.machine import save_schedule
from node.common.platform.installation import BACKUP
from node.common.platform.operator_files import SCHEDULE, BackupSchedule, read_schedule
from node.deploy.machine_node import MachineNode, as_owner_of, system_path
from node.deploy.machines import PROGRAM, UNITS
from node.deploy.setup import service

SERVICE_UNIT = """\
# Made by gitquorum schedule-backup, which replaces this file when it is run again.
[Unit]
Description=gitquorum backup to {folder}
After=gitquorum.service
RequiresMountsFor={folder}
StartLimitIntervalSec=12h
StartLimitBurst=4

[Service]
Type=oneshot
User=gitquorum
ExecStart={program} -C {place} backup make {folder} --keep {keep} --with-keys
# After a boot, the node may not be ready yet.
Restart=on-failure
RestartSec=10min
Nice=10
NoNewPrivileges=yes
"""
TIMER_UNIT = """\
# Made by gitquorum schedule-backup, which replaces this file when it is run again.
[Unit]
Description=Nightly gitquorum backup

[Timer]
OnCalendar=*-*-* {at}
Persistent=true

[Install]
WantedBy=timers.target
"""


def install_timer(home: MachineNode, folder: Path, keep: int, at: str) -> None:
    with as_owner_of(home.folder):
        earlier = read_schedule(home.folder)
        if earlier is None or earlier.folder != str(folder):
            save_schedule(home.folder, BackupSchedule(str(folder), int(time.time())))
    unit = SERVICE_UNIT.format(
        folder=folder, keep=keep, program=system_path(PROGRAM), place=home.folder
    )
    service.install_timer(unit, TIMER_UNIT.format(at=at))


def deleted_by_timer(folder: Path, keep: int) -> list[int]:
    """Returns the backups that the timer's first run deletes."""
    if not any(folder.glob("backups/*.json")):
        return []
    with reading(folder) as backups:
        return Keep(keep, manual=True).displaced(backups, datetime.now(UTC))


def timer_folder(home: MachineNode) -> str | None:
    """Returns the folder of this machine's timer, which is empty if unknown, or ``None``."""
    with as_owner_of(home.folder):
        record = read_schedule(home.folder)
    if record:
        return record.folder
    return "" if service.has_timer() else None


def timer_keep() -> int | None:
    """Returns how many backups this machine's timer keeps, if that is known."""
    unit = system_path(UNITS) / f"{BACKUP}.service"
    found = re.search(r" --keep (\d+)", unit.read_text()) if unit.exists() else None
    return int(found[1]) if found else None


def remove_timer(home: MachineNode) -> None:
    service.remove_timer()
    with as_owner_of(home.folder):
        (home.folder / SCHEDULE).unlink(missing_ok=True)
