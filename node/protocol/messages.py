"""The messages between nodes. The codec verifies them before a machine sees them; each one is safe to repeat.

The envelope says who speaks, from which epoch, and which incarnations it knows (R4).

Over the transport (AMQP, or direct HTTP): claim, prepare, abort, commit and their replies promise, refused, vote,
acknowledged. Always by direct HTTP: stage and the questions ping, query, history, snapshot, summaries, transaction,
download, with their replies; so reads and catch-up work while the broker is down. So do enrol,
acceptor-records, hook-marks, stage-file, download-file and uploads.
"""

from dataclasses import dataclass
from enum import Enum

from node.protocol.acceptor import Accepted
from node.protocol.certificate import Certificate, Statement, StatementKind
from node.protocol.change import Change, ChangeKind, PackRef, Request
from node.protocol.epochs import JournalEpoch, MemberRecord
from node.protocol.hash_tree import PREFIXES_MAX, Subtree, check_prefix
from node.protocol.ids import Ballot, Digest, NodeId, Oid, Position, RefName, RepoId, TxnId
from node.protocol.incarnations import Incarnations
from node.protocol.levels import UNAWARE, Levels
from node.protocol.lfs import LargeFile, ListedFile, Lock
from node.protocol.locations import Latest, LatestPage, Locate, Locations
from node.protocol.names import check_repo_id, check_txn_id
from node.protocol.outcome import Outcome
from node.protocol.outpost_reports import OutpostReport
from node.protocol.progress import Progress
from node.protocol.quorum import VoterSet
from node.protocol.register import Listed
from node.protocol.unset import UNSET, Unset

INLINE_PACK_BYTES_MAX = 64 * 1024
"""Above this, a pack travels by claim check: 8 MB took 77 ms by AMQP and 32 ms by HTTP; RabbitMQ 4 refuses > 16 MB."""

INLINE_TOTAL_BYTES_MAX = 1024 * 1024
"""Total size of the packs in one message; a batch that would exceed it is split."""

Seen = tuple[tuple[NodeId, JournalEpoch], ...]
"""The newest epoch that the sender has seen of each of these nodes."""


@dataclass(frozen=True, slots=True)
class InlinePack:
    """A small pack and its index, as part of a message; identified by the checksums in its ``PackRef``."""

    sha256: Digest
    pack: bytes
    index: bytes


class VoteKind(Enum):
    """A voter's answer to a prepare or abort."""

    YES = "yes"
    """Accepted and fsynced before this vote was sent."""
    NO = "no"
    """Refused for the reason given; counts against the quorum."""
    LAGGING = "lagging"
    """Still catching up at the deadline; not a no."""
    BEHIND_COORDINATOR = "behind-coordinator"
    """The coordinator's base is old, and it must catch up; not a no."""
    ALREADY_COMMITTED = "already-committed"
    """This change is already in the voter's history; not a no."""


@dataclass(frozen=True, slots=True)
class Claim:
    """V1, Paxos phase 1: "promise me this round"."""

    repository: RepoId
    voters: Digest
    ballot: Ballot
    deadline_s: float
    committed: Position | Unset = UNSET
    """P1: after a handover, the sender's position. A voter that has missed the handover catches up to it."""

    def __post_init__(self) -> None:
        check_repo_id(self.repository)


@dataclass(frozen=True, slots=True)
class Promise:
    """The claim is promised. Says what this voter had accepted and committed at that moment."""

    repository: RepoId
    voters: Digest
    ballot: Ballot
    incarnation: int
    accepted: Accepted | None
    committed: Position
    staged: bool
    """Whether this voter has the objects of the accepted change."""
    packs: tuple[InlinePack, ...] = ()
    """Its small packs."""
    seen: Seen | Unset = UNSET
    """R4: of the voters, the sender included. It exposes a voter whose disk was rolled back."""


@dataclass(frozen=True, slots=True)
class Moved:
    """P1: the request was for an earlier set. These voters are in force at ``committed``."""

    committed: Position
    voters: VoterSet


@dataclass(frozen=True, slots=True)
class Refused:
    """A higher ballot is promised, or nothing can be promised at all (``reason``)."""

    repository: RepoId
    ballot: Ballot
    promised: Ballot
    reason: str = ""
    moved: Moved | Unset = UNSET


@dataclass(frozen=True, slots=True)
class Prepare:
    """V2, Paxos phase 2: "accept this change"."""

    repository: RepoId
    voters: Digest
    ballot: Ballot
    change: Change
    quorum: int
    deadline_s: float
    """How long the coordinator counts votes after sending this. Relative, so clocks need not agree."""
    packs: tuple[InlinePack, ...] = ()
    holders: tuple[NodeId, ...] = ()
    """Nodes that have the objects, the sender first."""

    def __post_init__(self) -> None:
        check_repo_id(self.repository)
        if self.change.repository != self.repository:
            raise ValueError("the change is another repository's")


@dataclass(frozen=True, slots=True)
class Abort:
    """V4: "accept no change on this base"; a prepare of nothing."""

    repository: RepoId
    voters: Digest
    ballot: Ballot
    base: Position
    quorum: int
    deadline_s: float

    def __post_init__(self) -> None:
        check_repo_id(self.repository)


@dataclass(frozen=True, slots=True)
class Vote:
    """The answer to a prepare or abort. A yes names what was accepted, and is signed for the certificate."""

    repository: RepoId
    voters: Digest
    ballot: Ballot
    quorum: int
    kind: VoteKind
    position: Position
    """Where the accepted change leads; for an abort, the base."""
    committed: Position
    incarnation: int
    none: bool = False
    """Whether this answers an abort."""
    reason: str = ""
    signature: bytes = b""
    held_ms: float | None = None
    """How long the voter had the request. For people only, as is ``disk_ms``; nodes of an older version leave both out."""
    disk_ms: float | None = None
    """How much of that time it waited for its journal."""

    @property
    def statement(self) -> Statement:
        """The statement that a yes vote signs."""
        kind = StatementKind.YES_NONE if self.none else StatementKind.YES_CHANGE
        return Statement(kind, self.repository, self.voters, self.quorum, self.position, self.ballot, self.incarnation)


@dataclass(frozen=True, slots=True)
class Commit:
    """V3, learn: the change that leads to ``position`` is decided, and ``certificate`` proves it."""

    repository: RepoId
    voters: Digest
    position: Position
    certificate: Certificate

    def __post_init__(self) -> None:
        check_repo_id(self.repository)


@dataclass(frozen=True, slots=True)
class Stage:
    """O3: "download these objects before I prepare"; sent before the change exists, answered when they are durable."""

    repository: RepoId
    packs: tuple[PackRef, ...]
    holders: tuple[NodeId, ...]
    replaces: tuple[str, ...] = ()
    """K2: the one pack is repacked from these, and the receiver checks that too."""
    version: int = 0
    """A version that lists them."""
    marked: int = 0
    """K3: the pack is not repacked from them, but has what stays after this mark."""
    parent: str = ""
    """For a fork: the register whose packs these are. The receiver links those that it has there."""

    def __post_init__(self) -> None:
        check_repo_id(self.repository)
        if self.parent:
            check_repo_id(self.parent)


@dataclass(frozen=True, slots=True)
class StageFile:
    """L2: "read along while this upload arrives here"; answered when the file is durable."""

    repository: RepoId
    file: LargeFile
    upload: TxnId

    def __post_init__(self) -> None:
        check_repo_id(self.repository)
        check_txn_id(self.upload)


@dataclass(frozen=True, slots=True)
class Lost:
    """What the sender lacks itself, and has failed to get from any node. Another copy is complete without it."""

    versions: tuple[int, int] = (0, 0)
    """A range of skipped history."""
    files: tuple[Digest, ...] = ()


@dataclass(frozen=True, slots=True)
class MakeCopy:
    """Asks a future voter to copy the repository up to ``committed``. It is repeated until the copy is complete."""

    repository: RepoId
    committed: Position
    holders: tuple[NodeId, ...]
    size_bytes: int
    urgent: bool
    """False for a move that only improves the balance."""
    lost: Lost = Lost()

    def __post_init__(self) -> None:
        check_repo_id(self.repository)


@dataclass(frozen=True, slots=True)
class CheckCopy:
    """P3: asks whether the receiver has history, objects and large files up to ``committed``."""

    repository: RepoId
    committed: Position
    thorough: bool = False
    """P13: the sender wants to delete its own copy, so the receiver also looks for its pack files."""
    lost: Lost = Lost()

    def __post_init__(self) -> None:
        check_repo_id(self.repository)


@dataclass(frozen=True, slots=True)
class CopyState:
    """The answer. ``missing`` is empty if the copy is complete."""

    voters: VoterSet
    committed: Position
    missing: str
    copying: bool = False


@dataclass(frozen=True, slots=True)
class Delegate:
    """P15: asks a voter to coordinate a request that the sender has validated at ``committed``."""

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
    listed: int | None = None

    def __post_init__(self) -> None:
        check_repo_id(self.repository)


@dataclass(frozen=True, slots=True)
class Delegated:
    """The answer. Without an outcome nothing was submitted, and another voter may be asked."""

    outcome: Outcome | None
    refusal: str = ""


@dataclass(frozen=True, slots=True)
class Staged:
    """The answer to a stage: ``ok``, or why not."""

    repository: RepoId
    ok: bool
    reason: str = ""
    copied_bytes: int = 0
    """For a fork: of the packs that could not be linked."""


SUMMARY_PAGE = 256


@dataclass(frozen=True, slots=True)
class Summaries:
    """Asks which repositories changed in the receiver's journal after ``since``."""

    since: int


@dataclass(frozen=True, slots=True)
class Summary:
    """One repository's place in the answering node's history."""

    repository: RepoId
    position: Position


@dataclass(frozen=True, slots=True)
class SummaryPage:
    """The answer, oldest first; ask again from ``sequence`` until it stops growing."""

    journal: str
    sequence: int
    summaries: tuple[Summary, ...]


@dataclass(frozen=True, slots=True)
class Ping:
    """Heartbeat: asks whether the receiver is alive and whether its history has grown. For R4 it also says where the sender's
    journal stands, and what the sender has seen of the receiver's."""

    life: JournalEpoch | None = None
    seen: JournalEpoch | None = None
    member_record: MemberRecord | None = None
    granted: int = 1
    """The newest incarnation of the receiver that the sender knows. Answers from an older one no longer count."""
    levels: Levels = UNAWARE
    members: tuple[NodeId, ...] = ()
    """The sender's ``members`` setting. Earlier releases do not send it."""
    nodes_version: int = 0
    """Of the sender's list of nodes."""
    nodes: bytes = b""
    """That list, unless the receiver is known to have it."""
    unreached: tuple[NodeId, ...] | Unset = UNSET
    """R4: peers that did not answer the starting sender. The receiver asks what they have seen of it, and then answers."""
    about: NodeId | Unset = UNSET
    """The node for which the sender asks that."""
    since: int | Unset = UNSET
    """As in ``Summaries``: the answer may bring the first page."""


@dataclass(frozen=True, slots=True)
class Pong:
    """``sequence`` grows by one with every change this journal committed; ``journal`` is its uuid."""

    journal: str
    incarnation: int
    sequence: int
    transport_up: bool
    """Whether the answering node is connected to its broker, or needs none."""
    life: JournalEpoch | None = None
    """Where the answering node's journal stands."""
    seen: JournalEpoch | None = None
    """The newest epoch of the asking node that the answering one has seen."""
    member_record: MemberRecord | None = None
    """Whether the answering node's journal counts (``epochs.py``)."""
    root: str = ""
    """Root of the hash tree over all committed positions (R3); empty if not given."""
    granted: int = 1
    """As in ``Ping``."""
    at_ms: int = 0
    """Time by the answering node's clock, in milliseconds since 1970."""
    version: str = ""
    """Of the answering node's program. Empty: it is older than webhooks."""
    free_bytes: int | None = None
    """On the answering node's disk, at its last check. For people."""
    behind_s: float | Unset = UNSET
    """How old the answering node's copies may be. Only in a cluster with several regions; for people."""
    host_keys: tuple[str, ...] = ()
    """The fingerprints of its SSH host keys (S8)."""
    http_fallback: bool = False
    """Whether it accepts the protocol's messages over HTTP as well as through its broker."""
    levels: Levels = UNAWARE
    members: tuple[NodeId, ...] = ()
    """The sender's ``members`` setting. Earlier releases do not send it."""
    nodes_version: int = 0
    nodes: bytes = b""
    """As in ``Ping``."""
    unheard: tuple[NodeId, ...] = ()
    """The peers that do not answer the sender's heartbeats."""
    progress: Progress | None = None
    """Of its moves, once there is a list of nodes."""
    others: Seen | Unset = UNSET
    """R4: of those peers, and of ``Ping.about``. The sender cannot tell them itself if their disks were rolled back."""
    outposts: tuple[OutpostReport, ...] | Unset = UNSET
    changes: SummaryPage | Unset = UNSET
    """After ``Ping.since``, if there are any and they could be read at once."""
    voucher: bytes | Unset = UNSET
    """The asking node keeps this, and shows it if the answering one forgets that it is a member (I6)."""


@dataclass(frozen=True, slots=True)
class Enrol:
    """R4, step 1: "from now on I am in this incarnation". With incarnation 0 it only asks which one the receiver knows."""

    incarnation: int
    life: str
    """Random, new for each attempt, so that two processes with one node's identity cannot take the same number."""

    def __post_init__(self) -> None:
        if self.incarnation < 0 or len(self.life) > 64:
            raise ValueError("an incarnation is not negative, a life's name short")


@dataclass(frozen=True, slots=True)
class Enrolment:
    """The answer; durable before it is sent. ``newest`` is the highest incarnation of the asking node that is now known."""

    granted: bool
    newest: int
    life: JournalEpoch | None = None
    """Where the answering node's journal stood."""


@dataclass(frozen=True, slots=True)
class AcceptorRecords:
    """R4, step 2: asks what the receiver holds of repositories after ``after``. Answered only to an enrolled incarnation."""

    incarnation: int
    life: str
    after: str = ""
    repositories: tuple[RepoId, ...] | Unset = UNSET
    """P14: only these."""


@dataclass(frozen=True, slots=True)
class HeldRecord:
    """One repository's acceptor record on the answering node, even if it has only a promise (version 0)."""

    repository: RepoId
    voters: VoterSet
    promised: Ballot
    accepted: Accepted | None
    committed: Position
    set_aside: bool = False
    """This replica provides no history, because its history may be what is wrong. What it has promised and accepted counts."""


@dataclass(frozen=True, slots=True)
class AcceptorPage:
    """The answer, sorted by repository key. ``granted`` is false if the asking incarnation is not enrolled."""

    granted: bool
    records: tuple[HeldRecord, ...]
    more: bool
    """Whether there are repositories after the last one of this page."""
    incarnation: int
    incarnations: Incarnations = ()
    """Of other nodes, as stored by the answering one."""
    life: JournalEpoch | None = None
    """Where its journal stood."""
    seen: Seen = ()
    """The newest epoch that it has seen of each other node. A node that answers from an older epoch is no source, and the
    asking node must know that from now on."""
    unrestored: tuple[RepoId, ...] | Unset = UNSET
    """P6: the answering node has not restored these yet, and is no source for them."""
    by_repository: bool | Unset = UNSET
    """The cluster lists its repositories, so they are restored one by one."""


@dataclass(frozen=True, slots=True)
class Query:
    """R5: asks what the receiver has committed and accepted. Sent after the read's request arrived."""

    repository: RepoId
    committed: Position | Unset = UNSET
    """As in ``Claim``."""

    def __post_init__(self) -> None:
        check_repo_id(self.repository)


@dataclass(frozen=True, slots=True)
class Status:
    """The answer to a query."""

    repository: RepoId
    voters: Digest
    incarnation: int
    committed: Position
    accepted_ballot: Ballot
    accepted_base: Position
    accepted_change: bool
    """False for "no change", and if nothing was accepted."""
    applied: int
    set_aside: str = ""
    """Why this replica neither votes nor serves reads. Its answer is then for people only, and does not count (R3)."""
    in_force: VoterSet | Unset = UNSET
    """P1: after a handover, the set whose digest is ``voters``. It tells a node that is behind whom to ask."""


@dataclass(frozen=True, slots=True)
class History:
    """R2: asks for the committed changes after version ``since``."""

    repository: RepoId
    since: int
    limit: int = 64
    with_packs: bool = True
    to_catch_up: bool = False
    """The asking node would take a snapshot instead."""

    def __post_init__(self) -> None:
        check_repo_id(self.repository)
        if not 0 < self.limit <= 256 or self.since < 0:
            raise ValueError("a history page holds 1 to 256 changes")


@dataclass(frozen=True, slots=True)
class HistoryEntry:
    """A committed change. It has no certificate if this voter inferred the commit from a base (V2)."""

    change: Change
    certificate: Certificate | None
    committed_at_ms: int
    """When this node learned of the decision, by its clock."""


@dataclass(frozen=True, slots=True)
class HistoryPage:
    """The answer to a history question, oldest first."""

    repository: RepoId
    entries: tuple[HistoryEntry, ...]
    committed: Position
    deleted_at_version: int
    """Version of the last deletion: packs of changes up to it are gone and not needed."""
    packs: tuple[InlinePack, ...] = ()
    """Small packs of these changes, up to ``INLINE_TOTAL_BYTES_MAX``; the others are downloaded one by one."""
    snapshot_is_shorter: bool = False
    """Then the page has only the first change, which shows that both nodes have the same history."""


@dataclass(frozen=True, slots=True)
class SnapshotWanted:
    """K9: asks for the receiver's present value, if it is beyond version ``since``. Later pages name its ``version``."""

    repository: RepoId
    since: int
    version: int = 0
    page: int = 0

    def __post_init__(self) -> None:
        check_repo_id(self.repository)
        if min(self.since, self.version, self.page) < 0:
            raise ValueError("versions and pages are not negative")


@dataclass(frozen=True, slots=True)
class Outline:
    """A register without its tables, and the change that has led to it."""

    entry: HistoryEntry
    voters: VoterSet
    exists: bool
    name: str
    head: RefName
    deleted_at_version: int
    marked: int = 0
    dropped: int = 0
    labeled: int | Unset = UNSET


@dataclass(frozen=True, slots=True)
class SnapshotPage:
    """The answer. Version 0: there is none, or not this one any more. Only the first page has the outline."""

    version: int
    outline: Outline | None = None
    refs: tuple[tuple[RefName, Oid, Oid | None], ...] = ()
    """Name, object, and what that peels to."""
    listed: tuple[Listed, ...] = ()
    more: bool = False
    packs: tuple[InlinePack, ...] = ()
    """Small ones of ``listed`` that came after ``since``."""
    files: tuple[ListedFile, ...] = ()
    locks: tuple[Lock, ...] = ()


@dataclass(frozen=True, slots=True)
class TreeHashes:
    """R3: asks what is below these subtrees of the receiver's hash tree."""

    prefixes: tuple[str, ...]

    def __post_init__(self) -> None:
        if not 0 < len(self.prefixes) <= PREFIXES_MAX:
            raise ValueError(f"1 to {PREFIXES_MAX} subtrees are asked for at once")
        for prefix in self.prefixes:
            check_prefix(prefix)


@dataclass(frozen=True, slots=True)
class TreePage:
    """The answer: one item for each branch."""

    subtrees: tuple[Subtree, ...]


@dataclass(frozen=True, slots=True)
class Transaction:
    """Asks what the receiver knows of this transaction."""

    txn: TxnId

    def __post_init__(self) -> None:
        check_txn_id(self.txn)


@dataclass(frozen=True, slots=True)
class TransactionReport:
    """``record`` is the JSON of ``ports.TransactionRecord``, or empty if this node knows nothing."""

    txn: TxnId
    record: str = ""


@dataclass(frozen=True, slots=True)
class Download:
    """O1: asks for this pack, or its index, from ``offset`` on. The answer is a stream of bytes, not a message."""

    repository: RepoId
    pack: PackRef
    index: bool
    offset: int = 0

    def __post_init__(self) -> None:
        check_repo_id(self.repository)
        if self.offset < 0:
            raise ValueError("an offset is not negative")

    @property
    def name(self) -> str:
        return self.pack.name

    @property
    def size_bytes(self) -> int:
        return self.pack.index_size_bytes if self.index else self.pack.size_bytes


@dataclass(frozen=True, slots=True)
class DownloadFile:
    """The same for a large file. With ``upload``, the bytes come as that upload brings them."""

    file: LargeFile
    offset: int = 0
    upload: str = ""

    def __post_init__(self) -> None:
        if not 0 <= self.offset <= self.file.size_bytes:
            raise ValueError("an offset is within the file")

    @property
    def name(self) -> str:
        return self.file.sha256

    @property
    def size_bytes(self) -> int:
        return self.file.size_bytes


@dataclass(frozen=True, slots=True)
class Uploads:
    """Asks which files in the bucket the receiver's journal names, of those whose names begin with these two digits."""

    prefix: str


@dataclass(frozen=True, slots=True)
class UploadPage:
    """The answer: ``LargeFile.upload`` of each."""

    named: tuple[str, ...]
    nodes_version: int | Unset = UNSET
    generation: str | Unset = UNSET
    """Changes when the node restarts, or ceases to name a file with this prefix."""


@dataclass(frozen=True, slots=True)
class HookMarks:
    """Asks how far webhooks have got: for the marks that have risen since the last page, which named ``run`` and ``since``."""

    run: str = ""
    since: int = 0
    with_waiting: bool | Unset = UNSET


@dataclass(frozen=True, slots=True)
class HookMark:
    """How far one webhook has got with one repository. Both versions only rise."""

    hook: str
    repository: RepoId
    taken: int
    """Where the last event ended that the receiver took; 0 before the first."""
    seen: int
    """Up to this version nothing is left to tell."""

    def __post_init__(self) -> None:
        check_repo_id(self.repository)


@dataclass(frozen=True, slots=True)
class HookPause:
    """A receiver has asked for no events, by ``Retry-After`` or 410. Of two for one hook, the later one counts."""

    hook: str
    at_ms: int = 0
    until_ms: int | None = 0
    """``None``: until a test of the hook succeeds."""
    reason: str = ""


@dataclass(frozen=True, slots=True)
class HookMarkPage:
    """The answer. ``run`` names the answering process, and ``reached`` is ``since`` of the next question."""

    run: str
    reached: int
    marks: tuple[HookMark, ...]
    more: bool
    hooks: str
    """A digest of the hooks whose marks the answering node has loaded."""
    troubles: tuple[tuple[str, str], ...] = ()
    """For people: (hook, why its events fail on the answering node)."""
    pauses: tuple[HookPause, ...] = ()
    waiting: tuple[tuple[str, RepoId, float], ...] | Unset = UNSET
    """For people: (hook, repository, seconds) of the oldest events that wait on the answering node."""


AnyDownload = Download | DownloadFile
TransportRequest = Claim | Prepare | Abort | Commit
TransportReply = Promise | Refused | Vote
DirectRequest = (
    Stage
    | StageFile
    | MakeCopy
    | CheckCopy
    | Delegate
    | Ping
    | Query
    | Locate
    | Latest
    | History
    | SnapshotWanted
    | Summaries
    | TreeHashes
    | Transaction
    | Download
    | DownloadFile
    | Enrol
    | AcceptorRecords
    | HookMarks
    | Uploads
)
DirectReply = (
    Staged
    | CopyState
    | Delegated
    | Pong
    | Status
    | Locations
    | LatestPage
    | HistoryPage
    | SnapshotPage
    | SummaryPage
    | TreePage
    | TransactionReport
    | Enrolment
    | AcceptorPage
    | HookMarkPage
    | UploadPage
)
Message = TransportRequest | TransportReply | DirectRequest | DirectReply


def refused(request: Claim | Prepare | Abort, reason: str, promised: Ballot | None = None) -> Refused:
    """The refusal of a request, for a reason that is no higher promise unless ``promised`` says so."""
    return Refused(request.repository, request.ballot, promised or request.ballot, reason)
