"""Webhooks: what the API asks a node about them, and the edges that a node needs to send their events."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from node.access.hooks import Format, Hook
from node.access.rules import Credential, Who
from node.protocol.messages import HookMark
from node.protocol.outcome import Outcome


@dataclass(frozen=True, slots=True)
class Reception:
    """What a receiver did with an event."""

    status: int
    """0: it did not answer."""
    said: str
    """For people. It has nothing of the URL, and of the answer only the status."""
    retry_after_s: float = 0.0
    """How long the receiver asks to be left alone."""

    @property
    def ok(self) -> bool:
        return 200 <= self.status < 300


@dataclass(frozen=True, slots=True)
class NewHook:
    """Show ``secret`` only if the outcome is committed, and only once."""

    secret: str = field(repr=False)
    hook: Hook
    outcome: Outcome


@dataclass(frozen=True, slots=True)
class HookState:
    """How a hook is doing, as far as one node knows."""

    name: str
    hook: Hook
    waiting: int = 0
    """Repositories whose event is not taken yet."""
    waited_s: float = 0.0
    problem: str = ""


class Hooks(Protocol):
    """The hooks of a cluster. Each method may raise ``AccessRefused`` and ``NameRefused``."""

    async def add(self, by: Credential, name: str, url: str, repos: Sequence[str], format_: Format | None = None) -> NewHook:
        """Raises as ``Service.edit_access``, and ``HookExists``."""
        ...

    async def states(self, by: Credential) -> Sequence[HookState]:
        """The caller's own; all for an admin of the cluster."""
        ...

    def states_of(self, who: Who) -> Sequence[HookState]:
        """The same, by the records that are here. It asks nobody, and does not raise."""
        ...

    async def test(self, by: Credential, name: str) -> Reception:
        """Send one ``hook.test`` from this node. Raises ``HookAbsent`` and ``Busy``."""
        ...

    async def remove(self, by: Credential, name: str) -> Outcome:
        """Raises as ``Service.edit_access``, and ``HookAbsent``."""
        ...


class Receivers(Protocol):
    """The way to the receivers."""

    async def post(self, url: str, headers: Mapping[str, str], body: bytes) -> Reception:
        """One request, to this URL and no other. It ends in time, and does not raise."""
        ...

    async def close(self) -> None: ...


class MarkFile(Protocol):
    """Keeps marks over a restart. It promises nothing: a lost mark repeats an event. Methods raise ``StorageError``."""

    async def load(self, hooks: Collection[str]) -> Sequence[HookMark]:
        """The marks of these hooks. Those of all others are removed."""
        ...

    async def save(self, marks: Sequence[HookMark]) -> None: ...


@dataclass(frozen=True, slots=True)
class HookEdges:
    """What a node is given to send events."""

    keys: Callable[[], Sequence[bytes]]
    """The content of ``hook_key``, and during a rotation its successor. One empty key if ``hook_targets`` is empty."""
    receivers: Receivers
    file: MarkFile
