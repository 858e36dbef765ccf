"""Small values for test clusters: a repository, its creation, pushes, packs, and signatures that
need no key."""

from dataclasses import replace
from hashlib import sha1, sha256

from node.protocol.effects import DelegateToOwner
from node.protocol.events import Submitted
from node.protocol.messages import Delegate
from node.protocol.model.certificate import Certificate, SignedVote, Statement, StatementKind
from node.protocol.model.change import Change, ChangeKind, PackRef, RefUpdate, Request
from node.protocol.model.ids import (
    ZERO_OID,
    Ballot,
    Digest,
    NodeId,
    Oid,
    Position,
    RefName,
    RepoId,
    TxnId,
)
from node.protocol.model.lfs import LargeFile, LfsUpdate, Lock
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.unset import UNSET

REPOSITORY = RepoId("alice/project")


def sign(node: NodeId, message: bytes) -> bytes:
    return node.encode() + b" signs " + message


def genuine(node: NodeId, message: bytes, signature: bytes) -> bool:
    return signature == sign(node, message)


def founding_certificate(change: Change, voters: VoterSet) -> Certificate:
    """Returns a certificate for the initial history.
    The first node is the coordinator, and all nodes have voted yes."""
    ballot = Ballot(1, voters.nodes[0], 1)
    quorum = voters.majority

    def signed(kind: StatementKind, node: NodeId) -> SignedVote:
        statement = Statement(kind, REPOSITORY, voters.digest, quorum, change.position, ballot, 1)
        return SignedVote(node, 1, sign(node, statement.encode()))

    votes = tuple(signed(StatementKind.YES_CHANGE, node) for node in voters.nodes)
    decision = signed(StatementKind.DECISION, voters.nodes[0])
    return Certificate(REPOSITORY, voters.digest, quorum, change.position, ballot, votes, decision)


def creation(voters: VoterSet) -> Change:
    """The first change of every prepared cluster."""
    request = Request(TxnId("t0"), "alice", voters.nodes[0], 0)
    origin = Register(REPOSITORY, voters).position
    return Change(REPOSITORY, origin, ChangeKind.CREATE, (request,), str(REPOSITORY), voters)


def oid(tagged: str) -> Oid:
    """Converts a short name to an object ID. ``a`` stands for a git commit, and ``-`` stands for no
    object."""
    return ZERO_OID if tagged == "-" else Oid(sha1(tagged.encode()).hexdigest())


def update(branch: str, old: str, new: str) -> RefUpdate:
    return RefUpdate(RefName(f"refs/heads/{branch}"), oid(old), oid(new))


def bulky_updates(txn: str, count: int) -> tuple[RefUpdate, ...]:
    """Creates branches with names so long that each adds about 1 kB to a message."""
    padding = "/".join(["x" * 200] * 4)
    return tuple(update(f"{txn}-{number}/{padding}", "-", txn) for number in range(count))


def pack(tagged: str, size_bytes: int = 1000) -> PackRef:
    digest = Digest(sha256(tagged.encode()).hexdigest())
    return PackRef(f"pack-{oid(tagged)}", digest, size_bytes, digest, 1000)


def file(word: str) -> LargeFile:
    return LargeFile(Digest(sha256(f"file {word}".encode()).hexdigest()), 1000)


FILES = ("logo", "film")
POINTERS = {pack(word).name: file(word).sha256 for word in FILES}
"""The objects that point to large files."""


def stem(txn: str) -> str:
    """Strips the attempt number. For example, ``t1.2`` is the second attempt of ``t1``."""
    return txn.partition(".")[0]


def is_copy(txn: str) -> bool:
    """Whether the request is one of those that share an idempotency key (D6)."""
    return txn.startswith("k")


def with_key(submitted: Submitted) -> Submitted:
    """Gives a copy the key of a push from git.
    Its node searched history at the creation, and has stalled since."""
    if not is_copy(submitted.request.txn):
        return submitted
    return replace(submitted, request=replace(submitted.request, key="push k"), searched_to=1)


def saw_no_lock(txn: str) -> bool:
    """Whether the request's node checked it before there was a lock, and has stalled since
    (L11)."""
    return txn.startswith("u")


def locking(txn: TxnId) -> LfsUpdate:
    return LfsUpdate(locks=Lock(txn, "a", "al", 0))


def delegate(effect: DelegateToOwner, committed: Position) -> Delegate:
    """Returns the message of a delegation."""
    asked = effect.submitted
    return Delegate(
        REPOSITORY,
        committed,
        asked.kind,
        asked.request,
        tries=asked.tries,
        after=asked.after,
        list_version=asked.list_version,
        in_round=effect.in_round,
        searched_to=asked.searched_to or UNSET,
        judged_locks=asked.judged_locks or UNSET,
    )


def from_peer(message: Delegate, deadline_at: float, patient_until: float = 0.0) -> Submitted:
    """Converts a delegation message into the request that the receiving node submits."""
    return Submitted(
        message.kind,
        message.request,
        deadline_at,
        patient_until=patient_until,
        after=message.after,
        list_version=message.list_version,
        tries=message.tries,
        in_round=None if message.in_round is UNSET else message.in_round,
        searched_to=message.searched_to or None,
        judged_locks=message.judged_locks or None,
    )


def try_of(message: Delegate) -> TxnId:
    return (
        TxnId(f"{message.request.txn}.{message.tries}")
        if message.tries > 1
        else message.request.txn
    )
