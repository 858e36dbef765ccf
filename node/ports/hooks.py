"""The adapters that a node needs to send webhook events."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple, Protocol

from node.ports.mirrors import MirrorEdges
from node.protocol.messages import HookCursor
from node.protocol.model.ids import RepoId

if TYPE_CHECKING:
    from node.ports.mail import MailServer

RETRY_AFTER_S_MAX = 3600.0

CursorKey = tuple[str, RepoId]
"""A hook's ID and a repository."""


@dataclass(frozen=True, slots=True)
class Reception:
    """A receiver's response to an event."""

    status: int
    """The HTTP status, or 0 if there was no response."""
    summary: str
    """A readable summary.
    It contains no part of the URL, and no part of the response except the status."""
    retry_after_s: float = 0.0
    """The delay before a retry, as requested by the receiver."""

    @property
    def ok(self) -> bool:
        return 200 <= self.status < 300

    @property
    def is_unavailable(self) -> bool:
        """Whether a failure suggests that the receiver would not accept another event either."""
        is_misdirected = 300 <= self.status < 400 or self.status in (401, 404, 405, 410)
        return is_misdirected or self.status in (0, 429, 502, 503, 504) or self.retry_after_s > 0


class Receivers(Protocol):
    """The HTTP client that sends events to receivers."""

    async def post(self, url: str, headers: Mapping[str, str], body: bytes) -> Reception:
        """Sends one request with a timeout, and contacts no other URL. Never raises an
        exception."""
        ...

    async def close(self) -> None: ...


class Checkpoint(NamedTuple):
    """No repository whose last change is at or before ``sequence`` in this journal has an event
    waiting."""

    journal: str
    incarnation: int
    sequence: int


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

    async def checkpoint(self) -> Checkpoint | None: ...

    async def save_checkpoint(self, checkpoint: Checkpoint) -> None: ...


@dataclass(frozen=True, slots=True)
class HookEdges:
    """The adapters that a node needs to send events."""

    keys: Callable[[], Sequence[bytes]]
    """Returns ``hook_key`` and, during a rotation, the new key.
    Returns a single empty key if neither ``hook_targets`` nor ``mirror_targets`` is set."""
    receivers: Receivers
    file: CursorFile
    mirrors: MirrorEdges
    mail: "MailServer | None" = None
    """``None`` if ``smtp_url`` is not set."""
