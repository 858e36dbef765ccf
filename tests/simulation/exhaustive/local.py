"""The state of one node (its "part" of a cluster state). It includes the disk, the two state
machines, and any running work.

``Step`` feeds one event at a time to the machine of ``protocol/replica.py``, and collects the
node's output: messages, answers to clients, and facts for the invariants. It works on a copy and
leaves the original unchanged. Each half of the machine (voter or coordinator) is copied only when
it receives an event.

**The journal.** A write is *under way* from its request until the machines receive its result. Any
event may happen meanwhile. On a crash, the search tries each possible number of durable writes.
Nothing else depends on when a write becomes durable, so that moment is not a separate step. A
queued commit (J1) has no result: it becomes durable with the next write, and may or may not survive
a crash. Peers may learn of the commit before it is durable, although J3 forbids that.

**A crash inside a step** can happen between any two outputs, for example between two messages, or
before the answer to the client. Each such crash is a separate result. Two cases are omitted as
redundant: a crash before the first output equals a crash before the step, and a crash after the
last output equals a crash after the step.
"""

from collections.abc import Hashable, Iterable
from dataclasses import dataclass, replace
from typing import Any

from node.protocol.consensus.acceptor import (
    AcceptOp,
    AcceptorRecord,
    CommitOp,
    Op,
    PromiseOp,
    RejoinOp,
    SnapshotOp,
    WriteVerdict,
)
from node.protocol.consensus.coordinator import Coordinator
from node.protocol.consensus.outcome import Outcome
from node.protocol.consensus.voter import Voter
from node.protocol.effects import (
    Aborted,
    Alarm,
    Answer,
    Apply,
    Broke,
    CatchUp,
    CheckHistory,
    CheckReadiness,
    Decide,
    DelegateToOwner,
    Discard,
    Effect,
    KeepAside,
    Note,
    Reply,
    RoundsEnded,
    Send,
    Settle,
    StageObjects,
    Wake,
    Write,
    WriteLater,
)
from node.protocol.events import (
    Announced,
    Decided,
    EndRounds,
    Enrolled,
    Event,
    Listed,
    ObjectsStaged,
    Ready,
    Received,
    Requested,
    Returned,
    SettleNow,
    Submitted,
    Tick,
    Written,
)
from node.protocol.messages import (
    Abort,
    AcceptorPage,
    AcceptorRecords,
    Claim,
    Commit,
    Delegate,
    Enrol,
    Enrolment,
    HeldRecord,
    HistoryEntry,
    HistoryPage,
    Moved,
    Prepare,
    Promise,
    TransportReply,
    TransportRequest,
    Vote,
    VoteKind,
)
from node.protocol.model.certificate import Certificate, SignedVote, Statement, StatementKind
from node.protocol.model.change import Change, ChangeKind, PackRef, Request
from node.protocol.model.handover import Handover
from node.protocol.model.ids import NO_BALLOT, NodeId, Position, TxnId
from node.protocol.model.judged_locks import JudgedLocks
from node.protocol.model.lfs import NO_LOCKS, LfsUpdate
from node.protocol.model.register import Register
from node.protocol.recovery import rejoin_repository
from node.protocol.recovery.catch_up import HistoryRefused, deciders, steps
from node.protocol.recovery.incarnations import FIRST, Incarnations, merged
from node.protocol.recovery.rejoin import (
    Answered,
    Ask,
    Begin,
    Clear,
    Keep,
    Kept,
    Rejoin,
    RejoinEvent,
    Restore,
    Restored,
)
from node.protocol.recovery.snapshot import proved
from node.protocol.replica import Replica, machines
from node.protocol.timing import Timing
from tests.simulation.exhaustive import actions
from tests.simulation.exhaustive.copying import FAR, NOW, Keys, copied
from tests.simulation.exhaustive.timers import fire, fire_at
from tests.simulation.scenarios.invariants import Broken
from tests.simulation.scenarios.values import (
    REPOSITORY,
    delegate,
    file,
    from_peer,
    genuine,
    locking,
    pack,
    saw_no_lock,
    sign,
    try_of,
    update,
    with_key,
)

TIMING = Timing(hold_s=0.0, turn_s=0.0, grace_s=0.0)
"""Zero delays lose no cases: a slow network also delays a claim (C7), and waiting for votes only
postpones an answer."""

DEADLINE_S = TIMING.prepare_s
"""Every deadline in a message is normalized to this value, since any timer may fire at any time."""


@dataclass(frozen=True, slots=True)
class RunningWrite:
    op: Op
    certificate: Certificate | None
    queued: bool = False
    """Whether this is a queued commit, which is already in effect (J1)."""
    skipped: tuple[HistoryEntry, ...] = ()
    """The history before a snapshot."""


class Local:
    """One node's state.
    A node that is ``up`` has a voter and a coordinator; otherwise its volatile state is empty."""

    def __init__(
        self,
        me: NodeId,
        record: AcceptorRecord,
        register: Register,
        history: tuple[HistoryEntry, ...],
    ) -> None:
        self.me = me
        self.record = record
        self.durable_register = register
        self.history = history
        """All changes that this node has committed. They are durable up to ``durable_register``."""
        self.incarnation = FIRST
        self.enrolled: tuple[tuple[NodeId, int, str], ...] = ()
        """The newest incarnation requested by each other node, with the ID of that rejoin attempt.
        Stored durably (R4)."""
        self.rejoining = False
        """A durable flag, set if the node must rejoin (R4)."""
        self.tried = 0
        """The highest incarnation that this node has ever requested. It is stored durably."""
        self.inputs: tuple[TxnId, ...] = ()
        """The pushes that have not been submitted yet."""
        self.first_voters = register.voters
        self.members = register.voters.nodes
        self.departure: Moved | None = None
        """The durable record of a dropped copy (P7)."""
        self.unrestored = False
        """A durable flag, set if the repository must still be restored (P6)."""
        self.lost()

    def lost(self) -> None:
        """Clears the volatile state, as a crash does."""
        self.up = False
        self.voter: Voter | None = None
        self.coordinator: Coordinator | None = None
        self.rejoin: Rejoin | None = None
        self.rejoin_key: Hashable = ()
        self.restoring: tuple[Restore, ...] = ()
        self.pages: tuple[actions.Page, ...] = ()
        self.voter_key: Hashable = ()
        self.coordinator_key: Hashable = ()
        self.register = self.durable_register
        self.history = self.history[: self.register.position.version]
        self.writes: tuple[RunningWrite, ...] = ()
        self.staging: tuple[Change, ...] = ()
        self.from_peer: tuple[tuple[TxnId, NodeId, TxnId], ...] = ()
        """The unanswered requests that peers delegated to this node, as (transaction ID, sender,
        attempt ID)."""
        self.catch_to = 0
        self.known_committed: tuple[Position, ...] = ()

    @property
    def incarnations(self) -> Incarnations:
        return merged(tuple((node, number) for node, number, _ in self.enrolled))

    @property
    def awaited(self) -> tuple[RunningWrite, ...]:
        """The writes for which the state machines await a result."""
        return tuple([under for under in self.writes if not under.queued])

    @property
    def learning(self) -> bool:
        """Whether the node is writing fetched history or a snapshot."""
        return any(isinstance(under.op, CommitOp | SnapshotOp) for under in self.awaited)

    def wiped(self, by_repository: bool) -> None:
        """Erases the disk, except for the flag that makes the node rejoin."""
        self.incarnation = self.incarnation + 1 if by_repository else FIRST
        self.enrolled = ()
        self.tried = 0
        self.rejoining = True
        self.unrestored = by_repository
        self.departure = None
        self.emptied()

    def emptied(self) -> None:
        self.record = AcceptorRecord()
        self.durable_register = Register(REPOSITORY, self.first_voters)
        self.lost()

    def page(self) -> AcceptorPage:
        """Returns this node's acceptor record, as reported to a restoring peer (P14)."""
        held = HeldRecord(
            REPOSITORY,
            self.register.voters,
            self.record.promised,
            self.record.accepted,
            self.register.position,
        )
        if self.departure and self.departure.committed.version > held.committed.version:
            held = HeldRecord(
                REPOSITORY, self.departure.voters, NO_BALLOT, None, self.departure.committed
            )
        return AcceptorPage(True, (held,), False, self.incarnation, self.incarnations)

    def ignores(self, packet: actions.Packet) -> bool:
        """Whether the node ignores the message. A rejoining node handles only the replies to its
        rejoin requests, and other nodes ignore such replies. A duplicate of a request that is
        already waiting here is also ignored."""
        for_rejoining = isinstance(packet.message, Enrolment | AcceptorPage)
        if self.rejoining != for_rejoining:
            return True
        waiting = self.voter._sessions.values() if self.voter is not None else ()
        return any(one.sender == packet.sender and one.message == packet.message for one in waiting)

    def twin(self) -> Local:
        """Returns a shallow copy.
        The state machines are shared, so each must be copied before it receives an event."""
        twin = Local.__new__(Local)
        twin.__dict__.update(self.__dict__)
        return twin

    def key(self, keys: Keys) -> tuple[Hashable, ...]:
        """Returns the key that identifies this node's part.
        It also normalizes the machines in place."""
        if self.catch_to <= self.register.position.version:
            self.catch_to = 0
            self.known_committed = ()
        if self.voter is not None and not self.voter_key:
            renumbered(self.voter)
            self.voter_key = keys.settle(self.voter)
        if self.coordinator is not None and not self.coordinator_key:
            self.coordinator_key = keys.settle(self.coordinator)
        if self.rejoin is not None and not self.rejoin_key:
            self.rejoin_key = keys.settle(self.rejoin)
        return (
            self.me,
            self.up,
            keys.of_value(self.record),
            tuple(
                [
                    (entry.change.position.digest, keys.of_value(entry.certificate))
                    for entry in self.history
                ]
            ),
            self.inputs,
            self.register.position.version,
            tuple(
                [
                    (keys.of_value(under.op), keys.of_value(under.certificate), under.queued)
                    for under in self.writes
                ]
            ),
            tuple([keys.of_value(entry) for under in self.writes for entry in under.skipped]),
            tuple([change.position.digest for change in self.staging]),
            self.catch_to,
            self.known_committed,
            self.voter_key,
            self.coordinator_key,
            (
                self.rejoin_key,
                self.incarnation,
                self.enrolled,
                self.rejoining,
                self.tried,
                self.restoring,
            ),
            (self.departure, self.unrestored, self.pages, self.from_peer),
        )


@dataclass(frozen=True, slots=True)
class Moment:
    """A snapshot taken in the middle of a step: the node's state, and the amount of output produced
    so far."""

    local: Local
    out: int
    facts: int


@dataclass(slots=True)
class Step:
    """Applies one event to a copy of a node, and records the node's output in order."""

    local: Local
    prompt: bool
    """Whether the machines receive each write's result before anything else happens at this node
    (``Bound.prompt``)."""
    out: list[actions.Packet | actions.Fact]
    facts: list[actions.Fact]
    """Facts that appear in no message, such as a journal's commits and a coordinator's
    decisions."""
    moments: list[Moment]
    """The points at which a crash may happen."""
    costs: list[actions.Cost]
    senders: dict[int, NodeId]
    owns_voter: bool = False
    owns_coordinator: bool = False
    now_due: str = ""
    """The machine (voter or coordinator) whose timer fires."""

    @classmethod
    def on(cls, local: Local, *, prompt: bool = False) -> Step:
        return cls(local.twin(), prompt, [], [], [], [], {})

    @property
    def voter(self) -> Voter:
        """A copy of the voter that may be changed."""
        local = self.local
        if not self.owns_voter:
            local.voter = copied(local.voter, {})
            local.voter_key = ()
            self.owns_voter = True
        assert local.voter is not None
        return local.voter

    @property
    def coordinator(self) -> Coordinator:
        """A copy of the coordinator that may be changed."""
        local = self.local
        if not self.owns_coordinator:
            local.coordinator = copied(local.coordinator, {})
            local.coordinator_key = ()
            self.owns_coordinator = True
        assert local.coordinator is not None
        return local.coordinator

    def replica(self) -> Replica:
        return Replica(_Half(self, "voter"), _Half(self, "coordinator"), self.local.register)

    # ------------------------------------------------------------ events

    def execute(self, action: actions.Action) -> None:
        self._execute(action)
        while self.prompt and self.local.up and self.local.awaited:
            self._finish_write(refused=False)

    def _execute(self, action: actions.Action) -> None:
        local = self.local
        match action:
            case actions.Packet(sender, _, message, known):
                self._arrive(sender, message, known)
            case actions.Submit(txn):
                local.inputs = tuple(name for name in local.inputs if name != txn)
                self._submit(txn)
            case actions.WriteDone(refused):
                self._finish_write(refused=refused)
            case actions.Staged(problem):
                change, *rest = local.staging
                local.staging = tuple(rest)
                self._feed(ObjectsStaged(change.position.digest, problem))
            case actions.Timer() if local.rejoin is not None:
                self._own_rejoin()
                fire_at(action, local.rejoin)
                self._feed_rejoin(Tick())
            case actions.Timer() if local.unrestored:
                self._announce()
            case actions.Timer():
                self._senders_of_sessions()
                self.now_due = (
                    "voter"
                    if fire(action, self.voter, self.coordinator) is self.voter
                    else "coordinator"
                )
                self._feed(Tick())
            case actions.Learn(entries, deleted_at_version, known_committed):
                self._learn(entries, deleted_at_version, known_committed)
            case actions.Skip():
                self._skip(action)
            case actions.Crash(durable):
                self._crash(durable)
            case actions.Start():
                self._start()
            case actions.Wipe(by_repository):
                local.wiped(by_repository)
                self._start()
            case actions.Page():
                self._on_page(action)
            case actions.Confirm(nodes, base):
                for node in nodes:
                    self._feed(Ready(node, base))
            case actions.Leave():
                local.departure = Moved(local.register.position, local.register.voters)
                local.emptied()
                self._start()
            case actions.Restored(entries, deleted_at_version):
                self._restore(entries, deleted_at_version)

    def _arrive(self, sender: NodeId, message: actions.TaggedMessage, known: Incarnations) -> None:
        if isinstance(message, Enrol | AcceptorRecords):
            self._answer_rejoining(sender, message)
            return
        if isinstance(message, Enrolment | AcceptorPage):
            self._feed_rejoin(Answered(sender, message))
            return
        if isinstance(message, Delegate):
            self._take_delegation(sender, message)
            return
        if isinstance(message, Returned):
            self._feed(message)
            return
        local = self.local
        if not isinstance(message, Claim | Prepare | Abort | Commit):
            self._feed(Received(sender, message, known))
            return
        if isinstance(message, Commit) and message.voters == local.register.voters.digest:
            flaw = message.certificate.flaw(local.register.voters, genuine)
            if flaw:
                raise Broken(f"a commit of {sender} carries an invalid certificate: {flaw}")
        self._senders_of_sessions()
        number = len(self.senders) + 1
        self.senders[number] = sender
        self._feed(Requested(number, sender, message))

    def _take_delegation(self, sender: NodeId, message: Delegate) -> None:
        """Submits the request, unless this node is behind the sender or an earlier attempt is still
        pending."""
        local = self.local
        txn = message.request.txn
        if local.register.position.version < message.committed.version or any(
            each[0] == txn for each in local.from_peer
        ):
            self._leave(actions.Packet(local.me, sender, Returned(try_of(message), None)))
        else:
            local.from_peer = (*local.from_peer, (txn, sender, try_of(message)))
            self._feed(from_peer(message, FAR))

    def _answer(self, submitted: TxnId, outcome: Outcome) -> None:
        """Sends the outcome to the client or, for a delegated request, to the sending node."""
        local = self.local
        waiter = next((each for each in local.from_peer if each[0] == submitted), None)
        if waiter is None:
            self._leave(
                actions.Answered(
                    submitted, outcome.kind, outcome.position, outcome.txn, outcome.quorum
                )
            )
            return
        local.from_peer = tuple(each for each in local.from_peer if each != waiter)
        told = (
            Outcome(outcome.kind, outcome.txn, outcome.quorum, position=outcome.position)
            if outcome.settled
            else None
        )
        self._leave(actions.Packet(local.me, waiter[1], Returned(waiter[2], told)))

    def _submit(self, txn: TxnId) -> None:
        if txn == "announce":
            self._feed(Announced())
            return
        if txn == "list":
            self._feed(Listed())
            return
        if txn == "lookup":
            self.facts.append(actions.LookedUp())
            self._feed(EndRounds())
            return
        if txn == "lock":
            lock = Request(txn, "al", self.local.me, 0, lfs=locking(txn))
            self._feed(Submitted(ChangeKind.LOCK, lock, FAR))
            return
        if txn.startswith("h"):
            old = self.local.register.voters
            handover = Handover(old, old.successor((NodeId(f"node-{n}") for n in txn[1:]), 0))
            self._feed(
                Submitted(
                    ChangeKind.HANDOVER,
                    Request(txn, "alice", self.local.me, 0, handover=handover),
                    FAR,
                )
            )
            return
        if txn.startswith("c"):
            self._feed(
                Submitted(
                    ChangeKind.CREATE, Request(txn, "alice", self.local.me, 0), FAR, name=REPOSITORY
                )
            )
            return
        if txn.endswith("f"):
            upload = Request(txn, "alice", self.local.me, 0, lfs=LfsUpdate(adds=(file(txn),)))
            self._feed(Submitted(ChangeKind.UPLOAD, upload, FAR))
            return
        packs: tuple[PackRef, ...] = (pack(txn),) if txn.endswith("p") else ()
        request = Request(txn, "alice", self.local.me, 0, (update(txn, "-", txn),), packs=packs)
        submitted = Submitted(ChangeKind.UPDATE, request, FAR, may_delegate=txn.endswith("s"))
        if saw_no_lock(txn):
            submitted = replace(submitted, judged_locks=JudgedLocks.of(NO_LOCKS))
        self._feed(with_key(submitted))

    def _start(self) -> None:
        local = self.local
        local.up = True
        local.register = local.durable_register
        if local.unrestored:
            self._announce()
            return
        if local.rejoining:
            local.rejoin = Rejoin(
                local.me, local.register.voters, incarnation=local.incarnation, tried=local.tried
            )
            self._feed_rejoin(Begin())
            return
        number = local.incarnation
        table = local.incarnations
        departed = local.departure.voters.number if local.departure else 0
        local.voter, local.coordinator = machines(
            local.me,
            local.record,
            local.register,
            TIMING,
            now=NOW,
            incarnation=number,
            incarnations=table,
            departed=departed,
        )
        self.owns_voter = self.owns_coordinator = True
        self.now_due = "voter"
        self._feed(Tick())

    def _crash(self, durable: int) -> None:
        for under in self.local.writes[:durable]:
            self._make_durable(under)
        self.local.lost()

    def _make_durable(self, under: RunningWrite) -> tuple[AcceptorRecord, WriteVerdict]:
        local = self.local
        before = self.local.record
        local.record, verdict = under.op.on(before)
        back = (
            local.record.promised < before.promised
            or local.record.accepted_ballot < before.accepted_ballot
        )
        if back or local.record.committed.version < before.committed.version:
            raise Broken(f"a record went back: {before} became {local.record}")
        if verdict is WriteVerdict.DONE and isinstance(under.op, CommitOp):
            change = under.op.change
            local.durable_register = local.durable_register.applied(change)
            self._count(change, under.certificate)
        if isinstance(under.op, SnapshotOp):
            if (local.record.promised, local.record.accepted) != (before.promised, before.accepted):
                raise Broken(
                    "a snapshot changed more than the committed version: "
                    f"{before} became {local.record}"
                )
            if verdict is WriteVerdict.DONE:
                local.durable_register = under.op.register
                for entry in under.skipped:
                    self._count(entry.change, entry.certificate)
                self._count(under.op.change, under.certificate)
        if under.queued and verdict not in (WriteVerdict.DONE, WriteVerdict.REPEATED):
            raise Broken(f"a commit counts, and the journal says {verdict.value}")
        if isinstance(under.op, AcceptOp) and under.op.base.version > before.committed.version:
            raise Broken(
                f"a change is accepted on {under.op.base}, "
                "and the commit of that is not in the journal"
            )
        return local.record, verdict

    def _count(self, change: Change, certificate: Certificate | None) -> None:
        local = self.local
        if change.position.version > len(local.history):
            local.history = (*local.history, HistoryEntry(change, certificate, 0))
            self.facts.append(actions.Committed(change.position, change.txns))

    def _finish_write(self, *, refused: bool) -> None:
        local = self.local
        under = local.awaited[0]
        at = local.writes.index(under)
        commits = local.writes[:at]
        local.writes = local.writes[at + 1 :]
        self._senders_of_sessions()
        if refused:
            local.writes = (*commits, *local.writes)  # refused commits stay queued (J2)
            self._feed(Written(under.op, WriteVerdict.REFUSED, self.voter.record))
            return
        for commit in commits:
            self._make_durable(commit)
        record, verdict = self._make_durable(under)
        self._note()
        self._feed(Written(under.op, verdict, record, under.certificate))

    def _learn(
        self,
        entries: tuple[HistoryEntry, ...],
        deleted_at_version: int,
        known_committed: Position | None,
    ) -> None:
        local = self.local
        page = HistoryPage(REPOSITORY, entries, entries[-1].change.position, deleted_at_version)
        known = (
            (*local.known_committed, known_committed) if known_committed else local.known_committed
        )
        voters = deciders(local.register, entries)
        try:
            learned = steps(
                local.register.position,
                page,
                lambda change, c: c.flaw(voters[change.base], genuine),
                known,
            )
        except HistoryRefused as error:
            raise Broken(f"{local.me} refuses a peer's history: {error}") from error
        for step in learned:
            self._write(CommitOp(REPOSITORY, step.change), step.certificate)

    def _skip(self, skip: actions.Skip) -> None:
        snapshot = proved(
            REPOSITORY, (skip.page,), lambda voters, c: c.flaw(voters, genuine), {skip.position}
        )
        op = SnapshotOp(REPOSITORY, snapshot.entry.change, snapshot.register)
        self.local.writes = (
            *self.local.writes,
            RunningWrite(op, snapshot.entry.certificate, skipped=skip.skipped),
        )

    # ------------------------------------------------------------ rejoining (R4)

    def _announce(self) -> None:
        """Asks every other member to store this node's new incarnation (P14).
        ``Parts.asks`` simulates the replies."""
        local = self.local
        question = AcceptorRecords(local.incarnation, "attempt", repositories=(REPOSITORY,))
        for node in local.members:
            if node != local.me:
                self._leave(actions.Packet(local.me, node, question))

    def _on_page(self, page: actions.Page) -> None:
        local = self.local
        pages = dict(sorted({each.sender: each.page for each in (*local.pages, page)}.items()))
        local.pages = tuple(actions.Page(*each) for each in pages.items())
        wanted = rejoin_repository.decide(local.me, REPOSITORY, local.first_voters, pages)
        if not isinstance(wanted, Restore):
            return
        local.pages = ()
        if local.me in wanted.voters.nodes:
            local.restoring = (replace(wanted, holders=()),)
        else:
            local.departure = Moved(wanted.committed, wanted.voters)
            self._restored()

    def _restored(self, problem: str = "") -> None:
        local = self.local
        if not local.unrestored:
            self._feed_rejoin(Restored(REPOSITORY, problem))
        elif not problem:
            local.unrestored = local.rejoining = False
            self._start()

    def _own_rejoin(self) -> None:
        local = self.local
        if local.rejoin_key:
            local.rejoin = copied(local.rejoin, {})
            local.rejoin_key = ()

    def _feed_rejoin(self, event: RejoinEvent) -> None:
        """Performs the effects of ``node/protocol/recovery/rejoin.py``.
        Small durable writes are done at once."""
        local = self.local
        self._own_rejoin()
        assert local.rejoin is not None
        for effect in local.rejoin.handle(event, NOW):
            match effect:
                case Ask(to, message):
                    self._leave(actions.Packet(local.me, to, message))
                case Keep(incarnation):
                    local.tried = max(local.tried, incarnation)
                    self._note()
                    self._feed_rejoin(Kept(incarnation, f"{local.me} attempt {incarnation}"))
                case Restore():
                    local.restoring = (*local.restoring, effect)
                case Clear():
                    self._clear(effect)
                case _:
                    pass

    def _answer_rejoining(self, sender: NodeId, message: Enrol | AcceptorRecords) -> None:
        """Stores the sender's new incarnation, and then notifies the state machines.
        A read-only request changes nothing."""
        local = self.local
        table = {node: (number, epoch) for node, number, epoch in local.enrolled}
        known = table.get(sender, (FIRST, ""))
        if message.incarnation > known[0]:
            known = table[sender] = (message.incarnation, message.attempt)
            local.enrolled = tuple(sorted((node, *value) for node, value in table.items()))
            self._feed(Enrolled(sender, message.incarnation))
        granted = message.incarnation > FIRST and known == (message.incarnation, message.attempt)
        if isinstance(message, Enrol):
            self._leave(actions.Packet(local.me, sender, Enrolment(granted, known[0])))
            return
        if message.repositories:
            return
        record = local.record
        held = HeldRecord(
            REPOSITORY, local.register.voters, record.promised, record.accepted, record.committed
        )
        page = AcceptorPage(
            granted, (held,) if granted else (), False, local.incarnation, local.incarnations
        )
        self._leave(actions.Packet(local.me, sender, page))

    def _restore(self, entries: tuple[HistoryEntry, ...], deleted_at_version: int) -> None:
        """Adopts the history first, then ``promised`` and ``accepted`` with their ballots
        (R4.3)."""
        local = self.local
        wanted, *rest = local.restoring
        local.restoring = tuple(rest)
        if entries:
            page = HistoryPage(REPOSITORY, entries, entries[-1].change.position, deleted_at_version)
            voters = deciders(local.register, entries)
            known = {wanted.committed}
            for step in steps(
                local.register.position,
                page,
                lambda change, c: c.flaw(voters[change.base], genuine),
                known,
            ):
                self._make_durable(
                    RunningWrite(CommitOp(REPOSITORY, step.change), step.certificate)
                )
        local.register = local.durable_register
        self._note()
        record, verdict = RejoinOp(REPOSITORY, wanted.promised, wanted.accepted).on(local.record)
        if verdict is WriteVerdict.DIVERGENT:
            raise Broken(f"{local.me} rejoins, and one ballot or one version has two values")
        if (
            verdict is WriteVerdict.MOVED
            or local.register.position.version < wanted.committed.version
        ):
            self._restored("history is too short")
            return
        local.record = record
        self._note()
        self._restored()

    def _clear(self, effect: Clear) -> None:
        local = self.local
        table = {node: (number, epoch) for node, number, epoch in local.enrolled}
        for peer, number in effect.incarnations:
            if number > table.get(peer, (FIRST, ""))[0]:
                table[peer] = (number, "")
        local.enrolled = tuple(sorted((node, *value) for node, value in table.items()))
        local.incarnation = effect.incarnation
        local.rejoining = False
        local.rejoin = None
        local.rejoin_key = ()
        self._note()
        self._start()

    # ------------------------------------------------------------ machines and effects

    def _senders_of_sessions(self) -> None:
        renumbered(self.voter)
        self.senders |= {number: session.sender for number, session in self.voter._sessions.items()}

    def _feed(self, event: Event) -> None:
        later: list[tuple[str, Any]] = []
        # The voter may answer waiting requests.
        if isinstance(event, Written | Decided | ObjectsStaged | Enrolled):
            self._senders_of_sessions()
        for effect in self.replica().handle(event, NOW):
            self._perform(effect, later)
        for what, value in sorted(later, key=lambda each: each[0] != "decided"):
            if what == "decided":
                self._feed(value)
            elif what == "staged":
                self._feed(ObjectsStaged(value.position.digest))
            elif self.voter.record.in_doubt is not None:
                self._feed(SettleNow())

    def _perform(self, effect: Effect, later: list[tuple[str, Any]]) -> None:
        local = self.local
        match effect:
            case Write(op, certificate):
                self._write(op, certificate)
                if isinstance(op, PromiseOp) and op.ballot.node == local.me:
                    self.costs.append(actions.Cost.CLAIM)
            case WriteLater(op, certificate):
                local.writes = (*local.writes, RunningWrite(op, certificate, queued=True))
            case Decide():
                later.append(("decided", self._decide(effect)))
            case Send(to, message):
                self._leave(actions.Packet(local.me, to, _settled(message), local.incarnations))
            case Reply(number, reply):
                self._leave(
                    actions.Packet(
                        local.me,
                        self.senders.pop(number),
                        self._finished(reply),
                        local.incarnations,
                    )
                )
            case StageObjects(change, _):
                if change.packs or change.files:
                    local.staging = (*local.staging, change)
                else:
                    later.append(("staged", change))
            case Apply(change, register, certificate):
                local.register = register
                self._count(change, certificate)
            case CheckHistory(certificate):
                self._check_history(certificate)
            case CatchUp(version, _, known_committed):
                local.catch_to = max(local.catch_to, version)
                if known_committed is not None and known_committed not in local.known_committed:
                    local.known_committed = tuple(
                        sorted(
                            (*local.known_committed, known_committed), key=actions.version_digest
                        )
                    )
            case Aborted(change, _):
                self.facts.append(actions.Aborted(change.position))
            case Answer(submitted, outcome):
                self._answer(submitted, outcome)
            case RoundsEnded(_, version):
                self.facts.append(actions.RoundsEnded(version))
            case DelegateToOwner(owner):
                self.facts.append(actions.Outstanding(effect.txn))
                self._leave(
                    actions.Packet(local.me, owner, delegate(effect, local.register.position))
                )
            case Settle():
                later.append(("settle", None))
            case Alarm() | KeepAside():
                raise Broken(f"{local.me} raises an alarm: {effect}")
            case Broke(error):
                raise error
            case Wake() | Note() | Discard() | CheckReadiness():
                pass

    def _leave(self, what: actions.Packet | actions.Fact) -> None:
        self.out.append(what)
        self._note()

    def _note(self) -> None:
        self.moments.append(Moment(self.local.twin(), len(self.out), len(self.facts)))

    def _write(self, op: Op, certificate: Certificate | None) -> None:
        self.local.writes = (*self.local.writes, RunningWrite(op, certificate))

    def _decide(self, effect: Decide) -> Decided:
        local = self.local
        own = self._signed(StatementKind.YES_CHANGE, effect)
        votes = tuple(sorted((*effect.votes, own), key=lambda vote: vote.node))
        decision = self._signed(StatementKind.DECISION, effect)
        digest = local.register.voters.digest
        position = effect.change.position
        certificate = Certificate(
            REPOSITORY, digest, effect.quorum, position, effect.ballot, votes, decision
        )
        flaw = certificate.flaw(local.register.voters, genuine)
        if flaw:
            raise Broken(f"{local.me} makes an invalid certificate: {flaw}")
        handover = effect.change.handover
        new_voters = handover.new if handover else None
        self.facts.append(actions.Decided(position, effect.quorum, new_voters))
        return Decided(effect.change, certificate)

    def _signed(self, kind: StatementKind, effect: Decide) -> SignedVote:
        digest = self.local.register.voters.digest
        position = effect.change.position
        number = self.local.incarnation
        statement = Statement(
            kind, REPOSITORY, digest, effect.quorum, position, effect.ballot, number
        )
        return SignedVote(self.local.me, number, sign(self.local.me, statement.encode()))

    def _finished(self, reply: TransportReply) -> TransportReply:
        if isinstance(reply, Vote):
            reply = replace(reply, reason="because" if reply.reason else "")
            if reply.kind is VoteKind.YES:
                return replace(reply, signature=sign(self.local.me, reply.statement.encode()))
        if (
            isinstance(reply, Promise)
            and reply.accepted is not None
            and reply.accepted.change is not None
        ):
            return replace(reply, staged=True)
        return reply

    def _check_history(self, certificate: Certificate) -> None:
        local = self.local
        version = certificate.position.version
        entry = local.history[version - 1]
        if entry.change.position != certificate.position:
            raise Broken(
                f"version {version} is {entry.change.position} here, "
                f"{certificate.position} elsewhere"
            )
        if entry.certificate is None:
            known = replace(entry, certificate=certificate)
            local.history = (*local.history[: version - 1], known, *local.history[version:])

    # ------------------------------------------------------------ results

    def cuts(self) -> Iterable[tuple[Local, list[actions.Packet | actions.Fact], str]]:
        """Yields every way the node can crash in the middle of this step, with each possible number
        of durable writes."""
        for moment in self.moments:
            then = moment.local
            last = self.local
            if (moment.out, then.writes, then.record) == (len(self.out), last.writes, last.record):
                continue
            for durable in range(len(moment.local.writes) + 1):
                crash = Step.on(moment.local)
                crash._crash(durable)
                where = (
                    f"after {moment.out} of {len(self.out)} effects, "
                    f"{durable} of {len(moment.local.writes)} writes durable"
                )
                yield (
                    crash.local,
                    [*self.facts[: moment.facts], *crash.facts, *self.out[: moment.out]],
                    where,
                )


class _Half:
    """Wraps a voter or a coordinator, and copies it before passing it an event."""

    def __init__(self, step: Step, name: str) -> None:
        self._step = step
        self._name = name

    def handle(self, event: Event, now: float) -> list[Effect]:
        if isinstance(event, Tick) and self._name != self._step.now_due:
            return []
        machine: Voter | Coordinator = getattr(self._step, self._name)
        return machine.handle(event, now)


def renumbered(voter: Voter) -> None:
    """Renumbers the requests in their order of arrival. The numbers are only identifiers."""
    sessions = list(voter._sessions.values())
    voter._sessions.clear()
    for number, session in enumerate(sessions, 1):
        session.request = number
        voter._sessions[number] = session


def _settled(message: TransportRequest) -> TransportRequest:
    if isinstance(message, Commit):
        return message
    return replace(message, deadline_s=DEADLINE_S)
