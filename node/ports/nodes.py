"""Adding, draining and removing nodes."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Literal, Protocol

from node.catalog.nodes import UNNAMED_HOME, NodeRecord
from node.crypto.invitations import JoinRequest
from node.protocol.messages import Pong
from node.protocol.model.ids import NodeId

Probe = Callable[[NodeId, NodeRecord], Awaitable[Pong]]
"""Sends one empty heartbeat to an address and key that are not listed yet. Raises ``TransportError``."""


@dataclass(frozen=True, slots=True)
class NodeReport:
    """One member. What only the node itself knows is ``None`` if it is unreachable."""

    node: NodeId
    record: NodeRecord
    reachable: bool
    free_bytes: int | None
    repositories: int | None
    incoming: int
    outgoing: int | None
    problem: str
    read_replicas: int | None = None
    behind_s: float | None = None


@dataclass(frozen=True, slots=True)
class ClusterReport:
    """The state of all members."""

    version: int
    replicas: int | None
    nodes: tuple[NodeReport, ...]
    invited: tuple[NodeId, ...]
    under_replicated: int
    settled: bool
    """Whether all reachable nodes have examined this version of the list, and have nothing left to move."""
    home: str = UNNAMED_HOME
    read_replicas: int = 1


@dataclass(frozen=True, slots=True)
class NodeUpdate:
    """Changes to one node's record. A field that is ``None`` stays unchanged."""

    url: str | None = None
    public_key: str | None = None
    zone: str | None = None
    weight: float | None = None
    draining: bool | None = None
    region: str | None = None


@dataclass(frozen=True, slots=True)
class PlacementUpdate:
    """Changes to the placement settings. A field that is ``None`` stays unchanged."""

    replicas: int | Literal["all"] | None = None
    read_replicas: int | None = None
    home: str | None = None


class NodeAdministration(Protocol):
    """Backs ``gitquorum node``. Changes are safe to repeat. They raise ``NodeChangeRefused`` or ``RecordRefused`` if nothing
    was changed, and ``NodeError`` if ``gitquorum/access`` cannot be read or written. ``actor`` is recorded in its history."""

    def report(self) -> ClusterReport:
        """Returns a report based on the last heartbeats."""
        ...

    async def survey(self) -> ClusterReport:
        """Queries every member now."""
        ...

    def check_region(self, region: str) -> None:
        """Raises ``RecordRefused`` if the name is probably mistyped."""
        ...

    async def add(self, actor: str, node: NodeId, record: NodeRecord) -> None:
        """Lists a running node as joining. It becomes active by itself."""
        ...

    async def invite(self, actor: str, node: NodeId, record: NodeRecord) -> tuple[str, int]:
        """Returns the invitation, and its expiry time in seconds since 1970."""
        ...

    async def join(self, request: JoinRequest) -> bytes:
        """Redeems an invitation. Returns a sealed ``Welcome``."""
        ...

    async def update(self, actor: str, node: NodeId, update: NodeUpdate) -> None: ...

    async def remove(self, actor: str, node: NodeId) -> None: ...

    async def set_placement(self, actor: str, update: PlacementUpdate) -> None: ...
