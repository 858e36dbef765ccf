"""Writes an incoming large file to disk.
Each transfer has its own temporary file, so transfers cannot corrupt each other."""

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import IO

from node.common.ports.errors import DiskFull, FileRefused
from node.common.ports.large_files import SYNC_BYTES
from node.common.ports.stored import Stored
from node.protocol.model.lfs import LargeFile
from node.storage.files import fsync, write_all
from node.storage.lfs.checksums import ChecksumPass, write_note
from node.storage.page_cache import is_cached, start_write_back
from node.storage.threads import Threads

PIECE_BYTES = 256 * 1024
RELAYED_BYTES = 512 * 1024
"""How much of an arriving file is read at a time for a peer, if it is not in the page cache."""


class DiskIncomingFile:
    """Implements ``ports.IncomingFile``. Only one task may write, but any task may read."""

    def __init__(
        self,
        file: LargeFile,
        part: Path,
        target: Path,
        threads: Threads,
        spare_bytes: Callable[[], int],
    ) -> None:
        self.size_bytes = 0
        self._file = file
        self._part = part
        self._target = target
        self._threads = threads
        self._spare_bytes = spare_bytes
        self._check = ChecksumPass(file)
        self._descriptor: int | None = None
        """Kept open after the first write, because ``fsync`` on a new descriptor may not report an
        earlier write error."""

    async def append(self, piece: bytes) -> None:
        if self._spare_bytes() <= 0:
            raise DiskFull("disk full")
        if self.size_bytes + len(piece) > self._file.size_bytes:
            raise FileRefused(f"received more than {self._file.size_bytes} bytes")
        await self._threads.finish(self._append, piece)
        self.size_bytes += len(piece)

    def _append(self, piece: bytes) -> None:
        descriptor = self._opened()
        write_all(descriptor, piece)
        end = self.size_bytes + len(piece)
        start_write_back(descriptor, self.size_bytes, end)
        self._check.update(piece)
        # Regular syncs keep the final sync short (L2).
        if end // SYNC_BYTES > self.size_bytes // SYNC_BYTES:
            os.fsync(descriptor)

    def _opened(self) -> int:
        if self._descriptor is None:
            # Never create the data directory itself.
            for folder in (self._part.parent.parent, self._part.parent):
                folder.mkdir(exist_ok=True)
            flags = os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
            self._descriptor = os.open(self._part, flags, 0o444)
        return self._descriptor

    @asynccontextmanager
    async def piece(self, at: int, bytes_max: int) -> AsyncIterator[bytes | Stored]:
        """Bytes that were just written are normally in the page cache, and are sent from there."""
        await asyncio.sleep(0)  # a reader that is far behind must not keep other tasks waiting
        size = min(bytes_max, self.size_bytes - at)
        file = self._if_cached(at, size)
        if file is None:
            yield await self._threads.run(self._read, at, min(size, RELAYED_BYTES))
            return
        with file:
            if size < PIECE_BYTES:  # not worth a transfer thread
                yield os.pread(file.fileno(), size, at)
            else:
                yield Stored(file, at, size)

    def _if_cached(self, at: int, size: int) -> IO[bytes] | None:
        """Opens a second descriptor, because ``close`` may be called at any time."""
        if self._descriptor is not None and is_cached(self._descriptor, at, size):
            with suppress(OSError):
                return open(os.dup(self._descriptor), "rb", buffering=0)
        return None

    def _read(self, at: int, size: int) -> bytes:
        """Reopens the file, because ``close`` may be called at any time."""
        try:
            descriptor = os.open(self._part, os.O_RDONLY | os.O_CLOEXEC)
        except FileNotFoundError:
            descriptor = os.open(self._target, os.O_RDONLY | os.O_CLOEXEC)
        try:
            return os.pread(descriptor, size, at)
        finally:
            os.close(descriptor)

    async def finish(self) -> None:
        if self.size_bytes != self._file.size_bytes or not self._check.passed:
            raise FileRefused("the content does not match its SHA-256")
        await self._threads.finish(self._finish)

    def _finish(self) -> None:
        """Syncs the file and moves it into place. It replaces any copy, which may be corrupt."""
        write_note(self._opened(), self._check.checksum)
        os.fsync(self._opened())
        self._target.parent.mkdir(exist_ok=True)
        new = not self._target.exists()
        self._part.replace(self._target)
        try:
            for folder in self._target.parents[:3]:
                fsync(folder)
        except OSError:
            # Remove the file: a later fsync would succeed even though the data is not durable.
            if new:
                self._target.unlink(missing_ok=True)
            raise

    def close(self) -> None:
        descriptor = self._descriptor
        self._descriptor = None
        if descriptor is not None:
            self._threads.submit(_discard, descriptor, self._part)


def _discard(descriptor: int, part: Path) -> None:
    with suppress(OSError):  # if this fails, the next start removes the file
        part.unlink()
    os.close(descriptor)
