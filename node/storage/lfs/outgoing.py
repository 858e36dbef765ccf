"""Reads a stored large file. The content is verified only if the read starts at offset 0.

Each byte is read and hashed once, and the last piece waits for the result. So the checksum covers
the very bytes that are sent, even if the file is damaged meanwhile.

A file with a noted checksum is sent from the page cache, and its sender hashes it. It takes none of
this process's memory. The SHA-256 would slow the sender's other work down, so a full check reads
and hashes each piece in a thread.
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
from node.storage.threads import Threads, wait_shielded

DAMAGED = ".damaged"
STEP_BYTES = 16 * 1024**2
"""The most that one call into a thread reads, and the largest piece."""
COPIED_BYTES_MAX = 1024**2
"""The largest piece of a full check."""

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
        self._offset = offset
        self._check: ChecksumPass | None = None
        self._opened: IO[bytes] | None = None

    async def pieces(self) -> AsyncGenerator[bytes | Stored]:
        """Implements ``ports.FileStore.read``."""
        at = self._offset
        # A slow client gets small pieces, which are still in the page cache when it takes them.
        piece_size = PieceSize(bytes_max=STEP_BYTES)
        ahead = None
        try:
            while at < self._file.size_bytes:
                bytes_max = piece_size.next_bytes()
                if ahead is not None:
                    await ahead
                piece = await self._threads.finish(self._piece, at, bytes_max)
                at += len(piece)
                if isinstance(piece, Stored):
                    # The disk reads the next piece while the caller sends this one.
                    ahead = self._threads.finish(self._load, at, bytes_max)
                elif at == self._file.size_bytes and self._check is not None:
                    await self._verify(self._check)
                piece_size.given(len(piece))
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

    async def _check_fully(self) -> ChecksumPass:
        # If the caller does not wait for this check, the next read begins with a full one.
        await self._threads.finish(self._note, b"")
        check = ChecksumPass(self._file)
        while check.size_bytes < self._file.size_bytes:
            end = min(check.size_bytes + STEP_BYTES, self._file.size_bytes)
            await self._threads.finish(self._hash_to, end, check)
        return check

    # ------------------------------------------------------------ in a thread

    def _piece(self, at: int, bytes_max: int) -> bytes | Stored:
        """The last piece is in memory, and is the only one of a small file."""
        if at == 0:
            note = b"" if self._fully else read_note(self._descriptor())
            self._check = ChecksumPass(self._file, note)
        check = self._check
        if check is not None:
            self._hash_to(at, check)  # the caller may have skipped bytes

        left = self._file.size_bytes - at
        if left > PIECE_BYTES and not (check and check.is_full):
            size = min(bytes_max, left - PIECE_BYTES)
            self._load(at, size)
            assert self._opened is not None
            return Stored(self._opened, at, size, check.update if check else None)

        piece = self._read(at, min(left, bytes_max, COPIED_BYTES_MAX))
        if check is not None:
            check.update(piece)
        return piece

    def _hash_to(self, end: int, check: ChecksumPass) -> None:
        while (at := check.size_bytes) < end:
            check.update(self._read(at, min(PIECE_BYTES, end - at)))

    def _load(self, at: int, bytes_max: int) -> None:
        """Brings the bytes into the page cache."""
        end = min(at + bytes_max, self._file.size_bytes)
        if not is_cached(self._descriptor(), at, end - at):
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
