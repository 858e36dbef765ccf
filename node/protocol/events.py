"""What the runtime tells the machines: messages, finished writes, staged objects, new history, and time."""

from dataclasses import dataclass

from node.protocol.acceptor import AcceptorRecord, Op, WriteVerdict
from node.protocol.certificate import Certificate
from node.protocol.change import Change, ChangeKind, Request
from node.protocol.ids import Digest, NodeId, Position, RefName
from node.protocol.incarnations import Incarnations
from node.protocol.messages import TransportReply, TransportRequest
from node.protocol.register import Register
from node.protocol.set_aside import SetAside


@dataclass(frozen=True, slots=True)
class Requested:
    """A verified request of a peer. ``request`` is its number; the reply repeats it."""

    request: int
    sender: NodeId
    message: TransportRequest
    obstacle: str = ""
    """Why this node can accept no change now, for example a full disk."""


@dataclass(frozen=True, slots=True)
class Received:
    """A verified reply of a peer."""

    sender: NodeId
    message: TransportReply
    known: Incarnations = ()
    """R4: the newest incarnations that this node has granted or was told of, by this reply's envelope too."""


@dataclass(frozen=True, slots=True)
class Written:
    """The result of a conditional write. ``record`` is what the journal holds now, and is durable before this event exists."""

    op: Op
    verdict: WriteVerdict
    record: AcceptorRecord
    certificate: Certificate | None = None
    """Stored with a commit."""


@dataclass(frozen=True, slots=True)
class Decided:
    """J1: a change that this node has accepted is decided. It counts from now on, and its commit is written later."""

    change: Change
    certificate: Certificate | None


@dataclass(frozen=True, slots=True)
class Committed:
    """``change`` was committed, by whatever path. Sent once per version, in order; a snapshot skips versions (K9).
    ``replica.py`` derives it from ``Decided``, and from ``Written`` for what was learned."""

    change: Change
    register: Register
    """The value after the change."""
    certificate: Certificate | None


@dataclass(frozen=True, slots=True)
class ObjectsStaged:
    """Staging ended. ``problem`` is empty if all objects of the change at ``digest`` are durable on this node."""

    digest: Digest
    problem: str = ""


@dataclass(frozen=True, slots=True)
class Submitted:
    """A client's request whose objects are checked and staged here, waiting to be part of a change."""

    kind: ChangeKind
    request: Request
    deadline_at: float
    atomic: bool = False
    name: str = ""
    """``owner/name``, for a creation."""
    inline_bytes: int = 0
    """What its small packs add to a prepare message."""
    patient_until: float = 0.0
    """While other changes of the repository are decided, the deadline moves on, up to this time."""
    after: int | None = None
    """The request is rejected if the last deletion is of another version. A creation would inherit what was set for the deleted
    repository; a push would link to its objects."""
    judged_head: RefName | None = None
    """The default branch when the push was checked against its protection. If it is another by now, that one is refused."""
    listed: int | None = None
    """N5: the version of the list of repositories by which it was judged. It is rejected if the label is newer."""
    tries: int = 1
    """C6: the number of its next try, if another node has proposed it before."""


@dataclass(frozen=True, slots=True)
class Ready:
    """P3: ``node`` has everything up to ``base`` on its disk: history, objects and large files."""

    node: NodeId
    base: Position


@dataclass(frozen=True, slots=True)
class SettleNow:
    """R1: a majority was asked, and no node knows more."""

    version: int | None = None
    """R5: a reader learned that a change was accepted on this committed version. ``None``: this node's own doubt."""


@dataclass(frozen=True, slots=True)
class Enrolled:
    """R4: a newer incarnation of ``node`` is durable on this node. Every machine gets this before that node is answered."""

    node: NodeId
    incarnation: int


@dataclass(frozen=True, slots=True)
class Suspected:
    """The nodes that the failure detector suspects now: their votes are not waited for (C8)."""

    nodes: frozenset[NodeId]


@dataclass(frozen=True, slots=True)
class Tick:
    """Time has passed; a requested wake-up may be due."""


Event = (
    Requested
    | Received
    | Written
    | Decided
    | Committed
    | ObjectsStaged
    | Submitted
    | Ready
    | SettleNow
    | Enrolled
    | Suspected
    | SetAside
    | Tick
)
