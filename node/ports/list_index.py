"""The files that keep a long list of repositories out of memory (N7). None of them has the only copy of anything."""

from collections.abc import Mapping, Sequence
from typing import Protocol

from node.catalog.index import Changes
from node.protocol.model.ids import Oid, Position, RefName
from node.protocol.model.refs import Ref, RefTable


class IndexFile(Protocol):
    """The terms of one version of the list, and the blobs of its entries. Every method may raise ``ListUnreadable``.

    ``terms`` and ``blob`` block briefly, and may be called on the event loop: each reads a few adjacent pages of a local file.
    """

    @property
    def position(self) -> Position | None:
        """The position of ``gitquorum/access`` that the file reflects, or ``None`` while the file is being built."""

    @property
    def damaged(self) -> bool:
        """Whether a call has found damage. The file must then be replaced."""

    def terms(self, after: str, before: str, limit: int) -> list[str]: ...

    def blob(self, oid: Oid) -> bytes | None: ...

    async def save(self, changes: Changes, blobs: Mapping[Oid, bytes], position: Position | None) -> None:
        """Writes all three atomically. A crash may undo the latest saves."""

    async def check(self) -> None:
        """Reads all terms, and compares them with their checksum."""


class IndexFolder(Protocol):
    """The index files of one node. Every method but ``close`` may raise ``ListUnreadable``."""

    async def open(self) -> IndexFile | None:
        """Returns the newest complete file, if there is one."""

    async def create(self) -> IndexFile:
        """Returns a new, empty file, and deletes all others. A deleted file that is still open remains readable."""

    async def close(self) -> None: ...


class IncomingList(Protocol):
    """The list's tags in a snapshot that is being received."""

    async def add(self, tags: Sequence[tuple[RefName, Oid, Oid | None]]) -> None:
        """Raises ``ValueError`` for an invalid or repeated tag, and ``ListUnreadable``."""

    def with_rest(self, resident: Mapping[RefName, Ref]) -> RefTable:
        """Returns the snapshot's refs, given those outside the list."""
