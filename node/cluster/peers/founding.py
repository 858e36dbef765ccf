"""Interfaces for storing cluster data outside the journal, and for contacting a peer that has
forgotten this node."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Protocol

import msgspec

from node.protocol.model.ids import NodeId
from node.protocol.recovery.epochs import JournalEpoch
from node.protocol.recovery.founding import Founders
from node.records.catalog.nodes import NodeList


class FoundingRecord(msgspec.Struct, frozen=True):
    """Proof that a node has belonged to a cluster.
    A node with this record must not found another cluster (I3)."""

    founders: Founders = ()
    """The cluster's founders.
    ``gitquorum node reset`` clears them, so that the node joins the cluster of its peers."""
    vouchers: Mapping[NodeId, bytes] = {}
    """The vouchers that peers have signed for this node (I6)."""
    grown_at: JournalEpoch | None = None
    """The journal's epoch when this node last learned that another node had been admitted (I5)."""
    wanted_id: str = ""
    """The ID of the only cluster that this node may join after a reset."""


class NodeFolder(Protocol):
    """The data directory, or a folder that outlasts it, normally that of the private key.
    Writes are atomic and durable, and raise ``OSError``."""

    @property
    def writable(self) -> bool: ...

    @property
    def may_found(self) -> bool:
        """Whether the folder has a permit to found a cluster (I3).
        Saving a founding record removes it."""
        ...

    async def load(self) -> tuple[FoundingRecord | None, NodeList | None]:
        """Loads the founding record and the node list.
        Either is ``None`` if its file is missing or damaged."""
        ...

    async def save_founding(self, record: FoundingRecord) -> None: ...

    async def save_nodes(self, nodes: NodeList | None) -> None:
        """Saves the node list, or removes it if ``nodes`` is ``None``."""
        ...


ShowVoucher = Callable[[NodeId, bytes], Awaitable[bytes]]
"""Sends a voucher to the peer that signed it, and returns the answer. Raises ``TransportError``."""
