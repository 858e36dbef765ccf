"""The users of this machine, and the folders in which programs keep a user's files.
Windows has no numeric user IDs, and protects those folders with their access lists."""

import os
import sys
from contextlib import suppress
from pathlib import Path

with suppress(ImportError):  # Windows
    import pwd


def user_id() -> int | None:
    """Returns the effective user ID, if the system has any."""
    return os.geteuid() if hasattr(os, "geteuid") else None


def is_root() -> bool:
    return user_id() == 0


def name_of(uid: int) -> str:
    """Returns the number if the user has no name. Unix only."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def groups_of(uid: int, gid: int) -> list[int]:
    """Returns no groups for a user without a name. Unix only."""
    try:
        return os.getgrouplist(pwd.getpwuid(uid).pw_name, gid)
    except KeyError:
        return []


def config_folder() -> Path:
    return _folder("XDG_CONFIG_HOME", "~/.config")


def cache_folder() -> Path:
    return _folder("XDG_CACHE_HOME", "~/.cache")


def _folder(variable: str, default: str) -> Path:
    if sys.platform == "win32":
        # Unlike APPDATA, this folder is not copied to a company's profile server.
        default = os.environ.get("LOCALAPPDATA") or "~/AppData/Local"
    return Path(os.environ.get(variable) or os.path.expanduser(default)).absolute() / "gitquorum"
