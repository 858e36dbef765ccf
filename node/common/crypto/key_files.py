"""Replaces key files while a node runs, and detects such replacements."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from node.common.crypto.keys import KeyRefused
from node.common.platform.locks import try_lock

LOCK_TRIES = 20
LOCK_PAUSE_S = 0.05
"""A writer holds the lock for a few fsyncs, so another one waits for about a second."""


def replace_file(
    path: Path, content: bytes, *, public: bool = False, like: Path | None = None
) -> None:
    """Writes a file atomically and durably. Skips the write if the file is up to date, so a
    read-only folder is then no error.

    Only the owner can read the file, unless ``public`` is true: then an existing file keeps its
    mode. An existing file always keeps its owner. A new file takes its owner from the path
    ``like``, or by default from its folder. Raises ``OSError``.
    """
    before = (path if path.exists() else like or path.parent).stat()
    mode = before.st_mode & 0o666 if public and path.exists() else 0o600
    with suppress(OSError):
        if not before.st_mode & 0o077 & ~mode and path.read_bytes() == content:
            return
    fresh = path.with_name(f"{path.name}.new")
    remove_file(fresh)
    with os.fdopen(os.open(fresh, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
        if os.geteuid() == 0:  # the node may run as another user
            os.fchown(file.fileno(), before.st_uid, before.st_gid)
        os.fchmod(file.fileno(), mode)
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    fresh.replace(path)
    _sync(path.parent)


def remove_file(path: Path) -> None:
    """Removes a file durably. A missing file is not an error. Raises ``OSError``."""
    if os.path.lexists(path):
        path.unlink()
        _sync(path.parent)


@contextmanager
def locked(folder: Path) -> Iterator[None]:
    """Excludes other commands and the node from changing the folder's keys.
    Raises ``KeyRefused`` and ``OSError``."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        for _ in range(LOCK_TRIES):
            if try_lock(descriptor):
                break
            time.sleep(LOCK_PAUSE_S)
        else:
            raise KeyRefused(f"another command is changing the keys in {folder}")
        yield
    finally:
        os.close(descriptor)


def state_of(path: Path) -> tuple[int, int, int] | None:
    """Returns a value that changes with the file's content, owner or mode, so that a key is also
    reread after ``chown``."""
    try:
        found = os.stat(path)
    except OSError:
        return None
    return found.st_ino, found.st_size, found.st_ctime_ns


def _sync(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
