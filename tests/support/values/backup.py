"""A signed snapshot of a repository, for backup tests."""

from dataclasses import replace

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from node.common.crypto.keys import public_text
from node.protocol.messages import HistoryEntry
from node.protocol.model.certificate import Certificate, SignedVote, StatementKind
from node.protocol.model.change import Change, ChangeKind, Request
from node.protocol.model.ids import ORIGIN, Ballot, NodeId, RepoId, TxnId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.recovery.snapshot import Snapshot
from node.service.repositories.snapshot_reports import Signers

NODE = NodeId("node-1")
NAME = RepoId("acme/web")
KEY = Ed25519PrivateKey.generate()
SIGNERS = Signers("test", {NODE: (public_text(KEY),)})


def snapshot(key: Ed25519PrivateKey = KEY, at_ms: int = 0) -> Snapshot:
    before = Register(NAME, VoterSet.of([NODE]))
    change = Change(
        NAME,
        ORIGIN,
        ChangeKind.CREATE,
        (Request(TxnId("tx-1"), "ada", NODE, at_ms),),
        NAME,
        before.voters,
    )
    change = replace(change, value=before.value_after(change))
    blank = Certificate(
        NAME,
        before.voters.digest,
        1,
        change.position,
        Ballot(1, NODE, 1),
        (),
        SignedVote(NODE, 1, b""),
    )
    vote, decision = (
        SignedVote(NODE, 1, key.sign(blank.statement(kind, 1).encode()))
        for kind in (StatementKind.YES_CHANGE, StatementKind.DECISION)
    )
    return Snapshot(
        before.applied(change),
        HistoryEntry(change, replace(blank, votes=(vote,), decision=decision), 0),
    )
