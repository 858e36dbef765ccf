"""The node that runs as a service on this machine: where it is, when commands use it, and how root
works in its folder.

The folder belongs to the service's user, who can put links and files there. So root acts as that
user whenever it changes the folder. That also keeps the files readable for the node.
"""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from node.cli.client import store
from node.cli.client.errors import CommandError, Exit
from node.cli.deploy.local.home import Cluster, Home, how_to_run
from node.common.platform.installation import NODE_FOLDER, systemd
from node.common.platform.users import groups_of, is_root

ROOT_VARIABLE = "GITQUORUM_SYSTEM_ROOT"
"""For tests: a folder that takes the place of ``/``."""

NOT_BY_DEFAULT = frozenset(
    {"up", "down", "env", "init", "kill", "start", "broker", "link", "drill", "setup"}
)
"""Commands that create, stop or disturb a cluster.
They use the machine's node only if its folder is named."""
NEED_THE_NODE = frozenset({"node", "ca", "ssh", "rejoin", "logs", "audit", "renew-certificate"})
"""Commands that need a node's key or files. All others leave a login or a token in force, so that a
script that has signed in does not become the operator."""


class MachineNode(Home):
    """The service's folder.
    It is never a local cluster, whose files would name processes for root to start and to kill."""

    def __init__(self) -> None:
        super().__init__(system_path(NODE_FOLDER))

    @property
    def exists(self) -> bool:
        return False

    def load(self) -> Cluster:
        return self._of_one_node()

    @property
    def is_readable(self) -> bool:
        return os.path.isfile(self.config) and os.access(self.config, os.R_OK)

    @property
    def is_locked(self) -> bool:
        """Whether the folder exists, but this user may not look into it."""
        return os.path.isdir(self.folder) and not os.access(self.folder, os.X_OK)

    @property
    def other_login(self) -> str:
        """The URL of the user's latest login, if that is for another cluster.
        No command prefers this node to such a login."""
        login = store.find()
        return login.urls[0] if login and not any(map(self.has_node, login.urls)) else ""


class BesideService(Home):
    """The folder of a local cluster that does not exist, on a machine whose node is a service.
    The user probably means that."""

    def load(self) -> Cluster:
        if self.exists:
            return super().load()
        raise self.not_local(Exit.NOT_FOUND)

    def not_local(self, code: Exit) -> CommandError:
        reason = "this command is for a local cluster, and this machine's node runs as a service"
        return CommandError(f"no cluster in {self.folder}: {reason}. {how_to_run(systemd())}", code)


class LockedOut(Home):
    """Stands for the machine's node, if this user may not read it."""

    def load(self) -> Cluster:
        raise CommandError(
            f"this command needs the node in {system_path(NODE_FOLDER)}, so run it with sudo",
            Exit.NOT_FOUND,
        )


def choose_home(home: Home, command: str | None, *, named: bool) -> Home:
    """Returns the folder that a command uses.
    ``home`` is the one that was named, or else the current folder's."""
    if sys.platform != "linux":
        return home
    machine = MachineNode()
    if named:
        same = os.path.realpath(home.folder) == os.path.realpath(machine.folder)
        return machine if same and machine.is_readable else home
    if command in NOT_BY_DEFAULT and (machine.is_readable or machine.is_locked):
        return BesideService(home.folder)
    if any(os.path.lexists(f"{home.folder}{suffix}") for suffix in ("", "-compose")):
        return home
    if not machine.is_readable:
        return LockedOut(home.folder) if machine.is_locked and command in NEED_THE_NODE else home
    uses_login = machine.other_login if command in NEED_THE_NODE else store.find()
    return home if uses_login else machine


def system_path(path: str) -> Path:
    return Path(os.environ.get(ROOT_VARIABLE, "") + path).absolute()


@contextmanager
def as_owner_of(folder: Path) -> Iterator[None]:
    """Gives up root's rights for those of the folder's owner, until exit.
    Programs that start meanwhile cannot regain them."""
    found = folder.stat() if is_root() and folder.exists() else None
    if found is None or found.st_uid == 0:
        yield
        return
    users = os.getresuid()
    groups = os.getresgid()
    others = os.getgroups()
    # systemd gives the service its user's groups, such as ssl-cert.
    memberships = groups_of(found.st_uid, found.st_gid)
    try:
        os.setgroups(memberships)
        os.setresgid(found.st_gid, found.st_gid, 0)
        os.setresuid(found.st_uid, found.st_uid, 0)
        yield
    finally:
        os.setresuid(*users)
        os.setresgid(*groups)
        os.setgroups(others)
