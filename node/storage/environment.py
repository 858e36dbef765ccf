"""What a node needs from its machine: Linux, Python, SQLite and git.

A node checks these requirements before it opens its data directory, because a missing feature would
later look like damage: an old SQLite reports an intact journal as malformed. ``gitquorum up`` and
``gitquorum doctor`` run the same checks.
"""

import platform
import resource
import sqlite3
import sys
from typing import NamedTuple

from node.common.ports.errors import UnsupportedEnvironment
from node.storage.git.process import find_git
from node.storage.journal.schema import check_sqlite


class Requirement(NamedTuple):
    """The result of one check. ``fix`` is empty if the requirement is met."""

    name: str
    found: str
    fix: str = ""


def check_environment() -> None:
    """Raises ``UnsupportedEnvironment``, which names every requirement that is not met."""
    unmet = [f"{each.found} ({each.fix})" for each in requirements() if each.fix]
    if unmet:
        raise UnsupportedEnvironment(f"{'; '.join(unmet)}; no data was changed")


def requirements() -> list[Requirement]:
    return [_system(), _python(), _sqlite(), _git()]


def _system() -> Requirement:
    found = f"{platform.system()} {platform.release()}"
    if platform.system() != "Linux":
        return Requirement(
            "system",
            f"a node needs Linux, and this is {found}",
            "use containers: gitquorum init --compose",
        )
    return Requirement("system", found)


def _python() -> Requirement:
    found = f"{platform.python_version()} ({sys.executable})"
    if platform.system() == "Linux" and not hasattr(resource, "prlimit"):
        return Requirement(
            "python",
            f"a node needs resource.prlimit, which Python {found} lacks",
            "install gitquorum with another Python",
        )
    return Requirement("python", found)


def _sqlite() -> Requirement:
    try:
        check_sqlite()
    except UnsupportedEnvironment as error:
        return Requirement(
            "sqlite", str(error), "upgrade libsqlite3, or use a Python that includes a newer one"
        )
    return Requirement("sqlite", sqlite3.sqlite_version)


def _git() -> Requirement:
    try:
        _, version = find_git()
    except UnsupportedEnvironment as error:
        return Requirement("git", str(error), "apt-get install git")
    return Requirement("git", f"git version {version}")
