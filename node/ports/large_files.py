"""Where the bytes of large files are: this node's disk, or a bucket. A node keeps each file once, for all repositories."""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import AbstractContextManager, aclosing, suppress
from typing import Protocol

from node.ports.errors import NodeError
from node.protocol.lfs import LargeFile

SYNC_BYTES = 64 * 1024**2
"""L2: a node syncs a file after so many bytes, and a client is never further ahead of a quorum."""


class IncomingFile(Protocol):
    """A file that is being written. It gets its name when it is whole, right and durable."""

    @property
    def size_bytes(self) -> int:
        """Written so far."""
        ...

    async def append(self, piece: bytes) -> None: ...

    async def read(self, at: int) -> bytes:
        """Some of what was written. Also after ``finish``."""
        ...

    async def finish(self) -> None:
        """Raises ``FileRefused`` if the bytes are not that file."""
        ...

    def close(self) -> None:
        """Removes what is not finished."""
        ...


class FileStore(Protocol):
    """This node's disk. Methods raise ``StorageError``."""

    async def lacking(self, files: Collection[LargeFile], *, durably: bool = False) -> Sequence[LargeFile]:
        """Those that are not here in full length. ``durably``: the others survive a power cut."""
        ...

    def kept(self, files: Collection[LargeFile]) -> AbstractContextManager[None]:
        """Those that ``lacking`` finds within the context stay, until the journal has had the chance to name them."""
        ...

    async def begin(self, file: LargeFile) -> IncomingFile: ...

    def read(self, file: LargeFile, offset: int) -> AsyncGenerator[bytes, None]:
        """From offset 0 it raises ``FileRefused`` instead of giving the last piece of a damaged file, which is gone then."""
        ...

    async def prefixes(self) -> set[str]:
        """The first two digits of the names of all files. It also removes what an earlier process has left unfinished."""
        ...

    async def remove_others(
        self, prefix: str, named: Callable[[], Awaitable[Collection[str]]], older_s: float, *, rescue: bool
    ) -> tuple[int, int]:
        """Removes files that have not been ``named`` for ``older_s``. ``rescue``: it moves them out of service instead. One
        call at a time. Returns how many went, and how many others wait."""
        ...

    async def owner(self) -> str:
        """What ``own`` has written, or empty."""
        ...

    async def own(self, journal: str) -> None:
        """This journal knows all that it needs of the files here."""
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
        """An exception of ``pieces`` is passed on."""
        ...

    def read(self, file: LargeFile, offset: int) -> AsyncGenerator[bytes, None]: ...

    async def has(self, file: LargeFile) -> bool: ...

    def older(self, prefix: str, before_ms: int) -> AsyncGenerator[LargeFile, None]:
        """The files whose names begin so, and that were put before that time."""
        ...

    async def delete(self, file: LargeFile) -> None: ...

    async def close(self) -> None: ...


async def as_far_as_it_goes(pieces: AsyncGenerator[bytes, None]) -> AsyncIterator[bytes]:
    """For a reader that knows the size. Damage is logged where it is found."""
    with suppress(NodeError):
        async with aclosing(pieces):
            async for piece in pieces:
                yield piece
