"""The messages between nodes. The codec verifies them before a machine sees them; each one is safe
to repeat.

The envelope identifies the sender and its journal epoch, and lists the incarnations known to the
sender (R4).

Claim, prepare, abort and commit travel over the transport (AMQP or direct HTTP), as do their
replies: promise, refused and vote. All other requests (``DirectRequest``) and their replies always
use direct HTTP, so reads and catch-up work while the broker is down.
"""

from dataclasses import dataclass
from enum import Enum
from typing import Literal

from node.protocol.consensus.acceptor import Accepted
from node.protocol.consensus.outcome import Outcome
from node.protocol.levels import UNAWARE, Levels
from node.protocol.model.certificate import Certificate, Statement, StatementKind
from node.protocol.model.change import Change, ChangeKind, PackRef, Request
from node.protocol.model.ids import Ballot, Digest, NodeId, Oid, Position, RefName, RepoId, TxnId
from node.protocol.model.judged_locks import JudgedLocks
from node.protocol.model.lfs import LargeFile, ListedFile, Lock
from node.protocol.model.names import check_repo_id, check_txn_id
from node.protocol.model.object_format import ObjectFormat
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import ListedPack
from node.protocol.recovery.epochs import JournalEpoch, MemberRecord
from node.protocol.recovery.hash_tree import PREFIXES_MAX, Subtree, check_prefix
from node.protocol.recovery.incarnations import Incarnations
from node.protocol.reports import OutpostReport, Progress
from node.protocol.unset import UNSET, Struct, Unset, field
from node.protocol.wire import (
    KIB,
    MIB,
    OBJECTS_BYTES_MAX,
    PAGE_BYTES_MAX,
    DirectReply,
    DirectRequest,
    wire,
)

INLINE_PACK_BYTES_MAX = 512 * 1024
"""The size limit for a small pack with its index. A small pack is kept in memory and stored in the
journal (O1), so it needs no sync of its own. Only a tiny one travels inside the prepare."""

TINY_PACK_BYTES_MAX = 64 * 1024
"""Packs this tiny are always handled in bulk: they are included in history pages, verified in
batches, and merged by every repack."""

INLINE_TOTAL_BYTES_MAX = 1024 * 1024
"""The maximum total size of the packs in one message. A batch that would exceed it is split."""

Seen = tuple[tuple[NodeId, JournalEpoch], ...]
"""Pairs of a node and its newest epoch known to the sender."""


@dataclass(frozen=True, slots=True)
class InlinePack:
    """A small pack and its index, as part of a message; identified by the checksums in its
    ``PackRef``."""

    sha256: Digest
    pack: bytes
    index: bytes


class VoteKind(Enum):
    """A voter's answer to a prepare or abort."""

    YES = "yes"
    """The voter accepted and synced the proposal before it sent this vote."""
    NO = "no"
    """The voter refused for the given reason. This counts against the quorum."""
    LAGGING = "lagging"
    """The voter was still catching up at the deadline. This does not count as a no."""
    BEHIND_COORDINATOR = "behind-coordinator"
    """The coordinator's base is out of date, and it must catch up. This does not count as a no."""
    ALREADY_COMMITTED = "already-committed"
    """The change is already in the voter's history. This does not count as a no."""


@wire("claim", 16 * KIB, from_newest_epoch=True)
@dataclass(frozen=True, slots=True)
class Claim:
    """Asks a voter to promise the sender's round. This is Paxos phase 1 (V1)."""

    repository: RepoId
    voters: Digest
    ballot: Ballot
    deadline_s: float
    committed: Position | Unset = UNSET
    """The sender's position, sent only after a handover.
    A voter that missed the handover catches up to it (P1)."""

    def __post_init__(self) -> None:
        check_repo_id(self.repository)


@wire("promise", OBJECTS_BYTES_MAX, from_newest_epoch=True)
@dataclass(frozen=True, slots=True)
class Promise:
    """Grants a claim, and reports what this voter had accepted and committed at that moment."""

    repository: RepoId
    voters: Digest
    ballot: Ballot
    incarnation: int
    accepted: Accepted | None
    """It is omitted if its base is below ``committed`` (V1)."""
    committed: Position
    staged: bool
    """Whether this voter has the objects of the accepted change."""
    packs: tuple[InlinePack, ...] = ()
    """The accepted change's small packs."""
    seen: Seen | Unset = UNSET
    """The newest known epoch of every voter, including the sender.
    These epochs reveal a rolled-back disk (R4)."""


@dataclass(frozen=True, slots=True)
class Moved:
    """Reports that the request named an earlier voter set, and that ``voters`` is in force at
    ``committed`` (P1)."""

    committed: Position
    voters: VoterSet


@wire("refused", 16 * KIB, from_newest_epoch=True)
@dataclass(frozen=True, slots=True)
class Refused:
    """Refuses a request, because a higher ballot was promised or because ``reason`` prevents the
    voter from promising."""

    repository: RepoId
    ballot: Ballot
    promised: Ballot
    reason: str = ""
    moved: Moved | Unset = UNSET


@wire("prepare", OBJECTS_BYTES_MAX, from_newest_epoch=True)
@dataclass(frozen=True, slots=True)
class Prepare:
    """Asks a voter to accept a change. This is Paxos phase 2 (V2)."""

    repository: RepoId
    voters: Digest
    ballot: Ballot
    change: Change
    quorum: int
    deadline_s: float
    """How long the coordinator counts votes after sending this message.
    It is a duration, so clocks need not agree."""
    packs: tuple[InlinePack, ...] = ()
    holders: tuple[NodeId, ...] = ()
    """Nodes that have the objects, the sender first."""

    def __post_init__(self) -> None:
        check_repo_id(self.repository)
        if self.change.repository != self.repository:
            raise ValueError("the change belongs to another repository")


@wire("abort", 16 * KIB, from_newest_epoch=True)
@dataclass(frozen=True, slots=True)
class Abort:
    """Asks a voter to accept "no change" as the value that follows ``base``.
    Otherwise it works like a prepare (V4)."""

    repository: RepoId
    voters: Digest
    ballot: Ballot
    base: Position
    quorum: int
    deadline_s: float

    def __post_init__(self) -> None:
        check_repo_id(self.repository)


@wire("vote", 16 * KIB, from_newest_epoch=True)
@dataclass(frozen=True, slots=True)
class Vote:
    """The answer to a prepare or abort.
    A yes vote identifies the accepted value, and is signed for the certificate."""

    repository: RepoId
    voters: Digest
    ballot: Ballot
    quorum: int
    kind: VoteKind
    position: Position
    """The position after the accepted change. In a vote on an abort, this is the base position."""
    committed: Position
    incarnation: int
    none: bool = False
    """Whether this answers an abort."""
    reason: str = ""
    signature: bytes = b""
    held_ms: float | None = None
    """How long the voter took to answer.
    This field and ``disk_ms`` are only for display."""
    disk_ms: float | None = None
    """The part of ``held_ms`` that the voter spent waiting for its journal."""

    @property
    def statement(self) -> Statement:
        """The statement that a yes vote signs."""
        kind = StatementKind.YES_NONE if self.none else StatementKind.YES_CHANGE
        return Statement(
            kind=kind,
            repository=self.repository,
            voters=self.voters,
            quorum=self.quorum,
            position=self.position,
            ballot=self.ballot,
            incarnation=self.incarnation,
        )


@wire("commit", 256 * KIB, from_newest_epoch=True)
@dataclass(frozen=True, slots=True)
class Commit:
    """Announces that the change leading to ``position`` is decided, as ``certificate`` proves
    (V3)."""

    repository: RepoId
    voters: Digest
    position: Position
    certificate: Certificate

    def __post_init__(self) -> None:
        check_repo_id(self.repository)


KEEPALIVES_MAX = 1024


@wire("keepalives", 1 * MIB)
@dataclass(frozen=True, slots=True)
class Keepalives(DirectRequest["KeepalivesSeen"]):
    """Says that the sender is still working on these ballots, as their coordinator or as a voter
    (C14)."""

    ballots: tuple[tuple[RepoId, Ballot], ...]


@wire("keepalives-seen", 16 * KIB)
@dataclass(frozen=True, slots=True)
class KeepalivesSeen(DirectReply):
    """The reply to ``Keepalives``."""


@wire("stage", 1 * MIB)
@dataclass(frozen=True, slots=True)
class Stage(DirectRequest["Staged"]):
    """Asks a voter to download objects before the change exists.
    It replies when they are durable (O3)."""

    repository: RepoId
    packs: tuple[PackRef, ...]
    holders: tuple[NodeId, ...]
    replaces: tuple[str, ...] = ()
    """For a repack, the packs that the single new pack replaces.
    The receiver also verifies the repack (K2)."""
    version: int = 0
    """A repository version that still contains the packs in ``replaces``."""
    marked: int = 0
    """For a garbage collection, the version of the mark that started it. The new pack contains only
    the objects to be retained (K3)."""
    parent: str = ""
    """For a fork, the parent repository.
    If the receiver stores the parent, it reuses the parent's packs by linking them."""
    part: Literal["piece", "rest"] | Unset = UNSET
    """Set if a garbage collection is split into several packs. The last pack is ``rest``,
    and the others are ``piece`` (K3)."""

    def __post_init__(self) -> None:
        check_repo_id(self.repository)
        if self.parent:
            check_repo_id(self.parent)


@wire("stage-file", 16 * KIB)
@dataclass(frozen=True, slots=True)
class StageFile(DirectRequest["Staged"]):
    """Asks a voter to copy a large file while it is being uploaded to the sender.
    It replies when the file is durable (L2)."""

    repository: RepoId
    file: LargeFile
    upload: TxnId

    def __post_init__(self) -> None:
        check_repo_id(self.repository)
        check_txn_id(self.upload)


@dataclass(frozen=True, slots=True)
class InlineFile:
    """A small file of Git LFS with its content."""

    file: LargeFile
    content: bytes


@wire("store-files", 2 * MIB)
@dataclass(frozen=True, slots=True)
class StoreFiles(DirectRequest["Staged"]):
    """Gives a voter the small files of one upload request.
    It replies when all are durable (L2)."""

    repository: RepoId
    files: tuple[InlineFile, ...]
    upload: TxnId

    def __post_init__(self) -> None:
        check_repo_id(self.repository)
        check_txn_id(self.upload)


@dataclass(frozen=True, slots=True)
class Lost:
    """Describes data that the sender could not obtain from any node.
    The receiver's copy counts as complete without it."""

    versions: tuple[int, int] = (0, 0)
    """A range of skipped history. In ``MakeCopy``, it includes what may follow the handover."""
    files: tuple[Digest, ...] = ()


@wire("make-copy", 4 * MIB)
@dataclass(frozen=True, slots=True)
class MakeCopy(DirectRequest["CopyState"]):
    """Asks a future voter to copy the repository up to ``committed``.
    It is repeated until the copy is complete."""

    repository: RepoId
    committed: Position
    holders: tuple[NodeId, ...]
    size_bytes: int
    urgent: bool
    """Whether the move is urgent. A move that only improves the balance is not urgent."""
    lost: Lost = Lost()

    def __post_init__(self) -> None:
        check_repo_id(self.repository)


@wire("check-copy", 4 * MIB)
@dataclass(frozen=True, slots=True)
class CheckCopy(DirectRequest["CopyState"]):
    """Asks whether the receiver has history, objects and large files up to ``committed`` (P3)."""

    repository: RepoId
    committed: Position
    thorough: bool = False
    """Whether the receiver must also check that its pack files exist, because the sender wants to
    delete its copy (P13)."""
    lost: Lost = Lost()

    def __post_init__(self) -> None:
        check_repo_id(self.repository)


@wire("copy-state", 16 * KIB, from_newest_epoch=True)
@dataclass(frozen=True, slots=True)
class CopyState(DirectReply):
    """The reply to ``MakeCopy`` or ``CheckCopy``. ``missing`` is empty if the copy is complete."""

    voters: VoterSet
    committed: Position
    missing: str
    copying: bool = False


@wire("delegate", OBJECTS_BYTES_MAX)
class Delegate(Struct, DirectRequest["Delegated"], frozen=True):
    """Asks a voter to coordinate a request that the sender has validated at ``committed`` (P15,
    C9)."""

    repository: RepoId
    committed: Position
    kind: ChangeKind
    request: Request
    packs: tuple[InlinePack, ...] = ()
    tries: int = 1
    atomic: bool = False
    name: str = ""
    after: int | None = None
    judged_head: RefName | None = None
    list_version: int | None = field(name="listed", default=None)
    in_round: int | Unset = UNSET
    """See ``Submitted.in_round``."""
    searched_to: int | Unset = UNSET
    """See ``Submitted.searched_to``."""
    judged_locks: JudgedLocks | Unset = UNSET
    """See ``Submitted.judged_locks``."""
    nonce: str | Unset = UNSET
    """The receiver's ``Status.nonce``, if the sender is no voter (D7)."""

    def __post_init__(self) -> None:
        check_repo_id(self.repository)


@wire("delegated", PAGE_BYTES_MAX)
@dataclass(frozen=True, slots=True)
class Delegated(DirectReply):
    """The reply to ``Delegate``.
    If it has no outcome, nothing was submitted, and the sender may try another voter."""

    outcome: Outcome | None
    refusal: str = ""
    version: int | Unset = UNSET
    """After a delegation, the version that the voter has committed."""


@wire("staged", 64 * KIB)
@dataclass(frozen=True, slots=True)
class Staged(DirectReply):
    """The reply to a staging request: ``ok``, or the reason for the failure."""

    repository: RepoId
    ok: bool
    reason: str = ""
    copied_bytes: int = 0
    """For a fork, the size of the packs that had to be copied because they could not be linked."""
    code: str | Unset = UNSET
    """The code of ``reason``, if it has one."""


SUMMARY_PAGE = 256


@wire("summaries", 16 * KIB)
@dataclass(frozen=True, slots=True)
class Summaries(DirectRequest["SummaryPage"]):
    """Asks which repositories changed in the receiver's journal after ``since``."""

    since: int


@dataclass(frozen=True, slots=True)
class Summary:
    """One repository's committed position on the answering node."""

    repository: RepoId
    position: Position


@wire("summary-page", 4 * MIB)
@dataclass(frozen=True, slots=True)
class SummaryPage(DirectReply):
    """The reply to ``Summaries``, oldest first.
    Request further pages from ``sequence`` until that number stops growing."""

    journal: str
    sequence: int
    summaries: tuple[Summary, ...]


PodHints = tuple[tuple[NodeId, tuple[str, ...]], ...]
"""The IP addresses of some nodes' pods."""

LinkState = Literal["doubtful", "sound"]
"""Whether a node's recent probes have shown that it can exchange data with a majority."""

LARGE_PROBE_BYTES = 9 * 1024
"""This much padding fills a packet even if the network uses jumbo frames."""
PROBE_BYTES_MAX = 192 * 1024


@wire("link-probe", 272 * KIB)
@dataclass(frozen=True, slots=True)
class LinkProbe(DirectRequest["LinkReport"]):
    """Tests the network between two nodes, on a connection of its own."""

    padding: bytes = b""
    answer_bytes: int = 0
    """How much padding the reply must have."""
    call_back: bool = False
    """Asks the receiver to send an empty probe to the sender before it replies."""

    def __post_init__(self) -> None:
        if not 0 <= self.answer_bytes <= PROBE_BYTES_MAX:
            raise ValueError(f"a probe may ask for 0 to {PROBE_BYTES_MAX} bytes")


@wire("link-report", 272 * KIB)
@dataclass(frozen=True, slots=True)
class LinkReport(DirectReply):
    """The reply to ``LinkProbe``."""

    padding: bytes
    called_back: bool
    """Whether the answering node was asked to connect to the sender, and could."""


@wire("ping", 96 * KIB)
class Ping(Struct, DirectRequest["Pong"], frozen=True):
    """A heartbeat. It asks whether the receiver is alive and has new history. It also carries two
    journal epochs, which reveal disk rollbacks: the sender's own epoch, and the last epoch that the
    sender saw from the receiver (R4)."""

    epoch: JournalEpoch | None = field(name="life", default=None)
    seen: JournalEpoch | None = None
    member_record: MemberRecord | None = None
    granted: int = 1
    """The receiver's newest incarnation, as known to the sender.
    Answers from an older incarnation no longer count."""
    levels: Levels = UNAWARE
    members: tuple[NodeId, ...] = ()
    """The sender's ``members`` setting."""
    nodes_version: int = 0
    """The version of the sender's node list."""
    nodes: bytes = b""
    """The node list itself, unless the receiver is known to have it."""
    unreached: tuple[NodeId, ...] | Unset = UNSET
    """Peers that the sender cannot reach during startup.
    The receiver asks them for the sender's epoch, then replies (R4)."""
    about: NodeId | Unset = UNSET
    """Set if the sender is asking on behalf of another node that is starting up."""
    since: int | Unset = UNSET
    """Same as ``Summaries.since``. The reply may include the first page of summaries."""
    lost: tuple[NodeId, ...] | Unset = UNSET
    """The peers that have stopped answering the sender. The receiver pings them itself.
    Set only in a large cluster."""
    measure: bool | Unset = UNSET
    """Asks the receiver to measure its write delay, because the sender suspects that its own disk
    is slow."""
    copy: bool | Unset = UNSET
    """Set by a process that has stopped because it only copies its node (I9).
    It then names no epoch."""
    pod: tuple[str, ...] | Unset = UNSET
    """The IP addresses of the sender's pod, while DNS caches may still have the former ones
    (I9)."""
    leave: bool | Unset = UNSET
    """Asks the receiver to leave its load balancers, because it is about to be removed."""
    links: LinkState | Unset = UNSET
    """Set while the sender is probing its links.
    ``doubtful`` asks the receiver to probe its own."""


class Condition(Struct, frozen=True):
    """How well a node can serve clients."""

    cause: str
    """Why the node is degraded. It is empty for a healthy node."""
    write_delay_s: float
    """How long a durable write takes. The value is old if the node is idle."""
    measured: bool
    """Whether the node has just measured that delay."""


@wire("pong", 96 * KIB)
class Pong(Struct, DirectReply, frozen=True):
    """The reply to ``Ping``.
    ``journal`` is the journal's UUID, and ``sequence`` grows by one with each change it commits."""

    journal: str
    incarnation: int
    sequence: int
    transport_up: bool
    """Whether the answering node is connected to its broker, or needs none."""
    epoch: JournalEpoch | None = field(name="life", default=None)
    """The answering node's journal epoch."""
    seen: JournalEpoch | None = None
    """The asking node's newest epoch, as known to the answering node."""
    member_record: MemberRecord | None = None
    """The membership state of the answering node's journal (``epochs.py``)."""
    root: str = ""
    """The root of the hash tree over all committed positions (R3). It may be empty."""
    granted: int = 1
    """Same as ``Ping.granted``."""
    at_ms: int = 0
    """The time on the answering node's clock, in milliseconds since 1970."""
    version: str = ""
    """The answering node's release."""
    free_bytes: int | None = None
    """Free space on the answering node's disk at its last check, for display only."""
    behind_s: float | Unset = UNSET
    """Upper bound on the age of the answering node's copies, for display only.
    Set only in a cluster with several regions."""
    host_keys: tuple[str, ...] = ()
    """The fingerprints of the answering node's SSH host keys (S8)."""
    http_fallback: bool = False
    """Whether the answering node accepts protocol messages over HTTP as well as through its
    broker."""
    levels: Levels = UNAWARE
    members: tuple[NodeId, ...] = ()
    """The sender's ``members`` setting."""
    nodes_version: int = 0
    nodes: bytes = b""
    """Same as ``Ping.nodes``."""
    unheard: tuple[NodeId, ...] = ()
    """The peers that do not answer the sender's heartbeats."""
    progress: Progress | None = None
    """The progress of the sender's repository moves, once the cluster has a node list."""
    others: Seen | Unset = UNSET
    """The newest known epochs of the nodes in ``unheard`` and ``Ping.about``.
    Relaying them helps to detect rollbacks (R4)."""
    outposts: tuple[OutpostReport, ...] | Unset = UNSET
    changes: SummaryPage | Unset = UNSET
    """The summaries of changes after ``Ping.since``.
    Omitted if there are none, or if reading them would delay the reply."""
    voucher: bytes | Unset = UNSET
    """Proof of the asking node's membership.
    The asking node saves it in case the answering node forgets this member (I6)."""
    access: tuple[int, float] | Unset = UNSET
    """The last version of ``gitquorum/access`` confirmed by a majority read, and the seconds since
    that read started."""
    time: tuple[int, int] | Unset = UNSET
    """The earliest and the latest time, if the answering node knows a majority of the clocks and
    they agree."""
    condition: Condition | Unset = UNSET
    """Tells degraded nodes where to forward their clients' requests."""
    copy: bool | Unset = UNSET
    """Tells the asking process that another one answers at its node's URL, so that it must stop
    (I9)."""
    pods: PodHints | Unset = UNSET
    """The ``Ping.pod`` of the peers that the answering node hears."""
    leaves_in_s: float | Unset = UNSET
    """Answers ``Ping.leave``: how much longer load balancers may send clients to the answering
    node."""
    links: LinkState | Unset = UNSET
    """Same as ``Ping.links``."""


@wire("enrol", 16 * KIB)
class Enrol(Struct, DirectRequest["Enrolment"], frozen=True):
    """Asks the receiver to store the sender's new incarnation (R4, step 1).
    Incarnation 0 only queries the stored value."""

    incarnation: int
    attempt: str = field(name="life")
    """A random ID for this attempt, so that two processes with one node's identity cannot obtain
    the same incarnation."""

    def __post_init__(self) -> None:
        if self.incarnation < 0 or len(self.attempt) > 64:
            raise ValueError(
                "invalid enrolment: the incarnation is negative, or the attempt's ID is too long"
            )


@wire("enrolment", 16 * KIB)
class Enrolment(Struct, DirectReply, frozen=True):
    """The reply to ``Enrol``, persisted before it is sent.
    ``newest`` is the asking node's highest known incarnation."""

    granted: bool
    newest: int
    epoch: JournalEpoch | None = field(name="life", default=None)
    """The answering node's journal epoch."""


@wire("acceptor-records", 512 * KIB)
class AcceptorRecords(Struct, DirectRequest["AcceptorPage"], frozen=True):
    """Asks for the acceptor records of the repositories after ``after`` (R4, step 2).
    The incarnation must be enrolled."""

    incarnation: int
    attempt: str = field(name="life")
    after: str = ""
    repositories: tuple[RepoId, ...] | Unset = UNSET
    """If set, limits the request to these repositories (P14)."""


@dataclass(frozen=True, slots=True)
class HeldRecord:
    """The answering node's acceptor record for one repository.
    At version 0, the record may contain nothing but a promise."""

    repository: RepoId
    voters: VoterSet
    promised: Ballot
    accepted: Accepted | None
    committed: Position
    set_aside: bool = False
    """If set, the replica does not serve its history, which may be damaged.
    Its promise and accepted value still count."""


@wire("acceptor-page", PAGE_BYTES_MAX)
class AcceptorPage(Struct, DirectReply, frozen=True):
    """The reply to ``AcceptorRecords``, sorted by repository.
    ``granted`` is false if the incarnation is not enrolled."""

    granted: bool
    records: tuple[HeldRecord, ...]
    more: bool
    """Whether there are repositories after the last one of this page."""
    incarnation: int
    incarnations: Incarnations = ()
    """The other nodes' incarnations, as stored by the answering node."""
    epoch: JournalEpoch | None = field(name="life", default=None)
    """The answering node's journal epoch."""
    seen: Seen = ()
    """The newest epoch of each other node, as known to the answering node. The asking node must
    remember these epochs, and must not restore from a node that answers with an older epoch."""
    unrestored: tuple[RepoId, ...] | Unset = UNSET
    """Repositories that the answering node has not restored yet.
    The asking node must not restore them from this page (P6)."""
    by_repository: bool | Unset = UNSET
    """Whether the cluster keeps a list of its repositories, in which case they are restored one by
    one."""


@wire("query", 16 * KIB)
@dataclass(frozen=True, slots=True)
class Query(DirectRequest["Status"]):
    """Asks what the receiver has committed and accepted.
    It is sent only after the client's read has arrived (R5)."""

    repository: RepoId
    committed: Position | Unset = UNSET
    """Same as ``Claim.committed``."""
    wants_nonce: Literal[True] | Unset = UNSET
    """Set if the sender is about to pass a request to the receiver (D7)."""

    def __post_init__(self) -> None:
        check_repo_id(self.repository)


@wire("status", 16 * KIB, from_newest_epoch=True)
@dataclass(frozen=True, slots=True)
class Status(DirectReply):
    """The answer to a query."""

    repository: RepoId
    voters: Digest
    incarnation: int
    committed: Position
    accepted_ballot: Ballot
    accepted_base: Position
    accepted_change: bool
    """Whether a change was accepted.
    It is false if the voter accepted "no change", or has accepted nothing."""
    applied: int
    set_aside: str = ""
    """Why this replica neither votes nor serves reads.
    If set, the reply is for display only, and does not count (R3)."""
    in_force: VoterSet | Unset = UNSET
    """The current voter set, so that a lagging node knows whom to query (P1).
    Sent only after a handover."""
    old_version: int | Unset = UNSET
    """The version that the voter found on its rolled-back disk.
    It is unset once the repository is restored (P6)."""
    working: Literal[True] | Unset = UNSET
    """Set if the voter knows that a slow round is making progress, so that a read should keep
    waiting for it (C14)."""
    code: str | Unset = UNSET
    """The code of ``set_aside``, if it has one."""
    nonce: str | Unset = UNSET
    """Admits one ``Delegate`` message to this process (D7)."""


@wire("history", 16 * KIB)
@dataclass(frozen=True, slots=True)
class History(DirectRequest["HistoryPage"]):
    """Asks for the committed changes after version ``since`` (R2)."""

    repository: RepoId
    since: int
    limit: int = 64
    with_packs: bool = True
    to_catch_up: bool = False
    """Whether the sender is catching up, and would accept a snapshot instead."""

    def __post_init__(self) -> None:
        check_repo_id(self.repository)
        if not 0 < self.limit <= 256 or self.since < 0:
            raise ValueError(
                "invalid history request: limit must be 1 to 256 changes, "
                "and since must not be negative"
            )


@dataclass(frozen=True, slots=True)
class HistoryEntry:
    """A committed change. The certificate is missing if this voter inferred the commit from a later
    request's base (V2)."""

    change: Change
    certificate: Certificate | None
    committed_at_ms: int
    """When this node learned of the decision, according to its own clock."""


@wire("history-page", PAGE_BYTES_MAX)
@dataclass(frozen=True, slots=True)
class HistoryPage(DirectReply):
    """The reply to ``History``, oldest first."""

    repository: RepoId
    entries: tuple[HistoryEntry, ...]
    committed: Position
    deleted_at_version: int
    """The version of the last deletion.
    The packs of all changes up to that version are gone, and are not needed."""
    packs: tuple[InlinePack, ...] = ()
    """Tiny packs of these changes, up to ``INLINE_TOTAL_BYTES_MAX``; the others are downloaded one
    by one."""
    snapshot_is_shorter: bool = False
    """Whether a snapshot would be cheaper.
    If so, the page has only the first change, to prove that the histories match."""


@wire("snapshot", 16 * KIB)
@dataclass(frozen=True, slots=True)
class SnapshotWanted(DirectRequest["SnapshotPage"]):
    """Asks for a snapshot newer than version ``since`` (K9).
    Requests for later pages also set the ``version`` field."""

    repository: RepoId
    since: int
    version: int = 0
    page: int = 0

    def __post_init__(self) -> None:
        check_repo_id(self.repository)
        if min(self.since, self.version, self.page) < 0:
            raise ValueError("versions and pages cannot be negative")


@dataclass(frozen=True, slots=True)
class Outline:
    """A register without its tables, together with the last change that was applied to it."""

    entry: HistoryEntry
    voters: VoterSet
    exists: bool
    name: str
    head: RefName
    deleted_at_version: int
    marked: int = 0
    dropped: int = 0
    labeled: int | Unset = UNSET
    chosen_format: ObjectFormat | Unset = UNSET


@wire("snapshot-page", PAGE_BYTES_MAX)
class SnapshotPage(Struct, DirectReply, frozen=True):
    """The reply to ``SnapshotWanted``. Version 0 means the snapshot is unavailable.
    Only the first page has the outline."""

    version: int
    outline: Outline | None = None
    refs: tuple[tuple[RefName, Oid, Oid | None], ...] = ()
    """Each ref's name, object ID and peeled object ID."""
    pack_list: tuple[ListedPack, ...] = field(name="listed", default=())
    more: bool = False
    packs: tuple[InlinePack, ...] = ()
    """The small packs in ``pack_list`` that were added after ``since``."""
    files: tuple[ListedFile, ...] = ()
    locks: tuple[Lock, ...] = ()


@wire("tree-hashes", 16 * KIB)
@dataclass(frozen=True, slots=True)
class TreeHashes(DirectRequest["TreePage"]):
    """Asks for the content of these subtrees of the receiver's hash tree (R3)."""

    prefixes: tuple[str, ...]

    def __post_init__(self) -> None:
        if not 0 < len(self.prefixes) <= PREFIXES_MAX:
            raise ValueError(f"a hash tree request must name 1 to {PREFIXES_MAX} subtrees")
        for prefix in self.prefixes:
            check_prefix(prefix)


@wire("tree-page", 4 * MIB)
@dataclass(frozen=True, slots=True)
class TreePage(DirectReply):
    """The reply to ``TreeHashes``, with one subtree for each prefix."""

    subtrees: tuple[Subtree, ...]


@wire("transaction", 16 * KIB)
@dataclass(frozen=True, slots=True)
class Transaction(DirectRequest["TransactionReport"]):
    """Asks for the receiver's record of this transaction."""

    txn: TxnId

    def __post_init__(self) -> None:
        check_txn_id(self.txn)


@wire("transaction-report", 8 * MIB)
@dataclass(frozen=True, slots=True)
class TransactionReport(DirectReply):
    """``record`` is a ``ports.TransactionRecord`` as JSON. It is empty if the answering node has no
    record."""

    txn: TxnId
    record: str = ""


@wire("push-query", 16 * KIB)
@dataclass(frozen=True, slots=True)
class PushQuery(DirectRequest["PushReport"]):
    """Asks a voter about earlier copies of a push that may be a repeat (D3, D4)."""

    repository: RepoId
    key: str
    """The push's idempotency key."""
    client: str
    """A digest of the push's credential."""

    def __post_init__(self) -> None:
        check_repo_id(self.repository)


@wire("push-report", 16 * KIB)
@dataclass(frozen=True, slots=True)
class PushReport(DirectReply):
    """The reply to ``PushQuery``."""

    pending: bool
    """Whether a push with that key is being checked, is queued or is in doubt on the answering
    node."""
    advertised: int
    """The highest version that the node remembers having advertised to that client for a push, or
    0."""
    committed: bool = False
    """Whether the node's history has a push with that key."""
    advertised_for_s: float | None = None
    """How long ago the node first advertised that version to that client."""


@wire("download", 64 * KIB)
@dataclass(frozen=True, slots=True)
class Download(DirectRequest):
    """Asks for this pack, or its index, starting at ``offset`` (O1).
    The reply is a byte stream, not a message."""

    repository: RepoId
    pack: PackRef
    index: bool
    offset: int = 0

    def __post_init__(self) -> None:
        check_repo_id(self.repository)
        if self.offset < 0:
            raise ValueError("an offset cannot be negative")

    @property
    def name(self) -> str:
        return self.pack.name

    @property
    def size_bytes(self) -> int:
        return self.pack.index_size_bytes if self.index else self.pack.size_bytes


@wire("download-file", 16 * KIB)
@dataclass(frozen=True, slots=True)
class DownloadFile(DirectRequest):
    """Like ``Download``, for a large file.
    If ``upload`` is set, the bytes are streamed as that upload arrives."""

    file: LargeFile
    offset: int = 0
    upload: str = ""

    def __post_init__(self) -> None:
        if not 0 <= self.offset <= self.file.size_bytes:
            raise ValueError("the offset must be within the file")

    @property
    def name(self) -> str:
        return self.file.sha256

    @property
    def size_bytes(self) -> int:
        return self.file.size_bytes


@wire("uploads", 16 * KIB)
@dataclass(frozen=True, slots=True)
class Uploads(DirectRequest["UploadPage"]):
    """Asks which files in the bucket the receiver's journal refers to.
    ``prefix`` is the first two digits of their names."""

    prefix: str


@wire("upload-page", PAGE_BYTES_MAX)
@dataclass(frozen=True, slots=True)
class UploadPage(DirectReply):
    """The reply to ``Uploads``. ``named`` contains the upload IDs of the files."""

    named: tuple[str, ...]
    nodes_version: int | Unset = UNSET
    generation: str | Unset = UNSET
    """A value that changes whenever the node restarts or removes a file with this prefix from its
    journal."""


@wire("hook-marks", 512 * KIB)
@dataclass(frozen=True, slots=True)
class HookCursors(DirectRequest["HookCursorPage"]):
    """Asks for webhook delivery cursors."""

    hook_ids: tuple[str, ...] = ()
    """The hooks that the reply describes."""
    with_waiting: bool | Unset = UNSET
    events: tuple[tuple[str, RepoId, int], ...] | Unset = UNSET
    """The cursors to return, as (hook, repository, the version that the asking node is waiting
    for)."""
    with_mirrors: bool | Unset = UNSET
    """Asks for ``HookCursorPage.mirrors``."""
    compare: bool | Unset = UNSET
    """Asks the receiver to begin comparing these mirrors with their targets."""

    def __post_init__(self) -> None:
        for _, repository, _ in self.events or ():
            check_repo_id(repository)


class MirrorProgress(Struct, frozen=True):
    """What a mirror's updates have achieved although they left something behind, so that the cursor
    has stayed. Without it, an update takes every value since the cursor for the mirror's own."""

    version: int = 0
    """The refs that are not in ``left`` were equal at this version."""
    number: int = 0
    """Orders the reports for one version."""
    left: dict[str, int] = field(default_factory=dict)
    """The other refs, each with the version at which it was last equal, or 0 for the cursor's."""
    unsent: frozenset[str] = frozenset()
    """Those of ``left`` that belong to a first copy."""
    owed: dict[Digest, str] = field(default_factory=dict)
    """The unsent large files of refs that the target has, with their paths."""


@dataclass(frozen=True, slots=True)
class HookCursor:
    """One webhook's delivery progress for one repository. ``taken`` and ``seen`` never decrease."""

    hook: str
    repository: RepoId
    taken: int
    """The highest repository version successfully delivered to the webhook's receiver, or 0 if
    nothing was delivered."""
    seen: int
    """No event remains to be delivered for this version or any earlier one."""
    progress: MirrorProgress | Unset = UNSET
    """The progress beyond ``taken``, of a mirror or of mail."""

    def __post_init__(self) -> None:
        check_repo_id(self.repository)


@dataclass(frozen=True, slots=True)
class HookPause:
    """A pause requested by a webhook's receiver through ``Retry-After`` or status 410. A newer
    pause replaces an older one."""

    hook: str
    at_ms: int = 0
    until_ms: int | None = 0
    """When the pause ends. If ``None``, the pause lasts until a test of the hook succeeds."""
    reason: str = ""


@dataclass(frozen=True, slots=True)
class MirrorConflict:
    """A ref that somebody else has moved at a mirror's target."""

    id: str
    ref: str
    oid: str
    """Its value at the target, or zeros if it was deleted."""


@dataclass(frozen=True, slots=True)
class MirrorReport:
    """A repository with changes that a mirror's target lacks, and why its last update has failed on
    the answering node. For display only."""

    hook: str
    repository: RepoId
    waited_s: float
    revision: str = ""
    """Identifies the state of the mirror's record with which the update has failed."""
    cause: str = ""
    problem: str = ""
    problem_age_s: float = 0.0
    conflicts: tuple[MirrorConflict, ...] = ()
    restore: str = ""
    """Identifies the restore that has paused the repository."""


@wire("hook-mark-page", 4 * MIB)
class HookCursorPage(Struct, DirectReply, frozen=True):
    """The reply to ``HookCursors``."""

    cursors: tuple[HookCursor, ...] = field(name="marks", default=())
    troubles: tuple[tuple[str, str], ...] = ()
    """Pairs of (hook, why its deliveries fail on the answering node), for display only."""
    pauses: tuple[HookPause, ...] = ()
    waiting: tuple[tuple[str, RepoId, float], ...] | Unset = UNSET
    """The oldest events queued on the answering node, as (hook, repository, age in seconds).
    For display only."""
    mirrors: tuple[MirrorReport, ...] | Unset = UNSET
    """Unset unless it was asked for, and the answering node knows what its mirrors lack."""
    undecided: tuple[str, ...] | Unset = UNSET
    """The mirrors that may lack more than that, for example because a comparison is running."""
    sends_mail: bool | Unset = UNSET
    """Whether the answering node has a mail server. Unset unless the question is about mail."""


AnyDownload = Download | DownloadFile
TransportRequest = Claim | Prepare | Abort | Commit
TransportReply = Promise | Refused | Vote
Message = TransportRequest | TransportReply | DirectRequest | DirectReply


def refused(
    request: Claim | Prepare | Abort, reason: str, promised: Ballot | None = None
) -> Refused:
    """Return a refusal of ``request`` with ``reason``.
    It reports a higher promise only if ``promised`` is given."""
    return Refused(request.repository, request.ballot, promised or request.ballot, reason)
