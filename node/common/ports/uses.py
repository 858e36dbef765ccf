"""The local file in which a node keeps the day on which it last accepted each token and key."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple, Protocol


class Coverage(NamedTuple):
    """A statement that a process left when it stopped: the file has every use after the day
    ``complete_after``."""

    complete_after: int
    boot: int
    """The journal's start count. The statement holds only for the very next start."""
    cluster_state: str
    """Changes whenever recorded uses may have been lost outside this file."""


class UseFile(Protocol):
    """Maps credentials to days since 1970. Every method raises ``StorageError``, after which the
    file may be empty."""

    async def days(self, credentials: Sequence[str]) -> dict[str, int]: ...

    async def save(self, days: Mapping[str, int], coverage: Coverage | None = None) -> None:
        """Stores the days, and ``coverage`` if it is given, in one durable transaction."""
        ...

    async def coverage(self) -> Coverage | None: ...

    async def unused(self, before: int, after: str, limit: int) -> list[str]:
        """Returns the next credentials, in order, whose last use was before that day."""
        ...

    async def forget(self, credentials: Sequence[str]) -> None: ...
