"""Reads whatever a disk has of a large file, for a format whose parts can be verified singly."""

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from node.storage.lfs.outgoing import DAMAGED

STEP_BYTES = 4096


def copies_of(folder: Path, name: str) -> Iterator[bytes]:
    """Yields the unverified file, and its damaged copy. Blocking."""
    for file_name in (name, name + DAMAGED):
        with suppress(OSError):
            yield _readable_part(folder / name[:2] / file_name)


def _readable_part(path: Path) -> bytes:
    """Skips the sectors that the disk cannot read."""
    with suppress(OSError):
        return path.read_bytes()
    pieces = []
    with path.open("rb", buffering=0) as file:
        for at in range(0, path.stat().st_size, STEP_BYTES):
            with suppress(OSError):
                pieces.append(os.pread(file.fileno(), STEP_BYTES, at))
    return b"".join(pieces)
