"""Tells a node's data from what else is in its folders.

A data directory is often the root of a volume. The system keeps folders of its own there, which
the node may neither read nor move. Code that lists such a directory uses ``own_entries``.
"""

import os
import shutil
from pathlib import Path

SYSTEM_FOLDERS = frozenset({"lost+found", ".snap", ".snapshot", ".snapshots", ".zfs"})
"""File systems create these. They are left alone even by a process that may read them."""
_JOURNAL = ".journal"
"""An unreadable journal is an error. Skipping it would make a used folder look empty."""


def own_entries(folder: Path) -> list[Path]:
    """Lists the folder in order, without the system's folders and those that cannot be read."""
    return [path for path in sorted(folder.iterdir()) if not _is_foreign(path)]


def remove_node_folder(folder: Path) -> None:
    """Removes a node's folder, except for mount points and the system's folders.
    No link is followed."""
    data = folder / "data"
    for place in (data, folder):
        if place.is_symlink() or not place.is_dir():
            continue
        for path in sorted(place.iterdir()):
            if path.name in SYSTEM_FOLDERS:
                continue
            if path.is_symlink() or not path.is_dir():
                path.unlink()
            elif path != data and not path.is_mount():
                shutil.rmtree(path)
        if not (place.is_mount() or any(place.iterdir())):
            place.rmdir()


def _is_foreign(path: Path) -> bool:
    if path.name in SYSTEM_FOLDERS:
        return True
    if path.name == _JOURNAL or os.path.islink(path) or not os.path.isdir(path):
        return False
    return not os.access(path, os.R_OK | os.X_OK, effective_ids=True)
