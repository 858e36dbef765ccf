"""What the API asks a node about quotas. Nothing here checks rights: the caller has."""

from typing import NamedTuple, Protocol


class QuotaUsage(NamedTuple):
    """``limit_bytes`` is ``None`` without a quota."""

    used_bytes: int
    limit_bytes: int | None


class Quotas(Protocol):
    async def usage(self, name: str) -> QuotaUsage:
        """Of a repository, by its id, or of an owner. Raises ``NodeError``."""
        ...
