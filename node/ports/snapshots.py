"""What a backup reads of a node. Nothing here checks rights; the caller must do so."""

from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from typing import Protocol

from node.catalog.repositories import State
from node.protocol.messages import SummaryPage
from node.protocol.model.ids import NodeId, Position, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.recovery.snapshot import Snapshot

LISTED = "list"
"""The ``SummaryPage.journal`` of a page that comes from the list of repositories, and so needs no other member's page."""


@dataclass(frozen=True, slots=True)
class Signers:
    """Who signs the certificates of a cluster."""

    cluster: str
    keys: Mapping[NodeId, tuple[str, ...]]
    """Public keys by node, including retired keys and removed nodes."""


@dataclass(frozen=True, slots=True)
class Copy:
    """A listed repository, as one node knows it."""

    id: RepoId
    name: str
    state: State
    position: Position
    """Its position, which is version 0 if this node has no copy."""
    voters: VoterSet
    """The newest voter set that this node knows."""
    unrestored: bool
    """Whether this node may have forgotten what it stored (P6)."""
    history_missing: bool = False
    """Whether this node has skipped a part of the history, and its last attempt to download that has failed (K10)."""


@dataclass(frozen=True, slots=True)
class CopyPage:
    copies: tuple[Copy, ...]
    next: str | None


class Snapshots(Protocol):
    @property
    def signers(self) -> Signers: ...

    async def copies(self, after: str, *, name: str = "", fresh: bool = False) -> CopyPage | None:
        """Returns a page by id, or only the copy of ``name``; ``None`` if there is no list. Only ``fresh`` needs a majority."""
        ...

    async def stored(self, repository: RepoId) -> Register:
        """This node's own copy, whether or not it votes."""
        ...

    async def known(self, node: NodeId, since: int) -> SummaryPage:
        """The ids in the list of repositories, without positions; if there is no list, those in one member's journal. Deleted
        ones are included. Raises ``ReadUnavailable``."""
        ...

    async def present(self, repository: RepoId, *, local: bool = False) -> Register:
        """A linearizable read, or with ``local`` this node's copy. Raises ``ReadRefused``."""
        ...

    async def proof(self, register: Register) -> Snapshot:
        """Returns the value with its last change and certificate. Raises ``ReadUnavailable``."""
        ...

    async def pack(self, repository: RepoId, name: str) -> AsyncIterator[bytes] | None:
        """Streams the pack, then its index. Returns ``None`` if the repository no longer lists it."""
        ...
