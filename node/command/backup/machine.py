"""What a backup needs from a node's machine: its shared keys, its user, and its schedule."""

import time
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path

import msgspec
from msgspec.structs import replace

from node.client.errors import CommandError, Exit
from node.common.platform.installation import BACKUP
from node.common.platform.operator_files import SCHEDULE, BackupSchedule, read_schedule
from node.config import Member, StoredConfig
from node.crypto.invitations import Welcome
from node.crypto.keys import KeyRefused
from node.deploy.local.home import Home
from node.deploy.machine_node import MachineNode, as_owner_of
from node.membership.welcome import welcome
from node.storage.files import fsync, write_private_text
from node.storage.node_list import load_nodes

CGROUPS = Path("/proc/self/cgroup")


def shared_by(config_file: Path) -> Welcome:
    """Returns what a node would pass to a new one. That includes no node's own key.
    Raises ``CommandError``."""
    try:
        config = StoredConfig.from_file(config_file)
        members = config.members
        listed = load_nodes(config.data_dir, config.private_key)
        if listed:
            records = {
                node: listed.nodes[node] for node in listed.within(listed.home, "active", "gone")
            }
            members = tuple(
                Member(id=node, url=each.url, public_keys=each.public_keys)
                for node, each in records.items()
            )
        return welcome(config, members)
    except (OSError, KeyRefused) as error:
        raise CommandError(f"the cluster's keys cannot be read: {error}") from error


def keys_at(home: Home, url: str) -> Welcome:
    if not (home.config.is_file() and home.has_node(url)):
        advice = "omit it for a local cluster" if home.exists else "run the command there"
        raise CommandError(
            f"--with-keys works only on the machine of a deployed node of this cluster: {advice}",
            Exit.USAGE,
        )
    with as_owner_of(home.folder):
        return shared_by(home.config)


def as_backup_owner(home: Home, backup: Path) -> AbstractContextManager[None]:
    """Root writes as the service's user in that user's folder, because the nightly backup could not
    use root's files."""
    is_services = (
        isinstance(home, MachineNode)
        and backup.is_dir()
        and backup.stat().st_uid == home.folder.stat().st_uid
    )
    return as_owner_of(backup) if is_services else nullcontext()


def save_schedule(node_folder: Path, schedule: BackupSchedule) -> None:
    write_private_text(node_folder / SCHEDULE, msgspec.json.encode(schedule))
    fsync(node_folder)


def disk_warning(home: Home, backup: Path) -> str:
    """Returns an empty string unless the folder is on the file system of the node's data."""
    data_dir = StoredConfig.from_file(home.config).data_dir
    if not (data_dir.is_dir() and data_dir.stat().st_dev == backup.stat().st_dev):
        return ""
    return (
        "it is on the same file system as the node's data, and would be lost with it: "
        "use a bucket or another disk, and check that the disk is mounted"
    )


def is_run_by_timer() -> bool:
    """The units of earlier releases pass no option that says so, but systemd names the cgroup of
    each process after its unit."""
    try:
        groups = CGROUPS.read_text().splitlines()
    except OSError:
        return False
    return any(group.endswith(f"/{BACKUP}.service") for group in groups)


def record_good_backup(home: Home, backup: Path) -> None:
    """Records the time, if this is the folder of the machine's nightly backup."""
    schedule = read_schedule(home.folder)
    if schedule and schedule.folder == str(backup.resolve()):
        good = replace(schedule, good_at_s=int(time.time()), warning=disk_warning(home, backup))
        with as_owner_of(home.folder):
            save_schedule(home.folder, good)
