"""Messages, keys and codecs shared by the broker tests."""

from collections.abc import Mapping
from types import SimpleNamespace
from typing import Any

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from broker.codec import Codec
from node.cluster.peers.epochs import SeenEpochs
from node.common.crypto.keys import Keyring, public_text
from node.common.ports.transport import TaggedMessage
from node.protocol.consensus.acceptor import Accepted
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.messages import (
    Abort,
    AcceptorPage,
    AcceptorRecords,
    CheckCopy,
    Claim,
    Commit,
    CopyState,
    Delegate,
    Delegated,
    Download,
    DownloadFile,
    Enrol,
    Enrolment,
    HeldRecord,
    History,
    HistoryEntry,
    HistoryPage,
    HookCursor,
    HookCursorPage,
    HookCursors,
    InlineFile,
    InlinePack,
    Keepalives,
    KeepalivesSeen,
    LinkProbe,
    LinkReport,
    MakeCopy,
    Message,
    Ping,
    Pong,
    Prepare,
    Promise,
    PushQuery,
    PushReport,
    Query,
    Refused,
    SnapshotPage,
    SnapshotWanted,
    Stage,
    Staged,
    StageFile,
    Status,
    StoreFiles,
    Summaries,
    Summary,
    SummaryPage,
    Transaction,
    TransactionReport,
    TreeHashes,
    TreePage,
    UploadPage,
    Uploads,
    Vote,
    VoteKind,
)
from node.protocol.model.certificate import Certificate, SignedVote
from node.protocol.model.change import Change, ChangeKind, PackRef, RefUpdate, Request
from node.protocol.model.ids import (
    ORIGIN,
    ZERO_OID,
    Ballot,
    Digest,
    NodeId,
    Oid,
    RefName,
    RepoId,
    TxnId,
)
from node.protocol.model.lfs import LargeFile, Lock
from node.protocol.model.quorum import VoterSet
from node.protocol.queries import (
    ChargeQuery,
    CopyPulls,
    FeedQuery,
    FeedReport,
    FileQuery,
    FileReport,
    Latest,
    LatestAmong,
    LatestPage,
    Locate,
    Location,
    Locations,
    LockPage,
    LockQuery,
    OpenPull,
    PullQuery,
    PullReport,
    SettledCharges,
    SettledIn,
    StandingVerdict,
    UseQuery,
    UseReport,
)
from node.protocol.recovery.epochs import JournalEpoch, MemberRecord, MemberState
from node.protocol.recovery.hash_tree import Leaf, Subtree
from node.protocol.reports import OutpostReport
from node.protocol.search_queries import (
    Behind,
    CandidateQuery,
    Candidates,
    FileKey,
    IndexedCopies,
    IndexedCopy,
    IndexedQuery,
    MatchedFile,
    Matches,
    MatchQuery,
    SkippedCounts,
)

REPO = RepoId("alice/project")


def keyrings(*names: str) -> dict[NodeId, Keyring]:
    """Returns a keyring for each node, with its own private key and all public keys."""
    keys = {NodeId(name): Ed25519PrivateKey.generate() for name in names}
    public = {node: [public_text(key)] for node, key in keys.items()}
    return {node: Keyring(node, key, public) for node, key in keys.items()}


def codec(
    node: NodeId,
    rings: Mapping[NodeId, Keyring],
    cluster: str = "test",
    epoch: JournalEpoch | None = None,
    **options: Any,
) -> Codec:
    """Returns a codec for ``node``, in its initial state with no peers seen.
    ``epoch`` sets the node's journal epoch."""
    epochs: Any = SimpleNamespace(
        epoch=epoch or JournalEpoch(1, f"journal of {node}", 1, f"{node}", 1),
        incarnations=(),
        seen={},
        member_record=MemberRecord(MemberState.NEW),
    )
    return Codec(cluster, node, rings[node], SeenEpochs(epochs), **options)


def tag_all(*messages: Message) -> list[TaggedMessage]:
    """Tags the messages with the IDs "1", "2" and so on."""
    return [TaggedMessage(str(number), message) for number, message in enumerate(messages, 1)]


def prepare(sender: str = "node-1", txn: str = "tx-1", pack_bytes: int = 0) -> Prepare:
    node = NodeId(sender)
    update = RefUpdate(RefName("refs/heads/main"), ZERO_OID, Oid("1" * 40))
    change = Change(
        REPO,
        ORIGIN,
        ChangeKind.UPDATE,
        (Request(TxnId(txn), "Ünïcode \n user", node, 1, (update,)),),
    )
    packs = (
        (InlinePack(Digest("a" * 64), b"\x00\xff" * (pack_bytes // 2), b"index"),)
        if pack_bytes
        else ()
    )
    return Prepare(REPO, VOTERS.digest, Ballot(3, node, 1), change, 2, 2.0, packs, (node,))


def claim(sender: str = "node-1", round_: int = 1) -> Claim:
    return Claim(REPO, VOTERS.digest, Ballot(round_, NodeId(sender), 0), 2.0)


def refused(round_: int = 9) -> Refused:
    return Refused(REPO, Ballot(1, NODE, 0), Ballot(round_, NodeId("node-2"), 0), "taken")


NODE = NodeId("node-1")
VOTERS = VoterSet.of([NODE, NodeId("node-2"), NodeId("node-3")])
BALLOT = Ballot(3, NODE, 1)
PACK = PackRef("pack-" + "2" * 40, Digest("b" * 64), 1000, Digest("c" * 64), 2000)
PREPARE = prepare(pack_bytes=100)
CHANGE = PREPARE.change
SIGNED = SignedVote(NODE, 1, b"\x01" * 64)
CERTIFICATE = Certificate(REPO, VOTERS.digest, 2, CHANGE.position, BALLOT, (SIGNED,), SIGNED)
CREATION = Change(
    REPO,
    ORIGIN,
    ChangeKind.CREATE,
    (Request(TxnId("tx-0"), "anonymous", NODE, 1),),
    name="Alice/Project",
    voters=VOTERS,
)

EPOCH = JournalEpoch(1, "journal", 3, "boot id", 40)
VETO = StandingVerdict("carol", False, Oid("1" * 40))
OPEN_PULL = OpenPull(
    3, "Add it", "ada", "topic", "main", Oid("2" * 40), False, 5, 6, 1, ("bob",), (VETO,)
)

EVERY_KIND: tuple[Message, ...] = (
    claim(),
    PREPARE,
    Abort(REPO, VOTERS.digest, BALLOT, ORIGIN, 2, 2.0),
    Commit(REPO, VOTERS.digest, CHANGE.position, CERTIFICATE),
    Keepalives(((REPO, CERTIFICATE.ballot),)),
    KeepalivesSeen(),
    LinkProbe(bytes(3), 3, call_back=True),
    LinkReport(bytes(3), called_back=True),
    Promise(
        REPO,
        VOTERS.digest,
        BALLOT,
        1,
        Accepted(BALLOT, ORIGIN, CREATION),
        ORIGIN,
        True,
        PREPARE.packs,
    ),
    refused(),
    Vote(
        REPO,
        VOTERS.digest,
        BALLOT,
        2,
        VoteKind.YES,
        CHANGE.position,
        ORIGIN,
        1,
        signature=b"\x02" * 64,
    ),
    Stage(REPO, (PACK,), (NODE,)),
    Ping(EPOCH, EPOCH),
    Ping(EPOCH, EPOCH, since=0),
    Query(REPO),
    Locate((REPO,), fresh=True),
    Locations(
        (
            Location(
                REPO, VOTERS, CHANGE.position, True, "Alice/Project", RefName("refs/heads/main"), 0
            ),
        )
    ),
    Latest(None, 64),
    LatestAmong((REPO,)),
    LatestPage(((7, REPO, "Alice/Project", 5),)),
    History(REPO, 0),
    MakeCopy(REPO, CHANGE.position, (NODE,), 48_000, False),
    CheckCopy(REPO, CHANGE.position),
    CopyState(VOTERS, CHANGE.position, ""),
    Delegate(REPO, ORIGIN, CHANGE.kind, CHANGE.requests[0], PREPARE.packs, in_round=7),
    Delegated(
        Outcome(
            OutcomeKind.COMMITTED, TxnId("tx-1"), 2, 3, (), CHANGE.position, CHANGE, CERTIFICATE
        ),
        version=1,
    ),
    Summaries(0),
    TreeHashes(("", "0a")),
    Transaction(TxnId("tx-1")),
    Download(REPO, PACK, True, 10),
    StageFile(REPO, LargeFile(PACK.sha256, 48_000_000), TxnId("20261127-7c1e")),
    StoreFiles(REPO, (InlineFile(LargeFile(PACK.sha256, 4), b"logo"),), TxnId("20261127-7c1e")),
    DownloadFile(LargeFile(PACK.sha256, 48_000_000), 0, "20261127-7c1e"),
    Uploads("9d"),
    UploadPage(("20261127-7c1e",)),
    Enrol(2, "a-life"),
    AcceptorRecords(2, "a-life", "alice/a"),
    HookCursors(("hook:ci@5",)),
    SnapshotWanted(REPO, 3, 900, 1),
    SnapshotPage(900, refs=((RefName("refs/heads/main"), Oid("a" * 40), None),), more=True),
    HookCursorPage(
        (HookCursor("hook:ci@5", REPO, 3, 4),),
        (("hook:ci@5", "the receiver answered 502"),),
    ),
    Staged(REPO, False, "no room"),
    Pong("journal", 1, 2, True, EPOCH, None, MemberRecord(MemberState.MEMBER, ("journal",))),
    Pong("journal", 1, 2, True, EPOCH, changes=SummaryPage("journal", 2, ())),
    Pong(
        "journal",
        1,
        2,
        True,
        EPOCH,
        outposts=(OutpostReport(REPO, 2, 5, 1, "home is not reachable"),),
    ),
    Status(REPO, VOTERS.digest, 1, ORIGIN, BALLOT, ORIGIN, True, 0),
    HistoryPage(
        REPO,
        (HistoryEntry(CREATION, CERTIFICATE, 5), HistoryEntry(CHANGE, None, 6)),
        CHANGE.position,
        0,
    ),
    SummaryPage("journal", 7, (Summary(REPO, CHANGE.position),)),
    TreePage((Subtree("", hashes=("1:ab",) * 16), Subtree("0a", (Leaf(REPO, CHANGE.position),)))),
    TransactionReport(TxnId("tx-1"), '{"a": 1}'),
    PushQuery(REPO, "push 7c1e", "9d4a"),
    PushReport(True, 7),
    FeedQuery("9f3a", 12, 7),
    FeedReport(("9f3a", 12, 12), False, ((REPO, 2**62),), (REPO,), 2**61, (REPO,)),
    LockQuery(("ada",), (REPO, "a.psd")),
    LockPage(((REPO, Lock("tx-1", "b.psd", "ada", 5)),)),
    PullQuery("ada", "ada", "bob", 7, (REPO,)),
    PullReport((CopyPulls(REPO, 7, VOTERS, (OPEN_PULL,)),), (REPO,), True),
    CandidateQuery("ada", "needle", REPO, (REPO,), True),
    Candidates(
        (IndexedCopy(REPO, REPO, 7, VOTERS, "a" * 40),),
        REPO,
        (SkippedCounts(REPO, 7, 2, 1, 0),),
        (Behind(REPO, 8, False),),
    ),
    IndexedQuery("ada", (REPO,)),
    IndexedCopies((IndexedCopy(REPO, REPO, 7, VOTERS, "a" * 40),)),
    MatchQuery("ada", "needle", ((REPO, REPO),), FileKey(REPO, b"a.py", ""), 30, 10, 2, True),
    Matches((MatchedFile(FileKey(REPO, b"b.py", "b" * 40), ((REPO, "a" * 40),), b"\x80"),)),
    FileQuery((LargeFile(PACK.sha256, 48_000_000),)),
    FileReport((PACK.sha256,), ()),
    ChargeQuery("ada", 7),
    SettledCharges((SettledIn(REPO, (3,), ((PACK.sha256, 48_000, 1_800_000_000_000),)),)),
    UseQuery((PACK.sha256,)),
    UseReport(((PACK.sha256, 20_818),), 20_800),
    Enrolment(True, 2),
    Enrolment(True, 2, EPOCH),
    AcceptorPage(
        True,
        (HeldRecord(REPO, VOTERS, BALLOT, Accepted(BALLOT, ORIGIN, CREATION), ORIGIN),),
        False,
        1,
        ((NODE, 2),),
    ),
    AcceptorPage(
        True,
        (HeldRecord(REPO, VOTERS, BALLOT, None, ORIGIN, True),),
        False,
        1,
        (),
        EPOCH,
        ((NODE, EPOCH),),
    ),
)
