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
    """Stores a journal's epoch and member record, and the known epochs of other nodes (R4). Writes are durable when the call
    returns, and the attributes show only durable values."""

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
        """Marks a new journal as belonging to a cluster member."""
        ...

    async def add_founders(self, founders: Sequence[str]) -> None:
        """Merges the given founders into the member record. Founders are never removed by any write."""
        ...

    async def mark_rejoining(self, reason: str, at_ms: int) -> None:
        """Marks this journal as rejoining. An existing mark is rewritten with its original reason, because a cancelled
        ``clear_rejoining`` call may still clear it."""
        ...

    async def keep_attempt(self, incarnation: int) -> None:
        """Stores the incarnation requested by this rejoin attempt, so that the next attempt requests a higher incarnation."""
        ...

    async def clear_rejoining(self, incarnation: int, incarnations: Incarnations, at_ms: int) -> None:
        """Ends a rejoin: from now on this is a member's journal, in the given incarnation. Also stores the other nodes'
        incarnations, as reported by the sources of the rejoin."""
        ...

    async def forget(self, repository: RepoId) -> None:
        """Drops all of a repository's rows, so that an unreadable record can be relearned. The node must be fenced."""
        ...

    async def enrol(self, node: NodeId, incarnation: int, epoch: str) -> Enrolment:
        """Stores a newer incarnation of ``node``. A repeated request from the same epoch is granted again."""
        ...

    async def keep_seen(self, seen: Mapping[NodeId, JournalEpoch]) -> None: ...

    async def records(self, after: str, limit: int, members: VoterSet) -> tuple[Sequence[HeldRecord], bool]:
        """Returns a page of acceptor records by repository, including promise-only records, and whether more pages follow.
        ``members`` is the default voter set for repositories that were never created."""
        ...

    async def records_of(self, repositories: Sequence[RepoId], members: VoterSet) -> Mapping[RepoId, HeldRecord | None]:
        """Returns the records, with ``None`` for a missing row. Omits records that are damaged or do not fit into one page."""
        ...

    @property
    def unrestored(self) -> Collection[RepoId]:
        """A live view of the repositories whose acceptor records may be missing this node's earlier promises (P6)."""
        ...

    async def set_unrestored(self, repositories: Collection[RepoId]) -> None:
        """Records the repositories to restore. It is allowed only at level 2, while the rejoin mark is set."""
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
    """The sender's state in an envelope. It is captured when the envelope is sealed, so it covers all enclosed messages."""

    epoch: JournalEpoch
    """The epoch of the sender's journal."""
    incarnations: Incarnations = ()
    """The newest incarnation granted by the sender to each other node."""


class Origins(Protocol):
    """Supplies this node's epoch for every envelope, and decides whether a sender's messages count (R4)."""

    @property
    def own(self) -> Origin: ...

    def admits(self, node: NodeId, epoch: JournalEpoch) -> bool:
        """Whether the sender's journal is known to belong to this cluster (I1). If not, only its heartbeats are accepted."""
        ...

    def counts(self, node: NodeId, origin: Origin) -> bool:
        """Records the epoch and granted incarnations of ``node``. Returns false if a newer epoch of that node was seen."""
        ...

    def next_id(self) -> str:
        """Returns a request id that is unique for this node, even across restarts."""
        ...
