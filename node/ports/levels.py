"""How a node stores the cluster level (``protocol/levels.py``)."""

from dataclasses import dataclass
from typing import Protocol

from node.protocol.levels import FINAL, Levels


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
