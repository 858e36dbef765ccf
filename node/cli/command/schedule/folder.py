"""Prepares a folder for a node's scheduled backups."""

import os
import re
from pathlib import Path

from node.cli.backup import OWN_NAMES, Destination, writing
from node.cli.client.errors import CommandError, Exit
from node.cli.command.output import Output
from node.cli.command.setup.machine import check_others_ready, restart
from node.cli.deploy.machine_node import MachineNode, as_owner_of
from node.cli.deploy.setup import service
from node.common.text.wording import some

SANDBOX = """\
# Made by gitquorum schedule-backup, which replaces this file when it is run again.
[Service]
BindPaths=-{folder}
"""
_BELOW_HOME = "ProtectHome=tmpfs\n"
"""This hides the users' folders too, but unlike ``yes``, it allows a mount below them."""


def check_folder(folder: Path, node_folder: Path) -> None:
    # Other characters have a meaning in a unit file.
    if not re.fullmatch(r"[\w./+-]+", str(folder), re.ASCII):
        raise CommandError(
            "the folder's path may have only letters, digits and . / + - _", Exit.USAGE
        )
    if folder.is_relative_to(node_folder.resolve()):
        raise CommandError(
            f"a backup in {node_folder} would be lost with the node: use another disk", Exit.USAGE
        )
    names = set(os.listdir(folder)) - {"lost+found"} if folder.is_dir() else set()
    if names and names.isdisjoint(OWN_NAMES):
        raise CommandError(
            f"{folder} is not empty and is not a backup folder: specify a new or an empty folder",
            Exit.USAGE,
        )


def hand_over(destination: Destination, folder: Path, node_folder: Path) -> None:
    """Initializes the folder, and gives its backups to the node's user, but no other file."""
    owner = node_folder.stat()
    for parent in reversed(folder.parents):
        if not parent.exists():
            parent.mkdir()
            parent.chmod(0o755)
    with writing(destination):
        if os.geteuid() != 0:
            return
        others = sorted(set(os.listdir(folder)) - {*OWN_NAMES, "lost+found"})
        # The owner of a folder can delete all that is in it, and read what only the folder hid.
        if others and folder.stat().st_uid != owner.st_uid:
            raise CommandError(
                f"{folder} must belong to the node's user, but holds more than backups: "
                f"move {some(others)} elsewhere, and run this command again",
                Exit.USAGE,
            )
        for place, folders, files, descriptor in os.fwalk(folder):
            if place == str(folder):
                folders[:] = set(folders).intersection(OWN_NAMES)
                files[:] = set(files).intersection(OWN_NAMES)
            for name in (*folders, *files):
                os.chown(name, owner.st_uid, owner.st_gid, dir_fd=descriptor, follow_symlinks=False)
        os.chown(folder, owner.st_uid, owner.st_gid)


def open_to_service(home: MachineNode, folder: Path, output: Output) -> None:
    """The node's unit makes all other folders read-only.
    systemd 248 and later can add this one without a restart."""
    is_below_home = folder.parts[1] in ("home", "root")
    settings = SANDBOX + _BELOW_HOME if is_below_home else SANDBOX
    service.set_backup_access(settings.format(folder=folder))
    if _is_closed(folder):
        service.bind(folder)
    if _is_closed(folder):
        check_others_ready(home, way_out="")
        output.progress(f"restarting the node, so that it can write to {folder} …")
        restart(home, output)
    with as_owner_of(home.folder):
        if not os.access(folder, os.W_OK):
            raise CommandError(
                f"the user {service.USER} may not enter a folder above {folder}: "
                "change its mode, or choose another folder"
            )


def _is_closed(folder: Path) -> bool:
    """Whether the service is running, and lacks a writable mount of its own at the folder."""
    pid = service.main_pid()
    if not pid:
        return False
    mounts = (line.split() for line in Path(f"/proc/{pid}/mountinfo").read_text().splitlines())
    options = [fields[5].split(",") for fields in mounts if fields[4] == str(folder)]
    return not options or "rw" not in options[-1]
