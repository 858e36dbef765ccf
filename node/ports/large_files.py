"""Where the bytes of large files are: this node's disk, or a bucket. A node keeps each file once, for all repositories."""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import AbstractContextManager, aclosing, suppress
from typing import Protocol

from node.ports.errors import NodeError
from node.protocol.model.lfs import LargeFile

SYNC_BYTES = 64 * 1024**2
"""A node syncs a file after this many bytes, and an upload never runs further ahead of a quorum (L2)."""


class IncomingFile(Protocol):
    """A file that is being written. It gets its name once it is complete, verified and durable."""

    @property
    def size_bytes(self) -> int:
        """The number of bytes written so far."""
        ...

    async def append(self, piece: bytes) -> None: ...

    async def read(self, at: int) -> bytes:
        """Reads a chunk of what was written. It also works after ``finish``."""
        ...

    async def finish(self) -> None:
        """Completes the file. Raises ``FileRefused`` if the bytes do not match the expected file."""
        ...

    def close(self) -> None:
        """Removes the file unless it was finished."""
        ...


class FileStore(Protocol):
    """The large files on this node's disk. Methods raise ``StorageError``."""

    async def lacking(self, files: Collection[LargeFile], *, durably: bool = False) -> Sequence[LargeFile]:
        """Returns the files that are absent or incomplete. With ``durably``, the others will survive a power cut."""
        ...

    def kept(self, files: Collection[LargeFile]) -> AbstractContextManager[None]:
        """Protects the files that ``lacking`` finds present within the context, until the journal has had time to list them."""
        ...

    async def begin(self, file: LargeFile) -> IncomingFile: ...

    def read(self, file: LargeFile, offset: int) -> AsyncGenerator[bytes, None]:
        """Streams a file. From offset 0, a damaged file is removed, and ``FileRefused`` is raised before its last chunk."""
        ...

    async def prefixes(self) -> set[str]:
        """The first two digits of the names of all files. It also removes what an earlier process has left unfinished."""
        ...

    async def remove_others(
        self, prefix: str, named: Callable[[], Awaitable[Collection[str]]], older_s: float, *, rescue: bool
    ) -> tuple[int, int]:
        """Removes files that have not been ``named`` for ``older_s``; with ``rescue``, it moves them aside instead. Calls must
        not overlap. Returns how many were removed, and how many others are waiting."""
        ...

    async def owner(self) -> str:
        """What ``own`` has written, or empty."""
        ...

    async def own(self, journal: str) -> None:
        """Records that this journal owns the folder, and knows which of its files are needed."""
        ...


class Bucket(Protocol):
    """An S3 bucket that all nodes share. Methods raise ``BucketFailed``."""

    problem: str
    """Why it did not work at the last check, or empty."""
    verifies: bool
    """Whether it refuses bytes with a wrong checksum. Known after a check or a ``put``."""

    async def check(self) -> None:
        """Tries the bucket and its keys, and updates ``problem``."""
        ...

    async def put(self, file: LargeFile, pieces: AsyncIterator[bytes]) -> None:
        """Uploads a file. An exception from ``pieces`` is passed on."""
        ...

    def read(self, file: LargeFile, offset: int) -> AsyncGenerator[bytes, None]: ...

    async def has(self, file: LargeFile) -> bool: ...

    def older(self, prefix: str, before_ms: int) -> AsyncGenerator[LargeFile, None]:
        """Yields the files whose names have this prefix, and that were uploaded before that time."""
        ...

    async def delete(self, file: LargeFile) -> None: ...

    async def close(self) -> None: ...


async def truncated_on_error(pieces: AsyncGenerator[bytes, None]) -> AsyncIterator[bytes]:
    """Streams a large file, and ends early on failure, which the reader detects by size. Damage is logged where it is found."""
    with suppress(NodeError):
        async with aclosing(pieces):
            async for piece in pieces:
                yield piece
