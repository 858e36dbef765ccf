"""Reads a stored large file. The content is verified only if the read starts at offset 0.

A thread reads and hashes ahead of the caller, which brings the bytes into the page cache. The
caller sends them from there. Hashing and sending therefore run at the same time, and the bytes
between them take none of this process's memory.
"""

import errno
import os
from collections.abc import AsyncGenerator
from hashlib import sha256
from pathlib import Path
from typing import IO

from node.ports.errors import FileRefused
from node.ports.stored import Stored
from node.protocol.model.lfs import LargeFile
from node.storage.lfs.incoming import PIECE_BYTES
from node.storage.page_cache import is_cached
from node.storage.threads import Threads, wait_shielded

DAMAGED = ".damaged"
STEP_BYTES = 4 * 1024**2
"""How much one call into a thread reads. The thread is at most two steps ahead of the caller."""
STORED_BYTES = 512 * 1024
"""The size of a ``Stored`` piece.
It is small, so that the piece is still in the page cache when a slow client takes it."""

_DAMAGE = "this node's copy of the file is damaged"


class OutgoingFile:
    """One read of one file."""

    def __init__(self, path: Path, file: LargeFile, offset: int, threads: Threads) -> None:
        self._path = path
        self._file = file
        self._threads = threads
        self._read_to = offset
        self._hash = None if offset else sha256()
        self._opened: IO[bytes] | None = None

    async def pieces(self) -> AsyncGenerator[bytes | Stored, None]:
        """Implements ``ports.FileStore.read``."""
        at = self._read_to
        size = self._file.size_bytes
        ahead = self._threads.finish(self._step) if at < size else None
        try:
            while ahead is not None:
                content = await ahead
                end = self._read_to
                ahead = self._threads.finish(self._step) if end < size else None
                while at < end:
                    piece = content or await self._piece(at, end - at)
                    at += len(piece)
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

    async def _piece(self, at: int, left: int) -> bytes | Stored:
        assert self._opened is not None
        size = min(STORED_BYTES, left)
        if is_cached(self._opened.fileno(), at, size):
            return Stored(self._opened, at, size)
        return await self._threads.finish(self._read, at, min(PIECE_BYTES, left))

    # ------------------------------------------------------------ in a thread

    def _step(self) -> bytes:
        """Reads and hashes the next step.
        Returns its content if that is a single piece, as a small file is."""
        first = self._read_to
        end = min(self._read_to + STEP_BYTES, self._file.size_bytes)
        while self._read_to < end:
            piece = self._read(self._read_to, min(PIECE_BYTES, end - self._read_to))
            self._read_to += len(piece)
            if self._hash is not None:
                self._hash.update(piece)
        if (
            end == self._file.size_bytes
            and self._hash is not None
            and self._hash.hexdigest() != self._file.sha256
        ):
            raise FileRefused(_DAMAGE)
        return piece if len(piece) == end - first else b""

    def _read(self, at: int, size: int) -> bytes:
        if self._opened is None:
            self._opened = self._path.open("rb", buffering=0)
        try:
            piece = os.pread(self._opened.fileno(), size, at)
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
