"""``gitquorum schedule-backup``: runs ``backup`` every night, from a systemd timer and as the
service's user."""

import os
import re
import time
from pathlib import Path
from typing import Annotated

import typer

from node.backup import writing
from node.client.errors import CommandError, Exit
from node.command.backup.machine import save_schedule
from node.command.deploy.machines import PROGRAM
from node.command.machine_node import as_owner_of, system_path
from node.command.options import Confirm
from node.command.output import Output
from node.command.setup import service
from node.command.setup.machine import DryRun, Machine, show_first
from node.common.platform.operator_files import SCHEDULE, BackupSchedule, read_schedule

SERVICE_UNIT = """\
# Made by gitquorum schedule-backup, which replaces this file when it is run again.
[Unit]
Description=gitquorum backup to {folder}
After=gitquorum.service
RequiresMountsFor={folder}

[Service]
Type=oneshot
User=gitquorum
ExecStart={program} -C {place} backup make {folder} --keep {keep} --with-keys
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


def schedule_backup(
    home: Machine,
    path: Annotated[
        Path | None,
        typer.Argument(help="The folder of backups, on another disk.", metavar="FOLDER"),
    ],
    output: Output,
    confirm: Confirm,
    *,
    keep: Annotated[int, typer.Option(min=1, metavar="N", help="How many backups to keep.")] = 30,
    at: Annotated[
        str, typer.Option(metavar="HH:MM", help="The time, by this machine's clock.")
    ] = "02:30",
    off: Annotated[
        bool, typer.Option("--off", help="Remove the schedule. The backups stay.")
    ] = False,
    dry_run: DryRun = False,
) -> None:
    """Back up the cluster and its shared keys from this machine, now and every night.
    Run it as root."""
    if off == (path is not None):
        raise CommandError("name the folder of the backups, or give --off alone", Exit.USAGE)
    if path is None:
        if show_first(
            ["make no more nightly backups on this machine"], output, confirm, dry_run=dry_run
        ):
            service.remove_timer()
            with as_owner_of(home.folder):
                (home.folder / SCHEDULE).unlink(missing_ok=True)
            output.result({"folder": None}, "no backup is scheduled on this machine")
        return
    folder = _checked(path.resolve(), at, home.folder)
    steps = [
        f"give {folder} to the user {service.USER}",
        (
            f"back up the cluster there, now and every day at {at}, "
            f"and remove all but the last {keep} backups"
        ),
        (
            "save the cluster's shared keys and passwords there too, "
            "so whoever can read that folder can pose as the cluster"
        ),
    ]
    if not show_first(steps, output, confirm, dry_run=dry_run):
        return
    _hand_over(folder, home.folder.stat())
    with as_owner_of(home.folder):
        earlier = read_schedule(home.folder)
        if earlier is None or earlier.folder != str(folder):
            save_schedule(home.folder, BackupSchedule(str(folder), int(time.time())))
    unit = SERVICE_UNIT.format(
        folder=folder, keep=keep, program=system_path(PROGRAM), place=home.folder
    )
    service.install_timer(unit, TIMER_UNIT.format(at=at))
    with output.waiting(
        "making the first backup; if this command is interrupted, the backup continues …"
    ):
        service.run_backup()
    output.result(
        {"folder": str(folder), "keep": keep, "at": at},
        f"{folder} has a backup, and gets one every day at {at}",
    )


def _checked(folder: Path, at: str, node_folder: Path) -> Path:
    if not re.fullmatch(r"([01][0-9]|2[0-3]):[0-5][0-9]", at):
        raise CommandError("write --at like 02:30", Exit.USAGE)
    # Other characters have a meaning in a unit file.
    if not re.fullmatch(r"[\w./+-]+", str(folder), re.ASCII):
        raise CommandError(
            "the folder's path may have only letters, digits and . / + - _", Exit.USAGE
        )
    if folder.is_relative_to(node_folder.resolve()):
        raise CommandError(
            f"a backup in {node_folder} would be lost with the node: use another disk", Exit.USAGE
        )
    return folder


def _hand_over(folder: Path, owner: os.stat_result) -> None:
    """``writing`` refuses a folder that holds anything but backups, so no other file changes its
    owner."""
    for parent in reversed(folder.parents):
        if not parent.exists():
            parent.mkdir()
            parent.chmod(0o755)
    with writing(folder):
        for _, folders, files, descriptor in os.fwalk(folder, topdown=False):
            for name in (*folders, *files):
                os.chown(name, owner.st_uid, owner.st_gid, dir_fd=descriptor, follow_symlinks=False)
        os.chown(folder, owner.st_uid, owner.st_gid)
