"""Signs of damage. A part that cannot read or write a repository on disk leaves one here; ``maintenance/read_repair.py`` takes
them."""

import asyncio

from node.common.bounded_dict import BoundedDict
from node.protocol.ids import RepoId
from node.protocol.register import Register

SIGNS_MAX = 1024
"""Signs that wait, for one turn of the loop. Beyond that the oldest is dropped: its damage is met again, or by the scrub."""


class DamageSigns:
    def __init__(self) -> None:
        self._signs = BoundedDict[tuple[RepoId, str], Register](SIGNS_MAX)
        self._came = asyncio.Event()

    def tell(self, register: Register, sign: str) -> None:
        """``sign`` is the text of the error."""
        self._signs[register.repository, sign] = register
        self._came.set()

    async def take(self) -> tuple[Register, str]:
        """The oldest sign. Waits for one."""
        while not self._signs:
            self._came.clear()
            await self._came.wait()
        (_, sign), register = self._signs.popitem(last=False)
        return register, sign
