"""Reads a stored large file. The content is verified only if the read starts at offset 0.

A thread reads and hashes ahead of the caller, which brings the bytes into the page cache. The
caller sends them from there. Hashing and sending therefore run at the same time, and the bytes
between them take none of this process's memory.

The file may be damaged between these two reads. So the bytes that are sent have a checksum of their
own, and the last piece waits until the two checksums agree.
"""

import errno
import os
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import IO

from node.common.net.bulk.piece_size import PieceSize
from node.common.ports.errors import DiskRefused, FileRefused
from node.common.ports.stored import Stored
from node.protocol.model.lfs import LargeFile
from node.storage.lfs.checksums import ChecksumPass, read_note, write_note
from node.storage.lfs.incoming import PIECE_BYTES
from node.storage.page_cache import is_cached
from node.storage.threads import Threads, UncancellableWork, wait_shielded

DAMAGED = ".damaged"
STEP_BYTES_MIN = 1024**2
STEP_BYTES = 16 * 1024**2
"""The most that one call into a thread reads. Steps start small and follow the caller's speed.
The thread is at most two steps ahead of the caller."""
LAST_BYTES = 4096
"""The size of the last piece, which is verified in memory."""

_DAMAGE = "this node's copy of the file is damaged"


class OutgoingFile:
    """One read of one file."""

    def __init__(
        self, path: Path, file: LargeFile, offset: int, threads: Threads, *, fully: bool
    ) -> None:
        self._fully = fully
        self._path = path
        self._file = file
        self._threads = threads
        self._read_to = offset
        self._piece_size = PieceSize(bytes_max=STEP_BYTES)
        """A slow client gets small pieces, which are still in the page cache when it takes them."""
        self._check: ChecksumPass | None = None
        self._sent: ChecksumPass | None = None
        self._sent_bytes = 0
        self._opened: IO[bytes] | None = None

    async def pieces(self) -> AsyncGenerator[bytes | Stored]:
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
                    if isinstance(piece, bytes) and len(piece) < size:
                        await self._verify_sent(piece, at)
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

    def _read_ahead(self, piece_bytes: int) -> UncancellableWork[bytes]:
        size = min(max(piece_bytes, STEP_BYTES_MIN), STEP_BYTES)
        return self._threads.finish(self._step, size)

    async def _verify(self, check: ChecksumPass) -> None:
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

    async def _verify_sent(self, piece: bytes, at: int) -> None:
        """Adds a piece to the bytes that were sent, and verifies them if it is the last."""
        # A caller that has skipped bytes does not deliver a complete file.
        if self._check is None or self._sent is None or self._sent_bytes != at:
            return
        self._on_sent(piece)
        is_complete = self._sent_bytes == self._file.size_bytes
        if is_complete and self._sent.checksum != self._check.checksum:
            await self._verify(self._sent)

    def _on_sent(self, content: bytes) -> None:
        assert self._sent is not None
        self._sent.update(content)
        self._sent_bytes += len(content)

    async def _check_fully(self) -> ChecksumPass:
        # If the caller does not wait for this check, the next read begins with a full one.
        await self._threads.finish(self._note, b"")
        check = ChecksumPass(self._file)
        for first in range(0, self._file.size_bytes, STEP_BYTES):
            await self._threads.finish(self._read_step, first, STEP_BYTES, check)
        return check

    async def _piece(self, at: int, left: int) -> bytes | Stored:
        assert self._opened is not None
        before_last = self._file.size_bytes - LAST_BYTES - at
        if before_last <= 0:
            return await self._threads.finish(self._read, at, left)
        size = min(self._piece_size.next_bytes(), left, before_last)
        if not is_cached(self._opened.fileno(), at, size):
            await self._threads.finish(self._load, at, at + size)
        return Stored(self._opened, at, size, self._on_sent if self._sent else None)

    # ------------------------------------------------------------ in a thread

    def _step(self, size: int) -> bytes:
        """Reads and hashes the next step.
        Returns its content if that is a single piece, as a small file is."""
        first = self._read_to
        if first == 0:
            note = b"" if self._fully else read_note(self._descriptor())
            self._check = ChecksumPass(self._file, note)
            # Any note makes it a fast check. It is compared with the first check, not the note.
            self._sent = ChecksumPass(self._file, bytes(16))
        self._read_to, piece = self._read_step(first, size, self._check)
        return piece if len(piece) == self._read_to - first else b""

    def _read_step(self, at: int, size: int, check: ChecksumPass | None) -> tuple[int, bytes]:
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
