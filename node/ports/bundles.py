"""Bundles of often cloned repositories, for caches. Nothing here checks rights: the caller has."""

from collections.abc import AsyncGenerator
from typing import Protocol

from node.ports.objects import Stored
from node.protocol.ids import RepoId


class Bundle(Protocol):
    """Its bytes never change."""

    @property
    def sha256(self) -> str: ...

    @property
    def size_bytes(self) -> int: ...

    def read(self, first: int, end: int) -> AsyncGenerator[bytes | Stored, None]:
        """Raises ``StorageError``, also if the bundle was withdrawn before the first piece."""
        ...


class Bundles(Protocol):
    """Both methods raise ``ReadRefused``, and return only a bundle whose objects the repository's refs all reach."""

    async def for_clone(self, repository: RepoId) -> Bundle | None:
        """Counts a clone. That may start a new bundle, for which it waits a limited time."""
        ...

    async def find(self, repository: RepoId, sha256: str) -> Bundle | None: ...
