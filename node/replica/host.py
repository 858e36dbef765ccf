"""One repository on this node: feeds events to its machine (``protocol/replica.py``) and performs the effects.

Everything runs on the event loop. Writes, staging and catch-up are tasks; their results are events again. A caller that needs a
version waits for ``applied``. ``letters.py`` has the requests and replies of voters, ``waiting_clients.py`` the clients.
"""

import asyncio
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager

import structlog

from node.access.records import REGISTER
from node.faults import FaultPoint
from node.ports.errors import DiskRefused, NodeError, NotAMember, StorageError
from node.ports.journal import Loaded
from node.protocol.acceptor import AcceptOp, CommitOp, Op, WriteVerdict
from node.protocol.catch_up import Step
from node.protocol.certificate import Certificate
from node.protocol.change import Change
from node.protocol.effects import (
    Aborted,
    Alarm,
    Answer,
    Apply,
    Broke,
    CatchUp,
    CheckHistory,
    Decide,
    Discard,
    Effect,
    KeepAside,
    Note,
    Reply,
    Send,
    Settle,
    StageObjects,
    Wake,
    Write,
)
from node.protocol.events import (
    Enrolled,
    Event,
    ObjectsStaged,
    Received,
    Requested,
    SettleNow,
    Submitted,
    Suspected,
    Tick,
    Written,
)
from node.protocol.ids import Digest, NodeId, Position, RepoId
from node.protocol.messages import Commit, HistoryEntry, InlinePack, Status, TransportReply, TransportRequest, refused
from node.protocol.outcome import Outcome, OutcomeKind
from node.protocol.register import Register
from node.protocol.replica import Replica, machines
from node.protocol.set_aside import Cause, SetAside
from node.replica.applier import Applier
from node.replica.catch_up import CatchingUp
from node.replica.context import Context
from node.replica.letters import Letters
from node.replica.packs import Packs
from node.replica.waiting_clients import WaitingClients
from node.tasks import Tasks

REASON_SHOWN_MAX = 500

log = structlog.get_logger()

STOPPING = "this node is stopping"


class ReplicaHost:
    """Runs one repository's ``protocol.Replica`` on this node."""

    def __init__(self, repository: RepoId, context: Context, loaded: Loaded) -> None:
        self.repository = repository
        self.readers = 0
        """Reads under way, which wait for this object."""
        self._context = context
        config = context.config
        self.voter, self.coordinator = machines(
            config.me,
            loaded.record,
            loaded.register,
            config.timing,
            now=context.clock.now(),
            quorum_rule="majority" if repository == REGISTER.key else config.quorum,  # one dead node keeps no token alive
            spread=context.entropy.uniform(1.0),
            aside=loaded.aside,
            incarnation=context.journal.identity.incarnation,
            incarnations=context.journal.lives.incarnations,
        )
        self._machine = Replica(self.voter, self.coordinator, loaded.register, loaded.aside)
        self._timer: asyncio.TimerHandle | None = None
        self._tasks = Tasks(repository=repository)
        self._alarms = Tasks(repository=repository)
        """Writes of alarms to the journal. Closing this object waits for them instead of cancelling them."""
        self._closed: SetAside | None = None
        self._settling = False
        self._certified: Position | None = None
        """The last commit that was written with its certificate: history need not be read to check it."""
        self._staging: dict[Digest, asyncio.Lock] = {}
        self.packs = Packs(context, repository)
        self._letters = Letters(context, repository, self.packs, self._tasks)
        self._applier = Applier(context, self, loaded, self.packs, self._tasks)
        self._answers = WaitingClients(context, self._applier)
        self._catching_up = CatchingUp(context, self, self.packs, self._applier, self._tasks)
        self.suspect(context.peers.suspected)
        self._feed(Tick())

    # ------------------------------------------------------------ what a node asks of it

    @property
    def register(self) -> Register:
        """The last committed value; ``applied_register`` may be older."""
        return self._machine.register

    @property
    def aside(self) -> SetAside | None:
        """Why this replica is set aside, or closed."""
        return self._machine.aside or self._closed

    @property
    def busy(self) -> bool:
        """Whether this object must stay in memory. An alarm, for example, may not be in the journal yet."""
        waiting = bool(self._letters.owed or self._answers or self._tasks or self._applier.busy or self.readers or self.aside)
        return waiting or self.coordinator.busy or self.voter.record.in_doubt is not None

    @property
    def in_doubt(self) -> bool:
        return self.voter.record.in_doubt is not None

    @property
    def closed(self) -> bool:
        """Whether this object no longer answers anything."""
        return self._closed is not None

    def status(self) -> Status:
        """This node's answer to R5's question."""
        record = self.voter.record
        return Status(
            self.repository,
            self.register.voters.digest,
            self._context.journal.identity.incarnation,
            record.committed,
            record.accepted_ballot,
            record.accepted.base if record.accepted else record.committed,
            record.accepted is not None and record.accepted.change is not None,
            self.applied,
            set_aside=str(self.aside or "")[:REASON_SHOWN_MAX],
        )

    def request(self, sender: NodeId, number: str, message: TransportRequest, obstacle: str = "") -> None:
        """Handle a peer's verified claim, prepare, abort or commit. The reply is sent once its effects are durable."""
        if self._closed:
            self._context.peers.mail.reply(sender, number, refused(message, str(self.aside)))
            return
        request = self._letters.receive(sender, number, message)
        voters, verify = self.register.voters, self._context.signer.verify_history
        if isinstance(message, Commit) and (flaw := message.certificate.flaw(voters, verify)):
            self.alarm(f"a commit of {sender} carries a worthless certificate: {flaw}", set_aside=False)
            self._letters.reply(request, refused(message, flaw, self.voter.record.promised))
            return
        try:
            self._feed(Requested(request, sender, message, obstacle))
        except NodeError as error:
            self._letters.reply(request, refused(message, str(error)))

    def reply(self, sender: NodeId, message: TransportReply) -> None:
        """Handle a peer's verified reply."""
        if not self._letters.genuine(sender, message):
            log.warning("reply refused", peer=sender, repository=self.repository, kind=type(message).__name__)
            return
        self._feed(Received(sender, message, self._context.peers.lives.incarnations))

    async def submit(self, submitted: Submitted) -> Outcome:
        """Submit a client's request. Returns its outcome, at the latest at its deadline plus the time for an abort.

        Raises:
            NotAMember: this object was closed before; nothing was submitted.
        """
        if self._closed:  # its machine gets no events: a request would wait forever
            raise NotAMember(str(self.aside))
        txn = submitted.request.txn
        answer = self._answers.expect(txn)
        try:
            await self._context.transactions.begin(self.repository, submitted.kind, submitted.request)
            self._feed(submitted)
        except BaseException:
            self._answers.forget(txn)
            raise
        return await asyncio.shield(answer)

    def set_aside(self, aside: SetAside) -> None:
        """End votes and reads from this object. Nothing is written: the caller does that, or the next start replays."""
        self._tell_alarm(str(aside), set_aside=True)
        self._feed(aside)
        self._applier.set_aside()

    def alarm(self, reason: str, *, set_aside: bool) -> None:
        """Something happened that must never happen. With ``set_aside`` this replica is set aside, and no repair ends that."""
        if set_aside:
            aside = SetAside(Cause.HISTORY, reason)
            self._feed(aside)
            self._keep_aside(aside)
        else:
            self._tell_alarm(reason, set_aside=False)

    def _keep_aside(self, aside: SetAside) -> None:
        """Written to the journal even if the replica is already set aside: a repair ends only the reason that it knew."""
        self._tell_alarm(str(aside), set_aside=True)
        self._alarms.spawn(self._context.journal.set_aside(self.repository, aside))
        self._applier.set_aside()

    def _tell_alarm(self, reason: str, *, set_aside: bool) -> None:
        log.error("alarm", repository=self.repository, reason=reason, set_aside=set_aside)
        self._context.alarms.tell(self.repository, reason)

    def still(self) -> AbstractAsyncContextManager[Register | None]:
        """``Applier.still``: the applied value, and nothing is applied to the repository on disk within the context."""
        return self._applier.still()

    def suspect(self, nodes: frozenset[NodeId]) -> None:
        """The set of suspected nodes has changed."""
        self._feed(Suspected(nodes))

    def enrolled(self, node: NodeId, incarnation: int) -> None:
        """R4: a newer incarnation of a node is durable on this node. Called before that node is answered."""
        self._feed(Enrolled(node, incarnation))

    def settle(self, version: int) -> None:
        """R5: a reader learned of a change accepted on this committed version that stays in doubt."""
        self._feed(SettleNow(version))

    def catch_up(self, version: int, holders: tuple[NodeId, ...], known_committed: Position | None = None) -> None:
        """Learn history up to ``version`` in the background; calls join. See ``effects.CatchUp``."""
        if not self._closed:
            self._catching_up.to(version, holders, known_committed)

    @property
    def applied(self) -> int:
        """Version of the repository on disk, objects and refs."""
        return self._applier.applied

    @property
    def applied_register(self) -> Register:
        """The value that reads may get."""
        return self._applier.register

    async def wait_applied(self, version: int, timeout_s: float) -> bool:
        """Whether ``version`` is applied within ``timeout_s``. Returns at once if the replica is set aside."""
        return await self._applier.wait(version, timeout_s)

    async def close(self, reason: str = STOPPING) -> None:
        """End every task and timer. Waiting peers are refused; waiting clients get ``unknown``."""
        self._closed = SetAside(Cause.CLOSED, reason)  # a read that still holds this object must not be answered from it
        if self._timer is not None:
            self._timer.cancel()
        self._letters.refuse_all(reason)
        await self._tasks.end()
        await self._alarms.finished()
        self._answers.close(reason, self.register.voters)
        self._applier.set_aside()

    def __repr__(self) -> str:
        return f"<Replica {self.repository} {self.register.position} applied {self.applied} {self.coordinator.state.name}>"

    # ------------------------------------------------------------ machines and effects

    @property
    def peers(self) -> tuple[NodeId, ...]:
        return self.register.voters.others(self._context.config.me)

    def _feed(self, event: Event) -> None:
        """Give one event to the machine, and perform its effects in order."""
        if self._closed:
            return
        if isinstance(event, Requested | Submitted) and not self._machine.hears(event):
            raise NodeError(f"this replica is set aside: {self.aside}")
        for effect in self._machine.handle(event, self._context.clock.now()):
            self._perform(effect)
        self._letters.sent()

    def _broke(self, error: Exception) -> None:
        """The machine's effects are lost, so the waiting requests are answered here. Peers are refused, as by any replica that
        is set aside. Clients get what the machine still answers within their time, or ``unknown``."""
        log.error("machine failed", repository=self.repository, exc_info=error)
        reason = str(self.aside)
        self._letters.refuse_all(reason)
        self._tasks.spawn(self._answers.give_up(reason, self.register.voters))

    def _perform(self, effect: Effect) -> None:
        match effect:
            case Write(op, certificate):
                self._tasks.spawn(self._write(op, certificate))
            case Decide():
                self._context.transactions.mark("prepare", effect.change.txns)
                self._tasks.spawn(self._decide(effect))
            case Send(to, message):
                self._letters.send(to, message)
            case Reply(number, message):
                self._letters.reply(number, message)
            case StageObjects(change, holders, packs):
                self._tasks.spawn(self._stage(change, holders, packs))
            case CatchUp(version, holders, known_committed):
                self.catch_up(version, holders, known_committed)
            case Apply(change, register, certificate):
                self._apply(change, register, certificate)
            case CheckHistory(certificate) if certificate.position != self._certified:
                self._tasks.spawn(self._check_history(certificate))
            case Discard(change):
                self._tasks.spawn(self._context.store.discard(change))
            case Aborted(change, reason):
                self._tasks.spawn(self._context.transactions.settle(change, OutcomeKind.ABORTED, reason))
            case Answer(submitted, outcome):
                self._tasks.spawn(self._answers.tell(submitted, outcome))
            case Settle():
                self._settle()
            case Wake(at):
                self._wake(at)
            case Alarm(reason):
                self.alarm(reason, set_aside=False)
            case KeepAside(aside):
                self._keep_aside(aside)
            case Broke(error):
                self._broke(error)
            case Note(reason):
                log.debug("nothing done", repository=self.repository, reason=reason)

    def _wake(self, at: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        delay_s = max(0.0, at - self._context.clock.now())
        self._timer = asyncio.get_running_loop().call_later(delay_s, self._feed, Tick())

    # ------------------------------------------------------------ the journal

    async def _write(self, op: Op, certificate: Certificate | None, packs: tuple[InlinePack, ...] = ()) -> None:
        """One conditional write, whose result is an event. ``packs`` are those that the journal must store with it, and does
        not have from an acceptance."""
        context = self._context
        try:
            if isinstance(op, AcceptOp) and op.change is not None and op.change.packs:
                if missing := await context.store.missing(op.change):
                    raise DiskRefused(f"objects are missing: {missing[0].name}")
                packs = context.store.inline(op.change.packs)
            verdict, record = await context.journal.write(
                op, at_ms=context.clock.wall_ms(), certificate=certificate, packs=packs
            )
        except StorageError as error:
            # This node will never say that it promised anything here: for the machine this is a refusal.
            log.error("journal refused a write", repository=self.repository, op=type(op).__name__, error=str(error))
            self._feed(Written(op, WriteVerdict.REFUSED, self.voter.record))
            return
        except Exception as error:
            # The write may or may not have happened, and the machine waits for a result: assume the worst.
            aside = SetAside(Cause.INTERNAL_ERROR, f"the journal was being written: {error!r}")
            self._feed(aside)
            self._keep_aside(aside)
            self._feed(Written(op, WriteVerdict.REFUSED, self.voter.record))
            raise
        if isinstance(op, AcceptOp) and verdict is WriteVerdict.DONE:
            context.faults.hit(FaultPoint.AFTER_ACCEPT)
        if certificate is not None and verdict is WriteVerdict.DONE:
            self._certified = certificate.position
        self._feed(Written(op, verdict, record, certificate))

    async def _decide(self, decision: Decide) -> None:
        """C4: persist the commit with its certificate."""
        self._context.faults.hit(FaultPoint.BEFORE_DECISION)
        certificate = self._letters.certificate(decision, self.register.voters.digest)
        await self._write(CommitOp(self.repository, decision.change), certificate)

    def _apply(self, change: Change, register: Register, certificate: Certificate | None) -> None:
        context = self._context
        context.transactions.mark("decide", change.txns)
        if certificate is not None and certificate.ballot.node == context.config.me:
            context.faults.hit(FaultPoint.BEFORE_COMMIT_SENT)
        self._applier.add(change, register)
        if any(request.node == context.config.me and request.txn not in self._answers for request in change.requests):
            self._tasks.spawn(self._settle_records(change, certificate))

    async def _settle_records(self, change: Change, certificate: Certificate | None) -> None:
        entry = HistoryEntry(change, certificate, self._context.clock.wall_ms())
        by = f"decided by {certificate.ballot.node} at ballot {certificate.ballot}" if certificate else "found in history"
        await self._context.transactions.settle(change, OutcomeKind.COMMITTED, by, entry)

    async def _check_history(self, certificate: Certificate) -> None:
        """V3: a commit at or below this node's version. The same digest is acknowledged, another one is an alarm."""
        version = certificate.position.version
        entries = await self._context.journal.history(self.repository, version - 1, 1)
        if not entries:
            return
        if entries[0].change.position != certificate.position:
            self.alarm(
                f"version {version} is {entries[0].change.position} here and {certificate.position} elsewhere", set_aside=True
            )
        elif entries[0].certificate is None:
            await self._context.journal.add_certificate(certificate)

    # ------------------------------------------------------------ objects

    async def _stage(self, change: Change, holders: tuple[NodeId, ...], packs: tuple[InlinePack, ...]) -> None:
        digest = change.position.digest
        lock = self._staging.setdefault(digest, asyncio.Lock())
        problem = "staging broke off"
        try:
            async with lock:
                problem = await self.packs.stage_change(change, holders, packs)
        except NodeError as error:
            problem = str(error) or type(error).__name__
        finally:
            self._staging.pop(digest, None)
            self._feed(ObjectsStaged(digest, problem))  # in any case: the machine waits for this event

    # ------------------------------------------------------------ doubt, history

    def _settle(self) -> None:
        if not self._settling:
            self._settling = True
            self._tasks.spawn(self._settle_doubt())

    async def _settle_doubt(self) -> None:
        """R1: ask a majority and catch up; if no node knows more, the coordinator claims and settles."""
        try:
            answers = await self._context.majority.answers(self.register.voters, self.status())
            holder, highest = max(answers.items(), key=lambda answer: answer[1].committed.version)
            if highest.committed.version > self.register.position.version:
                self.catch_up(highest.committed.version, (holder,), highest.committed)
                await self.wait_applied(highest.committed.version, self._context.config.prepare_timeout_s)
            if self.in_doubt:
                log.info("settling a doubt", repository=self.repository, accepted=str(self.voter.record.accepted_ballot))
                self._feed(SettleNow())
        except NodeError as error:
            log.info("doubt not settled yet", repository=self.repository, reason=str(error))
        finally:
            self._settling = False

    async def learn(self, proved: Sequence[Step]) -> None:
        """R2: commit proven changes whose objects are staged, in order. The journal takes writes in the order of the calls, and
        writes that wait together share one fsync. If a commit arrived meanwhile, the journal refuses the write that no longer
        fits, and those that follow it."""
        store = self._context.store
        writes = []
        for step in proved:
            if step.change.position.version <= self.register.position.version:
                continue
            if step.needs_objects and (missing := await store.missing(step.change)):
                raise DiskRefused(f"objects are missing: {missing[0].name}")
            packs = store.inline(step.change.packs) if step.needs_objects else ()
            writes.append((CommitOp(self.repository, step.change), step.certificate, packs))
        await asyncio.gather(*(self._write(op, certificate, packs) for op, certificate, packs in writes))
