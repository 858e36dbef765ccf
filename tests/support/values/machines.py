"""Values for tests of the voter and the coordinator: three voters, a repository at version 1,
changes, and an effect filter."""

from collections.abc import Sequence
from dataclasses import replace

from node.protocol.consensus.acceptor import AcceptorRecord, CommitOp
from node.protocol.effects import Effect
from node.protocol.events import Submitted
from node.protocol.model.change import Change, ChangeKind, Request
from node.protocol.model.ids import Ballot, NodeId, Position, TxnId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.timing import Timing
from tests.simulation.scenarios.values import REPOSITORY, creation, pack, update

A = NodeId("node-1")
B = NodeId("node-2")
C = NodeId("node-3")
VOTERS = VoterSet.of((A, B, C))
TIMING = Timing()
CREATION = creation(VOTERS)
ACCESS_REPOSITORY = Register(REPOSITORY, VOTERS).applied(CREATION)
BASE = ACCESS_REPOSITORY.position
RECORD, _ = CommitOp(REPOSITORY, CREATION).on(AcceptorRecord())


def ballot(round_: int, node: NodeId = A, attempt: int = 1) -> Ballot:
    return Ballot(round_, node, attempt)


def change(
    txn: str, base: Position = BASE, branch: str | None = None, *, packed: bool = False
) -> Change:
    """A push of one new branch, named after the transaction."""
    packs = (pack(txn),) if packed else ()
    request = Request(TxnId(txn), "alice", A, 0, (update(branch or txn, "-", txn),), packs=packs)
    made = Change(REPOSITORY, base, ChangeKind.UPDATE, (request,))
    return replace(made, value=ACCESS_REPOSITORY.value_after(made)) if base == BASE else made


def submitted(
    txn: str,
    deadline_at: float = 2.0,
    branch: str | None = None,
    old: str = "-",
    *,
    atomic: bool = False,
) -> Submitted:
    request = Request(TxnId(txn), "alice", A, 0, (update(branch or txn, old, txn),))
    return Submitted(ChangeKind.UPDATE, request, deadline_at, atomic=atomic)


def only[E](kind: type[E], effects: Sequence[Effect]) -> list[E]:
    return [effect for effect in effects if isinstance(effect, kind)]
