"""What the page shows of a cluster. It is what this node has: no other node is asked. The caller checks rights."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from node.access.lists import Event
from node.protocol.change import Change, ChangeKind, RefUpdate, Request
from node.protocol.ids import NodeId, RefName, RepoId, TxnId
from node.protocol.messages import HistoryEntry
from node.protocol.outcome import OutcomeKind

UPDATES_KEPT = 3


@dataclass(frozen=True, slots=True)
class Push:
    """One request, as a line in a list."""

    txn: TxnId
    repository: RepoId
    name: str
    kind: ChangeKind
    actor: str
    node: NodeId
    at_ms: int
    outcome: OutcomeKind = OutcomeKind.COMMITTED
    version: int | None = None
    updates: tuple[RefUpdate, ...] = ()
    """The first few of ``update_count``."""
    update_count: int = 0
    head: RefName | None = None
    reason: str = ""
    took_ms: float | None = None
    """Only the node that took it knows."""
    label: str = ""
    """What a label records, in words."""

    @classmethod
    def of(cls, name: str, change: Change, request: Request, updates_max: int = UPDATES_KEPT) -> "Push":
        return cls(
            request.txn,
            change.repository,
            name,
            change.kind,
            request.actor,
            request.node,
            request.at_ms,
            version=change.base.version + 1,
            updates=request.updates[:updates_max],
            update_count=request.update_count,
            head=request.head,
            label=str(Event.of(request.label.text)) if request.label else "",
        )


@dataclass(frozen=True, slots=True)
class Activity:
    """The figures count all repositories, also those that ``pushes`` leaves out."""

    pushes: Sequence[Push]
    """The newest first."""
    changes_per_minute: int
    median_ms: float | None
    """Of the pushes that this node took in the last minute."""


class Overview(Protocol):
    @property
    def heard(self) -> Sequence[NodeId]:
        """Peers that answer heartbeats, also if they cannot vote."""
        ...

    def disks(self) -> Mapping[NodeId, int | None]:
        """Free bytes, as each node last said."""
        ...

    def alarms(self) -> Sequence[tuple[str, str]]:
        """The repository as messages name it, and the reason. The newest first."""
        ...

    def largest(self) -> Mapping[str, int] | None:
        """Bytes on this node, by repository. ``None``: the first count has begun."""
        ...

    def pause_s(self) -> int:
        """Counts one viewer, and says when he may look again."""
        ...

    async def activity(self, shown: Callable[[RepoId], bool], count: int, *, earlier: bool) -> Activity:
        """Of the last changes and of what this node has refused, ``count`` at most. ``earlier`` as in ``Service.history``.
        Raises ``NodeError``."""
        ...

    async def flaw(self, entry: HistoryEntry) -> str | None:
        """Why its certificate does not prove it, or ``None`` if it does."""
        ...
