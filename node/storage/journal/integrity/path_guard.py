"""Detects that the journal's files are no longer at their paths. A write to a file that was
removed, renamed or replaced is synced as usual but never read again, so a vote that is stored there
is worthless.

The writer checks after each transaction is durable, and before it wakes the callers. It calls
stat(2) on three paths: the data directory (which holds the repositories that the journal considers
synced), the database, and the log. SQLite keeps using the same two files through checkpoints,
truncation and VACUUM. While they are open, no other file can have their inode numbers. Once they
are closed, a copy may reuse those numbers, so ``moved`` is no longer reliable. If the files are
overwritten *in place*, ``wal_guard.py`` detects that from their content.
"""

import os
from contextlib import suppress
from pathlib import Path

_Known = tuple[str, tuple[int, int]]


class PathGuard:
    """The files of an open journal. Any thread may call ``moved`` and ``obstacle``."""

    def __init__(self, data_dir: Path, database: Path) -> None:
        """Raises ``OSError`` if the files at these paths were replaced after this process opened
        them."""
        paths = (str(data_dir), str(database), f"{database}-wal")
        self._data_dir = data_dir
        self._known: tuple[_Known, ...] = tuple((path, identity(path)) for path in paths)
        if not {known for _, known in self._known[1:]} <= open_files().keys():
            raise FileNotFoundError(f"{database} was replaced while it was being opened")
        self._mount = _mount_of(data_dir.resolve())

    def moved(self) -> str:
        """Returns the reason why written data could not be read back, or an empty string if the
        files are in place."""
        for path, known in self._known:
            try:
                if identity(path) != known:
                    return f"{path} was replaced while this node was running"
            except FileNotFoundError:
                return f"{path} was removed while this node was running"
            except OSError as error:
                return f"{path} cannot be reached any more: {error.strerror}"
        return ""

    def obstacle(self) -> str:
        """Returns the reason why the journal cannot be reopened, or "" if it can. An unmounted disk
        is such a reason, even though its mount point still exists."""
        try:
            if not self._mount.is_mount() and self._data_dir.resolve().is_relative_to(self._mount):
                return f"a disk: nothing is mounted at {self._mount}"
            for path, _ in self._known:  # a file that is merely unreachable must not count as lost
                with suppress(FileNotFoundError, NotADirectoryError):
                    identity(path)
            there = next(
                path
                for path in (self._data_dir, *self._data_dir.absolute().parents)
                if path.exists()
            )
        except OSError as error:
            return f"its disk: {error.strerror}"
        return (
            "" if os.access(there, os.W_OK | os.X_OK) else f"its disk: {there} cannot be written to"
        )


def open_files() -> dict[tuple[int, int], int]:
    """Maps open files to their descriptors.
    No file is opened here, because closing it again would drop SQLite's locks."""
    found = {}
    for name in os.listdir("/dev/fd"):
        with suppress(OSError):  # the descriptor has been closed in the meantime
            status = os.fstat(int(name))
            found[status.st_dev, status.st_ino] = int(name)
    return found


def identity(path: str) -> tuple[int, int]:
    found = os.stat(path)
    return found.st_dev, found.st_ino


def _mount_of(path: Path) -> Path:
    return next(folder for folder in (path, *path.parents) if folder.is_mount())
