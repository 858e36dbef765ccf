"""Writes files atomically through a temporary file, so that a reader sees either the old content or
the new.

On a nearly full disk, a write may be partial and still succeed; only the next write fails. So
everything is written by ``write_all``, and an incomplete file is never renamed into place.
"""

import os
import shutil
import stat
import sys
from contextlib import suppress
from pathlib import Path

_NO_FOLLOW = getattr(os, "O_NOFOLLOW", 0)  # only Unix
_BINARY = getattr(os, "O_BINARY", 0)  # only Windows, which otherwise converts line endings
_REWRITE = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | _NO_FOLLOW | _BINARY


def write_all(descriptor: int, content: bytes | bytearray | memoryview) -> None:
    """Raises ``OSError`` if not everything could be written."""
    rest = memoryview(content)
    while rest:
        rest = rest[os.write(descriptor, rest) :]


def rewrite_all(path: str | Path, temporary: str | Path, content: bytes, mode: int = 0o644) -> None:
    """Writes ``content`` to ``temporary``, then renames that file to ``path``. Nothing is synced.

    After a crash, ``temporary`` is overwritten by the next attempt or removed at the next start.
    After an error, it is removed immediately.
    """
    descriptor = os.open(temporary, _REWRITE, mode)
    try:
        try:
            write_all(descriptor, content)
        finally:
            os.close(descriptor)
        os.replace(temporary, path)
    except OSError:
        with suppress(FileNotFoundError):
            os.unlink(temporary)
        raise


def fsync(path: str | Path) -> None:
    """Syncs a file or directory.
    A missing path is skipped, since its parent directory is synced too."""
    flags = os.O_RDONLY
    if sys.platform == "win32":  # it syncs only files, and only those that are open for writing
        if os.path.isdir(path):
            return
        flags = os.O_RDWR
    try:
        descriptor = os.open(path, flags)
    except FileNotFoundError, NotADirectoryError:
        return
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def write_private_text(path: Path, text: str | bytes, mode: int = 0o600) -> None:
    """Replaces ``path`` atomically. By default, only the owner can read the file."""
    fresh = path.with_name(path.name + ".new")
    with os.fdopen(os.open(fresh, _REWRITE, 0o600), "wb") as file:
        file.write(text.encode() if isinstance(text, str) else text)
        file.flush()
        if sys.platform != "win32":
            os.fchmod(file.fileno(), mode)
        os.fsync(file.fileno())
    fresh.replace(path)


def link_or_copy(target: Path, link: Path) -> None:
    """Makes a symbolic link. Windows lets few users do that, so it gets a hard link, or a copy
    of a file on another drive."""
    if sys.platform == "win32":
        try:
            os.link(target, link)
        except OSError:
            shutil.copyfile(target, link)
    else:
        link.symlink_to(target.absolute())


def remove_entry(path: Path) -> None:
    """Removes a file or folder, if it exists."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def remove_tree(folder: Path) -> None:
    """Removes as much of a folder as it can."""
    if sys.platform == "win32":  # it does not delete read-only files, such as git's packs
        for path in folder.rglob("*"):
            with suppress(OSError):
                path.chmod(stat.S_IWRITE)
    shutil.rmtree(folder, ignore_errors=True)
