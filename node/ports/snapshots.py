"""What a backup reads of a node. Nothing here checks rights: the caller has."""

from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass
from typing import Protocol

from node.protocol.ids import NodeId, RepoId
from node.protocol.messages import SummaryPage
from node.protocol.register import Register
from node.protocol.snapshot import Snapshot


@dataclass(frozen=True, slots=True)
class Signers:
    """Who signs the certificates of a cluster."""

    cluster: str
    keys: Mapping[NodeId, tuple[str, ...]]
    """Public keys by member, retired ones included."""


class Snapshots(Protocol):
    async def known(self, node: NodeId, since: int) -> SummaryPage:
        """The repositories in one member's journal, deleted ones included. Raises ``ReadUnavailable``."""
        ...

    async def present(self, repository: RepoId) -> Register:
        """A linearizable read. Raises ``ReadRefused``."""
        ...

    async def proof(self, register: Register) -> Snapshot:
        """With the last change and its certificate. Raises ``ReadUnavailable``."""
        ...

    async def pack(self, repository: RepoId, name: str) -> AsyncIterator[bytes] | None:
        """The pack, then its index. ``None``: the repository does not list it any more."""
        ...
