"""Bytes that stay in the page cache until they are sent, so that they take none of this process's
memory."""

import asyncio
import ctypes
import errno
import os
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import dataclass
from typing import IO

COPIED_BYTES = 256 * 1024
"""How much of a ``Stored`` piece is copied into memory at a time."""

_RWF_NOWAIT = 8
_preadv2 = getattr(ctypes.CDLL(None, use_errno=True), "preadv2", None)
"""Some builds of Python, such as conda-forge's, cannot pass a flag to ``os.preadv``."""


@dataclass(frozen=True, slots=True)
class Stored:
    """A byte range of a file in the page cache.
    The range is read only as it is sent."""

    file: IO[bytes]
    """The open file.
    If the reader loses its slot, the file is closed and the response is truncated."""
    at: int
    size: int
    on_read: Callable[[bytes], None] | None = None
    """If set, the sender passes it each byte once and in order, from any thread.
    The source can then verify the very bytes that were sent."""

    def __len__(self) -> int:
        return self.size

    def read(self) -> bytes:
        """Copies a small piece into memory. It is in the page cache, so this does not block."""
        content = os.pread(self.file.fileno(), self.size, self.at)
        if self.on_read is not None:
            self.on_read(content)
        return content


class _Buffer(ctypes.Structure):
    """C's ``struct iovec``."""

    _fields_ = (("start", ctypes.c_void_p), ("size", ctypes.c_size_t))


def read_cached(descriptor: int, size: int, at: int) -> bytearray | None:
    """Reads up to ``size`` bytes from the page cache, or returns ``None`` if that needs the disk.
    Raises ``NotImplementedError`` if the system cannot tell."""
    if _preadv2 is None:
        raise NotImplementedError
    content = bytearray(size)
    buffer = _Buffer(ctypes.addressof(ctypes.c_char.from_buffer(content)), size)
    found = _preadv2(descriptor, ctypes.byref(buffer), 1, ctypes.c_long(at), _RWF_NOWAIT)
    if found < 0 and ctypes.get_errno() in (errno.EOPNOTSUPP, errno.ENOSYS):
        raise NotImplementedError
    del content[max(found, 0) :]
    return content or None


async def as_bytes(pieces: AsyncGenerator[bytes | Stored]) -> AsyncGenerator[bytes]:
    """Copies ``Stored`` pieces into memory, for a reader that needs their content.
    Closes ``pieces``."""
    async with aclosing(pieces):
        async for piece in pieces:
            if isinstance(piece, Stored):
                at = piece.at
                end = at + piece.size
                while at < end:
                    # Nothing else may make a fast reader yield to other tasks.
                    await asyncio.sleep(0)
                    content = await _copy(piece.file, min(COPIED_BYTES, end - at), at)
                    if not content:  # the file has shrunk, which its source notices
                        break
                    at += len(content)
                    if piece.on_read is not None:
                        piece.on_read(content)
                    yield content
            else:
                yield piece


async def _copy(file: IO[bytes], size: int, at: int) -> bytes:
    """The bytes may have left the page cache while a slow reader took the previous ones."""
    try:
        content = read_cached(file.fileno(), size, at)
    except NotImplementedError:
        return os.pread(file.fileno(), size, at)
    if content is not None:
        return bytes(content)
    # The thread has its own descriptor, because the file may be closed meanwhile.
    duplicate = os.fdopen(os.dup(file.fileno()), "rb", buffering=0)
    return await asyncio.shield(asyncio.to_thread(_read_and_close, duplicate, size, at))


def _read_and_close(file: IO[bytes], size: int, at: int) -> bytes:
    with file:
        return os.pread(file.fileno(), size, at)
