"""Finds out whether a folder's files outlive a restart of the machine."""

from pathlib import Path

import psutil

_IN_MEMORY = {"tmpfs", "ramfs"}


def is_in_memory(folder: Path) -> bool:
    """Whether the folder lies on a file system that has no disk, where ``fsync`` does nothing."""
    place = folder.resolve()
    # Of several mounts on one path, the last hides the others.
    kinds = {Path(each.mountpoint): each.fstype for each in psutil.disk_partitions(all=True)}
    nearest = next((each for each in (place, *place.parents) if each in kinds), None)
    return nearest is not None and kinds[nearest] in _IN_MEMORY
