"""The events that can happen at one node, and their results.
They are plain values, so that states can share them."""

from dataclasses import dataclass
from enum import Enum

from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.events import Returned
from node.protocol.messages import (
    AcceptorPage,
    AcceptorRecords,
    Delegate,
    Enrol,
    Enrolment,
    HistoryEntry,
    SnapshotPage,
    TransportReply,
    TransportRequest,
)
from node.protocol.model.ids import Digest, NodeId, Position, TxnId
from node.protocol.model.quorum import VoterSet
from node.protocol.recovery.incarnations import Incarnations


class Cost(Enum):
    """The events that count against a search's budget; see ``bounds.Bound``."""

    CRASH = "crashes"
    LOSS = "losses"
    DUPLICATE = "duplicates"
    TIMER = "timers"
    CLAIM = "claims"
    REFUSAL = "refusals"
    GOSSIP = "gossips"
    WIPE = "wipes"
    SNAPSHOT = "snapshots"
    LEAVE = "leaves"


TaggedMessage = (
    TransportRequest
    | TransportReply
    | Enrol
    | AcceptorRecords
    | Enrolment
    | AcceptorPage
    | Delegate
    | Returned
)
"""The inter-node messages covered by the search."""


@dataclass(frozen=True, slots=True)
class Packet:
    """A message in flight."""

    sender: NodeId
    to: NodeId
    message: TaggedMessage
    known: Incarnations = ()
    """The newer incarnations that the sender has granted to other nodes (R4)."""


@dataclass(frozen=True, slots=True)
class Submit:
    """A client's push arrives. It creates a branch named after ``txn``."""

    txn: TxnId


@dataclass(frozen=True, slots=True)
class WriteDone:
    """The oldest running write ends, and the state machines are notified.
    ``refused`` is true if the disk was full."""

    refused: bool = False


@dataclass(frozen=True, slots=True)
class Staged:
    """The node's oldest running object download ends."""

    problem: str = ""


@dataclass(frozen=True, slots=True)
class Timer:
    """One deadline passes (``timers.py``)."""

    name: str
    request: int = 0


@dataclass(frozen=True, slots=True)
class Learn:
    """The node writes commits fetched from a peer (R2).
    ``known_committed`` is the position reported in the peer's summary."""

    entries: tuple[HistoryEntry, ...]
    deleted_at_version: int
    known_committed: Position | None = None


@dataclass(frozen=True, slots=True)
class Skip:
    """The node installs a peer's snapshot (K9).
    No state machine reads the ``skipped`` history, so it is stored immediately."""

    page: SnapshotPage
    position: Position
    skipped: tuple[HistoryEntry, ...]


@dataclass(frozen=True, slots=True)
class Crash:
    """The node loses its volatile state.
    ``durable`` is the number of running writes that have reached the disk."""

    durable: int


@dataclass(frozen=True, slots=True)
class Start:
    """The node is started again."""


@dataclass(frozen=True, slots=True)
class Wipe:
    """The whole disk is lost. The node restarts at once and knows that it must rejoin (R4)."""

    by_repository: bool = False
    """If true, the node starts a new incarnation without telling its peers, and must then restore
    the repository (P14)."""


@dataclass(frozen=True, slots=True)
class Page:
    """A peer has stored this node's new incarnation, and replies with its own acceptor record
    (P14)."""

    sender: NodeId
    page: AcceptorPage


@dataclass(frozen=True, slots=True)
class Confirm:
    """These new voters have caught up to the handover's base version (P3)."""

    nodes: tuple[NodeId, ...]
    base: Position


@dataclass(frozen=True, slots=True)
class Leave:
    """A replaced voter drops its copy and its acceptor record (P7, P13)."""


@dataclass(frozen=True, slots=True)
class Restored:
    """A rejoining node restores its state from its peers' acceptor records and one peer's history
    (R4.3)."""

    entries: tuple[HistoryEntry, ...]
    deleted_at_version: int


Action = (
    Packet
    | Submit
    | WriteDone
    | Staged
    | Timer
    | Learn
    | Skip
    | Crash
    | Start
    | Wipe
    | Restored
    | Page
    | Confirm
    | Leave
)


@dataclass(frozen=True, slots=True)
class Committed:
    """This commit has been written to a journal."""

    position: Position
    txns: tuple[TxnId, ...]


@dataclass(frozen=True, slots=True)
class Decided:
    """A coordinator has counted a quorum (C4)."""

    position: Position
    quorum: int
    hands_over_to: VoterSet | None = None


@dataclass(frozen=True, slots=True)
class Aborted:
    """A state machine declares that this change is definitely aborted."""

    position: Position


@dataclass(frozen=True, slots=True)
class Answered:
    """A client gets an outcome."""

    txn: TxnId
    kind: OutcomeKind
    position: Position | None
    carrier: TxnId
    """The transaction that carries the push. After a retry it differs from ``txn``."""
    quorum: int


@dataclass(frozen=True, slots=True)
class Outstanding:
    """A node hands this push attempt off to the round's owner (C9)."""

    txn: TxnId


@dataclass(frozen=True, slots=True)
class LookedUp:
    """A client asks for the outcome of all attempts delegated so far (C12).
    Each search has at most one such lookup."""


@dataclass(frozen=True, slots=True)
class RoundsEnded:
    """The result of a lookup.
    Any attempt that was not committed at or before ``version`` is reported as aborted."""

    version: int


Fact = Committed | Decided | Aborted | Answered | Outstanding | LookedUp | RoundsEnded


@dataclass(frozen=True, slots=True)
class Result:
    """One possible result of an event at a node."""

    node: int
    """The node's new state, as an index into the table of node states."""
    packets: tuple[int, ...]
    facts: tuple[Fact, ...]
    costs: tuple[Cost, ...]
    cut: str = ""
    """The point in the step where the node crashed.
    Empty unless the node crashed before performing all effects."""
    broken: str = ""
    """The invariant broken by this result, regardless of the other nodes' state."""


def version_digest(position: Position) -> tuple[int, Digest]:
    return position.version, position.digest
