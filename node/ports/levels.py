"""The cluster level (``protocol/levels.py``): how a node stores it, and how an operator raises it."""

from dataclasses import dataclass
from typing import Protocol

from node.ports.errors import NodeError
from node.protocol.levels import FINAL, Levels
from node.protocol.model.ids import NodeId


class UpgradeRefused(NodeError):
    """The level cannot be raised now. Nothing was changed."""


@dataclass
class LevelState:
    """This node's levels, shared by its journal and its codec. ``prepared`` and ``active`` show durable values only."""

    current: Levels = FINAL


class LevelStore(Protocol):
    """The part of a journal that records the level."""

    @property
    def current(self) -> Levels: ...

    async def raise_to(self, levels: Levels) -> None:
        """Merge ``levels`` into ``current``, durably and atomically. Raises ``StorageError``."""
        ...


@dataclass(frozen=True, slots=True)
class MemberLevels:
    """One member's part in an upgrade."""

    node: NodeId
    version: str
    """The member's software version, or empty if it did not answer."""
    levels: Levels | None
    obstacle: str = ""
    """Why the level cannot be raised because of this member."""


@dataclass(frozen=True, slots=True)
class UpgradeState:
    """The levels of the queried node, and of all members including it."""

    own: Levels
    members: tuple[MemberLevels, ...]

    @property
    def in_progress(self) -> bool:
        known = [member.levels for member in self.members if member.levels is not None]
        return max(each.prepared for each in known) > min(each.active for each in known)


class Upgrades(Protocol):
    """The operations behind ``gitquorum upgrade``."""

    async def survey(self) -> UpgradeState:
        """Queries every member now."""
        ...

    async def finalize(self, level: int) -> UpgradeState:
        """Raise the cluster to ``level``, and wait a few seconds for that. If the result is still in progress, the nodes
        finish by themselves. Safe to repeat. Raises ``UpgradeRefused`` or ``StorageError``."""
        ...
