"""The operations that the API needs for quotas. Nothing here checks rights; the caller must do so."""

from typing import NamedTuple, Protocol


class QuotaUsage(NamedTuple):
    """``limit_bytes`` is ``None`` without a quota."""

    used_bytes: int
    limit_bytes: int | None


class Quotas(Protocol):
    async def usage(self, name: str) -> QuotaUsage:
        """Returns the usage of a repository, given by its id, or of an owner. Raises ``NodeError``."""
        ...
