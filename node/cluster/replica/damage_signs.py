"""A queue of damage reports. A component adds a report when it cannot read or write a repository on
disk. ``maintenance/repair/read_repair.py`` consumes the queue."""

import asyncio

from cachetools import FIFOCache

from node.protocol.model.ids import RepoId
from node.protocol.model.register import Register

SIGNS_MAX = 1024
"""The limit on queued damage reports. A full queue drops the oldest report.
A later access or scrub finds that damage again."""


class DamageSigns:
    def __init__(self) -> None:
        self._signs = FIFOCache[tuple[RepoId, str], Register](SIGNS_MAX)
        self._came = asyncio.Event()

    def add(self, register: Register, sign: str) -> None:
        """Queue a sign of damage. ``sign`` is the error message."""
        self._signs[register.repository, sign] = register
        self._came.set()

    async def pop(self) -> tuple[Register, str]:
        """Remove and return the oldest sign, waiting if there is none."""
        while not self._signs:
            self._came.clear()
            await self._came.wait()
        (_, sign), register = self._signs.popitem()
        return register, sign
