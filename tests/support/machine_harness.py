"""A harness for one state machine.
It applies the machine's writes to an in-memory record, and returns all other effects."""

from dataclasses import replace

from node.protocol.consensus.acceptor import AcceptorRecord, CommitOp, Op, WriteVerdict
from node.protocol.consensus.coordinator import Coordinator
from node.protocol.consensus.coordinator_states import State
from node.protocol.consensus.voter import Voter
from node.protocol.effects import Decide, Effect, Reply, Send, Wake, Write
from node.protocol.events import Committed, Decided, Event, Received, Requested, Tick, Written
from node.protocol.messages import (
    Abort,
    Claim,
    Commit,
    Prepare,
    Promise,
    Refused,
    TransportReply,
    TransportRequest,
    Vote,
    VoteKind,
)
from node.protocol.model.certificate import Certificate
from node.protocol.model.change import Change
from node.protocol.model.ids import NodeId, Position, RefName
from node.protocol.recovery.incarnations import Incarnations
from tests.simulation.scenarios.values import REPOSITORY, founding_certificate
from tests.support.values.machines import (
    ACCESS_REPOSITORY,
    BASE,
    RECORD,
    TIMING,
    VOTERS,
    A,
    B,
    ballot,
    change,
)


class Harness:
    """Wraps ``machine`` and its journal.
    If ``slow`` is set, writes are queued until ``write`` is called."""

    def __init__(self, machine: Voter | Coordinator, record: AcceptorRecord = RECORD) -> None:
        self.machine = machine
        self.record = record
        self.register = machine.register
        self.now = 0.0
        self.slow = False
        self.waiting: list[Op] = []
        self.requests = 0

    def feed(self, event: Event, now: float | None = None) -> list[Effect]:
        """Passes an event to the machine, and returns all resulting effects except writes."""
        self.now = self.now if now is None else now
        out: list[Effect] = []
        for effect in self.machine.handle(event, self.now):
            if isinstance(effect, Write):
                self.waiting.append(effect.op)
            else:
                out.append(effect)
        for decided in [effect for effect in out if isinstance(effect, Decide | Decided)]:
            out += self.learn(decided.change)
        return out if self.slow else out + self.write()

    def write(self) -> list[Effect]:
        out: list[Effect] = []
        while self.waiting:
            op = self.waiting.pop(0)
            self.record, verdict = op.on(self.record)
            if verdict is WriteVerdict.DONE and isinstance(op, CommitOp):
                out += self._grow(op.change)
            out += self.feed(Written(op, verdict, self.record))
        return out

    def learn(self, change: Change) -> list[Effect]:
        """Commits ``change``, as if the node had learned it from a decision or during catch-up."""
        self.record, _ = CommitOp(REPOSITORY, change).on(self.record)
        return self._grow(change)

    def _grow(self, change: Change) -> list[Effect]:
        self.register = self.register.applied(change)
        certificate: Certificate = founding_certificate(change, VOTERS)
        return self.feed(Committed(change, self.register, certificate))

    def foreign(self, op: Op) -> list[Effect]:
        """Simulates a journal write by this node's voter, and notifies the coordinator of the
        write."""
        self.record, verdict = op.on(self.record)
        return self.feed(Written(op, verdict, self.record))

    def request(
        self, message: TransportRequest, sender: NodeId = A, now: float | None = None
    ) -> list[Effect]:
        self.requests += 1
        return self.feed(Requested(self.requests, sender, message), now)

    def receive(
        self,
        message: TransportReply,
        sender: NodeId = B,
        now: float | None = None,
        *,
        known: Incarnations = (),
    ) -> list[Effect]:
        """Delivers a reply to the machine.
        ``known`` lists the node incarnations that the sender reports."""
        return self.feed(Received(sender, message, known), now)

    def tick(self, now: float) -> list[Effect]:
        return self.feed(Tick(), now)


def voter_harness(record: AcceptorRecord = RECORD, me: NodeId = B) -> Harness:
    return Harness(Voter(me, 1, record, ACCESS_REPOSITORY, TIMING, now=0.0), record)


def coordinator_harness(record: AcceptorRecord = RECORD, quorum: str = "majority") -> Harness:
    return Harness(
        Coordinator(A, record, ACCESS_REPOSITORY, TIMING, quorum_rule=quorum, spread=0.5), record
    )


def made(txn: str) -> Change:
    """Returns the change that the coordinator proposes for ``submitted(txn)``.
    The first branch also becomes HEAD."""
    plain = change(txn)
    first = replace(
        plain, requests=(replace(plain.requests[0], head=RefName(f"refs/heads/{txn}")),)
    )
    return replace(first, value=ACCESS_REPOSITORY.value_after(first))


def state(harness: Harness) -> State:
    assert isinstance(harness.machine, Coordinator)
    return harness.machine.state


def claim(round_: int, node: NodeId = A) -> Claim:
    return Claim(REPOSITORY, VOTERS.digest, ballot(round_, node, 0), 2.0)


def prepare(
    change: Change,
    round_: int = 1,
    attempt: int = 1,
    node: NodeId = A,
    quorum: int = 2,
    deadline_s: float = 2.0,
) -> Prepare:
    return Prepare(
        REPOSITORY,
        VOTERS.digest,
        ballot(round_, node, attempt),
        change,
        quorum,
        deadline_s,
        holders=(node,),
    )


def abort(round_: int = 1, attempt: int = 2, base: Position = BASE, node: NodeId = A) -> Abort:
    return Abort(REPOSITORY, VOTERS.digest, ballot(round_, node, attempt), base, 2, 2.0)


def commit(change: Change) -> Commit:
    return Commit(REPOSITORY, VOTERS.digest, change.position, founding_certificate(change, VOTERS))


def promise(record: AcceptorRecord = RECORD, round_: int = 1) -> Promise:
    return Promise(
        REPOSITORY,
        VOTERS.digest,
        ballot(round_, A, 0),
        1,
        record.accepted,
        record.committed,
        staged=True,
    )


def vote(
    change: Change | None,
    round_: int = 1,
    attempt: int = 1,
    kind: VoteKind = VoteKind.YES,
    reason: str = "",
) -> Vote:
    position = change.position if change else BASE
    at = ballot(round_, A, attempt)
    return Vote(
        REPOSITORY, VOTERS.digest, at, 2, kind, position, BASE, 1, change is None, reason, b"signed"
    )


def refused(
    round_: int,
    attempt: int,
    promised_round: int,
    promised_node: NodeId,
    promised_attempt: int = 0,
    reason: str = "",
) -> Refused:
    promised = ballot(promised_round, promised_node, promised_attempt)
    return Refused(REPOSITORY, ballot(round_, A, attempt), promised, reason)


def replies(effects: list[Effect]) -> list[TransportReply]:
    return [effect.message for effect in effects if isinstance(effect, Reply)]


def sent(effects: list[Effect]) -> list[tuple[str, NodeId]]:
    return [
        (type(effect.message).__name__.lower(), effect.to)
        for effect in effects
        if isinstance(effect, Send)
    ]


def wake_times(effects: list[Effect]) -> list[float]:
    return [effect.at for effect in effects if isinstance(effect, Wake)]
