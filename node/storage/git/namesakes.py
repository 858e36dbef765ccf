"""Finds the subfolders whose names differ only in case. Blocking; any thread may call it.

A small folder is scanned for each search. Scanning the folder of an owner with many repositories
would make every move, fork and rejoin of one cost as much as all of them. For such a folder, the
few names with capitals are remembered, and the name in lower case is looked up directly.

This program reports the folders that it makes. One that another program makes in a large folder
may be missed for ``REMEMBERED_S``.
"""

import os
import stat
import threading
from pathlib import Path

from cachetools import TTLCache

SCANNED_MAX = 256
"""A folder with more entries than this is large."""
REMEMBERED_S = 300.0
NAMES_MAX = 200_000
"""How many names with capitals are remembered in all. A folder that has more is always scanned."""
FOLDER_NAMES = 16
"""A remembered folder counts as this many names."""

_Capitalized = dict[str, tuple[str, ...]]
"""The names that have capitals, by their lower case."""


class Namesakes:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        """Held during a scan, so that the result cannot lack a folder that has been reported."""
        self._large: TTLCache[Path, _Capitalized] = TTLCache(
            NAMES_MAX, REMEMBERED_S, getsizeof=_size
        )

    def find(self, folder: Path, lower: str) -> list[str]:
        """Returns the subfolders of ``folder`` whose name equals ``lower``, ignoring case."""
        with self._lock:
            capitalized = self._large.get(folder)
            if capitalized is None:
                capitalized = self._scan(folder)
            candidates = (*capitalized.get(lower, ()), lower)

        # A file system that ignores case finds one folder under both names.
        by_inode: dict[int, str] = {}
        for name in candidates:
            try:
                found = os.lstat(f"{folder}/{name}")
            except FileNotFoundError:
                continue
            if stat.S_ISDIR(found.st_mode):
                by_inode.setdefault(found.st_ino, name)
        return list(by_inode.values())

    def on_made(self, path: Path) -> None:
        """Call this once a new folder is in place."""
        lower = path.name.lower()
        with self._lock:
            capitalized = self._large.get(path.parent)
            if capitalized is not None and (path.name != lower or lower in capitalized):
                _add(capitalized, path.name)

    def _scan(self, folder: Path) -> _Capitalized:
        names = os.listdir(folder)
        capitalized = _Capitalized()
        for name in names:
            if name != name.lower():
                _add(capitalized, name)
        if len(names) > SCANNED_MAX and _size(capitalized) <= NAMES_MAX:
            self._large[folder] = capitalized
        return capitalized


def _add(capitalized: _Capitalized, name: str) -> None:
    """The newest name comes first, because a file system that ignores case has only that one."""
    others = (each for each in capitalized.get(name.lower(), ()) if each != name)
    capitalized[name.lower()] = (name, *others)


def _size(capitalized: _Capitalized) -> int:
    return FOLDER_NAMES + len(capitalized)
