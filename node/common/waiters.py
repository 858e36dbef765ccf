"""Lets tasks wait for a condition. Unlike ``asyncio.Condition``, waking them needs no lock."""

import asyncio
from collections.abc import Callable


class Waiters:
    def __init__(self) -> None:
        self._changed: asyncio.Event | None = None

    async def until(self, holds: Callable[[], bool]) -> None:
        while not holds():
            self._changed = self._changed or asyncio.Event()
            await self._changed.wait()

    def wake(self) -> None:
        """Makes every waiting task check its condition again."""
        if self._changed is not None:
            self._changed.set()
            self._changed = None
