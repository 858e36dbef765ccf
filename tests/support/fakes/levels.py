"""Implements ``ports.LevelStore`` for ``MemoryJournal``."""

from collections.abc import Awaitable, Callable

from node.protocol.levels import INITIAL, Levels


class MemoryLevels:
    """Each write awaits ``turn``, a callback that yields to other tasks and raises any injected disk error."""

    def __init__(self, turn: Callable[[], Awaitable[None]]) -> None:
        self.current = INITIAL
        self._turn = turn

    async def raise_to(self, levels: Levels) -> None:
        await self._turn()
        self.current = self.current.merged(levels)
