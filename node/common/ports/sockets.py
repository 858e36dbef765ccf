"""Tests of the network below HTTP."""

from collections.abc import Sequence
from typing import Protocol


class Sockets(Protocol):
    """The caller sets the time limits."""

    async def look_up(self, host: str) -> Sequence[str]:
        """Asks DNS, and not this process's cache. Raises ``OSError``."""
        ...

    async def accepts(self, address: str, port: int) -> bool:
        """Whether a TCP connection can be opened. Nothing is sent on it."""
        ...
