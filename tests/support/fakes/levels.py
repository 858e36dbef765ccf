"""Implements ``ports.LevelStore`` for ``MemoryJournal``."""

from collections.abc import Awaitable, Callable

from node.protocol.levels import INITIAL, Levels, Recorded


class MemoryLevels:
    """Stores levels in memory.
    Each write awaits ``turn()``, which lets other tasks run and may raise an injected error."""

    def __init__(self, turn: Callable[[], Awaitable[None]]) -> None:
        self.current = INITIAL
        self.recorded = Recorded.NOTHING
        self._turn = turn

    async def raise_to(self, levels: Levels) -> None:
        await self._turn()
        self.current = self.current.merged(levels)
        self.recorded = Recorded.LEVEL
