"""One repository on this node: feeds events to its machine (``protocol/replica.py``) and dispatches
the effects.

Everything runs on the event loop. The results of writes, staging and catch-up are fed back as
events. A small push needs no task. Most callers can use a version once it is applied, but git must
wait until it is written out (``applier.py``).

    messaging.py        requests and replies of voters
    staging.py          objects for a vote
    journal_writer.py   writes to the journal
    commits.py          what follows a commit
    waiting_clients.py  clients that wait for an outcome
    catch_up.py         missed changes
    readiness.py        whether new voters are complete
    delegation.py       requests that another node coordinates
"""

import asyncio
import math
from collections import Counter, deque
from collections.abc import Collection, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, contextmanager
from dataclasses import replace

import structlog

from node.cluster.peers.majority import VotersChanged
from node.cluster.replica.advertisements import Advertisements
from node.cluster.replica.applier import Applier
from node.cluster.replica.catch_up import CatchingUp
from node.cluster.replica.commits import Commits
from node.cluster.replica.delegation import delegate_to_owner, delegate_to_voter
from node.cluster.replica.journal_writer import JournalWriter
from node.cluster.replica.messaging import Messaging
from node.cluster.replica.parts import ClusterView, Environment, NodeActivity, Storage
from node.cluster.replica.readiness import check_readiness
from node.cluster.replica.transactions.times import Stopwatch
from node.cluster.replica.transfer.packs import Packs
from node.cluster.replica.transfer.staging import Staging
from node.cluster.replica.waiting_clients import WaitingClients
from node.common.fault_points import FaultPoint
from node.common.ports.errors import Busy, NodeError, NotAMember, ReadUnavailable
from node.common.ports.journal import Loaded
from node.common.tasks import Tasks
from node.common.timeouts import OVERDUE_S
from node.protocol.consensus.outcome import Outcome, OutcomeKind
from node.protocol.consensus.set_aside import Cause, SetAside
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
    Announced,
    Decided,
    Delayed,
    EndRounds,
    Enrolled,
    Event,
    Keepalive,
    Listed,
    Received,
    Requested,
    Resumed,
    Returned,
    SettleNow,
    Submitted,
    Suspected,
    Tick,
    Withdrawn,
)
from node.protocol.messages import (
    Commit,
    Moved,
    Promise,
    PushQuery,
    PushReport,
    Refused,
    Status,
    TransportReply,
    TransportRequest,
    refused,
)
from node.protocol.model.change import MAINTENANCE, ChangeKind
from node.protocol.model.ids import Ballot, NodeId, Oid, Position, RepoId, TxnId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.protocol.reads.staleness import Confirmation
from node.protocol.replica import Replica, machines
from node.records.access.records import ACCESS_REPOSITORY

REASON_SHOWN_MAX = 500

WRITE_OUT_S = 2.0
"""How long to wait for files to be written out, unless the disk is merely slow."""

DELAY_S_MIN = 0.05
"""The coordinator's usual waits allow for an exchange between voters that takes this long."""

log = structlog.get_logger()

STOPPING = "this node is stopping"

_NEVER_DELEGATED = MAINTENANCE - {ChangeKind.LABEL, ChangeKind.MARK}


class ReplicaHost:
    """Runs one repository's ``protocol.Replica`` on this node."""

    def __init__(
        self,
        repository: RepoId,
        env: Environment,
        storage: Storage,
        cluster: ClusterView,
        activity: NodeActivity,
        loaded: Loaded,
    ) -> None:
        self.repository = repository
        self.readers = 0
        """The number of reads that are waiting on this replica."""
        self.confirmation = Confirmation()
        """When a majority last confirmed this copy. Bounded reads use it to compute staleness."""
        self.rounds_ended: RoundsEnded | None = None
        """The latest result of ``end_rounds``."""
        self.advertisements = Advertisements()
        self._receiving = Counter[str]()
        """The idempotency keys of the pushes that this node receives, checks or waits for."""
        self._env = env
        self._storage = storage
        self._cluster = cluster
        self._activity = activity

        config = env.config
        self.voter, self.coordinator = machines(
            config.me,
            loaded.record,
            loaded.register,
            config.timing,
            now=env.clock.now(),
            quorum_rule=cluster.nodes.quorum_rule(repository),
            spread=env.entropy.uniform(1.0),
            aside=loaded.aside,
            incarnation=storage.journal.identity.incarnation,
            incarnations=storage.journal.epochs.incarnations,
            departed=loaded.record.promised.set_number,
        )
        self._departure = loaded.departure
        self._had_skipped = bool(loaded.skipped)
        self._machine = Replica(self.voter, self.coordinator, loaded.register, loaded.aside)
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = math.inf
        self._next: deque[Event] = deque()
        """Results that were available immediately.
        They are fed to the machine after the current effects are performed."""
        self._tasks = Tasks(repository=repository)
        self._alarms = Tasks(repository=repository)
        """The tasks that write alarms to the journal.
        ``close`` waits for these tasks instead of cancelling them."""
        self._closed: SetAside | None = None
        self._settling = False
        self._delay_s = 0.0
        self._delegations: dict[TxnId, asyncio.Task[None]] = {}
        """The tasks that wait for an owner's reply, by submitted ID. A recall may end a request
        before that reply comes."""
        self._passed_on: dict[TxnId, bool] = {}
        """The requests that wait for a voter's reply (P15), and whether each is withdrawn."""

        self.packs = Packs(
            env.config, storage, cluster, activity.transfers, repository, lambda: self.peers
        )
        self._messaging = Messaging(
            env=env,
            storage=storage,
            peers=cluster.peers,
            report=activity.report,
            repository=repository,
            packs=self.packs,
            tasks=self._tasks,
        )
        self._applier = Applier(storage, activity.alarms, self, loaded, self.packs, self._tasks)
        self._answers = WaitingClients(
            env.config, activity.transactions, self._applier, self._tasks
        )
        self._writer = JournalWriter(
            env=env,
            storage=storage,
            transactions=activity.transactions,
            host=self,
            messaging=self._messaging,
            applier=self._applier,
            tasks=self._tasks,
        )
        self._commits = Commits(
            env=env,
            storage=storage,
            cluster=cluster,
            activity=activity,
            host=self,
            applier=self._applier,
            answers=self._answers,
            tasks=self._tasks,
        )
        self.stamps = self._commits.stamps
        self._staging = Staging(
            storage.store, cluster.peers, activity.files, self.packs, self.feed, self._tasks
        )
        self._catching_up = CatchingUp(
            env=env,
            storage=storage,
            cluster=cluster,
            replica=self,
            writer=self._writer,
            packs=self.packs,
            applier=self._applier,
            tasks=self._tasks,
        )

        self.suspect(cluster.peers.suspected)
        self.feed(Tick())

    # ------------------------------------------------------------ interface for the node

    @property
    def register(self) -> Register:
        """The last committed value; ``applied_register`` may be older."""
        return self._machine.register

    @property
    def voters(self) -> VoterSet:
        return self._machine.register.voters

    @property
    def votes(self) -> bool:
        """Whether this node belongs to the latest known voter set."""
        return self.voter.abstains is None

    @property
    def has_copy(self) -> bool:
        return self._machine.register.position.version > 0

    @property
    def has_clients(self) -> bool:
        return bool(self._answers)

    def departed_after(self, version: int) -> bool:
        """Whether this node has deleted its copy of ``version``.
        A peer that still offers it has missed a handover (P7)."""
        departure = self._departure
        copying = self.repository in self._activity.transfers.incoming
        return (
            departure is not None
            and version <= departure.committed.version
            and not (self.has_copy or copying)
        )

    @property
    def aside(self) -> SetAside | None:
        """The reason why this replica is set aside or closed, if there is one."""
        return self._machine.aside or self._closed

    @property
    def busy(self) -> bool:
        """Whether this replica must stay in memory.
        For example, it may have an alarm that is not in the journal yet."""
        waiting = (
            self._messaging.owed
            or self._answers
            or self._writer.pending
            or self._tasks
            or self.readers
            or self.aside
        )
        return (
            bool(waiting or self._receiving)
            or self._applier.busy
            or self.coordinator.busy
            or self.in_doubt
        )

    @property
    def in_doubt(self) -> bool:
        return self.voter.record.in_doubt is not None

    @property
    def accepted_at(self) -> float:
        return self._writer.accepted_at

    @property
    def closed(self) -> bool:
        return self._closed is not None

    def status(self) -> Status:
        """Returns this node's answer to a reader's query (R5)."""
        status = self.voter.status(self.applied, str(self.aside or "")[:REASON_SHOWN_MAX])
        if self.progresses:
            status = replace(status, working=True)
        if self._departure and not self.has_copy:
            status = replace(status, committed=self._departure.committed)
        return status

    @contextmanager
    def receiving(self, key: str) -> Iterator[None]:
        """Within the context, ``report`` says that a push with this idempotency key is pending."""
        self._receiving[key] += 1
        try:
            yield
        finally:
            self._receiving[key] -= 1
            if not self._receiving[key]:
                del self._receiving[key]

    async def report(self, query: PushQuery) -> PushReport:
        """Returns what this node knows of earlier copies of a push (D3, D4)."""
        key = query.key
        doubt = self.voter.record.in_doubt
        # The coordinator of these changes may have no record of them (C15).
        changes = list(self._messaging.preparing)
        if doubt:
            changes.append(doubt)
        in_doubt = any(request.key == key for change in changes for request in change.requests)
        pending = key in self._receiving or self._answers.has_key(key) or in_doubt
        # A flush could wait for a slow disk. The coordinator knows the keys of queued commits.
        search = await self._storage.journal.search_key(self.repository, key, flush=False)
        committed = search.found or key in self.coordinator.keys
        shown = self.advertisements.shown_to(query.client)
        return PushReport(pending, shown.version, committed, self._env.clock.now() - shown.shown_at)

    def request(
        self, sender: NodeId, number: str, message: TransportRequest, obstacle: str = ""
    ) -> None:
        """Handle a peer's verified claim, prepare, abort or commit.
        The reply is sent once its effects are durable."""
        if self._closed:
            self._cluster.peers.outbox.refuse(sender, number, message, str(self.aside))
            return
        flaw = self._flaw(message) if isinstance(message, Commit) else None
        if flaw:
            self.alarm(
                f"a commit of {sender} carries an invalid certificate: {flaw}", set_aside=False
            )
            return
        request = self._messaging.receive(sender, number, message)
        try:
            self.feed(Requested(request, sender, message, obstacle))
        except NodeError as error:
            if not isinstance(message, Commit):
                self._messaging.reply(request, refused(message, str(error)))

    def _flaw(self, commit: Commit) -> str | None:
        """Returns why the commit's certificate is invalid, or ``None``. If a different voter set
        signed the certificate, it is compared with history instead. Such a certificate can only
        trigger a catch-up (P12)."""
        voters = self._machine.register.voters
        if commit.voters == voters.digest:
            return commit.certificate.flaw(voters, self._env.signer.verify_history)
        self._tasks.spawn(self._commits.check_handover(commit.certificate))
        return None

    def reply(self, sender: NodeId, message: TransportReply) -> None:
        """Handle a peer's verified reply."""
        if not self._messaging.genuine(sender, message):
            log.warning(
                "reply refused",
                peer=sender,
                repository=self.repository,
                kind=type(message).__name__,
            )
            return
        if not isinstance(message, Promise):
            self._activity.transactions.on_reply(sender, message)
        elif message.seen:
            self._cluster.peers.epochs.learn(
                (node, epoch) for node, epoch in message.seen if node != self._env.config.me
            )
        self.feed(Received(sender, message, self._cluster.peers.epochs.incarnations))

    def keepalive(self, sender: NodeId, ballot: Ballot) -> None:
        if sender in self.voters.nodes:
            self.feed(Keepalive(sender, ballot))

    @property
    def progresses(self) -> bool:
        """Whether a slow change or a catch-up is getting ahead, so that a read should keep waiting
        for it (C14)."""
        return self._catching_up.progresses or self.coordinator.progresses(self._env.clock.now())

    def expect_push(self) -> None:
        """Claims a round, and writes objects out for git (F2), while a client is still building its
        pack."""
        self.claim_early()
        self._applier.write_out_objects_soon(WRITE_OUT_S)

    def claim_early(self) -> None:
        """Claims a round for a write that is about to be submitted (C13).

        The coordinator knows only of changes that this node has accepted. An unanswered request or
        a catch-up therefore prevents the claim, because the owner may be busy."""
        if not (self._messaging.owed or self.lags):
            self.feed(Announced())

    def take_first_round(self) -> None:
        """Only the request that has added this repository's ID to the list may call this (C17)."""
        self.feed(Listed())

    async def submit(self, submitted: Submitted, watch: Stopwatch | None = None) -> Outcome:
        """Submit a client's request, and return its outcome. This takes at most its limit plus the
        time for an abort.

        Raises:
            NotAMember: this object is already closed, so nothing was submitted.
            Busy: another node already forwarded the same request to this node, and that request is
                still pending.
        """
        if self._closed:  # a closed replica handles no events, so the request would wait forever
            raise NotAMember(str(self.aside))
        txn = submitted.request.txn
        if txn in self._answers:
            raise Busy("an earlier attempt of this request is still waiting")

        answer = self._answers.expect(submitted)
        try:
            from_peer = submitted.in_round is not None
            self._activity.transactions.begin(
                self.repository, submitted.kind, submitted.request, watch, from_peer=from_peer
            )
            self._note_delay()
            self.feed(submitted)
        except BaseException:
            self._answers.forget(txn)
            raise
        return await answer

    def _note_delay(self) -> None:
        """Tells the coordinator how long its rivals may take to be heard: a request travels there,
        and a proposal back."""
        delay_s = 2 * self._cluster.peers.heartbeats.slowest_round_trip_s(self.peers)
        delay_s = delay_s if delay_s > DELAY_S_MIN else 0.0
        if delay_s != self._delay_s:
            self._delay_s = delay_s
            self.feed(Delayed(delay_s))

    def withdraw(self, txn: TxnId) -> None:
        """Refuses a request that is still queued, and recalls a delegated one.
        A proposal runs to its outcome."""
        if txn in self._passed_on:
            self._passed_on[txn] = True
        self.feed(Withdrawn(txn))

    def waits_for(self, txn: TxnId) -> str:
        """Describes what a submitted request is waiting for, as in "the vote of node-2"."""
        return self.coordinator.waits_for(txn) if self.votes else "the repository's voters"

    def set_aside(self, aside: SetAside) -> None:
        """Stop voting and serving reads.
        The caller must persist the reason, unless the next replay will fix the problem."""
        self._report_alarm(str(aside), set_aside=True)
        self.feed(aside)
        self._applier.set_aside()

    def set_aside_durably(self, aside: SetAside) -> None:
        """Like ``set_aside``, but also writes the reason to the journal."""
        self.feed(aside)
        self._keep_aside(aside)

    def alarm(self, reason: str, *, set_aside: bool) -> None:
        """Reports a violated invariant.
        With ``set_aside``, the replica is also set aside, and a repair cannot restore it."""
        if set_aside:
            self.set_aside_durably(SetAside(Cause.HISTORY, reason))
        else:
            self._report_alarm(reason, set_aside=False)

    def _keep_aside(self, aside: SetAside) -> None:
        """Persists the reason, even if the replica is already set aside.
        This stops a running repair from clearing it."""
        self._report_alarm(str(aside), set_aside=True)
        self._alarms.spawn(self._storage.journal.set_aside(self.repository, aside))
        self._applier.set_aside()

    def _report_alarm(self, reason: str, *, set_aside: bool) -> None:
        log.error("alarm", repository=self.repository, reason=reason, set_aside=set_aside)
        self._activity.alarms.record(self.repository, reason)

    def paused(self) -> AbstractAsyncContextManager[Register | None]:
        """Pauses writing within the context, and yields the value on disk.
        See ``Applier.paused``."""
        return self._applier.paused()

    def suspect(self, nodes: frozenset[NodeId]) -> None:
        """Passes the new set of suspected nodes to the machine."""
        self.feed(Suspected(nodes))

    def enrolled(self, node: NodeId, incarnation: int) -> None:
        """Records that this node has persisted a peer's newer incarnation.
        Call it before replying to that peer (R4)."""
        self.feed(Enrolled(node, incarnation))

    def settle(self, version: int) -> None:
        """Settles an undecided change found by a read.
        ``version`` is the change's committed base version (R5)."""
        self.feed(SettleNow(version))

    def end_rounds(self) -> None:
        """Asks the coordinator to end all rounds.
        History then shows which delegated requests were committed (C12)."""
        self.feed(EndRounds())

    def catch_up(
        self, version: int, holders: tuple[NodeId, ...], known_committed: Position | None = None
    ) -> None:
        """Fetch history up to ``version`` in the background. Concurrent calls share one catch-up.
        See ``effects.CatchUp``."""
        if not self._closed and not (self._departure and self.departed_after(version)):
            self._catching_up.to(version, holders, known_committed)

    @property
    def lags(self) -> bool:
        """Whether this replica knows of committed changes that are not yet visible to reads."""
        return self._catching_up.running or self.applied < self.register.position.version

    @property
    def may_be_outdated(self) -> bool:
        """Whether this replica has a sign of a change that it does not show yet."""
        return bool(self.lags or self.in_doubt or self._messaging.owed)

    @property
    def catching_up_s(self) -> float:
        """The age of the running catch-up, or 0 if there is none."""
        return self._catching_up.running_s

    def follow(self, later: Moved) -> None:
        """Catches up on the handovers that led to the voter set in ``later`` (P1)."""
        self.catch_up(
            later.committed.version, later.voters.others(self._env.config.me), later.committed
        )

    @property
    def applied(self) -> int:
        """The version that is visible to reads."""
        return self._applier.applied

    @property
    def applied_register(self) -> Register:
        """The value that is visible to reads."""
        return self._applier.register

    async def wait_applied(self, version: int, timeout_s: float) -> bool:
        """Whether ``version`` is applied within ``timeout_s``.
        Returns at once if the replica is set aside."""
        return await self._applier.wait(version, timeout_s)

    async def flush(self) -> None:
        """Returns once the journal has all commits of this replica (J1).
        Raises ``StorageError``."""
        if self._writer.pending or self._storage.journal.failed:
            await self._storage.journal.flush()

    async def skipped(self) -> range:
        """Returns the versions that the history lacks (K10). Raises ``StorageError``."""
        if self._had_skipped or self._writer.has_skipped:
            return await self._storage.journal.skipped(self.repository)
        return range(0)

    @property
    def disk_register(self) -> Register:
        """The value of the repository on disk."""
        return self._applier.disk_register

    @property
    def synced(self) -> int:
        """The version whose files are durable."""
        return self._applier.synced

    def packs_needed(self) -> set[str] | None:
        """Returns the packs still needed by committed, waiting or accepted changes, or ``None`` if
        they are unknown (K4)."""
        needed = self._applier.packs_needed()
        if needed is None:
            return None
        accepted = self.voter.record.in_doubt
        accepted_packs = accepted.packs if accepted else ()
        return needed.union(self.register.packs, (pack.name for pack in accepted_packs))

    async def is_collected(self) -> bool:
        """Calls ``Packs.is_collected`` with the value on disk."""
        return await self.packs.is_collected(self.disk_register, lambda: self.register)

    async def sync(self, timeout_s: float = WRITE_OUT_S) -> None:
        """Ends the deferral of a sync, and waits for that sync.
        ``synced`` shows whether it has succeeded."""
        await self._applier.sync(timeout_s)

    def write_out_soon(self) -> None:
        self._applier.write_out_soon()

    async def write_out(
        self, version: int | None = None, timeout_s: float = WRITE_OUT_S, *, patient: bool = False
    ) -> bool:
        """Waits until git can read ``version`` (default: the last committed one) from disk (F2).
        See ``Applier.write_out``."""
        if version is None:
            version = self.register.position.version
        return await self._applier.write_out(version, timeout_s, patient=patient)

    async def write_out_objects(self) -> bool:
        """Writes out objects for the git process that validates a push (F2).
        Returns False if some may still be missing."""
        committed = self.register.position.version
        on_disk = await self._applier.write_out_objects(WRITE_OUT_S)
        return committed <= on_disk

    async def read_blobs(self, register: Register, oids: Collection[Oid]) -> Mapping[Oid, bytes]:
        """Reads blobs of ``register``, which must come from this replica. Lost blobs are omitted
        from the result.

        Raises:
            ReadUnavailable: the blobs have not been written to disk yet (F2).
        """
        if not oids:
            return {}
        held = self._storage.store.reader.blobs_in_memory(self._applier.newest_packs)
        if all(oid in held for oid in oids):
            return {oid: held[oid] for oid in oids}
        on_disk = await self._applier.write_out_objects(WRITE_OUT_S)
        if on_disk < register.position.version:
            raise ReadUnavailable(
                f"this node cannot write the files of {register.name} now; try again, "
                "or ask another node"
            )
        return await self._storage.store.reader.read_blobs(register.name, oids)

    async def close(self, reason: str = STOPPING) -> None:
        """End every task and timer.
        Waiting peers are refused, and waiting clients receive the outcome ``unknown``."""
        # Reads that still reference this object must be refused.
        self._closed = SetAside(Cause.CLOSED, reason)
        if self._timer is not None:
            self._timer.cancel()
        self._messaging.refuse_all(reason)
        await self._tasks.end()
        await self._alarms.finished()
        self._answers.close(reason, self.register.voters)
        self._applier.close()

    def __repr__(self) -> str:
        return (
            f"<Replica {self.repository} {self.register.position} applied {self.applied} "
            f"{self.coordinator.state.name}>"
        )

    # ------------------------------------------------------------ machines and effects

    @property
    def peers(self) -> tuple[NodeId, ...]:
        return self.register.voters.others(self._env.config.me)

    def feed(self, event: Event) -> None:
        """Give one event to the machine, and perform its effects in order."""
        if self._closed:
            return
        if isinstance(event, Requested | Submitted) and not self._machine.can_handle(event):
            raise NodeError(f"this replica is set aside: {self.aside}")

        now = self._env.clock.now()
        if now > self._timer_at + OVERDUE_S:
            self._timer_at = now
            self.feed(Resumed())
        for effect in self._machine.handle(event, now):
            self._perform(effect)
        self._messaging.sent()
        while self._next:
            self.feed(self._next.popleft())

    def _on_crash(self, error: Exception) -> None:
        """Answers all waiting requests after the state machine has crashed and lost its effects.
        Peers are told that the replica is set aside. A client receives ``unknown``, unless the
        machine still answers in time."""
        log.error("machine failed", repository=self.repository, exc_info=error)
        reason = str(self.aside)
        self._messaging.refuse_all(reason)
        self._tasks.spawn(self._answers.give_up(reason, self.register.voters))

    def _perform(self, effect: Effect) -> None:
        match effect:
            case Write(op, certificate):
                self._writer.write(op, certificate)
            case WriteLater(op, certificate):
                self._writer.write_later(op, certificate)
            case Decide():
                self._decide(effect)
            case Send(to, message):
                self._messaging.send(to, message)
            case SendKeepalive():
                self._messaging.keep_alive(effect)
            case Reply(number, Promise() as promise):
                self._messaging.reply(number, self._messaging.with_epochs(promise, self.peers))
            case Reply(number, message):
                departure = self._departure if self._departure and not self.has_copy else None
                if departure and isinstance(message, Refused) and message.moved:
                    message = replace(message, moved=departure)
                self._messaging.reply(number, message)
            case StageObjects(change, holders, packs):
                staged = self._staging.stage(change, holders, packs)
                if staged:
                    self._next.append(staged)
            case CatchUp(version, holders, known_committed):
                self.catch_up(version, holders, known_committed)
            case Apply():
                self._commits.apply(effect)
            case CheckHistory(certificate) if certificate.position != self._commits.certified:
                self._tasks.spawn(self._commits.check_history(certificate))
            case Discard(change):
                self._tasks.spawn(self._storage.store.discard(change))
            case Aborted(change, reason):
                self._tasks.spawn(
                    self._activity.transactions.settle(change, OutcomeKind.ABORTED, reason)
                )
            case Answer(submitted, outcome):
                self._answer(submitted, outcome)
            case DelegateToOwner():
                self._begin_delegation(effect)
            case RoundsEnded():
                self.rounds_ended = effect
            case Settle():
                self._settle()
            case Wake(at):
                self._wake(at)
            case CheckReadiness():
                self._check_readiness(effect)
            case Alarm(reason):
                self.alarm(reason, set_aside=False)
            case KeepAside(aside):
                self._keep_aside(aside)
            case Broke(error):
                self._on_crash(error)
            case Note(reason):
                log.debug("nothing done", repository=self.repository, reason=reason)

    def _answer(self, txn: TxnId, outcome: Outcome) -> None:
        self._end_delegation(txn)
        if outcome.moved and self._cluster.nodes.from_list:
            self._tasks.spawn(self._delegate(txn, outcome))
        else:
            self._answers.answer_when_visible(txn, outcome)

    def _check_readiness(self, effect: CheckReadiness) -> None:
        check = check_readiness(
            config=self._env.config,
            storage=self._storage,
            peers=self._cluster.peers,
            activity=self._activity,
            copy=self,
            effect=effect,
            feed=self.feed,
        )
        self._tasks.spawn(check)

    def _begin_delegation(self, effect: DelegateToOwner) -> None:
        self._activity.transactions.delegated_to_owner(effect.txn, self.register.position.version)
        txn = effect.submitted.request.txn
        self._end_delegation(txn)
        self._delegations[txn] = self._tasks.spawn(self._delegate_to_owner(effect))

    def _end_delegation(self, txn: TxnId) -> None:
        waiting = self._delegations.pop(txn, None)
        if waiting:
            waiting.cancel()

    async def _delegate(self, txn: TxnId, outcome: Outcome) -> None:
        """Passes a request to the current voters (P15). Most maintenance is not passed on: the
        voters do it themselves. A request that was delegated to this node goes back to its sender
        (C10)."""
        submitted = self._answers.submitted(txn)
        if submitted and submitted.in_round is None and submitted.kind not in _NEVER_DELEGATED:
            self._activity.transactions.delegated(txn)
            self._passed_on[txn] = False
            try:
                outcome = await delegate_to_voter(
                    self._env.config,
                    self._storage.store,
                    self._cluster,
                    self.register,
                    submitted,
                    outcome,
                    is_withdrawn=lambda: self._passed_on[txn],
                )
            finally:
                del self._passed_on[txn]

        follows = self.has_copy or self.repository == ACCESS_REPOSITORY.key
        if outcome.position is not None and follows:
            holders = tuple(vote.node for vote in outcome.votes)
            self.catch_up(outcome.position.version, holders, outcome.position)
            self._answers.answer_when_visible(txn, outcome)
        else:
            self._answers.answer(txn, outcome)

    async def _delegate_to_owner(self, effect: DelegateToOwner) -> None:
        """Passes a request to the owner of the round (C9). If the owner rejects it, this node waits
        briefly to catch up with the owner. The caller's next attempt can then use current refs."""
        reply = await delegate_to_owner(
            self._env.config, self._storage.store, self._cluster.peers, self.register, effect
        )
        if reply.version and reply.outcome and reply.outcome.kind is OutcomeKind.REJECTED:
            await self.wait_applied(reply.version, self._env.config.timing.recall_s)
        self._delegations.pop(effect.submitted.request.txn, None)
        self.feed(Returned(effect.txn, reply.outcome))

    def _wake(self, at: float) -> None:
        """Sets the timer, unless it is already set for an earlier time.
        After each tick, the machine requests the next one."""
        if at < self._timer_at:
            if self._timer is not None:
                self._timer.cancel()
            self._timer_at = at
            delay_s = max(0.0, at - self._env.clock.now())
            self._timer = asyncio.get_running_loop().call_later(delay_s, self._on_timer)

    def _on_timer(self) -> None:
        overdue = self._env.clock.now() > self._timer_at + OVERDUE_S
        self._timer = None
        self._timer_at = math.inf
        if overdue:
            self.feed(Resumed())
        self.feed(Tick())

    def _decide(self, decision: Decide) -> None:
        """Builds the certificate for a decision (C4)."""
        self._activity.transactions.decided(self.repository, decision.ballot)
        self._env.faults.hit(FaultPoint.BEFORE_DECISION)
        certificate = self._messaging.certificate(decision, self.register.voters.digest)
        self._next.append(Decided(decision.change, certificate))

    def _settle(self) -> None:
        if not self._settling:
            self._settling = True
            self._tasks.spawn(self._settle_doubt())

    async def _settle_doubt(self) -> None:
        """Catches up with a majority.
        If the change is still in doubt, the coordinator claims a round to settle it (R1)."""
        try:
            answers = await self._cluster.majority.answers(self.register.voters, self.status())
            holder, highest = max(answers.items(), key=lambda answer: answer[1].committed.version)
            if highest.committed.version > self.register.position.version:
                self.catch_up(highest.committed.version, (holder,), highest.committed)
                await self.wait_applied(
                    highest.committed.version, self._env.config.prepare_timeout_s
                )
            if self.in_doubt:
                log.info(
                    "settling a doubt",
                    repository=self.repository,
                    accepted=str(self.voter.record.accepted_ballot),
                )
                self.feed(SettleNow())
        except NodeError as error:
            if isinstance(error, VotersChanged) and error.later:
                self.follow(error.later)
            log.info("doubt not settled yet", repository=self.repository, reason=str(error))
        finally:
            self._settling = False
