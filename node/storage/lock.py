"""Allows one process per data directory, using an advisory lock (flock(2)). The kernel releases it
if the process dies.

The lock file is never deleted, and contains the last owner's pid. The pid is used only in the error
message.
"""

import errno
import os
import shlex
from pathlib import Path

from node.common.platform.locks import try_lock
from node.common.ports.errors import DataDirectoryInUse, StorageError

LOCK_NAME = ".lock"


class DataDirectoryLock:
    """A lock held from ``acquire`` until ``release`` or process exit.
    It is close-on-exec, so git does not inherit it."""

    def __init__(self, descriptor: int, path: Path) -> None:
        self._descriptor: int | None = descriptor
        self.path = path

    @classmethod
    def acquire(cls, data_dir: Path) -> DataDirectoryLock:
        """Locks ``data_dir``, which is created if it does not exist.

        Raises:
            DataDirectoryInUse: another process holds the lock. The message names that process and
                says what to do.
            StorageError: the directory cannot be created or written to.
        """
        path = data_dir / LOCK_NAME
        try:
            data_dir.mkdir(parents=True, exist_ok=True)
            descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        except OSError as error:
            raise StorageError(why_unusable(data_dir, error.errno)) from error
        try:
            is_held = try_lock(descriptor)
        except OSError as error:
            os.close(descriptor)
            raise StorageError(
                f"data directory {data_dir} cannot be locked: {error.strerror}"
            ) from error
        if not is_held:
            holder = _holder(descriptor)
            os.close(descriptor)
            raise DataDirectoryInUse(_in_use(data_dir, holder))
        try:
            os.ftruncate(descriptor, 0)
            os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)
        except OSError as error:
            os.close(descriptor)
            raise StorageError(
                f"data directory {data_dir} cannot be written to: {error.strerror}"
            ) from error
        return cls(descriptor, path)

    def release(self) -> None:
        """Releases the lock. Idempotent."""
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None

    def __repr__(self) -> str:
        return (
            f"<DataDirectoryLock {self.path} "
            f"{'held' if self._descriptor is not None else 'released'}>"
        )


def _holder(descriptor: int) -> int | None:
    """Returns the pid in the lock file, or ``None`` if the holder has not written it yet."""
    text = os.pread(descriptor, 20, 0).decode("ascii", "replace").strip()
    return int(text) if text.isascii() and text.isdigit() else None


def why_unusable(data_dir: Path, code: int | None) -> str:
    """Explains an ``errno``. systemd's sandbox makes other folders read-only, closed or absent."""
    real = Path(os.path.realpath(data_dir))
    is_linked = real != data_dir.absolute()
    shown = f"{data_dir}, which leads to {real}," if is_linked else str(data_dir)
    cause = os.strerror(code or errno.EIO)
    if code == errno.EEXIST and not os.path.exists(real):
        cause = "that folder does not exist"
    problem = f"data directory {shown} cannot be used: {cause}"

    is_service = "INVOCATION_ID" in os.environ
    is_below_home = real.is_relative_to("/home") or real.is_relative_to("/root")
    may_be_hidden = is_below_home or not os.path.exists(real)
    if not is_service or not (code == errno.EROFS or may_be_hidden):
        return problem
    # systemd splits the value at blanks, and expands percent signs.
    value = shlex.quote(str(real)).replace("%", "%%")
    lines = f"BindPaths={value}" + (" and ProtectHome=tmpfs" if is_below_home else "")
    return (
        f"{problem}; if the folder is mounted and writable, systemd keeps the node out of it: "
        f"run 'systemctl edit gitquorum', and add {lines} below [Service]"
    )


def _in_use(data_dir: Path, holder: int | None) -> str:
    if holder is None:
        return (
            f"data directory {data_dir} is in use by another process; stop it, "
            "or choose another data_dir"
        )
    if holder == os.getpid():
        return (
            f"data directory {data_dir} is in use by this process (pid {holder}); "
            "close its journal first"
        )
    return (
        f"data directory {data_dir} is in use by process {holder}; stop it (kill {holder}), "
        "or choose another data_dir"
    )
