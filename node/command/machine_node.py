"""The node that runs as a service on this machine: where it is, when commands use it, and how root works in its folder.

The folder belongs to the service's user, who can put links and files there. So root acts as that user whenever it changes the
folder. That also keeps the files readable for the node.
"""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from node.command.local.home import Cluster, Home
from node.command.remote import store

NODE_FOLDER = "/srv/gitquorum"
"""The path of a node's folder on its machine."""
ROOT_VARIABLE = "GITQUORUM_SYSTEM_ROOT"
"""For tests: a folder that takes the place of ``/``."""

NOT_BY_DEFAULT = frozenset({"up", "down", "env", "init", "kill", "start", "broker", "link", "drill", "setup"})
"""Commands that create, stop or disturb a cluster. They use the machine's node only if its folder is named."""
NEED_THE_NODE = frozenset({"node", "ca", "ssh", "rejoin", "logs", "audit", "renew-certificate"})
"""Commands that need a node's key or files. All others leave a login or a token in force, so that a script that has signed in
does not become the operator."""


class MachineNode(Home):
    """The service's folder. It is never a local cluster, whose files would name processes for root to start and to kill."""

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
        """The URL of the user's latest login, if that is for another cluster. No command prefers this node to such a login."""
        return login.urls[0] if (login := store.find()) and not any(map(self.has_node, login.urls)) else ""


def choose_home(home: Home, command: str | None, *, named: bool) -> Home:
    """Returns the folder that a command uses. ``home`` is the one that was named, or else the current folder's."""
    machine = MachineNode()
    if named:
        same = os.path.realpath(home.folder) == os.path.realpath(machine.folder)
        return machine if same and machine.is_readable else home
    if command in NOT_BY_DEFAULT or any(os.path.lexists(f"{home.folder}{suffix}") for suffix in ("", "-compose")):
        return home
    if not machine.is_readable:
        return home
    uses_login = machine.other_login if command in NEED_THE_NODE else store.find()
    return home if uses_login else machine


def system_path(path: str) -> Path:
    return Path(os.environ.get(ROOT_VARIABLE, "") + path).absolute()


@contextmanager
def as_owner_of(folder: Path) -> Iterator[None]:
    """Gives up root's rights for those of the folder's owner, until exit. Programs that start meanwhile cannot regain them."""
    found = folder.stat() if os.geteuid() == 0 and folder.exists() else None
    if found is None or found.st_uid == 0:
        yield
        return
    users, groups, others = os.getresuid(), os.getresgid(), os.getgroups()
    try:
        os.setgroups([])
        os.setresgid(found.st_gid, found.st_gid, 0)
        os.setresuid(found.st_uid, found.st_uid, 0)
        yield
    finally:
        os.setresuid(*users)
        os.setresgid(*groups)
        os.setgroups(others)
