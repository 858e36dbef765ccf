"""The folders and configuration that all bare repositories have in common.
All functions do blocking I/O."""

import os
import stat
from collections.abc import Sequence
from pathlib import Path

from node.protocol.model.ids import RefName
from node.protocol.model.object_format import ObjectFormat
from node.storage.files import remove_entry, rewrite_all, write_all
from node.storage.git.refs import Touched
from node.storage.git.stat_cache import FOREIGN

_SETTINGS = b"""\
\tfilemode = true
\tbare = true
\tlogallrefupdates = false
\thooksPath = /dev/null
[gc]
\tauto = 0
[maintenance]
\tauto = false
[uploadpack]
\tallowFilter = true
\tallowAnySHA1InWant = false
\tallowReachableSHA1InWant = true
"""
"""``allowReachableSHA1InWant`` must come after ``allowAnySHA1InWant = false``, which would
otherwise disable it."""
_FOLDERS = ("objects", "objects/pack", "refs", "refs/heads")


def config_of(object_format: ObjectFormat) -> bytes:
    return object_format.config_section + _SETTINGS


def is_complete(folder: Path, object_format: ObjectFormat) -> bool:
    """Whether the pack folder exists and the config file has the expected size.
    The size depends on the object format."""
    try:
        config_size = os.stat(f"{folder}/config").st_size
    except FileNotFoundError:
        return False
    return config_size == len(config_of(object_format)) and os.path.isdir(f"{folder}/objects/pack")


def make(folder: str, head: RefName, object_format: ObjectFormat) -> Sequence[str]:
    """Makes an empty repository in a new folder that nothing reads yet.
    Returns the relative paths of its files and folders."""
    os.mkdir(folder)
    for part in _FOLDERS:
        os.mkdir(f"{folder}/{part}")
    files = {"HEAD": f"ref: {head}\n".encode(), "config": config_of(object_format)}
    for name, content in files.items():
        descriptor = os.open(f"{folder}/{name}", os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o644)
        try:
            write_all(descriptor, content)
        finally:
            os.close(descriptor)
    return (*files, *_FOLDERS)


def complete(folder: Path, object_format: ObjectFormat) -> None:
    """Creates everything that git needs except HEAD and refs, which are written from the
    register."""
    for part in _FOLDERS:
        (folder / part).mkdir(parents=True, exist_ok=True)
    rewrite_all(folder / "config", folder / "config.lock", config_of(object_format))


def usable(folder: Path) -> bool:
    """Whether the folder exists and its owner may read and write it.
    Uses the mode bits, so the check also works for root."""
    try:
        mode = folder.lstat().st_mode
    except FileNotFoundError, NotADirectoryError:
        return False
    return stat.S_ISDIR(mode) and mode & stat.S_IRWXU == stat.S_IRWXU


def remove_obstacles(folder: Path) -> None:
    """Removes symbolic links and entries of the wrong type (file instead of folder, or vice versa).
    Fixes folder modes."""
    folder.chmod(0o755)
    below = [
        (name, True)
        for name in ("objects/pack", "objects/info", "refs/heads", "refs/tags", "refs/notes")
    ]
    files = [
        (f"{name}{suffix}", False)
        for name in ("HEAD", "config", "packed-refs")
        for suffix in ("", ".lock")
    ]
    for name, is_folder in (*files, ("refs", True), ("objects", True), *below):
        path = folder / name
        if path.is_symlink() or (path.exists() and path.is_dir() != is_folder):
            remove_entry(path)
        elif is_folder and path.exists():
            path.chmod(0o755)


def remove_foreign(folder: Path, touched: Touched) -> None:
    for path in (folder / name for name in FOREIGN):
        if os.path.lexists(path):
            remove_entry(path)
            touched.entry(path)


def touch_all(path: Path, touched: Touched) -> None:
    """Marks all of the repository's files for syncing.
    Call it after ``complete``, which writes the configuration."""
    touched.written.add(f"{path}/config")
    for folder, _, files in os.walk(path):
        touched.paths |= {folder, *(f"{folder}/{file}" for file in files)}
