"""Index files keep names and rights on disk instead of in memory (N7).
All data in these files is redundant."""

from collections.abc import Mapping, Sequence
from typing import Protocol

from node.protocol.model.ids import Oid, Position, RefName
from node.protocol.model.refs import Ref, RefTable


class IndexFile(Protocol):
    """The index terms and the blobs of one version of ``gitquorum/access``. Every method may raise
    ``ListUnreadable``.

    ``terms`` and ``blob`` block briefly, and may be called on the event loop: each reads a few
    adjacent pages of a local file.
    """

    @property
    def position(self) -> Position | None:
        """The position of ``gitquorum/access`` that the file reflects, or ``None`` while the file
        is being built."""

    @property
    def damaged(self) -> bool:
        """Whether a call has found damage. The file must then be replaced."""

    def terms(self, after: str, before: str, limit: int) -> list[str]: ...

    def blob(self, oid: Oid) -> bytes | None: ...

    async def save(
        self,
        changes: dict[str, bool],
        blobs: Mapping[Oid, bytes],
        references: Mapping[Oid, int],
        position: Position | None,
    ) -> None:
        """Writes the changes, the blobs and the position atomically. A crash may undo the latest
        saves. ``references`` says how many tags each blob has gained or lost, and covers all of
        ``blobs``. A blob that is left without a tag is deleted."""

    async def check(self) -> None:
        """Reads all terms, and compares them with their checksum."""


class IndexFolder(Protocol):
    """The index files of one node. Every method but ``close`` may raise ``ListUnreadable``."""

    async def open(self) -> IndexFile | None:
        """Returns the newest complete file, if there is one."""

    async def create(self) -> IndexFile:
        """Returns a new, empty index file, and deletes all other index files.
        A deleted file stays readable while open."""

    async def close(self) -> None: ...


class IncomingList(Protocol):
    """The tags of the repository list in an incoming snapshot."""

    async def add(self, tags: Sequence[tuple[RefName, Oid, Oid | None]]) -> None:
        """Adds tags. Raises ``ValueError`` if a tag is invalid or repeated.
        May also raise ``ListUnreadable``."""

    def with_rest(self, resident: Mapping[RefName, Ref]) -> RefTable:
        """Combines the received tags with the ``resident`` refs, and returns the snapshot's
        complete ref table."""
