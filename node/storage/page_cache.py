"""Works with the kernel's page cache, so that large transfers wait less for the disk.
Nothing here makes data durable."""

import ctypes
import os

from node.common.ports.stored import read_cached

WRITE_BACK_BYTES = 4 * 1024**2
"""Write-back starts each time a growing file passes a multiple of this size."""
LOAD_BYTES = 256 * 1024

_SYNC_FILE_RANGE_WRITE = 2
_sync_file_range = getattr(ctypes.CDLL(None), "sync_file_range", None)


def start_write_back(descriptor: int, size_before: int, size: int) -> None:
    """Lets the disk write what was appended to a file, so that a later ``fsync`` has little left to
    wait for. Call it in a thread. It does not wait for the result, so a write error is left for
    that ``fsync`` to report."""
    first, end = (each - each % WRITE_BACK_BYTES for each in (size_before, size))
    write_back(descriptor, first, end)


def write_back(descriptor: int, first: int, end: int) -> None:
    """Like ``start_write_back``, for a range that will not change again."""
    if first < end and _sync_file_range is not None:
        _sync_file_range(
            descriptor, ctypes.c_int64(first), ctypes.c_int64(end - first), _SYNC_FILE_RANGE_WRITE
        )


def load(descriptor: int, at: int, size: int) -> None:
    """Brings these bytes into the page cache. Call it in a thread."""
    end = at + size
    for first in range(at, end, LOAD_BYTES):
        os.pread(descriptor, min(LOAD_BYTES, end - first), first)


def is_cached(descriptor: int, at: int, size: int) -> bool:
    """Whether the first, middle and last of these bytes are in the page cache.
    False if the system cannot tell."""
    try:
        return all(read_cached(descriptor, 1, each) for each in (at, at + size // 2, at + size - 1))
    except NotImplementedError:
        return False
