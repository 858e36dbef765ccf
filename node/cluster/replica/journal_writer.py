"""Performs a replica's writes to the journal, and feeds each result back to its machine."""

import asyncio
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from typing import Protocol

import structlog

from node.cluster.replica.applier import Applier
from node.cluster.replica.messaging import Messaging
from node.cluster.replica.parts import Environment, Storage
from node.cluster.replica.pending_commits import Writing, unwritten
from node.cluster.replica.transactions.recorder import Transactions
from node.common.fault_points import FaultPoint
from node.common.ports.errors import DiskRefused, StorageError
from node.common.tasks import Tasks
from node.protocol.consensus.acceptor import AcceptOp, CommitOp, Op, SnapshotOp, WriteVerdict
from node.protocol.consensus.coordinator import Coordinator
from node.protocol.consensus.coordinator_states import State
from node.protocol.consensus.set_aside import Cause, SetAside
from node.protocol.consensus.voter import Voter
from node.protocol.events import Event, Written
from node.protocol.messages import InlinePack
from node.protocol.model.certificate import Certificate
from node.protocol.model.change import Change, ChangeKind
from node.protocol.model.ids import Position, RepoId
from node.protocol.model.register import Register
from node.protocol.recovery.catch_up import Step
from node.protocol.recovery.snapshot import Snapshot

log = structlog.get_logger()


class Host(Protocol):
    """What this module needs of ``ReplicaHost``."""

    repository: RepoId
    voter: Voter
    coordinator: Coordinator

    @property
    def register(self) -> Register: ...

    def feed(self, event: Event) -> None: ...

    @property
    def closed(self) -> bool: ...

    def set_aside(self, aside: SetAside) -> None: ...

    def set_aside_durably(self, aside: SetAside) -> None: ...


class JournalWriter:
    """Performs one repository's journal writes.
    Nothing is accepted or committed before its objects are on this node."""

    def __init__(
        self,
        env: Environment,
        storage: Storage,
        transactions: Transactions,
        host: Host,
        messaging: Messaging,
        applier: Applier,
        tasks: Tasks,
    ) -> None:
        self._env = env
        self._storage = storage
        self._transactions = transactions
        self._host = host
        self._messaging = messaging
        self._applier = applier
        self._tasks = tasks
        self.pending = 0
        """The number of writes that the journal has not finished."""
        self.has_skipped = False
        """Whether it has been asked to write a snapshot."""
        self.accepted_at = env.clock.now()
        """When this node first accepted the change in doubt, or loaded it from the journal."""

    def write(self, op: Op, certificate: Certificate | None) -> None:
        """Start a conditional write, and feed its result back as an event.
        An acceptance is written with its small packs."""
        change = None
        if isinstance(op, AcceptOp):
            change = op.change
            if op.ballot.node == self._host.voter.me:
                self._transactions.proposed(op)
        if change is not None and change.kind is ChangeKind.UPLOAD:
            self._tasks.spawn(self._accept_files(op, change))
        elif change is None or not change.packs:
            self._write_with(op, certificate, ())
        elif (packs := self._storage.store.at_hand(change)) is not None:
            self._write_with(op, certificate, packs)
        else:
            self._tasks.spawn(self._accept_large(op, change))

    def write_later(self, op: CommitOp, certificate: Certificate | None) -> None:
        """Queue a commit (J1). Its packs were already stored on acceptance.
        The replica is busy until the write ends (J3)."""
        writing = self._storage.journal.write(
            op, at_ms=self._env.clock.wall_ms(), certificate=certificate, later=True
        )
        writing.add_done_callback(partial(self._written_later, op.change.position))
        self.pending += 1
        self._applier.unwritten(op.change.position.version, writing)

    async def learn(self, proved: Sequence[Step]) -> None:
        """Commit proven changes in order (R2). Their objects must be staged. The journal performs
        writes in call order, and writes queued together share one fsync. Another commit may arrive
        meanwhile and make the base of a write outdated. The journal then refuses that write and all
        later writes."""
        store = self._storage.store
        writes = []
        for step in proved:
            if step.change.position.version <= self._host.register.position.version:
                continue
            if step.needs_objects:
                missing = await store.missing(step.change)
                if missing:
                    raise DiskRefused(f"objects are missing: {missing[0].name}")
            packs = store.inline(step.change.packs) if step.needs_objects else ()
            writes.append((CommitOp(self._host.repository, step.change), step.certificate, packs))
        if writes:
            started = [
                self._write_with(op, certificate, packs) for op, certificate, packs in writes
            ]
            await asyncio.wait(started)

    async def skip_to(self, snapshot: Snapshot) -> None:
        """Commit a verified snapshot whose objects are staged (K9)."""
        store = self._storage.store
        needs = snapshot.register.needs(self._host.register.position.version)
        missing = await store.missing(needs)
        if missing:  # a small pack may have been evicted while large ones were downloaded
            await store.discard(needs)
            raise DiskRefused(f"objects are missing: {missing[0].name}")
        self.has_skipped = True
        op = SnapshotOp(self._host.repository, snapshot.entry.change, snapshot.register)
        writing = self._write_with(op, snapshot.entry.certificate, store.inline(needs.packs))
        await asyncio.wait([writing])
        if self._storage.journal.failed:
            # Keep the objects, since the next start may find the snapshot in the journal (O4).
            return
        if writing.exception() or writing.result()[0] is not WriteVerdict.DONE:
            await store.discard(needs)

    async def _accept_large(self, op: Op, change: Change) -> None:
        store = self._storage.store
        try:
            missing = await store.missing(change)
            if missing:
                raise DiskRefused(f"objects are missing: {missing[0].name}")
        except Exception as error:
            self._not_written(op, error)
        else:
            self._write_with(op, None, store.inline(change.packs))

    async def _accept_files(self, op: Op, change: Change) -> None:
        """Accept an upload. Check that its files exist, and protect them from deletion until the
        journal lists them (L1)."""
        files = self._storage.store.files
        with ExitStack() as stack:
            stack.enter_context(files.kept(change.files))
            try:
                lacking = await files.lacking(change.files, durably=True)
                if lacking:
                    raise DiskRefused(f"large file {lacking[0].sha256} is missing")
            except Exception as error:
                self._not_written(op, error)
            else:
                kept = stack.pop_all()
                writing = self._write_with(op, None, ())
                writing.add_done_callback(lambda _: kept.close())

    def _write_with(
        self, op: Op, certificate: Certificate | None, packs: tuple[InlinePack, ...]
    ) -> Writing:
        writing = self._storage.journal.write(
            op, at_ms=self._env.clock.wall_ms(), certificate=certificate, packs=packs
        )
        writing.add_done_callback(partial(self._written, op, certificate, self._env.clock.now()))
        self.pending += 1
        return writing

    def _written(
        self, op: Op, certificate: Certificate | None, began_at: float, writing: Writing
    ) -> None:
        self.pending -= 1
        error = writing.exception()
        if error is not None:
            self._not_written(op, error)
            return
        verdict, record = writing.result()
        if isinstance(op, AcceptOp) and verdict is WriteVerdict.DONE:
            self._accepted(op, began_at)
        self._host.feed(Written(op, verdict, record, certificate))

    def _accepted(self, op: AcceptOp, began_at: float) -> None:
        self._env.faults.hit(FaultPoint.AFTER_ACCEPT)
        before = self._host.voter.record.in_doubt
        now = self._env.clock.now()
        if before is None or op.change is None or before.position != op.change.position:
            self.accepted_at = now
        if op.ballot.node == self._host.voter.me:
            sent = self._host.coordinator.state is not State.ISSUING
            self._transactions.accepted(op, now - began_at, sent=sent)
        else:
            self._messaging.accepted(op.ballot, now - began_at)

    def _not_written(self, op: Op, error: BaseException) -> None:
        """Tell the machine that a write was refused.
        This node must not send a promise or vote that it failed to store."""
        ours = not isinstance(error, StorageError)
        said = repr(error) if ours else str(error)
        log.error(
            "journal refused a write",
            repository=self._host.repository,
            op=type(op).__name__,
            error=said,
            exc_info=ours and error,
        )
        # The write may or may not have happened: assume the worst.
        if ours and not self._host.closed:
            self._host.set_aside_durably(
                SetAside(Cause.INTERNAL_ERROR, f"the journal was being written: {error!r}")
            )
        self._host.feed(Written(op, WriteVerdict.REFUSED, self._host.voter.record))

    def _written_later(self, position: Position, writing: Writing) -> None:
        """Set the replica aside if a failed write left it ahead of the journal (J2).
        A failed journal stops voting anyway."""
        self.pending -= 1
        problem = unwritten(writing)
        if problem:
            log.error(
                "journal refused a write",
                repository=self._host.repository,
                op="CommitOp",
                error=problem,
            )
            if not (self._host.closed or self._storage.journal.failed):
                reason = f"version {position.version} cannot be written: {problem}"
                self._host.set_aside(SetAside(Cause.NOT_APPLIED, reason))
