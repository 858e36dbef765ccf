"""Implements ``ports.Journal`` in memory. The simulator crashes it, and tests use it as a model for
the real journal.

It is simple rather than fast: values are computed with ``Register.applied``, and the packs in use
are recomputed on each call. It outlives its node: after a simulated crash, pass the same object to
the next node. ``crash`` drops what the real journal may lose: notes, and any commit that no caller
has awaited.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import takewhile

from node.common.ports.errors import (
    DamagedPart,
    DiskRefused,
    HistorySkipped,
    JournalDamaged,
    StorageError,
)
from node.common.ports.journal import (
    Changed,
    Committed,
    DatedPage,
    JournalOwner,
    KeySearch,
    Loaded,
    TransactionRecord,
    UnverifiedRow,
)
from node.protocol.consensus.acceptor import (
    AcceptorRecord,
    CommitOp,
    Op,
    PromiseOp,
    SnapshotOp,
    WriteVerdict,
)
from node.protocol.consensus.outcome import OutcomeKind
from node.protocol.consensus.set_aside import SetAside, harder
from node.protocol.messages import HistoryEntry, InlinePack, Moved
from node.protocol.model.certificate import Certificate
from node.protocol.model.change import PackRef
from node.protocol.model.ids import Ballot, NodeId, Position, RepoId, TxnId
from node.protocol.model.lfs import NO_FILES, NO_LOCKS, Lock
from node.protocol.model.metadata_refs import INTENTS_REF, OPEN_PULLS_PREFIX, PULLS_PREFIX
from node.protocol.model.names import INCOMPLETE_PREFIXES
from node.protocol.model.quorum import VoterSet
from node.protocol.model.refs import EMPTY
from node.protocol.model.register import NO_PACKS, Register
from node.protocol.queries import LOCKS_PAGE_MAX, LockQuery
from node.service.write.quotas import stored_bytes
from node.storage.journal.deferred import Deferred, Notes
from node.storage.journal.feed import JournalFeed
from node.storage.journal.group_commit import LINGER_S, RETRY_S
from node.storage.journal.tables.timelines import Timelines
from node.storage.journal.writes import check_step
from tests.support.fakes.anti_entropy import MemoryFollowed, MemoryTree
from tests.support.fakes.epochs import MemoryEpochs
from tests.support.fakes.integrity import MemoryIntegrity
from tests.support.fakes.levels import MemoryLevels
from tests.support.fakes.rows import Row
from tests.support.fakes.stored_lists import as_loaded

TRANSACTIONS_MAX = 100_000
WAITING_MAX = 10_000


@dataclass(eq=False)
class _Write:
    work: Callable[[], tuple[WriteVerdict, AcceptorRecord]]
    future: asyncio.Future[tuple[WriteVerdict, AcceptorRecord]]
    repository: RepoId
    later: bool
    queued_at: float


class MemoryJournal:
    """An in-memory journal that loses data only in ``crash``.
    If ``failure`` is set, every write raises that exception."""

    def __init__(
        self,
        node: NodeId,
        cluster: str = "gitquorum",
        *,
        transactions_max: int = TRANSACTIONS_MAX,
        journal: str = "",
    ) -> None:
        """``journal`` is the journal's UUID, which distinguishes two journals of one node."""
        self._identity = JournalOwner(node, cluster, journal or f"journal-of-{node}", 1)
        self.levels = MemoryLevels(self._turn)
        self.epochs = MemoryEpochs(
            self._identity.journal, self._records, self._turn, self._forget, self.reset_feed
        )
        self.failure: StorageError | None = None
        self.gone = ""
        self.commits = 0
        """The number of writes that changed something."""
        self.damaged: dict[tuple[RepoId | None, DamagedPart, int], JournalDamaged] = {}
        """The damage injected by a test, and reported by ``damages``."""
        self._integrity = MemoryIntegrity(self)
        self.followed = MemoryFollowed(self)
        self.tree = MemoryTree(self)
        self._transactions_max = transactions_max
        self._rows: dict[RepoId, Row] = {}
        self.files_removed = Counter[str]()
        self._sequence = 0
        self._timelines = Timelines()
        self.feed = JournalFeed(self._timelines, 0, self._feed_page, self._flush_commits)
        self._packs: dict[str, InlinePack] = {}
        self._transactions: dict[TxnId, TransactionRecord] = {}
        self._deferred = Deferred(WAITING_MAX)
        self._queue: list[_Write] = []
        self.write_s = 0.0
        """How long a write takes."""
        self._last_write_s = 0.0
        self.linger_s = LINGER_S

    @property
    def sequence(self) -> int:
        return self._sequence

    @property
    def write_delay_s(self) -> float:
        ages = (
            write.future.get_loop().time() - write.queued_at
            for write in self._queue
            if not write.later
        )
        return max(self._last_write_s, next(ages, 0.0))

    async def measure_write_delay(self) -> None:
        write_s = self.write_s
        await asyncio.sleep(write_s)
        self._last_write_s = write_s

    @property
    def failed(self) -> str:
        return (
            ""
            if self.failure is None or isinstance(self.failure, DiskRefused)
            else str(self.failure)
        )

    def fail(self, reason: str) -> None:
        self.failure = self.failure or StorageError(reason)

    async def check_gone(self) -> None:
        return None

    @property
    def identity(self) -> JournalOwner:
        return replace(self._identity, incarnation=self.epochs.epoch.incarnation)

    def crash(self) -> None:
        """Simulates a kill.
        Notes that have not been written yet are lost, and the start count increases."""
        self._next_start()
        self.levels.current = self.levels.current.restarted()
        self._queue.clear()
        self._deferred.drain()
        self._deferred.written()

    def _next_start(self) -> None:
        self.epochs.next_start()
        self._begin_timeline(self._timelines.restarted(self._sequence))

    def reset_feed(self) -> None:
        """Makes every cursor unknown, as a repair does."""
        self._begin_timeline(Timelines())

    def _begin_timeline(self, timelines: Timelines) -> None:
        self._timelines = timelines
        self.feed.advance(self._sequence, timelines)

    def _number(self) -> int:
        self._sequence += 1
        self.feed.advance(self._sequence)
        return self._sequence

    def copy(self) -> MemoryJournal:
        """Returns a copy, like a snapshot or clone of the disk."""
        other = MemoryJournal(
            self._identity.node,
            self._identity.cluster,
            transactions_max=self._transactions_max,
            journal=self._identity.journal,
        )
        other._rows = {
            name: replace(row, history=dict(row.history)) for name, row in self._rows.items()
        }
        other._sequence = self._sequence
        other._begin_timeline(self._timelines.restarted(self._sequence))
        other._packs = dict(self._packs)
        other._transactions = dict(self._transactions)
        other.damaged = dict(self.damaged)
        self.epochs.copy_to(other.epochs)
        other.levels.current = self.levels.current.restarted()
        other.levels.recorded = self.levels.recorded
        return other

    def write(
        self,
        op: Op,
        *,
        at_ms: int,
        certificate: Certificate | None = None,
        packs: Sequence[InlinePack] = (),
        later: bool = False,
    ) -> asyncio.Future[tuple[WriteVerdict, AcceptorRecord]]:
        loop = asyncio.get_running_loop()
        write = _Write(
            partial(self._write, op, at_ms, certificate, packs),
            asyncio.Future(),
            op.repository,
            later,
            loop.time(),
        )
        self._queue.append(write)
        loop.call_later(self.linger_s if later else self.write_s, self._work_off, write)
        return write.future

    def _work_off(self, last: _Write | None = None) -> None:
        """Performs the queued writes, stopping after ``last``.
        If a deferred commit fails, it stays first in the queue (J2)."""
        if last is not None and last not in self._queue:
            return
        count = len(self._queue) if last is None else self._queue.index(last) + 1
        writes = self._queue[:count]
        self._queue = self._queue[count:]
        if self.failure is not None and not self.failed:
            self._queue[:0] = staying = [write for write in writes if write.later]
            writes = [write for write in writes if not write.later]
            if last in staying:
                asyncio.get_running_loop().call_later(RETRY_S, self._work_off, last)
        for write in writes:
            if not write.later:
                self._last_write_s = min(
                    self.write_s, write.future.get_loop().time() - write.queued_at
                )
            try:
                if self.failure is not None:
                    raise self.failure
                result = write.work()
            except Exception as error:
                if not write.future.done():
                    write.future.set_exception(error)
            else:
                if not write.future.done():
                    write.future.set_result(result)

    def _read_history(self, repository: RepoId | None = None) -> None:
        """Performs pending deferred commits first, so that the read sees them (J3)."""
        if any(write.later and repository in (None, write.repository) for write in self._queue):
            self._work_off()

    def _write(
        self, op: Op, at_ms: int, certificate: Certificate | None, packs: Sequence[InlinePack]
    ) -> tuple[WriteVerdict, AcceptorRecord]:
        row = self._rows.get(op.repository) or Row()
        after, verdict = op.on(row.record)
        if isinstance(op, CommitOp | SnapshotOp) and verdict is WriteVerdict.REPEATED:
            verdict = self._known(row, op.change.position, certificate)
        if verdict is not WriteVerdict.DONE:
            self._written(counts=bool(len(self._deferred)))
            return verdict, row.record
        check_step(row.record, after)
        self.epochs.count()
        if isinstance(op, CommitOp | SnapshotOp):
            self._commit(row, op, HistoryEntry(op.change, certificate, at_ms))
        row.record = after
        self._rows[op.repository] = row
        if not isinstance(op, PromiseOp):
            self._packs.update({pack.sha256: pack for pack in packs})
        self._written()
        return verdict, after

    async def depart(self, repository: RepoId, moved: Moved) -> bool:
        await self.flush()
        row = self._rows.get(repository) or Row()
        if row.register and row.register.voters.number > moved.voters.number:
            return False
        self.epochs.count()
        record = AcceptorRecord(
            max(row.record.promised, Ballot(moved.voters.first_round, NodeId(""), 0))
        )
        self.files_removed.update(name[:2] for name in (row.register.files if row.register else ()))
        self._rows[repository] = Row(
            record, Register(repository, moved.voters), sequence=self._number(), departure=moved
        )
        self._written()
        return True

    async def set_aside(self, repository: RepoId, aside: SetAside) -> None:
        await self._turn()
        row = self._rows.setdefault(repository, Row())
        row.aside = harder(row.aside, aside)
        self._written()

    async def add_certificate(self, certificate: Certificate) -> None:
        self._deferred.note_certificate(certificate)

    async def mark_synced(self, repository: RepoId, version: int) -> None:
        self._deferred.note_synced(repository, version)

    def keep_transaction(self, record: TransactionRecord) -> None:
        self._deferred.note_transaction(record)

    async def flush(self) -> None:
        """Writes the notes."""
        await self._turn()
        self._written(counts=bool(len(self._deferred)))

    @property
    def integrity(self) -> MemoryIntegrity:
        return self._integrity

    @property
    def damages(self) -> Sequence[JournalDamaged]:
        return tuple(self.damaged.values())

    def repaired(self, damage: JournalDamaged) -> None:
        self.damaged.pop((damage.repository, damage.part, damage.version), None)

    async def load(self, repository: RepoId, members: VoterSet) -> Loaded:
        await asyncio.sleep(0)
        if any(write.later and write.repository == repository for write in self._queue):
            await self.flush()
        row = self._rows.get(repository) or Row()
        register = row.register or Register(repository, members)
        version = register.position.version
        synced = max(row.synced, min(self._deferred.synced(repository), version))
        return Loaded(
            row.record,
            as_loaded(register),
            row.aside,
            synced,
            row.departure,
            row.skipped,
        )

    async def unsynced(self) -> Sequence[tuple[RepoId, int]]:
        self._read_history()
        rows = sorted(self._rows.items())
        return [
            (name, row.synced) for name, row in rows if row.record.committed.version > row.synced
        ]

    async def in_doubt(self) -> Sequence[RepoId]:
        self._read_history()
        return [name for name, row in sorted(self._rows.items()) if row.record.in_doubt is not None]

    async def history(self, repository: RepoId, since: int, limit: int) -> tuple[HistoryEntry, ...]:
        self._read_history(repository)
        row = self._rows.get(repository) or Row()
        if since + 1 in row.skipped and since + 1 not in row.history:
            raise HistorySkipped(repository, since + 1)
        versions = takewhile(row.history.__contains__, range(since + 1, since + 1 + limit))
        return tuple(row.history[version] for version in versions)

    async def dated(self, repository: RepoId, after: str, before: str) -> DatedPage:
        spans = [
            (repository, range(version, version + 1))
            for version, entry in (self._rows.get(repository) or Row()).history.items()
            if any(after < txn < before for txn in entry.change.txns)
        ]
        return DatedPage(spans, None)

    async def skipped(self, repository: RepoId) -> range:
        return (self._rows.get(repository) or Row()).skipped

    async def with_skipped(self, after: str, limit: int) -> Sequence[RepoId]:
        skipped = [name for name, row in sorted(self._rows.items()) if row.skipped and name > after]
        return skipped[:limit]

    async def fill_history(self, repository: RepoId, entries: Sequence[HistoryEntry]) -> None:
        await self._turn()
        row = self._rows.get(repository) or Row()
        first = entries[0].change.position.version
        if (
            first in row.skipped
            and row.history[row.skipped.stop].change.base == entries[-1].change.position
        ):
            row.history = {entry.change.position.version: entry for entry in entries} | row.history
            row.skipped = range(row.skipped.start, first) or range(0)
        self._written()

    async def find(
        self, txn: TxnId, *, retries: bool = False
    ) -> tuple[RepoId, HistoryEntry] | None:
        self._read_history()
        entries = (
            (name, entry) for name, row in self._rows.items() for entry in row.history.values()
        )
        tries = ((name, entry, each) for name, entry in entries for each in entry.change.txns)
        return next(
            (
                (name, entry)
                for name, entry, each in tries
                if each == txn or (retries and each.startswith(f"{txn}."))
            ),
            None,
        )

    async def find_key(self, repository: RepoId, key: str) -> HistoryEntry | None:
        self._read_history(repository)
        return self._first_with(repository, key)

    async def search_key(self, repository: RepoId, key: str, *, flush: bool) -> KeySearch:
        if flush:
            self._read_history(repository)
        row = self._rows.get(repository) or Row()
        found = self._first_with(repository, key) is not None
        return KeySearch(found, row.record.committed.version, bool(row.skipped))

    def _first_with(self, repository: RepoId, key: str) -> HistoryEntry | None:
        history = (
            entry for _, entry in sorted((self._rows.get(repository) or Row()).history.items())
        )
        return next(
            (entry for entry in history if any(r.key == key for r in entry.change.requests)), None
        )

    async def repositories(self, after: str, limit: int) -> Sequence[Register]:
        self._read_history()
        registers = [
            row.register
            for _, row in sorted(self._rows.items())
            if row.register and row.register.exists
        ]
        page = [register for register in registers if register.repository > after][:limit]
        return [
            replace(register, refs=EMPTY, packs=NO_PACKS, files=NO_FILES, locks=NO_LOCKS)
            for register in page
        ]

    async def sizes(self, repositories: Sequence[RepoId]) -> dict[RepoId, int]:
        self._read_history()
        rows = {key: self._rows.get(key) for key in repositories}
        return {
            key: stored_bytes(row.register) if row and row.register else 0
            for key, row in rows.items()
        }

    async def latest(self, before: int | None, limit: int) -> Sequence[Changed]:
        self._read_history()
        found = [
            Changed(
                row.sequence,
                key,
                row.register.name,
                row.history[row.record.committed.version].committed_at_ms,
            )
            for key, row in self._rows.items()
            if row.register and row.register.exists and (before is None or row.sequence < before)
        ]
        return sorted(found, reverse=True)[:limit]

    async def latest_among(self, repositories: Sequence[RepoId]) -> Sequence[Changed]:
        rows = await self.latest(None, len(self._rows))
        return [row for row in rows if row.repository in repositories]

    async def locks(self, query: LockQuery) -> Sequence[tuple[RepoId, Lock]]:
        self._read_history()
        every = [
            (key, lock)
            for key, row in self._rows.items()
            if row.register
            for lock in row.register.locks.values()
        ]
        found = {
            (key, lock.path): (key, lock) for key, lock in every if lock.holder in query.holders
        }
        return [found[each] for each in sorted(found) if each > query.after][:LOCKS_PAGE_MAX]

    async def with_open_pulls(self, limit: int) -> Sequence[UnverifiedRow]:
        self._read_history()
        found = [
            name
            for name, row in sorted(self._rows.items())
            if row.register and OPEN_PULLS_PREFIX.removesuffix("/") in row.register.refs.folders
        ]
        return await self.held_among(found[:limit])

    async def with_pulls(self, limit: int) -> Sequence[UnverifiedRow]:
        self._read_history()
        found = [
            name
            for name, row in sorted(self._rows.items())
            if row.register and f"{PULLS_PREFIX}counter" in row.register.refs
        ]
        return await self.held_among(found[:limit])

    async def with_intents(self, limit: int) -> Sequence[UnverifiedRow]:
        self._read_history()
        found = [
            name
            for name, row in sorted(self._rows.items())
            if row.register and INTENTS_REF in row.register.refs
        ]
        return await self.held_among(found[:limit])

    async def incomplete(self, after: str, limit: int) -> Sequence[RepoId]:
        self._read_history()
        folders = [prefix.removesuffix("/") for prefix in INCOMPLETE_PREFIXES]
        found = [
            name
            for name, row in sorted(self._rows.items())
            if name > after and row.register
            if any(folder in row.register.refs.folders for folder in folders)
        ]
        return found[:limit]

    async def held_among(self, repositories: Sequence[RepoId]) -> Sequence[UnverifiedRow]:
        self._read_history()
        return [
            self._held(name)._replace(voters=None) if self._rows[name].aside else self._held(name)
            for name in repositories
            if name in self._rows
        ]

    async def recent(self, limit: int) -> Sequence[Committed]:
        """Returns recent changes, sorted by time.
        This fake cannot sort by sequence number, as it stores one per repository."""
        self._read_history()
        found = [
            Committed(
                key, row.register.name or key, entry.change.position.version, entry.committed_at_ms
            )
            for key, row in self._rows.items()
            for entry in row.history.values()
            if row.register
        ]
        return sorted(found, key=lambda each: (each.at_ms, each.version), reverse=True)[:limit]

    async def _feed_page(self, since: int, limit: int) -> tuple[int, int, Sequence[UnverifiedRow]]:
        return self._sequence, *self._changed(since, limit)

    async def _flush_commits(self) -> None:
        self._read_history()

    async def changed(
        self, since: int, limit: int, *, flush: bool = True
    ) -> tuple[int, Sequence[UnverifiedRow]]:
        if flush:
            self._read_history()
        return self._changed(since, limit)

    def _changed(self, since: int, limit: int) -> tuple[int, Sequence[UnverifiedRow]]:
        page = sorted(
            (row.sequence, name) for name, row in self._rows.items() if row.sequence > since
        )[:limit]
        return page[-1][0] if page else self._sequence, [self._held(name) for _, name in page]

    async def held(self, after: str, limit: int) -> Sequence[UnverifiedRow]:
        self._read_history()
        return [self._held(name) for name in sorted(self._rows) if name > after][:limit]

    async def without_history(self, repositories: Sequence[RepoId]) -> Sequence[RepoId]:
        self._read_history()
        return [
            name
            for name in repositories
            if name not in self._rows or self._held(name).voters is None
        ]

    async def receive_list(self) -> None:
        return None

    def _held(self, name: RepoId) -> UnverifiedRow:
        row = self._rows[name]
        return UnverifiedRow(
            name,
            row.record.committed,
            row.register and row.register.voters,
            bool(row.register and row.register.exists),
        )

    async def inline_pack(self, pack: PackRef) -> InlinePack | None:
        return self._packs.get(pack.sha256)

    async def packs_in_use(self) -> set[str]:
        return {
            sha256
            for row in self._rows.values()
            for sha256, version in _uses(row)
            if version > row.synced
        }

    async def transaction(self, txn: TxnId) -> TransactionRecord | None:
        return self._deferred.transaction(txn) or self._transactions.get(txn)

    async def close(self) -> None:
        await self.flush()
        self._next_start()

    def _forget(self, repository: RepoId) -> None:
        self._rows.pop(repository, None)
        self.reset_feed()

    def _records(self) -> Iterator[tuple[RepoId, AcceptorRecord, VoterSet | None, bool]]:
        self._read_history()
        for name, row in sorted(self._rows.items()):
            record = row.record.at(row.departure.committed) if row.departure else row.record
            yield name, record, row.register.voters if row.register else None, bool(row.aside)

    async def _turn(self) -> None:
        """Lets other tasks run, as a real write would.
        Then waits for any slow writes, so that they do not finish early."""
        await asyncio.sleep(0)
        while self.write_s:
            slow = [
                write.future for write in self._queue if not write.later and not write.future.done()
            ]
            if not slow:
                break
            await asyncio.wait(slow)
        self._work_off()
        if self.failure is not None:
            raise self.failure

    def _known(self, row: Row, position: Position, certificate: Certificate | None) -> WriteVerdict:
        if (
            position.version in row.history
            and row.history[position.version].change.position != position
        ):
            return WriteVerdict.DIVERGENT
        if certificate is not None:
            self._keep_certificate(certificate)
        return WriteVerdict.REPEATED

    def _commit(self, row: Row, op: CommitOp | SnapshotOp, entry: HistoryEntry) -> None:
        change = op.change
        certificate = entry.certificate
        since = row.record.committed.version
        if certificate and (certificate.repository, certificate.position) != (
            change.repository,
            change.position,
        ):
            raise StorageError(
                "the commit's certificate belongs to another change; nothing was written"
            )
        before = row.register or Register(
            change.repository, change.voters or VoterSet((self._identity.node,))
        )
        row.register = op.register if isinstance(op, SnapshotOp) else before.applied(change)
        self.files_removed.update(
            name[:2] for name, each in before.files.items() if row.register.files.get(name) != each
        )
        row.history[change.position.version] = entry
        row.departure = None
        row.uses |= {
            (each.pack.sha256, each.version)
            for each in row.register.packs.values()
            if each.version > since
        }
        if since < change.base.version:
            row.skipped = range(row.skipped.start or since + 1, change.position.version)
        row.sequence = self._number()

    def _written(self, *, counts: bool = True) -> None:
        """Finishes a journal transaction, and stores the pending notes as part of it."""
        self.commits += counts
        self._keep(self._deferred.drain())
        self._deferred.written()
        kept = {
            sha256
            for row in self._rows.values()
            for sha256, version in _uses(row)
            if version > row.synced
        }
        self._packs = {sha256: pack for sha256, pack in self._packs.items() if sha256 in kept}

    def _keep(self, notes: Notes) -> None:
        for repository, version in notes.synced.items():
            if row := self._rows.get(repository):
                row.synced = max(row.synced, min(version, row.record.committed.version))
                row.uses = frozenset(use for use in row.uses if use[1] > row.synced)
        for certificate in notes.certificates.values():
            self._keep_certificate(certificate)
        self._transactions.update(notes.transactions)
        self._trim()

    def _keep_certificate(self, certificate: Certificate) -> None:
        row = self._rows.get(certificate.repository)
        position = certificate.position
        entry = None if row is None else row.history.get(position.version)
        if entry is None:
            return
        if entry.certificate is None and entry.change.position == position:
            row.history[position.version] = replace(entry, certificate=certificate)

    def _trim(self) -> None:
        surplus = len(self._transactions) - self._transactions_max
        if surplus > 0:
            by_age = sorted(
                self._transactions.values(), key=lambda r: (not _settled(r), r.submitted_at_ms)
            )
            for record in by_age[:surplus]:
                del self._transactions[record.txn]

    def __repr__(self) -> str:
        return f"<MemoryJournal {self.identity.node} sequence {self._sequence}>"


def _uses(row: Row) -> frozenset[tuple[str, int]]:
    """Returns the packs that are in use.
    A change uses its packs from when it is accepted until it is synced."""
    change = row.record.accepted.change if row.record.accepted else None
    return (
        row.uses | {(pack.sha256, change.position.version) for pack in change.packs}
        if change
        else row.uses
    )


def _settled(record: TransactionRecord) -> bool:
    return record.outcome is not None and record.outcome is not OutcomeKind.UNKNOWN
