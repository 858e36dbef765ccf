"""What backups need from a directory or a bucket.

A directory's methods raise ``OSError``, and a bucket's ``BucketFailed``. In both, a missing name
raises ``FileNotFoundError``, and an entry that alone cannot be read another ``OSError``.
"""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Protocol

Write = Callable[[bytes], object]

MARKER = "gitquorum-backups-1"
ENCRYPTED_MARKER = "gitquorum-backups-encrypted-1"
"""Releases before 0.7.0 do not know this marker, so they leave an encrypted folder alone."""
MARKERS = (MARKER, ENCRYPTED_MARKER)


@dataclass(frozen=True, slots=True)
class Entry:
    name: str
    size_bytes: int
    modified_at: float


class Store(Protocol):
    is_shared: bool
    """Whether other commands may change the store at the same time (``concurrency.py``)."""
    unreadable: set[str]
    """The names that a bucket has failed to deliver. They count as damaged, but a part of the
    server may only be down, so nothing may be deleted because of what they might not say."""

    def markers(self) -> list[str]:
        """Returns those of ``MARKERS`` that exist."""

    def is_empty(self) -> bool: ...

    def opened(self, marker: str, *, create: bool, alone: bool) -> AbstractContextManager[object]:
        """Creates the marker if asked, and holds the store's lock if it has one."""

    def entries(self, folder: str) -> Iterator[Entry]:
        """Lists ``backups``, ``files`` or ``partial`` as they are now."""

    def size(self, name: str) -> int | None:
        """Returns the size of an entry of ``files``, usually without a request of its own.
        It may not reflect what others have done since the last ``refresh``."""

    def refresh(self) -> None: ...

    def read(self, name: str) -> Iterator[bytes]: ...

    def creating(
        self, name: str, size_bytes: int, *, retry: bool = True
    ) -> AbstractContextManager[Write]:
        """Yields a function that takes about ``size_bytes``. The name appears only when the block
        has ended normally. A shared store raises ``FileExistsError`` rather than replace it."""

    def overwrite(self, name: str, content: bytes) -> None:
        """Writes a small entry durably. Only a shared store does so atomically."""

    def mark(self, marker: str, instead_of: str) -> None:
        """Creates an entry whose content means nothing. The caller is about to remove
        ``instead_of``, so a directory renames that, which needs no free space."""

    def delete(self, name: str) -> None:
        """The name may be missing."""

    def can_delete(self) -> bool: ...

    def sync(self, folder: str) -> None:
        """Makes the names in ``backups`` or ``files`` durable."""

    def close(self) -> None: ...
