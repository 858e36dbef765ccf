"""What pages need of a node besides its reads. Nothing here checks rights: the caller has."""

from collections.abc import AsyncGenerator
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol

from node.ports.journal import Changed
from node.ports.object_reader import Export, RemoteArchive
from node.ports.objects import Stored
from node.protocol.register import Register


@dataclass(frozen=True, slots=True)
class Folder:
    """A repository on this disk."""

    path: Path
    copy: tuple[int, ...]
    """Changes when it is deleted, repaired or swept: what was read before may be wrong, or gone."""


class Contents(Protocol):
    @property
    def alone_s(self) -> float:
        """For how long no majority has answered this node."""
        ...

    def latest(self) -> AsyncGenerator[Changed, None]:
        """The repositories of all reachable nodes, most recently changed first, with their present names."""
        ...

    async def folder(self, register: Register) -> Folder:
        """Returns when git finds this value there, or a later one. Raises ``ReadRefused``."""
        ...

    async def check(self, register: Register) -> None:
        """Raises ``RepositoryAbsent`` if the repository was deleted since: what git has read may be another one's."""
        ...

    def doubt(self, register: Register, sign: str) -> None:
        """Git could not read the folder. The node looks for damage."""
        ...

    def export(
        self, register: Register, export: Export | RemoteArchive, *, client: str = ""
    ) -> AsyncGenerator[bytes | Stored, None]:
        """In a fetch's turn, as fast as it is read. Raises, while it is read, what ``Service.upload_pack`` does."""
        ...
