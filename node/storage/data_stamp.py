"""Stores the stamp by which a node notices that its data directory was put back from a copy.

The file contains its own time of creation. Copying tools preserve a file's content and its other
times, but cannot preserve that one. A snapshot of the whole file system does, and so does not show.
"""

import asyncio
import ctypes
import os
import struct
from pathlib import Path

import msgspec

from node.common.ports.errors import StorageError
from node.common.ports.mirrors import DataStamp
from node.storage.files import fsync

FILE = ".data-stamp.json"

# See statx(2).
_AT_FDCWD = -100
_STATX_BTIME = 0x800
_STATX_BYTES = 256
_BTIME_OFFSET = 80


class _Stored(msgspec.Struct):
    created_ns: int
    incarnation: int
    generation: str
    loss_accepted: bool


class DiskDataStamp:
    """Implements ``ports.DataStampFile``."""

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / FILE

    async def load(self) -> DataStamp | None:
        return await asyncio.to_thread(self._load)

    async def save(self, stamp: DataStamp) -> None:
        try:
            await asyncio.to_thread(self._save, stamp)
        except OSError as error:
            raise StorageError(f"{self._path}: {error}") from error

    def _load(self) -> DataStamp | None:
        try:
            stored = msgspec.json.decode(self._path.read_bytes(), type=_Stored)
        except OSError, msgspec.DecodeError, UnicodeError:
            return None
        is_copy = stored.created_ns != _created_ns(self._path)
        return DataStamp(stored.incarnation, stored.generation, stored.loss_accepted, is_copy)

    def _save(self, stamp: DataStamp) -> None:
        new = self._path.with_suffix(".new")
        new.unlink(missing_ok=True)
        new.touch()
        stored = _Stored(_created_ns(new), stamp.incarnation, stamp.generation, stamp.loss_accepted)
        new.write_bytes(msgspec.json.encode(stored))
        fsync(new)
        new.replace(self._path)
        fsync(self._path.parent)


def _created_ns(path: Path) -> int:
    """Returns the file's time of creation, or 0 if the system does not keep one."""
    statx = getattr(ctypes.CDLL(None), "statx", None)
    result = ctypes.create_string_buffer(_STATX_BYTES)
    if statx is None or statx(_AT_FDCWD, os.fsencode(path), 0, _STATX_BTIME, result):
        return 0
    (mask,) = struct.unpack_from("I", result)
    seconds, nanoseconds = struct.unpack_from("qI", result, _BTIME_OFFSET)
    return int(seconds * 10**9 + nanoseconds) if mask & _STATX_BTIME else 0
