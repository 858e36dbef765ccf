"""Defines the webhook interface for the API, and the adapters that a node needs to send events."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from node.access.hooks import Format, Hook
from node.access.rules import Credential, Who
from node.protocol.consensus.outcome import Outcome
from node.protocol.messages import HookMark


@dataclass(frozen=True, slots=True)
class Reception:
    """A receiver's response to an event."""

    status: int
    """The HTTP status, or 0 if there was no response."""
    summary: str
    """A readable summary. It reveals nothing of the URL, and only the status of the response."""
    retry_after_s: float = 0.0
    """How long the receiver asks the sender to wait before retrying."""

    @property
    def ok(self) -> bool:
        return 200 <= self.status < 300


@dataclass(frozen=True, slots=True)
class NewHook:
    """The result of adding a hook. Show ``secret`` only if the outcome is committed, and only once."""

    secret: str = field(repr=False)
    hook: Hook
    outcome: Outcome


@dataclass(frozen=True, slots=True)
class HookState:
    """A hook's delivery status, as far as one node knows."""

    name: str
    hook: Hook
    waiting: int = 0
    """The number of repositories with an undelivered event."""
    waited_s: float = 0.0
    problem: str = ""


class Hooks(Protocol):
    """The hooks of a cluster. Each method may raise ``AccessRefused`` and ``NameRefused``."""

    async def add(self, by: Credential, name: str, url: str, repos: Sequence[str], format_: Format | None = None) -> NewHook:
        """Adds a hook. Raises the errors of ``Service.edit_access``, and ``HookExists``."""
        ...

    async def states(self, by: Credential) -> Sequence[HookState]:
        """Returns the states of the caller's own hooks, or of all hooks for a cluster admin."""
        ...

    def states_of(self, who: Who) -> Sequence[HookState]:
        """Like ``states``, but from the local records. It contacts no peer, and does not raise."""
        ...

    async def test(self, by: Credential, name: str) -> Reception:
        """Send one ``hook.test`` from this node. Raises ``HookAbsent`` and ``Busy``."""
        ...

    async def remove(self, by: Credential, name: str) -> Outcome:
        """Removes a hook. Raises the errors of ``Service.edit_access``, and ``HookAbsent``."""
        ...


class Receivers(Protocol):
    """The HTTP client that sends events to receivers."""

    async def post(self, url: str, headers: Mapping[str, str], body: bytes) -> Reception:
        """Sends one request, to this URL and no other. It has a timeout, and does not raise."""
        ...

    async def close(self) -> None: ...


class MarkFile(Protocol):
    """Persists marks across restarts, without guarantees: a lost mark only repeats an event. Methods raise ``StorageError``."""

    async def load(self, hooks: Collection[str]) -> Sequence[HookMark]:
        """Returns the marks of these hooks, and removes those of all others."""
        ...

    async def save(self, marks: Sequence[HookMark]) -> None: ...


@dataclass(frozen=True, slots=True)
class HookEdges:
    """The adapters that a node needs to send events."""

    keys: Callable[[], Sequence[bytes]]
    """The content of ``hook_key``, and during a rotation its successor. One empty key if ``hook_targets`` is empty."""
    receivers: Receivers
    file: MarkFile
