"""Actions that the state machines return to the runtime. They are ordered, so that data is
persisted before it is sent.

The runtime performs effects one after another and feeds their results back as events
(``events.py``). A crash may happen between any two effects, and the simulator injects such crashes.
"""

from dataclasses import dataclass

from node.protocol.consensus.acceptor import CommitOp, Op
from node.protocol.consensus.outcome import Outcome
from node.protocol.consensus.set_aside import SetAside
from node.protocol.events import Decided, Submitted
from node.protocol.messages import InlinePack, TransportReply, TransportRequest
from node.protocol.model.certificate import Certificate, SignedVote
from node.protocol.model.change import Change
from node.protocol.model.ids import Ballot, NodeId, Position, TxnId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register


@dataclass(frozen=True, slots=True)
class Write:
    """A conditional write to the acceptor record; ``events.Written`` has the result."""

    op: Op
    certificate: Certificate | None = None
    """The certificate to store, if the write is a commit."""


@dataclass(frozen=True, slots=True)
class WriteLater:
    """Queue the journal write of a commit that is already in effect (J1).
    Writes stay in order, and no result event is sent."""

    op: CommitOp
    certificate: Certificate | None


@dataclass(frozen=True, slots=True)
class Decide:
    """Sign the decision and this node's vote after a quorum votes yes (C4).
    ``events.Decided`` follows the other effects."""

    change: Change
    ballot: Ballot
    quorum: int
    votes: tuple[SignedVote, ...]
    """The peers' yes votes. This node's own vote is signed as part of this effect."""


@dataclass(frozen=True, slots=True)
class Send:
    """Send one request to one peer. The reply, if any, arrives as ``events.Received``. For a
    prepare, the runtime attaches the change's small packs, and lists the nodes that hold its other
    packs."""

    to: NodeId
    message: TransportRequest


@dataclass(frozen=True, slots=True)
class Reply:
    """Reply to a peer's request. If the reply is a yes vote, the runtime signs it. If it is a
    promise, the runtime attaches the small packs of a change in doubt, and sets ``staged`` if this
    node stores that change's objects."""

    request: int
    message: TransportReply


@dataclass(frozen=True, slots=True)
class SendKeepalive:
    """Tell these peers that this node is still working on ``ballot``.
    They receive ``events.Keepalive`` (C14)."""

    to: tuple[NodeId, ...]
    ballot: Ballot


@dataclass(frozen=True, slots=True)
class StageObjects:
    """Check the objects of ``change`` and make them durable in the stage; ``events.ObjectsStaged``
    has the result."""

    change: Change
    holders: tuple[NodeId, ...]
    """The nodes that have the objects. The last one has just sent its prepare or promise."""
    packs: tuple[InlinePack, ...] = ()
    """Small packs that came with the request."""


@dataclass(frozen=True, slots=True)
class CheckHistory:
    """Check that a repeated commit matches the history, and store its certificate.
    A mismatch raises an alarm (V3)."""

    certificate: Certificate


@dataclass(frozen=True, slots=True)
class CatchUp:
    """Download committed history at least up to ``version``, from any of ``holders`` (or any
    peer)."""

    version: int
    holders: tuple[NodeId, ...]
    known_committed: Position | None = None
    """A position that a verified message reported as committed. It proves that all changes up to it
    are committed (V2). This proof is needed if a coordinator failed and the last change's
    certificate was lost (``catch_up.steps``)."""


@dataclass(frozen=True, slots=True)
class CheckReadiness:
    """Ask all ``voters``, including this node, to catch up to ``base`` (P3). The runtime delivers
    ``events.Ready`` for each voter that has caught up. Meanwhile, other requests for the repository
    wait for at most ``within_s`` seconds."""

    voters: VoterSet
    base: Position
    within_s: float


@dataclass(frozen=True, slots=True)
class Discard:
    """Delete the staged objects of this change, which can no longer be committed."""

    change: Change


@dataclass(frozen=True, slots=True)
class Aborted:
    """Record in the transaction records that a previously accepted change is now definitely
    aborted."""

    change: Change
    reason: str


@dataclass(frozen=True, slots=True)
class Answer:
    """Send a request's outcome to the waiting client.
    An ``unknown`` outcome may later be followed by the final one."""

    submitted: TxnId
    outcome: Outcome


@dataclass(frozen=True, slots=True)
class DelegateToOwner:
    """Send attempt ``txn`` of a request to the node that owns round ``in_round``.
    The result is ``events.Returned`` (C9)."""

    owner: NodeId
    in_round: int
    txn: TxnId
    submitted: Submitted


@dataclass(frozen=True, slots=True)
class RoundsEnded:
    """The result of ``events.EndRounds``: this node has claimed round ``in_round``. A request that
    was delegated before that claim has either committed by ``version`` or will never commit
    (C12)."""

    in_round: int
    version: int


@dataclass(frozen=True, slots=True)
class Settle:
    """Resolve a change that has been undecided for too long: query a majority, catch up, and claim
    a round if needed (R1)."""


@dataclass(frozen=True, slots=True)
class Wake:
    """Deliver ``events.Tick`` no later than ``at`` (monotonic seconds).
    This replaces the machine's previous ``Wake``."""

    at: float


@dataclass(frozen=True, slots=True)
class Alarm:
    """Report a problem to the operator. If ``set_aside`` is true, an invariant was violated. The
    replica is then set aside, and the runtime receives ``KeepAside`` instead of this effect."""

    reason: str
    set_aside: bool = False


@dataclass(frozen=True, slots=True)
class KeepAside:
    """Raise an alarm for a replica that was set aside, and write the reason to the journal so that
    it survives a restart."""

    aside: SetAside


@dataclass(frozen=True, slots=True)
class Broke:
    """Reports that a voter or coordinator raised an exception, which is a bug.
    The runtime must answer the waiting requests."""

    error: Exception


@dataclass(frozen=True, slots=True)
class Apply:
    """Make the committed ``change``, which leads to ``register``, visible on disk (V6)."""

    change: Change
    register: Register
    certificate: Certificate | None
    snapshot: bool = False
    """Whether the change came in a snapshot, so that earlier changes may have been skipped (K9)."""


@dataclass(frozen=True, slots=True)
class Note:
    """Record why an event was ignored, for transcripts, traces and counters."""

    reason: str


Effect = (
    Write
    | WriteLater
    | Decide
    | Decided
    | Send
    | Reply
    | SendKeepalive
    | StageObjects
    | Apply
    | CheckHistory
    | CatchUp
    | CheckReadiness
    | Discard
    | Aborted
    | Answer
    | DelegateToOwner
    | RoundsEnded
    | Settle
    | Wake
    | Alarm
    | KeepAside
    | Broke
    | Note
)
"""Any effect of a state machine.
``Decided`` is internal: only the voter returns it, and ``replica.py`` consumes it."""
