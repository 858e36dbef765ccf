"""A journal's own epoch, and its record of other nodes' epochs (R4)."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from node.protocol.messages import Enrolment, HeldRecord
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.recovery.epochs import JournalEpoch, MemberRecord
from node.protocol.recovery.incarnations import Incarnations


class Epochs(Protocol):
    """Stores a journal's epoch and member record, and the known epochs of other nodes (R4). Writes
    are durable when the call returns, and the attributes show only durable values."""

    @property
    def epoch(self) -> JournalEpoch:
        """This journal's current epoch."""
        ...

    @property
    def member_record(self) -> MemberRecord: ...

    @property
    def incarnations(self) -> Incarnations:
        """The newest incarnation granted by this node to each other node."""
        ...

    @property
    def seen(self) -> Mapping[NodeId, JournalEpoch]:
        """The newest epoch of each other node, as of the last ``keep_seen``."""
        ...

    async def found(self, founders: Sequence[str], at_ms: int) -> None:
        """Records in a new journal that this node is a member of the cluster with the given
        founders."""
        ...

    async def add_founders(self, founders: Sequence[str]) -> None:
        """Merges the given founders into the member record.
        Founders are never removed by any write."""
        ...

    async def mark_rejoining(self, reason: str, at_ms: int) -> None:
        """Marks this journal as rejoining. If the flag is already set, it keeps its original reason
        but is written again, because a cancelled ``clear_rejoining`` call may still remove it."""
        ...

    async def keep_attempt(self, incarnation: int) -> None:
        """Stores the incarnation requested by this rejoin attempt, so that the next attempt
        requests a higher incarnation."""
        ...

    async def clear_rejoining(
        self, incarnation: int, incarnations: Incarnations, at_ms: int
    ) -> None:
        """Ends a rejoin: from now on this is a member's journal, in the given incarnation. Also
        stores the other nodes' incarnations, as reported by the sources of the rejoin."""
        ...

    async def forget(self, repository: RepoId) -> None:
        """Drops all of a repository's rows, so that an unreadable record can be relearned.
        The node must be fenced."""
        ...

    async def enrol(self, node: NodeId, incarnation: int, epoch: str) -> Enrolment:
        """Stores a newer incarnation of ``node``.
        A repeated request from the same epoch is granted again."""
        ...

    async def keep_seen(
        self, seen: Mapping[NodeId, JournalEpoch], *, unhurried: bool = False
    ) -> None:
        """Stores the epochs durably.
        An ``unhurried`` write waits for a while to share the sync of another."""
        ...

    async def records(
        self, after: str, limit: int, members: VoterSet
    ) -> tuple[Sequence[HeldRecord], bool]:
        """Returns a page of acceptor records by repository, including promise-only records, and
        whether more pages follow. ``members`` is the default voter set for repositories that were
        never created."""
        ...

    async def records_of(
        self, repositories: Sequence[RepoId], members: VoterSet
    ) -> Mapping[RepoId, HeldRecord | None]:
        """Maps repositories to records, or to ``None`` if there is no row.
        Omits damaged records and any that do not fit."""
        ...

    @property
    def unrestored(self) -> Collection[RepoId]:
        """A live view of the repositories whose acceptor records may be missing this node's earlier
        promises (P6)."""
        ...

    async def set_unrestored(self, repositories: Collection[RepoId]) -> None:
        """Records which repositories must be restored. The journal must be marked as rejoining."""
        ...

    async def add_unrestored(self, repositories: Collection[RepoId]) -> None:
        """Continues ``set_unrestored`` with another page."""
        ...

    def unrestored_page(self, after: str, limit: int) -> Sequence[RepoId]:
        """Returns the next page of ``unrestored``, starting after the key ``after``."""
        ...

    async def mark_restored(self, *repositories: RepoId) -> None: ...


@dataclass(frozen=True, slots=True)
class Origin:
    """The sender's state at the time when an envelope was sealed.
    The state applies to all messages in the envelope."""

    epoch: JournalEpoch
    """The epoch of the sender's journal."""
    incarnations: Incarnations = ()
    """The newest incarnation granted by the sender to each other node."""


class Origins(Protocol):
    """Supplies this node's epoch for every envelope, and decides whether a sender's messages count
    (R4)."""

    @property
    def own(self) -> Origin: ...

    def admits(self, node: NodeId, epoch: JournalEpoch) -> bool:
        """Whether the sender's journal is known to belong to this cluster (I1).
        If not, only its heartbeats are accepted."""
        ...

    def counts(self, node: NodeId, origin: Origin) -> bool:
        """Records the epoch of ``node`` and the incarnations that it has granted.
        Returns false if the epoch is outdated."""
        ...

    def next_id(self) -> str:
        """Returns a request id that is unique for this node, even across restarts."""
        ...
