"""Translates the operating system's errors. Only an I/O error means that the disk has failed."""

import errno
import os
import shlex
from pathlib import Path

from node.common.platform.users import name_of
from node.common.ports.errors import (
    DiskFailed,
    DiskFull,
    DiskRefused,
    OutOfResources,
    PermissionDenied,
    WrongKind,
)

_FULL = {errno.ENOSPC, errno.EDQUOT, errno.EFBIG}
_EXHAUSTED = {errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.EAGAIN}
_KIND = {errno.ENOENT, errno.EISDIR, errno.ENOTDIR, errno.ELOOP, errno.EEXIST, errno.ENOTEMPTY}


def refusal(error: OSError) -> DiskRefused:
    """Converts ``error`` to ``DiskRefused``.
    Clients may see the message, so it contains no absolute path."""
    if error.errno in _FULL:
        return DiskFull("disk full")
    if error.errno in _EXHAUSTED:
        return OutOfResources(f"this process is out of resources: {error.strerror}")
    if error.errno in _KIND:
        return WrongKind(f"a file or folder is absent or has the wrong type: {error.strerror}")
    # Write and fsync errors have no path.
    if isinstance(error, PermissionError) and isinstance(error.filename, str | Path):
        return permission_denied(Path(error.filename))
    return DiskFailed(f"disk failure: {error.strerror or type(error).__name__}")


def is_environmental(error: OSError) -> bool:
    """Returns whether a read failed because of permissions or resources rather than the file's
    content."""
    return isinstance(error, PermissionError) or error.errno in _EXHAUSTED


def mentions_environment(stderr: str) -> bool:
    """Like ``is_environmental``, but for git's error output."""
    return (
        any(os.strerror(code) in stderr for code in (errno.EACCES, *_EXHAUSTED))
        or "out of memory" in stderr.lower()
    )


def permission_denied(path: Path, data_dir: Path | None = None) -> PermissionDenied:
    """Returns an error that names the file or folder blocking access to ``path``, and suggests a
    command as a fix. Paths are absolute only if ``data_dir`` is given."""
    blocking = next(each for each in (path, *path.parents) if os.path.lexists(each))
    if os.access(blocking, os.R_OK | os.W_OK) and not os.access(blocking.parent, os.W_OK):
        blocking = blocking.parent
    shown, root = (
        (str(blocking), shlex.quote(str(data_dir)))
        if data_dir
        else (_relative(blocking), "DATA_DIR")
    )
    try:
        owner = blocking.lstat().st_uid
    except OSError:
        return PermissionDenied(f"permission denied: {shown}")
    if owner == os.geteuid():
        return PermissionDenied(
            f"permission denied: {shown}; on the node, run: chmod -R u+rwX {root}"
        )
    fix = f"chown -R {name_of(os.geteuid())} {root}"
    return PermissionDenied(
        f"permission denied: {shown} belongs to {name_of(owner)}; on the node, run: {fix}"
    )


def _relative(path: Path) -> str:
    """Returns the path starting at the owner's folder.
    For a path outside any repository, returns only the file name."""
    repository = next((each for each in (path, *path.parents) if each.suffix == ".git"), None)
    return str(path.relative_to(repository.parent.parent)) if repository else path.name
