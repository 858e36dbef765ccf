"""Writes several small files of Git LFS at once, so that they share the file system's syncs.

The steps are those of ``incoming.py``, but each is taken for all files before the next. The first
``fsync`` of a step then commits the file system's journal for the others too.
"""

import os
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path

from node.common.ports.errors import FileRefused
from node.protocol.model.lfs import LargeFile
from node.storage.files import fsync, write_all
from node.storage.lfs.checksums import ChecksumPass, write_note
from node.storage.page_cache import write_back


@dataclass(frozen=True, slots=True)
class SmallFile:
    file: LargeFile
    content: bytes
    part: Path
    """The temporary path."""
    target: Path


def write_together(files: Sequence[SmallFile]) -> None:
    """Verifies the files, and makes them durable at their targets. Call it in a thread."""
    try:
        _write_parts(files)
        _move_into_place(files)
    except BaseException:
        for each in files:
            with suppress(OSError):  # if this fails, the next start removes the file
                each.part.unlink()
        raise


def _write_parts(files: Sequence[SmallFile]) -> None:
    with ExitStack() as stack:
        descriptors = []
        for each in files:
            check = ChecksumPass(each.file)
            check.update(each.content)
            if len(each.content) != each.file.size_bytes or not check.passed:
                raise FileRefused("the content does not match its SHA-256")
            descriptor = _create(each.part)
            stack.callback(os.close, descriptor)
            descriptors.append(descriptor)
            write_all(descriptor, each.content)
            write_note(descriptor, check.checksum)
            write_back(descriptor, 0, len(each.content))
        for descriptor in descriptors:
            os.fsync(descriptor)


def _create(part: Path) -> int:
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
    try:
        return os.open(part, flags, 0o444)
    except FileNotFoundError:
        # Never create the data directory itself.
        for folder in (part.parent.parent, part.parent):
            folder.mkdir(exist_ok=True)
        return os.open(part, flags, 0o444)


def _move_into_place(files: Sequence[SmallFile]) -> None:
    """Replaces any copies, which may be corrupt."""
    new = [each.target for each in files if not each.target.exists()]
    for each in files:
        try:
            each.part.replace(each.target)
        except FileNotFoundError:
            each.target.parent.mkdir(exist_ok=True)
            each.part.replace(each.target)
    try:
        for folder in dict.fromkeys(path for each in files for path in each.target.parents[:3]):
            fsync(folder)
    except OSError:
        # Remove the files: a later fsync would succeed even though they are not durable.
        for target in new:
            target.unlink(missing_ok=True)
        raise
