"""Writes files atomically through a temporary file, so that a reader sees either the old content or
the new.

On a nearly full disk, a write may be partial and still succeed; only the next write fails. So
everything is written by ``write_all``, and an incomplete file is never renamed into place.
"""

import os
from contextlib import suppress
from pathlib import Path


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
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW | os.O_CLOEXEC
    descriptor = os.open(temporary, flags, mode)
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
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    except (FileNotFoundError, NotADirectoryError):
        return
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def write_private_text(path: Path, text: str | bytes, mode: int = 0o600) -> None:
    """Replaces ``path`` atomically. By default, only the owner can read the file."""
    fresh = path.with_name(path.name + ".new")
    with os.fdopen(
        os.open(fresh, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW, 0o600), "wb"
    ) as file:
        file.write(text.encode() if isinstance(text, str) else text)
        file.flush()
        os.fchmod(file.fileno(), mode)
        os.fsync(file.fileno())
    fresh.replace(path)
