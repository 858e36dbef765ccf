"""Lets ``repo export --all`` pass over a repository if neither it nor its mirror has changed.

A stamp is a digest of both sides after a complete run. So a mirror that somebody has edited, or
from which a file is missing, is compared with the cluster again.
"""

import json
import os
from collections.abc import Iterator
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import NamedTuple

import msgspec

from node import __version__

STAMP = "gitquorum-stamp"


class Basis(NamedTuple):
    """All that a mirror depends on."""

    name: str
    digest: str
    """It covers the repository's whole history, including its creation."""
    about: str
    permissions: object
    """The caller's, as JSON. ``None`` for a cluster admin."""


class _Stamp(msgspec.Struct):
    digest: str
    large_files: int


def large_files_if_unchanged(mirror: Path, source: Basis) -> int | None:
    with suppress(OSError, msgspec.DecodeError):
        stamp = msgspec.json.decode((mirror / STAMP).read_bytes(), type=_Stamp)
        if stamp.digest == _digest(mirror, source):
            return stamp.large_files
    return None


def write_stamp(mirror: Path, source: Basis, large_files: int) -> None:
    """Raises ``OSError``."""
    with suppress(FileNotFoundError):  # git may still be packing the mirror in the background
        stamp = _Stamp(_digest(mirror, source), large_files)
        (mirror / STAMP).write_bytes(msgspec.json.encode(stamp))


def _digest(mirror: Path, source: Basis) -> str:
    return sha256(json.dumps([__version__, source, sorted(_files_in(mirror))]).encode()).hexdigest()


def _files_in(folder: Path, prefix: str = "") -> Iterator[tuple[str, int, int]]:
    with os.scandir(folder) as entries:
        for entry in entries:
            name = prefix + entry.name
            if entry.is_dir(follow_symlinks=False):
                yield name, 0, 0
                yield from _files_in(Path(entry.path), f"{name}/")
            elif name != STAMP:
                status = entry.stat(follow_symlinks=False)
                yield name, status.st_size, status.st_mtime_ns
