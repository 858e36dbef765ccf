"""A queue of damage reports. A component adds a report when it cannot read or write a repository on
disk. ``cluster/repair/read_repair.py`` consumes the queue."""

import asyncio
from collections.abc import Iterator

from cachetools import FIFOCache

from node.protocol.model.ids import RepoId
from node.protocol.model.register import Register

SIGNS_MAX = 1024
"""The limit on queued damage reports. A full queue drops the oldest report.
A later access or scrub finds that damage again."""


class DamageSigns:
    def __init__(self) -> None:
        self._signs = FIFOCache[tuple[RepoId, str], Register](SIGNS_MAX)
        self.came = asyncio.Event()

    def add(self, register: Register, sign: str) -> None:
        """Queue a sign of damage. ``sign`` is the error message."""
        self._signs[register.repository, sign] = register
        self.came.set()

    def drain(self) -> Iterator[tuple[Register, str]]:
        """Remove and yield the signs, beginning with the oldest."""
        while self._signs:
            (_, sign), register = self._signs.popitem()
            yield register, sign
