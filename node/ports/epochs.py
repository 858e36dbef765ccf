"""The epoch of a journal, and the epochs of other nodes that it knows (R4)."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

from node.protocol.epochs import JournalEpoch, MemberRecord
from node.protocol.ids import NodeId, RepoId
from node.protocol.incarnations import Incarnations
from node.protocol.messages import Enrolment, HeldRecord
from node.protocol.quorum import VoterSet


class Epochs(Protocol):
    """R4: the epoch and the member record of a journal, and the epochs of other nodes that it knows. Writes are durable when
    the call returns; the attributes show durable values only."""

    @property
    def epoch(self) -> JournalEpoch:
        """Where this journal stands now."""
        ...

    @property
    def member_record(self) -> MemberRecord: ...

    @property
    def incarnations(self) -> Incarnations:
        """Newer incarnations of other nodes, granted by this one."""
        ...

    @property
    def seen(self) -> Mapping[NodeId, JournalEpoch]:
        """The newest epoch of each other node, as of the last ``keep_seen``."""
        ...

    async def found(self, founders: Sequence[str], at_ms: int) -> None:
        """A new journal becomes a member's."""
        ...

    async def add_founders(self, founders: Sequence[str]) -> None:
        """Merge these into the record's ``founders``. No other write ever removes one."""
        ...

    async def mark_rejoining(self, reason: str, at_ms: int) -> None:
        """Mark this journal as rejoining. An existing mark keeps its reason, and is written again: a ``clear_rejoining`` that
        was cancelled may still be executed."""
        ...

    async def keep_attempt(self, incarnation: int) -> None:
        """Store the incarnation that this attempt will ask for: the next attempt asks for a higher one."""
        ...

    async def clear_rejoining(self, incarnation: int, incarnations: Incarnations, at_ms: int) -> None:
        """Everything is learned again: this is a member's journal from now on, in that incarnation. It knows the incarnations
        of other nodes that its sources know."""
        ...

    async def forget(self, repository: RepoId) -> None:
        """Drop all rows of a repository whose record cannot be read; only while it is fenced, to learn it again."""
        ...

    async def enrol(self, node: NodeId, incarnation: int, epoch: str) -> Enrolment:
        """Store a newer incarnation of ``node``. If the same epoch asks for the same one again, it is granted again."""
        ...

    async def keep_seen(self, seen: Mapping[NodeId, JournalEpoch]) -> None: ...

    async def records(self, after: str, limit: int, members: VoterSet) -> tuple[Sequence[HeldRecord], bool]:
        """(a page of acceptor records, sorted by repository, also those with only a promise; whether there are more).
        ``members`` are the voters of a register that was never created."""
        ...

    async def records_of(self, repositories: Sequence[RepoId], members: VoterSet) -> Mapping[RepoId, HeldRecord | None]:
        """``None``: there is no row. Records that are damaged, or do not fit into one page, are left out."""
        ...

    @property
    def unrestored(self) -> Collection[RepoId]:
        """P6: a live view of the repositories whose records may lack what this node had promised."""
        ...

    async def set_unrestored(self, repositories: Collection[RepoId]) -> None:
        """Only at level 2, and while the mark stands."""
        ...

    async def mark_restored(self, repository: RepoId) -> None: ...


@dataclass(frozen=True, slots=True)
class Origin:
    """What an envelope says of its sender. Read when the envelope is sealed, so it covers everything that its messages say."""

    epoch: JournalEpoch
    """Where the sender's journal stands."""
    incarnations: Incarnations = ()
    """Newer incarnations of other nodes that it has granted."""


class Origins(Protocol):
    """R4 for every envelope: says from which epoch this node speaks, and decides whether a sender's words count."""

    @property
    def own(self) -> Origin: ...

    def admits(self, node: NodeId, epoch: JournalEpoch) -> bool:
        """Whether this journal is known to belong to this node's cluster (I1). If not, only its heartbeats are read."""
        ...

    def counts(self, node: NodeId, origin: Origin) -> bool:
        """Remember where ``node`` stands and what it knows. False if a newer epoch of it was seen."""
        ...

    def next_id(self) -> str:
        """For a request: no other one of this node has it, not even from before a restart."""
        ...
