"""A node of a test cluster. It has a disk, runs the state machine of ``protocol/replica.py``, and
performs its effects.

Writes, staging, catch-up and sends are separate jobs, whose results are events. A journal runs its
conditional writes one after another (``disk.py``). Reads and catch-up are in ``reader.py``,
``learner.py`` and ``backfill.py``. Each node has its own clock, which may run fast or jump. While a
node is paused, all of its work waits, but its clock keeps running.
"""

import math
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from node.protocol.consensus.acceptor import (
    AcceptOp,
    AcceptorRecord,
    CommitOp,
    Op,
    SnapshotOp,
    WriteVerdict,
)
from node.protocol.consensus.coordinator_states import State
from node.protocol.consensus.outcome import OutcomeKind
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
    SendKeepalive,
    Settle,
    StageObjects,
    Wake,
    Write,
    WriteLater,
)
from node.protocol.events import (
    Decided,
    Event,
    Keepalive,
    ObjectsStaged,
    Received,
    Requested,
    Resumed,
    Returned,
    SettleNow,
    Submitted,
    Suspected,
    Tick,
    Written,
)
from node.protocol.messages import (
    Abort,
    Claim,
    Commit,
    Delegate,
    HistoryEntry,
    Moved,
    Prepare,
    Promise,
    Refused,
    Status,
    TransportReply,
    TransportRequest,
    Vote,
    VoteKind,
)
from node.protocol.model.certificate import Certificate, SignedVote, Statement, StatementKind
from node.protocol.model.change import Change, ChangeKind, Needs, PackRef, RefUpdate, Request
from node.protocol.model.ids import Digest, NodeId, Position, RefName, TxnId
from node.protocol.model.judged_locks import JudgedLocks
from node.protocol.model.lfs import LfsUpdate
from node.protocol.model.register import Register
from node.protocol.replica import Replica, machines
from tests.simulation.scenarios.backfill import Backfill
from tests.simulation.scenarios.bounded import BoundedReader
from tests.simulation.scenarios.conditions import Fault, Occasion
from tests.simulation.scenarios.delegation import Delegation
from tests.simulation.scenarios.descriptions import describe, describe_answer, describe_op, names
from tests.simulation.scenarios.disk import SNAPSHOT, Disk, Pending, new_epoch
from tests.simulation.scenarios.envelope import Envelope, Message
from tests.simulation.scenarios.invariants import Broken
from tests.simulation.scenarios.learner import Learner
from tests.simulation.scenarios.membership import Membership
from tests.simulation.scenarios.mover import Mover
from tests.simulation.scenarios.reader import Answers, Reader
from tests.simulation.scenarios.restorer import Restorer
from tests.simulation.scenarios.values import (
    POINTERS,
    REPOSITORY,
    file,
    pack,
    sign,
    stem,
    update,
    with_key,
)

if TYPE_CHECKING:
    from tests.simulation.scenarios.simulator import Simulator

TICKS_PER_SECOND_MAX = 250
"""A state machine that requests more wake-ups per second than this is considered to be in a busy
loop."""

Then = Callable[[], None] | None


class Node:
    """A node, which consists of a disk and, while it is up, two state machines."""

    def __init__(self, name: NodeId, sim: Simulator) -> None:
        self.name = name
        self.sim = sim
        self.disk = Disk(Register(REPOSITORY, sim.voters), epoch=new_epoch(f"{name}-1"))
        self.up = self.open = self.restoring = False
        """Whether the process is running, whether the node may serve (R4), and whether it is
        restoring the repository (P6)."""
        self.epoch = 0
        self.requests = 0
        self.rate = 1.0
        self.skew_s = 0.0
        self.wall_skew_s = 0.0
        self.paused_until = 0.0
        self.active_at: list[float] = []
        """The times at which this node heard from a peer, committed a version, or was writing or
        catching up."""

    # ------------------------------------------------------------ epoch

    def start(self) -> None:
        self.epoch += 1
        self.up = True
        self.suspected: frozenset[NodeId] = frozenset()
        self._wake_at = self._armed_at = math.inf
        self.disk.failed = False
        self.disk.stage.pop(SNAPSHOT, None)
        self.membership = Membership(self)
        self.membership.start()

    def begin(self) -> None:
        """Builds the state machines from the data on disk.
        Called once the node is allowed to serve requests."""
        if self.disk.unrestored:
            self.restoring = True
            Restorer(self).query()
            return
        self.open = True
        self.restoring = False
        sim = self.sim
        disk = self.disk
        sim.refusals.back(self.name)
        sim.invariants.woken(self.name, self.incarnation, disk.record, disk.departed)
        self.voter, self.coordinator = machines(
            self.name,
            disk.record,
            disk.register,
            sim.timing,
            now=self.clock(),
            quorum_rule=sim.quorum,
            spread=sim.conditions.spread(self.name),
            aside=disk.aside,
            incarnation=self.incarnation,
            incarnations=disk.incarnations,
            departed=disk.departed,
        )
        self.replica = Replica(self.voter, self.coordinator, disk.register, disk.aside, sim.value)
        self.applied = disk.register
        disk.applied = disk.register.position.version
        """At startup, the node first replays any ref updates that are missing from its disk
        (V6)."""
        self._senders: dict[int, NodeId] = {}
        self._boxes: dict[NodeId, list[Message]] = {}
        self._ticks: Counter[int] = Counter()
        self._written_at = self._synced_at = self._resumed_at = sim.now
        self.queued: list[WriteLater] = []
        """Commits that are already in effect, but not yet in the log (J1)."""
        self._decided: Decided | None = None
        self._settling = False
        self._prepare: tuple[Prepare, Prepare] | None = None
        self.deleted_at_version = 0
        """The version at which the fetched history deletes the repository.
        The packs of earlier versions are not needed."""
        self.learner = Learner(self)
        self.reader = Reader(self)
        self.backfill = Backfill(self)
        self.mover = Mover(self)
        self.bounded = BoundedReader(self)
        self.delegation = Delegation(self)
        self.backfill.wake()
        self.feed(Tick())

    def crash(self, kept: int | None = None) -> None:
        """Kills the process. Unsynced writes normally survive.
        In a power cut, only the first ``kept`` writes survive."""
        self.sim.occasions[Occasion.CRASHED] += self.open and self.learner.skipping
        self.up = self.open = self.restoring = False
        self.epoch += 1
        self.paused_until = 0.0
        if kept is not None:
            self.disk.lose_loose()
        if self.disk.tail:
            self._durable(self.disk.cut(len(self.disk.tail) if kept is None else kept))
        self.sim.refusals.down(self.name)
        self.sim.log(self.name, "CRASHED")

    @property
    def register(self) -> Register:
        """The last committed value."""
        return self.replica.register

    @property
    def incarnation(self) -> int:
        return self.disk.epoch.incarnation

    @property
    def member(self) -> bool:
        """Whether this node may answer the requests of a rejoining node."""
        return self.open or self.restoring

    @property
    def awake(self) -> bool:
        return self.open and self.paused_until <= self.sim.now

    @property
    def departure(self) -> Moved | None:
        """The newest voter set known to this node, if it is newer than the replica's voter set.
        Otherwise ``None`` (P7)."""
        return self.disk.departure if self.disk.departed > self.register.voters.number else None

    def clock(self) -> float:
        """Returns this node's monotonic time in seconds."""
        return self.sim.now * self.rate + self.skew_s

    def jump(self, seconds: float) -> None:
        """Advances the clock, so that pending timers fire earlier."""
        self.skew_s += seconds
        if self._armed_at < math.inf:
            self._arm(self._armed_at)

    def after(self, delay_s: float, what: Callable[..., None], *args: Any) -> None:
        """Calls ``what`` after the delay, unless the node has died by then."""
        self.sim.after(delay_s, self.if_alive, self.epoch, what, args)

    def if_alive(self, epoch: int, what: Callable[..., None], args: tuple[Any, ...]) -> None:
        if self.up and self.epoch == epoch:
            if self.paused_until > self.sim.now:
                self.sim.at(self.paused_until, self.if_alive, epoch, what, args)
            else:
                what(*args)

    # ------------------------------------------------------------ requests to a node

    def submit(
        self,
        txn: TxnId,
        kind: ChangeKind,
        updates: tuple[RefUpdate, ...],
        packs: tuple[PackRef, ...] = (),
        head: RefName | None = None,
        replaces: tuple[str, ...] = (),
        after: int | None = None,
        **more: Any,
    ) -> None:
        sim = self.sim
        register = self.register
        keeps_from = register.position.version if kind is ChangeKind.MARK else 0
        at_ms = int((sim.now + self.wall_skew_s) * 1000)
        request = Request(
            txn,
            "alice",
            self.name,
            at_ms,
            updates,
            head,
            packs,
            None,
            replaces,
            register.marked,
            keeps_from,
        )
        request = (
            replace(request, dropped=register.dropped, **more)
            if more or register.dropped
            else request
        )
        self.disk.keep(txn, packs)
        name = str(REPOSITORY) if kind is ChangeKind.CREATE else ""
        deadline_at = self.clock() + sim.timing.of(request).prepare_s
        listed = sim.invariants.judged[txn] = register.labeled
        patient_until = self.clock() + sim.timing.limit_s
        submitted = Submitted(
            kind,
            request,
            deadline_at,
            name=name,
            patient_until=patient_until,
            after=after,
            list_version=listed,
        )
        if updates:
            sim.invariants.seen_locks[txn] = dict(register.locks)
            submitted = replace(submitted, judged_locks=JudgedLocks.of(register.locks))
        submitted = with_key(submitted)
        small = kind is ChangeKind.UPDATE and head is None and len(updates) == 1
        self.feed(replace(submitted, may_delegate=True) if sim.delegations and small else submitted)

    def join(self, txn: TxnId, replaces: Iterable[str]) -> None:
        """Submits a repack (K1).
        As in git, joining the same packs always produces the same pack."""
        replaced = tuple(sorted(replaces))
        self.submit(txn, ChangeKind.PACK, (), (pack(" ".join(replaced)),), replaces=replaced)

    def sweep(self, txn: TxnId) -> None:
        """Submits a sweep if there are marked packs to sweep.
        Otherwise submits a change that marks packs (K3)."""
        if marked := self.register.marked_packs:
            self.submit(
                txn, ChangeKind.SWEEP, (), (pack(f"swept {self.register.marked}"),), replaces=marked
            )
        else:
            self.submit(txn, ChangeKind.MARK, ())

    def revive(self, txn: TxnId, word: str) -> None:
        """Pushes a new branch that points to an existing object, without sending a pack (K3)."""
        register = self.register
        brought = pack(word)
        completed = (
            register.marked_packs
            and brought.name not in self.sim.invariants.reference.reached(register.refs)
        )
        packs = (brought,) if completed else ()
        self.submit(
            txn,
            ChangeKind.UPDATE,
            (update(txn, "-", word),),
            packs,
            after=register.deleted_at_version,
        )

    def upload(self, txn: TxnId, word: str) -> None:
        """Uploads a large file, but stores it only on this node.
        This simulates all peers losing their copies (L1)."""
        self.disk.files.add(file(word))
        self.submit(txn, ChangeKind.UPLOAD, (), lfs=LfsUpdate(adds=(file(word),)))

    def point(self, txn: TxnId, word: str) -> None:
        """Pushes a pointer to a large file.
        The push relies on this node's current list of large files (L4)."""
        self.submit(
            txn,
            ChangeKind.UPDATE,
            (update(txn, "-", word),),
            (pack(word),),
            after=self.register.deleted_at_version,
        )

    def unneeded(self) -> tuple[Digest, ...]:
        """Returns the unreferenced large files (L5)."""
        pointed = {
            POINTERS.get(name)
            for name in self.sim.invariants.reference.objects(self.register.packs)
        }
        return tuple(sorted(name for name in self.register.files if name not in pointed))

    def drop(self, txn: TxnId) -> None:
        lfs = LfsUpdate(drops=self.unneeded(), searched=self.register.position.version)
        self.submit(txn, ChangeKind.DROP, (), lfs=lfs)

    def suspect(self, nodes: frozenset[NodeId]) -> None:
        """A paused node changes its suspicion only when it resumes."""
        self.if_alive(self.epoch, self._suspect, (nodes,))

    def _suspect(self, nodes: frozenset[NodeId]) -> None:
        self.suspected = nodes
        self.feed(Suspected(nodes))

    def request(self, sender: NodeId, message: TransportRequest) -> None:
        voters = self.register.voters
        flaw = None
        if isinstance(message, Commit) and message.voters == voters.digest:
            flaw = self.sim.flaw(message.certificate, voters)
        if flaw:
            if not self.sim.forgers:
                raise Broken(f"a commit of {sender} carries an invalid certificate: {flaw}")
            return
        self.requests += 1
        if not isinstance(message, Commit):
            self._senders[self.requests] = sender
        self.feed(Requested(self.requests, sender, message))

    def status(self) -> Status:
        status = self.voter.status(self.applied.position.version)
        if moved := self.departure:
            return replace(status, committed=moved.committed, in_force=moved.voters)
        return status

    def read(self, timeout_s: float, on_served: Callable[[Register], None]) -> None:
        """Starts a linearizable read (R5).
        Calls ``on_served`` with the value if the read is served."""
        self.reader.read(timeout_s, on_served)

    def catch_up(
        self, version: int, holders: tuple[NodeId, ...], known_committed: Position | None
    ) -> None:
        self.learner.to(version, holders, known_committed)

    # ------------------------------------------------------------ machines and effects

    def feed(self, event: Event, now: float = -math.inf) -> None:
        epoch = self.epoch
        sim = self.sim
        if self._resumed_at < self.paused_until <= sim.now:
            self._resumed_at = sim.now
            self.feed(Resumed())
            if self.epoch != epoch:
                return
        before = self.coordinator.state
        if type(event) in (Received, Requested, Keepalive, Returned) or before is State.LEARNING:
            self.active_at.append(sim.now)
        delegated = list(self.delegation.delegated)
        effects = self.replica.handle(event, max(now, self.clock()))
        if delegated:
            self.delegation.count(delegated, event)
        if self.voter.record.committed.version < self.voter.register.position.version:
            raise Broken(
                f"{self.name} has committed {self.voter.register.position}, "
                f"and would tell {self.voter.record.committed}"
            )
        if self.coordinator.state is not before:
            sim.log(self.name, f"coordinator {before.name} → {self.coordinator.state.name}")
        fragile = sim.conditions.fragile
        for effect in effects:
            if fragile and sim.conditions.crashes(sim, self.name, effect) and self.epoch == epoch:
                self.crash()
            if self.epoch != epoch:
                return
            PERFORM[type(effect)](self, effect, event)
        if (decided := self._decided) is not None:
            self._decided = None
            self.feed(decided)

    def _perform_write(self, effect: Write, *_: object) -> None:
        self.write(effect.op, effect.certificate)

    def _perform_write_later(self, effect: WriteLater, *_: object) -> None:
        self.queued.append(effect)
        self.after(self.sim.conditions.linger(), self._flush, effect)

    def _perform_send(self, effect: Send, *_: object) -> None:
        message = effect.message
        if isinstance(message, Prepare):
            if self._prepare is None or self._prepare[0] is not message:
                self._prepare = (message, replace(message, holders=(self.name, *message.holders)))
            message = self._prepare[1]
        self._transmit(effect.to, message)

    def _perform_keepalive(self, effect: SendKeepalive, *_: object) -> None:
        """Keepalives travel over direct HTTP."""
        sim = self.sim
        for peer in map(sim.nodes.__getitem__, effect.to if sim.keepalives else ()):
            if self.reaches(peer):
                peer.after(
                    sim.conditions.keepalive_delay(),
                    peer._on_keepalive,
                    Keepalive(self.name, effect.ballot),
                )

    def _on_keepalive(self, keepalive: Keepalive) -> None:
        if self.open:
            self.feed(keepalive)

    def _perform_reply(self, effect: Reply, *_: object) -> None:
        to = self._senders.pop(effect.request)
        reply = self._finished(effect.message)
        self.sim.invariants.replied(self.name, self.incarnation, reply)
        if isinstance(reply, Vote) and reply.kind is VoteKind.YES:
            self.sim.invariants.agrees(self.name, self.register, self.disk)
            self.sim.occasions[Occasion.RETURNED] += self.disk.departed > 0
        self._transmit(to, reply)

    def _perform_stage(self, effect: StageObjects, *_: object) -> None:
        delay_s = self.sim.conditions.direct_delay()
        if self.sim.links:
            delay_s += self.sim.links.download_s(self, effect)
        self.after(delay_s, self._stage, effect.change, effect.holders, 0)

    def _perform_check_history(self, effect: CheckHistory, *_: object) -> None:
        self._check_history(effect.certificate)

    def _perform_catch_up(self, effect: CatchUp, *_: object) -> None:
        self.catch_up(effect.version, effect.holders, effect.known_committed)

    def _perform_check_readiness(self, effect: CheckReadiness, *_: object) -> None:
        # Queued handovers wait for their new voters one after another (P3).
        self.active_at.append(self.sim.now)
        self.mover.check_readiness(effect)

    def _perform_discard(self, effect: Discard, *_: object) -> None:
        self.disk.stage.pop(effect.change.position.digest, None)
        if self.sim.on_log is not None:
            self.sim.log(self.name, f"drops the objects of {names(effect.change)}")

    def _perform_aborted(self, effect: Aborted, *_: object) -> None:
        self.sim.invariants.aborted(effect.change)
        if self.sim.on_log is not None:
            self.sim.log(self.name, f"certainly aborted: {names(effect.change)}")

    def _perform_answer(self, effect: Answer, *_: object) -> None:
        if effect.outcome.kind is not OutcomeKind.UNKNOWN:
            self.disk.stage.pop(effect.submitted, None)
        if self.delegation.returns(effect):
            return
        if self.sim.on_log is not None:
            self.sim.log(self.name, describe_answer(effect.submitted, effect.outcome))
        self.sim.invariants.answered(effect.submitted, effect.outcome)

    def _perform_delegation(self, effect: DelegateToOwner, *_: object) -> None:
        self.delegation.send(effect)

    def _perform_rounds_ended(self, effect: RoundsEnded, *_: object) -> None:
        self.sim.log(
            self.name, f"has ended all rounds below {effect.in_round} at version {effect.version}"
        )
        self.delegation.rounds_ended(effect)

    def _perform_settle(self, *_: object) -> None:
        self.sim.log(self.name, "in doubt for too long: asks a majority")
        if not self._settling:
            self._settling = True
            self.reader.query(self._settle_doubt)

    def _perform_alarm(self, effect: Alarm, *_: object) -> None:
        self.sim.log(self.name, f"ALARM {effect.reason}")
        self.sim.invariants.alarm(self.name, effect.reason)

    def _perform_keep_aside(self, effect: KeepAside, *_: object) -> None:
        self.disk.aside = self.disk.aside or effect.aside
        self._perform_alarm(Alarm(effect.aside.detail))

    def _perform_broke(self, effect: Broke, *_: object) -> None:
        raise effect.error

    def _perform_note(self, effect: Note, *_: object) -> None:
        if self.sim.on_log is not None:
            self.sim.log(self.name, f"nothing done: {effect.reason}")

    # ------------------------------------------------------------ timers

    def _perform_wake(self, effect: Wake, event: Event) -> None:
        """Replaces the requested wake-up time.
        A new timer is needed only if the new time is earlier."""
        if effect.at <= self.clock() and isinstance(event, Tick):
            raise Broken(
                f"{self.name} was woken at {self.clock():.3f} and asks to be woken "
                f"at {effect.at:.3f}"
            )
        self._wake_at = effect.at
        if effect.at < self._armed_at:
            self._arm(effect.at)

    def _arm(self, at: float) -> None:
        self._armed_at = at
        self.after(max(0.0, (at - self.clock()) / self.rate), self._ring, at)

    def _ring(self, armed_at: float) -> None:
        if self._armed_at != armed_at:
            return
        self._armed_at = math.inf
        if self._wake_at > self.clock() + 1e-6:
            self._arm(self._wake_at)
            return
        second = int(self.sim.now)
        self._ticks[second] += 1
        if self._ticks[second] > TICKS_PER_SECOND_MAX:
            raise Broken(f"{self.name} was woken {self._ticks[second]} times within one second")
        self.feed(Tick(), self._wake_at)

    # ------------------------------------------------------------ the journal

    @property
    def writing(self) -> bool:
        """Whether a journal write is queued or not yet fsynced."""
        return bool(self.queued or self.disk.tail) or self._synced_at > self.sim.now

    def _flush(self, commit: WriteLater) -> None:
        """Writes a queued commit unless another write has already stored it.
        Retries if the disk is full (J2)."""
        if commit in self.queued and not self.disk.failed:
            self.write(None, None)
            self.after(1.0, self._flush, commit)

    def write(self, op: Op | None, certificate: Certificate | None, then: Then = None) -> None:
        """Queues a write. Writes are logged, fsynced and completed in order. Each write also stores
        the commits that were queued before it (J1). If ``op`` is ``None``, only those commits are
        written."""
        written_s, synced_s = self.sim.conditions.journal_delays(self.name)
        now = self.sim.now
        self._written_at = max(self._written_at, now + written_s)
        self._synced_at = max(self._synced_at, self._written_at + synced_s)
        self.active_at += (
            min(now + second, self._synced_at) for second in range(int(self._synced_at - now) + 2)
        )
        self.after(
            self._written_at - now,
            self._write_now,
            tuple(self.queued),
            op,
            certificate,
            self._synced_at,
            then,
        )

    def _write_now(
        self,
        commits: tuple[WriteLater, ...],
        op: Op | None,
        certificate: Certificate | None,
        synced_at: float,
        then: Then,
    ) -> None:
        disk = self.disk
        sim = self.sim
        fault = sim.conditions.disk_fault(self.name)
        if disk.failed or fault is not Fault.NONE:
            sim.refusals.unable(self.name)
        pending: Pending | None = None
        verdict = WriteVerdict.REFUSED
        record = self.voter.record
        if not disk.failed and fault is not Fault.REFUSED:
            logged = len(disk.tail)
            for commit in commits:
                self._log_commit(commit)
            if op is not None:
                verdict, record = self._log(op, certificate)
            if fault is Fault.FAILED:
                disk.failed = True
                verdict = WriteVerdict.REFUSED
                record = self.voter.record
            elif len(disk.tail) > logged:
                pending = disk.tail[-1]
        # When a pause ends, the results of earlier writes are delivered first.
        if synced_at <= sim.now != self.paused_until:
            self._synced(op, certificate, verdict, record, pending, then)
            return
        if pending is not None and sim.conditions.fragile:
            epoch = self.epoch
            if sim.conditions.crashes(sim, self.name, pending) and self.epoch == epoch:
                self.crash()
        self.after(
            max(0.0, synced_at - sim.now),
            self._synced,
            op,
            certificate,
            verdict,
            record,
            pending,
            then,
        )

    def _log_commit(self, commit: WriteLater) -> None:
        if commit in self.queued:  # otherwise an earlier write has already stored the commit
            self.queued.remove(commit)
            verdict, _ = self._log(commit.op, commit.certificate)
            if verdict not in (WriteVerdict.DONE, WriteVerdict.REPEATED):
                raise Broken(
                    f"{self.name} counts {names(commit.op.change)} as committed, "
                    f"and its journal says {verdict.value}"
                )

    def _log(self, op: Op, certificate: Certificate | None) -> tuple[WriteVerdict, AcceptorRecord]:
        disk = self.disk
        sim = self.sim
        before, register = disk.latest
        record, verdict = op.on(before)
        if verdict is WriteVerdict.DONE:
            disk.tail.append(self._pending(op, record, register, certificate))
            sim.invariants.written(self.name, before, record)
            if isinstance(op, SnapshotOp):
                sim.invariants.snapshot(self.name, before, record, op.register)
        if isinstance(op, AcceptOp) and op.base.version > before.committed.version:
            raise Broken(
                f"{self.name} accepts on {op.base}, and the commit of that is not in its journal"
            )
        if sim.on_log is not None:
            sim.log(self.name, f"wrote {describe_op(op)}: {verdict.value}")
        return verdict, record

    def _pending(
        self, op: Op, record: AcceptorRecord, register: Register, certificate: Certificate | None
    ) -> Pending:
        if isinstance(op, AcceptOp) and op.change is not None:
            packs = op.change.packs
            self.sim.invariants.named(op.change)
            lacks_packs = packs and not self.disk.holds(packs)
            if lacks_packs or not self.disk.files.issuperset(op.change.files):
                raise Broken(f"{self.name} accepts {names(op.change)} without its objects")
            return Pending(
                record, register, stage=(op.change.position.digest, packs) if packs else None
            )
        if isinstance(op, CommitOp):
            change = op.change
            if (
                change.packs
                and self.deleted_at_version < change.position.version
                and not self.disk.holds(change.packs)
            ):
                raise Broken(f"{self.name} commits {names(change)} without its objects")
            after = self.sim.value(register, change)
            self.sim.invariants.valued(after)
            return Pending(record, after, HistoryEntry(change, certificate, 0))
        if isinstance(op, SnapshotOp):
            return Pending(record, op.register, HistoryEntry(op.change, certificate, 0))
        return Pending(record, register)

    def _synced(
        self,
        op: Op | None,
        certificate: Certificate | None,
        verdict: WriteVerdict,
        record: AcceptorRecord,
        pending: Pending | None,
        then: Then,
    ) -> None:
        if pending is not None:
            self._durable(self.disk.fsync(pending))
        if op is not None:
            self._report_written(op, certificate, verdict, record, then)

    def _durable(self, settled: list[Pending]) -> None:
        for done in settled:
            if done.entry is not None:
                self.sim.invariants.committed(done.entry.change)

    def _report_written(
        self,
        op: Op,
        certificate: Certificate | None,
        verdict: WriteVerdict,
        record: AcceptorRecord,
        then: Then,
    ) -> None:
        written = Written(op, verdict, record, certificate)
        epoch = self.epoch
        conditions = self.sim.conditions
        if conditions.fragile and conditions.crashes(self.sim, self.name, written):
            if self.epoch == epoch:
                self.crash()
            return
        doubt = self.coordinator._clients.doubt
        skips = isinstance(op, SnapshotOp) and verdict is WriteVerdict.DONE
        if skips and doubt is not None and doubt.change.position.version < record.committed.version:
            self.sim.invariants.skipped.update(map(stem, doubt.change.txns))
            self.sim.occasions[Occasion.DOUBT_SKIPPED] += 1
        if skips:
            self.sim.invariants.skipped.update(
                stem(each.pending.txn) for each in self.delegation.delegated
            )
        self.feed(written)
        if self.epoch == epoch and then is not None:
            then()

    def _perform_apply(self, effect: Apply, *_: object) -> None:
        self.sim.invariants.committed(effect.change)
        if self.disk.aside is None:
            self.sim.invariants.in_service(self.name, effect.register)
        if effect.snapshot:
            self.backfill.wake()
        self.active_at.append(self.sim.now)
        delay_s = self.sim.conditions.apply_delay()
        if delay_s > 0:
            self.after(delay_s, self._apply, effect.register)
        else:
            self._apply(effect.register)

    def _apply(self, register: Register) -> None:
        """Makes ``register`` visible to reads, and updates the refs on disk.
        The previous ref update is now durable (V6)."""
        if register.position.version <= self.applied.position.version:
            return
        self.disk.marked = self.disk.applied
        self.disk.applied = min(register.position.version, len(self.disk.history))
        self.applied = register
        self.reader.applied()

    def _decide(self, effect: Decide, *_: object) -> None:
        own = self._signed(StatementKind.YES_CHANGE, effect)
        decision = self._signed(StatementKind.DECISION, effect)
        position = effect.change.position
        votes = (*effect.votes, own)
        digest = self.register.voters.digest
        certificate = Certificate(
            REPOSITORY, digest, effect.quorum, position, effect.ballot, votes, decision
        )
        flaw = self.sim.flaw(certificate, self.register.voters)
        if flaw:
            raise Broken(f"{self.name} makes an invalid certificate: {flaw}")
        self.sim.invariants.decided(effect.change, effect.quorum)
        if effect.change.handover and effect.change.requests[0].node != self.name:
            self.sim.occasions[Occasion.HANDOVER_FOUND] += 1
        self.sim.invariants.agrees(self.name, self.register, self.disk)
        if self.sim.on_log is not None:
            self.sim.log(self.name, f"decided {names(effect.change)} at {effect.ballot}")
        self._decided = Decided(effect.change, certificate)

    def _signed(self, kind: StatementKind, effect: Decide) -> SignedVote:
        digest = self.register.voters.digest
        position = effect.change.position
        incarnation = self.incarnation
        statement = Statement(
            kind, REPOSITORY, digest, effect.quorum, position, effect.ballot, incarnation
        )
        return SignedVote(self.name, incarnation, sign(self.name, statement.encode()))

    def _check_history(self, certificate: Certificate) -> None:
        history = self.disk.history
        version = certificate.position.version
        if version > len(history):
            if not self.disk.failed:
                # Retry once the commit is in the journal (J3).
                self.after(0.3, self._check_history, certificate)
            return
        entry = history[version - 1]
        if entry is None:
            return  # backfill verifies the entry when it arrives (K10)
        if entry.change.position != certificate.position:
            raise Broken(
                f"{self.name}: version {version} is {entry.change.position} here, "
                f"{certificate.position} elsewhere"
            )
        if entry.certificate is None:
            history[version - 1] = replace(entry, certificate=certificate)

    # ------------------------------------------------------------ between nodes

    def _transmit(self, to: NodeId, message: Message) -> None:
        """Puts a message into the outbox for its receiver (M2).
        The message is lost if the node crashes before sending it."""
        if self.sim.links:
            message, leaves_s = self.sim.links.send(self.name, to, message)
            self.after(leaves_s, self._seal, to, (message,))
            return
        gathers_s = self.sim.conditions.gathers(self.name)
        if gathers_s is None:
            self._seal(to, (message,))
            return
        if to not in self._boxes:
            self.after(gathers_s, self._empty, to)
        self._boxes.setdefault(to, []).append(message)

    def _empty(self, to: NodeId) -> None:
        self._seal(to, tuple(self._boxes.pop(to)))

    def _seal(self, to: NodeId, messages: tuple[Message, ...]) -> None:
        """Sends an envelope with this node's current epoch and the incarnations granted by this
        node (R4, M5)."""
        envelope = Envelope(
            messages, self.disk.epoch if self.sim.amnesia else None, self.disk.incarnations
        )
        self.sim.conditions.transmit(self.sim, self, to, envelope)

    def deliver(self, to: NodeId, envelope: Envelope) -> None:
        """Delivers the envelope if the receiver is up."""
        sim = self.sim
        receiver = sim.nodes[to]
        if not receiver.up:
            sim.conditions.absent(sim, self, to, envelope)
            return
        if receiver.paused_until > sim.now:
            sim.after(receiver.paused_until - sim.now, self.deliver, to, envelope)
            return
        counts = receiver.membership.accepts(self, envelope)
        epoch = receiver.epoch
        for message in envelope.messages:
            if not receiver.open or receiver.epoch != epoch:
                return
            if sim.on_log is not None:
                sim.log(
                    to,
                    f"from {self.name}: "
                    f"{describe(message)}{'' if counts else ', from an older life'}",
                )
            if not counts:
                continue
            if isinstance(message, Claim | Prepare | Abort | Commit):
                receiver.request(self.name, message)
            elif isinstance(message, Delegate):
                receiver.delegation.receive(self.name, message)
            elif isinstance(message, Returned):
                receiver.feed(message)
            else:
                receiver.feed(Received(self.name, message, receiver.membership.known))

    def _finished(self, reply: TransportReply) -> TransportReply:
        """Completes a reply like the real runtime.
        It signs yes votes, and notes in promises whether the objects are staged."""
        if isinstance(reply, Vote) and reply.kind is VoteKind.YES:
            return replace(reply, signature=sign(self.name, reply.statement.encode()))
        if (
            isinstance(reply, Promise)
            and reply.accepted is not None
            and reply.accepted.change is not None
        ):
            return replace(reply, staged=self.disk.holds(reply.accepted.change.packs))
        if isinstance(reply, Refused) and self.departure:
            return replace(reply, moved=self.departure)
        return reply

    def reaches(self, other: Node) -> bool:
        return other.open and self.sim.conditions.reaches(self.sim, self.name, other.name)

    # ------------------------------------------------------------ objects

    def _stage(self, change: Change, holders: tuple[NodeId, ...], tries: int) -> None:
        problem = self.get(change, holders) or self.get_files(change)
        if problem:
            self.sim.refusals.unable(self.name)
            if tries < 5:
                self.after(0.2, self._stage, change, holders, tries + 1)
                return
            self.sim.log(self.name, f"objects of {names(change)}: {problem}")
        elif change.packs:
            self.sim.log(self.name, f"objects of {names(change)} are here")
        self.feed(ObjectsStaged(change.position.digest, problem))

    def get(self, change: Change | Needs, holders: tuple[NodeId, ...]) -> str:
        """Fetches and fsyncs the objects of a change or a snapshot.
        Returns the reason if that fails."""
        missing = [each for each in change.packs if not self.disk.holds((each,))]
        if missing:
            if not self.sim.conditions.may_stage(self.name):
                return "nobody in reach has the objects"
            others = (
                name for name in dict.fromkeys((*holders, *self.sim.nodes)) if name != self.name
            )
            nodes = [self.sim.nodes[name] for name in others]
            if not all(
                any(self.reaches(node) and node.disk.holds((each,)) for node in nodes)
                for each in missing
            ):
                return "nobody in reach has the objects"
        self._keep(change.position.digest if isinstance(change, Change) else SNAPSHOT, change.packs)
        return ""

    def get_files(self, change: Change) -> str:
        """Fetches a change's large files before voting (L1).
        A node that learns the change without voting skips the files."""
        missing = set(change.files) - self.disk.files
        if missing:
            peers = (
                node
                for node in self.sim.nodes.values()
                if node is not self and missing <= node.disk.files
            )
            if not (self.sim.conditions.may_stage(self.name) and any(map(self.reaches, peers))):
                return "nobody in reach has the large files"
            self.disk.files |= missing
        return ""

    def _keep(self, owner: str, packs: tuple[PackRef, ...]) -> None:
        self.disk.keep(owner, packs)
        self.sync_stage(owner)

    def sync_stage(self, owner: str) -> None:
        """Fsyncs a stage's files and their folder.
        This must happen before any message reports the files as stored."""
        self.disk.loose.discard(owner)

    # ------------------------------------------------------------ doubt

    def _settle_doubt(self, answers: Answers) -> None:
        """Catches up to the version reported by a majority.
        If no node is ahead, settles the change with a claim (R1)."""
        if not answers:
            self._settling = False
            return
        highest = max(
            (status.committed for status in answers), key=lambda position: position.version
        )
        if highest.version > self.register.position.version:
            self.catch_up(highest.version, (), highest)
            self.after(1.0, self._settle_now)
        else:
            self._settle_now()

    def _settle_now(self) -> None:
        self._settling = False
        if self.voter.record.in_doubt is not None:
            self.feed(SettleNow())


PERFORM: dict[type[Effect], Callable[..., None]] = {
    Write: Node._perform_write,
    WriteLater: Node._perform_write_later,
    Decide: Node._decide,
    Send: Node._perform_send,
    Reply: Node._perform_reply,
    SendKeepalive: Node._perform_keepalive,
    StageObjects: Node._perform_stage,
    Apply: Node._perform_apply,
    CheckHistory: Node._perform_check_history,
    CatchUp: Node._perform_catch_up,
    CheckReadiness: Node._perform_check_readiness,
    Discard: Node._perform_discard,
    Aborted: Node._perform_aborted,
    Answer: Node._perform_answer,
    DelegateToOwner: Node._perform_delegation,
    RoundsEnded: Node._perform_rounds_ended,
    Settle: Node._perform_settle,
    Wake: Node._perform_wake,
    Alarm: Node._perform_alarm,
    KeepAside: Node._perform_keep_aside,
    Broke: Node._perform_broke,
    Note: Node._perform_note,
}
