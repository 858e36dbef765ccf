"""Locks that exclude other processes, and that end with their holder. None of them waits."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

with suppress(ImportError):  # Windows
    import fcntl


@contextmanager
def holding(path: Path, busy: Exception, *, shared: bool = False) -> Iterator[None]:
    """Locks an existing file or folder, which the holder may still read and rename.
    Raises ``busy`` if another process holds it, and ``OSError``."""
    if sys.platform == "win32":
        from node.common.platform.windows_locks import attempt
    else:
        attempt = _attempt
    with attempt(path, shared=shared) as is_held:
        if not is_held:
            raise busy
        yield


def try_lock(descriptor: int, *, shared: bool = False) -> bool:
    """Locks an open file until it is closed, and returns whether that succeeded. Unix only."""
    try:
        fcntl.flock(descriptor, (fcntl.LOCK_SH if shared else fcntl.LOCK_EX) | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


@contextmanager
def _attempt(path: Path, *, shared: bool) -> Iterator[bool]:
    # NFS grants an exclusive lock only on a file that is open for writing.
    descriptor = os.open(path, os.O_RDONLY if shared or path.is_dir() else os.O_RDWR)
    try:
        yield try_lock(descriptor, shared=shared)
    finally:
        os.close(descriptor)
