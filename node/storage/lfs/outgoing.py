"""Reads a stored large file. The content is verified only if the read starts at offset 0.

A thread reads and hashes ahead of the caller, which brings the bytes into the page cache. The
caller sends them from there. Hashing and sending therefore run at the same time, and the bytes
between them take none of this process's memory.
"""

import errno
import os
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import IO

from node.common.bulk.piece_size import PieceSize
from node.ports.errors import DiskRefused, FileRefused
from node.ports.stored import Stored
from node.protocol.model.lfs import LargeFile
from node.storage.lfs.checksums import Check, read_note, write_note
from node.storage.lfs.incoming import PIECE_BYTES
from node.storage.page_cache import is_cached
from node.storage.threads import Job, Threads, wait_shielded

DAMAGED = ".damaged"
STEP_BYTES_MIN = 1024**2
STEP_BYTES = 16 * 1024**2
"""The most that one call into a thread reads. Steps start small and follow the caller's speed.
The thread is at most two steps ahead of the caller."""

_DAMAGE = "this node's copy of the file is damaged"


class OutgoingFile:
    """One read of one file."""

    def __init__(self, path: Path, file: LargeFile, offset: int, threads: Threads) -> None:
        self._path = path
        self._file = file
        self._threads = threads
        self._read_to = offset
        self._piece_size = PieceSize(bytes_max=STEP_BYTES)
        """A slow client gets small pieces, which are still in the page cache when it takes them."""
        self._check: Check | None = None
        self._opened: IO[bytes] | None = None

    async def pieces(self) -> AsyncGenerator[bytes | Stored, None]:
        """Implements ``ports.FileStore.read``."""
        at = self._read_to
        size = self._file.size_bytes
        ahead = self._read_ahead(0) if at < size else None
        try:
            while ahead is not None:
                bytes_max = self._piece_size.next_bytes()
                content = await ahead
                end = self._read_to
                ahead = self._read_ahead(bytes_max) if end < size else None
                if end == size and self._check is not None:
                    await self._verify(self._check)
                while at < end:
                    piece = content or await self._piece(at, end - at)
                    at += len(piece)
                    self._piece_size.given(len(piece))
                    yield piece
        except FileRefused:
            # Only now, because a caller that has left would not replace the file.
            await self._threads.finish(self._set_aside)
            raise
        finally:
            if ahead is not None:
                await wait_shielded(ahead)
            if self._opened is not None:
                self._opened.close()

    def _read_ahead(self, piece_bytes: int) -> Job[bytes]:
        size = min(max(piece_bytes, STEP_BYTES_MIN), STEP_BYTES)
        return self._threads.finish(self._step, size)

    async def _verify(self, check: Check) -> None:
        """Raises unless the bytes that were read are the file's.
        Only a full check can find that the file is damaged."""
        if check.passed and not check.is_full:
            return
        full = check if check.is_full else await self._check_fully()
        if not full.passed:
            raise FileRefused(_DAMAGE)
        await self._threads.finish(self._note, full.checksum)
        if full.checksum != check.checksum:
            raise DiskRefused("the file is intact, but one read of it returned other bytes")

    async def _check_fully(self) -> Check:
        # If the caller does not wait for this check, the next read begins with a full one.
        await self._threads.finish(self._note, b"")
        check = Check(self._file)
        for first in range(0, self._file.size_bytes, STEP_BYTES):
            await self._threads.finish(self._read_step, first, STEP_BYTES, check)
        return check

    async def _piece(self, at: int, left: int) -> Stored:
        assert self._opened is not None
        size = min(self._piece_size.next_bytes(), left)
        if not is_cached(self._opened.fileno(), at, size):
            await self._threads.finish(self._load, at, at + size)
        return Stored(self._opened, at, size)

    # ------------------------------------------------------------ in a thread

    def _step(self, size: int) -> bytes:
        """Reads and hashes the next step.
        Returns its content if that is a single piece, as a small file is."""
        first = self._read_to
        if first == 0:
            self._check = Check(self._file, read_note(self._descriptor()))
        self._read_to, piece = self._read_step(first, size, self._check)
        return piece if len(piece) == self._read_to - first else b""

    def _read_step(self, at: int, size: int, check: Check | None) -> tuple[int, bytes]:
        """Returns the end of the step, and its last piece."""
        end = min(at + size, self._file.size_bytes)
        while at < end:
            piece = self._read(at, min(PIECE_BYTES, end - at))
            at += len(piece)
            if check is not None:
                check.update(piece)
        return end, piece

    def _load(self, at: int, end: int) -> None:
        while at < end:
            at += len(self._read(at, min(PIECE_BYTES, end - at)))

    def _note(self, checksum: bytes) -> None:
        write_note(self._descriptor(), checksum)

    def _descriptor(self) -> int:
        if self._opened is None:
            self._opened = self._path.open("rb", buffering=0)
        return self._opened.fileno()

    def _read(self, at: int, size: int) -> bytes:
        descriptor = self._descriptor()
        try:
            piece = os.pread(descriptor, size, at)
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            # An unreadable file counts as damaged, just like a file with the wrong content.
            piece = b""
        if not piece:
            raise FileRefused(_DAMAGE)
        return piece

    def _set_aside(self) -> None:
        assert self._opened is not None
        # Skip if a good copy has just arrived.
        if os.path.samestat(os.fstat(self._opened.fileno()), self._path.stat()):
            self._path.replace(f"{self._path}{DAMAGED}")
