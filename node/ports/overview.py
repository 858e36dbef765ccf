"""Defines the data for the cluster's overview page. It comes from this node alone. The caller checks rights."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from node.catalog.repositories import Event
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.messages import HistoryEntry
from node.protocol.model.change import Change, ChangeKind, RefUpdate, Request
from node.protocol.model.ids import NodeId, RefName, RepoId, TxnId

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
    """The duration, which only the node that received the request knows."""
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
    """Recent activity. The figures cover all repositories, including those that ``pushes`` leaves out."""

    pushes: Sequence[Push]
    """Recent pushes, newest first."""
    changes_per_minute: int
    median_ms: float | None
    """The median duration of the pushes that this node received in the last minute."""


class Overview(Protocol):
    @property
    def heard(self) -> Sequence[NodeId]:
        """The peers that answer heartbeats, even if they cannot vote."""
        ...

    def disks(self) -> Mapping[NodeId, int | None]:
        """Returns the free bytes that each node last reported."""
        ...

    def alarms(self) -> Sequence[tuple[str, str]]:
        """Returns (the repository's name in messages, reason) for each alarm, newest first."""
        ...

    def largest(self) -> Mapping[str, int] | None:
        """Returns the bytes on this node by repository, or ``None`` until the first count has finished."""
        ...

    def pause_s(self) -> int:
        """Counts one viewer, and returns the seconds to wait before the next refresh."""
        ...

    async def activity(self, shown: Callable[[RepoId], bool], count: int, *, earlier: bool) -> Activity:
        """Returns at most ``count`` of the latest changes and of this node's refusals. ``earlier`` is as in
        ``Service.history``. Raises ``NodeError``."""
        ...

    async def flaw(self, entry: HistoryEntry) -> str | None:
        """Why its certificate does not prove it, or ``None`` if it does."""
        ...
