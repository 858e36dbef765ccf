"""What a backup needs from a node's machine: its shared keys, its user and its disk."""

from contextlib import AbstractContextManager, nullcontext
from pathlib import Path

from node.cli.client.errors import CommandError, Exit
from node.cli.deploy.local.home import Home
from node.cli.deploy.machine_node import MachineNode, as_owner_of
from node.cluster.membership.welcome import welcome
from node.common.crypto.invitations import Welcome
from node.common.crypto.keys import KeyRefused
from node.config import Member, StoredConfig
from node.storage.node_list import load_nodes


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
    """Root writes as the service's user in that user's folder, because a scheduled backup could not
    use root's files."""
    is_services = (
        isinstance(home, MachineNode)
        and backup.is_dir()
        and backup.stat().st_uid == home.folder.stat().st_uid
    )
    return as_owner_of(backup) if is_services else nullcontext()


def disk_warning(home: Home, backup: Path) -> str:
    """Returns an empty string unless the folder is on the file system of the node's data."""
    data_dir = StoredConfig.from_file(home.config).data_dir
    if not (data_dir.is_dir() and data_dir.stat().st_dev == backup.stat().st_dev):
        return ""
    return (
        "it is on the same file system as the node's data, and would be lost with it: "
        "use a bucket or another disk, and check that the disk is mounted"
    )
