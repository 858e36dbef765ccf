"""What the machines ask the runtime to do, in order: the list shows that content is persisted before it is sent.

The runtime performs effects one after another and feeds their results back as events (``events.py``). A crash may happen
between any two; the simulator makes sure that it does.
"""

from dataclasses import dataclass

from node.protocol.acceptor import CommitOp, Op
from node.protocol.certificate import Certificate, SignedVote
from node.protocol.change import Change
from node.protocol.events import Decided
from node.protocol.ids import Ballot, NodeId, Position, TxnId
from node.protocol.messages import InlinePack, TransportReply, TransportRequest
from node.protocol.outcome import Outcome
from node.protocol.quorum import VoterSet
from node.protocol.register import Register
from node.protocol.set_aside import SetAside


@dataclass(frozen=True, slots=True)
class Write:
    """A conditional write to the acceptor record; ``events.Written`` has the result."""

    op: Op
    certificate: Certificate | None = None
    """Stored with a commit."""


@dataclass(frozen=True, slots=True)
class WriteLater:
    """J1: queue a commit that counts already. No later write of the repository overtakes it, and no event reports it."""

    op: CommitOp
    certificate: Certificate | None


@dataclass(frozen=True, slots=True)
class Decide:
    """C4: a quorum voted yes. Sign the decision and this node's vote. After the other effects, feed ``events.Decided``."""

    change: Change
    ballot: Ballot
    quorum: int
    votes: tuple[SignedVote, ...]
    """The peers' yes votes; this node's own is signed now."""


@dataclass(frozen=True, slots=True)
class Send:
    """One request to one peer. The reply comes back as ``events.Received``, or never. The runtime adds to a prepare the
    change's small packs and the nodes that hold the others."""

    to: NodeId
    message: TransportRequest


@dataclass(frozen=True, slots=True)
class Reply:
    """The answer to a peer's request. The runtime signs a yes vote. It adds to a promise whether this node has the accepted
    change's objects (``staged``), and its small packs."""

    request: int
    message: TransportReply


@dataclass(frozen=True, slots=True)
class StageObjects:
    """Check the objects of ``change`` and make them durable in the stage; ``events.ObjectsStaged`` has the result."""

    change: Change
    holders: tuple[NodeId, ...]
    packs: tuple[InlinePack, ...] = ()
    """Small packs that came with the request."""


@dataclass(frozen=True, slots=True)
class CheckHistory:
    """V3: a commit at or below this node's version. Compare it with history (different: alarm), and keep its certificate."""

    certificate: Certificate


@dataclass(frozen=True, slots=True)
class CatchUp:
    """Download committed history at least up to ``version``, from any of ``holders`` (or any peer)."""

    version: int
    holders: tuple[NodeId, ...]
    known_committed: Position | None = None
    """A position that a verified message named as committed. Like the base in V2, it proves the chain up to it, even if the
    certificate of the last change was lost with its coordinator (``catch_up.steps``)."""


@dataclass(frozen=True, slots=True)
class AskReady:
    """P3: ask each of ``voters``, this node too, to catch up to ``base``. Feed ``events.Ready`` for each that has it all.
    The repository's other requests wait meanwhile, for at most ``within_s``."""

    voters: VoterSet
    base: Position
    within_s: float


@dataclass(frozen=True, slots=True)
class Discard:
    """Delete the stage of this change, which can no longer be committed."""

    change: Change


@dataclass(frozen=True, slots=True)
class Aborted:
    """This change was once accepted by some voter and is now certainly aborted. Record that for its transactions."""

    change: Change
    reason: str


@dataclass(frozen=True, slots=True)
class Answer:
    """Answer the client that submitted ``submitted``. After ``unknown``, the settled outcome may follow."""

    submitted: TxnId
    outcome: Outcome


@dataclass(frozen=True, slots=True)
class Settle:
    """R1: in doubt for too long. Ask a majority and catch up; if no node knows more, let the coordinator settle it."""


@dataclass(frozen=True, slots=True)
class Wake:
    """Feed ``events.Tick`` at ``at`` (monotonic seconds), or earlier. This replaces the machine's previous ``Wake``."""

    at: float


@dataclass(frozen=True, slots=True)
class Alarm:
    """Something an operator must know. With ``set_aside``, something that must never happen: this replica is set aside, and the
    runtime gets ``KeepAside`` instead."""

    reason: str
    set_aside: bool = False


@dataclass(frozen=True, slots=True)
class KeepAside:
    """The replica is set aside. Raise an alarm, and write the reason to the journal: it must survive a restart."""

    aside: SetAside


@dataclass(frozen=True, slots=True)
class Broke:
    """A voter or coordinator raised this exception, which is a bug. The runtime must answer the requests that wait for it."""

    error: Exception


@dataclass(frozen=True, slots=True)
class Apply:
    """V6: ``change`` was committed and leads to ``register``. Make it visible on disk."""

    change: Change
    register: Register
    certificate: Certificate | None
    snapshot: bool = False
    """K9: the changes before it may have been skipped."""


@dataclass(frozen=True, slots=True)
class Note:
    """Why nothing was done, for transcripts, traces and counters."""

    reason: str


Effect = (
    Write
    | WriteLater
    | Decide
    | Decided
    | Send
    | Reply
    | StageObjects
    | Apply
    | CheckHistory
    | CatchUp
    | AskReady
    | Discard
    | Aborted
    | Answer
    | Settle
    | Wake
    | Alarm
    | KeepAside
    | Broke
    | Note
)
"""``Decided`` goes from the voter to ``replica.py`` only."""
