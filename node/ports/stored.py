"""Bytes that stay in the page cache until they are sent, so that they take none of this process's
memory."""

import asyncio
import os
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import dataclass
from typing import IO

COPIED_BYTES = 256 * 1024
"""How much of a ``Stored`` piece is copied into memory at a time."""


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


async def as_bytes(pieces: AsyncGenerator[bytes | Stored, None]) -> AsyncGenerator[bytes, None]:
    """Copies ``Stored`` pieces into memory, for a reader that needs their content.
    Closes ``pieces``."""
    async with aclosing(pieces):
        async for piece in pieces:
            if isinstance(piece, Stored):
                end = piece.at + piece.size
                for at in range(piece.at, end, COPIED_BYTES):
                    # Nothing else may make a fast reader yield to other tasks.
                    await asyncio.sleep(0)
                    content = os.pread(piece.file.fileno(), min(COPIED_BYTES, end - at), at)
                    if piece.on_read is not None:
                        piece.on_read(content)
                    yield content
            else:
                yield piece
