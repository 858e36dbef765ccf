"""Events that the runtime feeds to the state machines: messages, finished writes, staged objects,
new history, and time."""

from dataclasses import dataclass

from node.protocol.consensus.acceptor import AcceptorRecord, Op, WriteVerdict
from node.protocol.consensus.outcome import Outcome
from node.protocol.consensus.set_aside import SetAside
from node.protocol.messages import TransportReply, TransportRequest
from node.protocol.model.certificate import Certificate
from node.protocol.model.change import Change, ChangeKind, Request
from node.protocol.model.ids import Ballot, Digest, NodeId, Position, RefName, TxnId
from node.protocol.model.judged_locks import JudgedLocks
from node.protocol.model.register import Register
from node.protocol.recovery.incarnations import Incarnations
from node.protocol.timing import Timing


@dataclass(frozen=True, slots=True)
class Requested:
    """A verified request from a peer. ``request`` is its number, which the reply repeats."""

    request: int
    sender: NodeId
    message: TransportRequest
    obstacle: str = ""
    """Why this node cannot accept any change now, for example a full disk."""


@dataclass(frozen=True, slots=True)
class Received:
    """A verified reply from a peer."""

    sender: NodeId
    message: TransportReply
    known: Incarnations = ()
    """The newest node incarnations known to this node, including those listed in this reply's
    envelope (R4)."""


@dataclass(frozen=True, slots=True)
class Written:
    """The result of a conditional write.
    ``record`` is what the journal holds now, and it is already durable."""

    op: Op
    verdict: WriteVerdict
    record: AcceptorRecord
    certificate: Certificate | None = None
    """The stored certificate, if the write is a commit."""


@dataclass(frozen=True, slots=True)
class Decided:
    """Reports that this node's accepted change is decided.
    The change takes effect now; its commit is written later (J1)."""

    change: Change
    certificate: Certificate | None


@dataclass(frozen=True, slots=True)
class Committed:
    """Reports that ``change`` was committed. It is sent once per version, in order, except that a
    snapshot skips versions (K9). ``replica.py`` derives it from ``Decided``, and from ``Written``
    for changes fetched from peers."""

    change: Change
    register: Register
    """The value after the change."""
    certificate: Certificate | None


@dataclass(frozen=True, slots=True)
class ObjectsStaged:
    """Staging ended.
    ``problem`` is empty if all objects of the change at ``digest`` are durable on this node."""

    digest: Digest
    problem: str = ""


@dataclass(frozen=True, slots=True)
class Submitted:
    """A client's request waiting to be included in a change.
    Its objects are already checked and staged on this node."""

    kind: ChangeKind
    request: Request
    deadline_at: float
    atomic: bool = False
    name: str = ""
    """The repository's ``owner/name``, if this is a creation."""
    inline_bytes: int = 0
    """The number of bytes that the request's small packs add to a prepare message."""
    patient_until: float = 0.0
    """The limit for extending the deadline.
    The deadline is extended while other changes are being decided."""
    after: int | None = None
    """The expected version of the repository's last deletion. A mismatch rejects the request. This
    check prevents a creation from inheriting a deleted repository's settings, and prevents a push
    from referring to a deleted repository's objects."""
    judged_head: RefName | None = None
    """The default branch at the time of the branch protection check.
    Updates to a newer default branch are refused."""
    list_version: int | None = None
    """The version of the repository list used to check the request.
    A newer name or state change rejects the request (N5)."""
    searched_to: int | None = None
    """The version up to which history lacks the request's idempotency key.
    A later change with that key rejects the request (D6)."""
    judged_locks: JudgedLocks | None = None
    """The locks that the push was checked against. Other locks reject the request (L11)."""
    distinct_paths: frozenset[str] = frozenset()
    """For a lock, the other spellings of its path that name other files.
    A lock on any further spelling rejects the request (L10)."""
    tries: int = 1
    """The number of the request's next attempt.
    It exceeds 1 if another node has already proposed the request (C6)."""
    may_delegate: bool = False
    """Whether this node may delegate the request to the owner of the round (C9)."""
    in_round: int | None = None
    """The only round in which this request may be proposed.
    Set only if another voter delegated it to this node (C10)."""

    @classmethod
    def timed(
        cls,
        kind: ChangeKind,
        request: Request,
        timing: Timing,
        now: float,
        *,
        waited_s: float = 0.0,
    ) -> Submitted:
        """Starts the deadline of a request.
        The ``waited_s`` that it has already waited count towards its limit."""
        deadline_at = now + timing.of(request).prepare_s
        patient_until = max(deadline_at, now - waited_s + timing.limit_s)
        return cls(kind=kind, request=request, deadline_at=deadline_at, patient_until=patient_until)


@dataclass(frozen=True, slots=True)
class Announced:
    """A client that may push has asked for the refs, so a request will probably follow (C13)."""


@dataclass(frozen=True, slots=True)
class Listed:
    """A request on this node has just added the repository's ID to the list (C17).
    In the whole cluster, this happens at most once for each ID."""


@dataclass(frozen=True, slots=True)
class Withdrawn:
    """The client of a request has left.
    The request is refused, unless it commits through a proposal already made."""

    txn: TxnId


@dataclass(frozen=True, slots=True)
class Keepalive:
    """``sender`` is still working on ``ballot``: as its coordinator if it owns the ballot, and
    otherwise as a voter (C14)."""

    sender: NodeId
    ballot: Ballot


@dataclass(frozen=True, slots=True)
class Delayed:
    """An exchange with another voter now takes up to ``delay_s``, apart from the time for the
    disk."""

    delay_s: float


@dataclass(frozen=True, slots=True)
class Resumed:
    """This process has not run for a while.
    It could hear nothing meanwhile, so that time is no evidence of silence (C14)."""


@dataclass(frozen=True, slots=True)
class Returned:
    """The reply from the node that attempt ``txn`` was delegated to.
    ``outcome`` is ``None`` if that node reported none."""

    txn: TxnId
    outcome: Outcome | None


@dataclass(frozen=True, slots=True)
class Ready:
    """Reports that ``node`` has everything up to ``base`` on its disk: history, objects and large
    files (P3)."""

    node: NodeId
    base: Position


@dataclass(frozen=True, slots=True)
class SettleNow:
    """Tells the coordinator to settle an undecided change, because a majority was queried and knows
    no outcome (R1)."""

    version: int | None = None
    """If a read found the undecided change (R5), its base version.
    ``None`` if this node accepted the change itself."""


@dataclass(frozen=True, slots=True)
class EndRounds:
    """Asks the coordinator to claim a new round, even if it owns the current one. A client needs
    this to learn the outcome of a delegated request (C12). The event is ignored if this node is not
    a voter, or is still handling another ``EndRounds``."""


@dataclass(frozen=True, slots=True)
class Enrolled:
    """This node has persisted a newer incarnation of ``node``.
    All machines are notified before the reply is sent (R4)."""

    node: NodeId
    incarnation: int


@dataclass(frozen=True, slots=True)
class Suspected:
    """The nodes that the failure detector currently suspects.
    The coordinator does not wait for their votes (C8)."""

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
    | Announced
    | Listed
    | Withdrawn
    | Keepalive
    | Delayed
    | Resumed
    | Returned
    | Ready
    | SettleNow
    | EndRounds
    | Enrolled
    | Suspected
    | SetAside
    | Tick
)
