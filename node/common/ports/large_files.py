"""Storage for large files: this node's disk, or a bucket.
A node keeps each file once, for all repositories."""

from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Mapping,
    Sequence,
)
from contextlib import AbstractAsyncContextManager, AbstractContextManager, aclosing, suppress
from typing import Protocol

from node.common.ports.errors import NodeError
from node.common.ports.stored import Stored
from node.protocol.model.ids import Digest
from node.protocol.model.lfs import LargeFile

SYNC_BYTES = 64 * 1024**2
"""A file is synced each time this many bytes are written.
An upload runs at most this far ahead of a quorum's disks (L2)."""


class IncomingFile(Protocol):
    """A file that is being written.
    It gets its final name once it is complete, verified and durable."""

    @property
    def size_bytes(self) -> int:
        """The number of bytes written so far."""
        ...

    async def append(self, piece: bytes) -> None: ...

    def piece(self, at: int, bytes_max: int) -> AbstractAsyncContextManager[bytes | Stored]:
        """Provides some of the bytes written so far. It may also be called after ``finish``."""
        ...

    async def finish(self) -> None:
        """Completes the file.
        Raises ``FileRefused`` if the bytes do not match the expected file."""
        ...

    def close(self) -> None:
        """Removes the file unless it was finished."""
        ...


class FileStore(Protocol):
    """The large files on this node's disk. Methods raise ``StorageError``."""

    async def lacking(
        self, files: Collection[LargeFile], *, durably: bool = False
    ) -> Sequence[LargeFile]:
        """Returns the files that are absent or incomplete.
        With ``durably``, also syncs the files if all are present."""
        ...

    def kept(self, files: Collection[LargeFile]) -> AbstractContextManager[None]:
        """Inside this context, files found by ``lacking`` cannot be removed.
        This gives the journal time to list them."""
        ...

    async def begin(self, file: LargeFile) -> IncomingFile: ...

    async def put(self, files: Mapping[LargeFile, bytes]) -> None:
        """Stores small files together, and returns once all are durable.
        Raises ``FileRefused`` if any content does not match its file."""
        ...

    def read(
        self, file: LargeFile, offset: int, *, fully: bool = False
    ) -> AsyncGenerator[bytes | Stored]:
        """Streams a file. If a read from offset 0 finds damage, it removes the file and raises
        ``FileRefused`` before the last chunk. A ``Stored`` chunk is valid until the next chunk is
        requested. With ``fully``, the check is the SHA-256 and not a noted checksum."""
        ...

    async def remains(self, name: str) -> Sequence[bytes]:
        """Returns this disk's copies of a file that fits into memory, even damaged ones."""
        ...

    async def damage_times(self) -> Mapping[Digest, int]:
        """Returns what ``set_damage_times`` has saved, or nothing if that is absent or corrupt."""
        ...

    async def set_damage_times(self, found_at_ms: Mapping[Digest, int]) -> None:
        """Saves when files were found damaged."""
        ...

    async def prefixes(self) -> set[str]:
        """Returns the distinct two-digit prefixes of all file names.
        Also removes unfinished files from earlier processes."""
        ...

    async def remove_others(
        self,
        prefix: str,
        named: Callable[[], Awaitable[Collection[str]]],
        older_s: float,
        *,
        rescue: bool,
    ) -> tuple[int, int]:
        """Removes files that have not been in the ``named`` set for ``older_s`` seconds. With
        ``rescue``, moves them aside instead. Calls must not overlap. Returns how many files were
        removed, and how many unlisted files remain."""
        ...

    async def owner(self) -> str:
        """Returns the journal ID that ``own`` recorded, or an empty string."""
        ...

    async def own(self, journal: str) -> None:
        """Records the given journal as the folder's owner.
        The owner is trusted to list every file that is needed."""
        ...


class Bucket(Protocol):
    """An S3 bucket that all nodes share. Methods raise ``BucketFailed``."""

    problem: str
    """Why the bucket failed its last check, or an empty string."""
    verifies: bool
    """Whether the bucket rejects uploads with a wrong checksum.
    Valid only after ``check`` or ``put`` has run."""

    async def check(self) -> None:
        """Tests the bucket and its credentials, and updates ``problem``."""
        ...

    async def put(self, file: LargeFile, pieces: AsyncIterator[bytes]) -> None:
        """Uploads a file. An exception from ``pieces`` is passed on."""
        ...

    def read(self, file: LargeFile, offset: int) -> AsyncGenerator[bytes]: ...

    async def has(self, file: LargeFile) -> bool: ...

    async def damaged(self) -> Sequence[LargeFile]:
        """Returns the bucket's list of damaged files, which is empty until it is first set."""
        ...

    async def set_damaged(self, files: Sequence[LargeFile]) -> None: ...

    def older(self, prefix: str, before_ms: int) -> AsyncGenerator[LargeFile]:
        """Yields the files that were uploaded before ``before_ms`` and whose names start with
        ``prefix``."""
        ...

    async def delete(self, file: LargeFile) -> None: ...

    async def close(self) -> None: ...


async def truncated_on_error(
    pieces: AsyncGenerator[bytes | Stored],
) -> AsyncIterator[bytes | Stored]:
    """Streams a large file, and stops silently on an error.
    The reader notices the missing bytes; other code logs damage."""
    with suppress(NodeError):
        async with aclosing(pieces):
            async for piece in pieces:
                yield piece
