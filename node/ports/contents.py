"""What the web UI needs from a node besides its reads. Nothing here checks rights; the caller must do so."""

from collections.abc import AsyncGenerator
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from node.ports.journal import Changed
from node.ports.object_reader import Export, RemoteArchive
from node.ports.objects import Stored
from node.protocol.model.register import Register


@dataclass(frozen=True, slots=True)
class Folder:
    """A repository on this disk."""

    path: Path
    copy: tuple[int, ...]
    """Changes when the repository is deleted, repaired or swept, because earlier reads may then be wrong or gone."""


class Contents(Protocol):
    @property
    def alone_s(self) -> float:
        """How long this node has gone without an answer from a majority."""
        ...

    def latest(self) -> AsyncGenerator[Changed, None]:
        """The repositories of all reachable nodes, most recently changed first, with their present names."""
        ...

    async def folder(self, register: Register) -> Folder:
        """Returns the folder once git can read this value, or a later one, in it. Raises ``ReadRefused``."""
        ...

    async def check(self, register: Register) -> None:
        """Raises ``RepositoryAbsent`` if the repository has since been deleted: git may have read another one's data."""
        ...

    def doubt(self, register: Register, sign: str) -> None:
        """Reports that git could not read the folder, so that the node checks for damage."""
        ...

    def export(
        self, register: Register, export: Export | RemoteArchive, *, client: str = ""
    ) -> AsyncGenerator[bytes | Stored, None]:
        """Streams an export with back-pressure, queued like a fetch. Reading it raises what ``Service.upload_pack`` does."""
        ...
