"""Bundles of frequently cloned repositories, for caches. Nothing here checks rights; the caller must do so."""

from collections.abc import AsyncGenerator
from typing import Protocol

from node.ports.objects import Stored
from node.protocol.model.ids import NodeId, RepoId


class Bundle(Protocol):
    """A bundle file, whose bytes never change."""

    @property
    def sha256(self) -> str: ...

    @property
    def size_bytes(self) -> int: ...

    def read(self, first: int, end: int) -> AsyncGenerator[bytes | Stored, None]:
        """Streams a range of bytes. Raises ``StorageError``, including as soon as the bundle has been dropped."""
        ...


class Bundles(Protocol):
    """Returns only a bundle whose objects the repository's refs all reach. Checking that may raise ``NodeError``."""

    def keeper_tag(self, repository: RepoId) -> str:
        """Returns the tag that identifies this node in a URL. Anonymous clients do not learn the names of nodes."""
        ...

    def keeper(self, repository: RepoId, tag: str) -> NodeId | None:
        """The other node with this tag."""
        ...

    async def for_clone(self, repository: RepoId) -> Bundle | None:
        """Counts a clone. That may start a new bundle, for which it waits a limited time."""
        ...

    async def find(self, repository: RepoId, sha256: str) -> Bundle | None: ...
