"""The adapters that a node needs to send webhook events."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from node.common.ports.journal import FeedCursor
from node.common.ports.mail import MailServer
from node.common.ports.mirrors import MirrorEdges
from node.common.ports.reception import Reception
from node.protocol.messages import HookCursor
from node.protocol.model.ids import RepoId

RETRY_AFTER_S_MAX = 3600.0

CursorKey = tuple[str, RepoId]
"""A hook's ID and a repository."""


class Receivers(Protocol):
    """The HTTP client that sends events to receivers."""

    async def post(self, url: str, headers: Mapping[str, str], body: bytes) -> Reception:
        """Sends one request with a timeout, and contacts no other URL. Never raises an
        exception."""
        ...

    async def close(self) -> None: ...


class CursorFile(Protocol):
    """Persists cursors across restarts. A lost cursor only causes an event to be resent.
    Methods raise ``StorageError``."""

    async def read(self, keys: Collection[CursorKey]) -> Sequence[HookCursor]:
        """Returns the stored cursors with these keys."""
        ...

    async def save(self, cursors: Sequence[HookCursor]) -> None: ...

    async def hooks(self, after: str, limit: int) -> Sequence[str]:
        """Returns a sorted page of the IDs of the hooks that have cursors."""
        ...

    async def remove(self, hooks: Collection[str]) -> None: ...

    async def checkpoint(self) -> FeedCursor | None: ...

    async def save_checkpoint(self, checkpoint: FeedCursor) -> None: ...


@dataclass(frozen=True, slots=True)
class HookEdges:
    """The adapters that a node needs to send events."""

    keys: Callable[[], Sequence[bytes]]
    """Returns ``hook_key`` and, during a rotation, the new key.
    Returns a single empty key if neither ``hook_targets`` nor ``mirror_targets`` is set."""
    receivers: Receivers
    file: CursorFile
    mirrors: MirrorEdges
    mail: MailServer | None = None
    """``None`` if ``smtp_url`` is not set."""
