"""The journal stores acceptor records, committed history and the node's identity. It is
authoritative; refs on disk are a view.

This module is the entry point. It passes the port's queries and writes to the reader and writer
threads.

    schema.py          the file, its tables and its owner
    writes.py          how a write changes the rows
    group_commit.py    the writer thread, with shared fsyncs
    deferred.py        notes that wait for another fsync
    reads.py           all queries
    feed.py            the feed of changed repositories
    read_pool.py       the reader threads
    levels.py          the format of each cluster level
    tables/            the rows of each table, with checksums
    startup/           checks and recovery at startup
    integrity/         scrub and repair while the node runs
    ../lock.py         one process per data directory

``write`` and ``set_aside`` are durable when they return. Marks and transaction records are visible
to this process at once, and become durable after ``LINGER_S`` or with the next write. Late
certificates become visible when they are durable. A query waits for the queued commits (J3). This
module does not decide when a voter may answer; see ``node/protocol/RULES.md``.
"""

import asyncio
import sqlite3
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from weakref import WeakValueDictionary

from cachetools import FIFOCache

from node.common.counts import Histogram
from node.common.ports.errors import (
    DamagedPart,
    JournalDamaged,
    OutOfResources,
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
from node.migrations.journal_formats import convert
from node.protocol.consensus.acceptor import AcceptorRecord, CommitOp, Op, SnapshotOp, WriteVerdict
from node.protocol.consensus.set_aside import SetAside
from node.protocol.messages import HistoryEntry, InlinePack, Moved
from node.protocol.model.certificate import Certificate
from node.protocol.model.change import PackRef
from node.protocol.model.ids import NodeId, RepoId, TxnId
from node.protocol.model.lfs import Lock
from node.protocol.model.quorum import VoterSet
from node.protocol.model.refs import RefTable
from node.protocol.model.register import Register
from node.protocol.queries import LockQuery
from node.protocol.recovery.epochs import MemberState
from node.records.access.records import ACCESS_REPOSITORY
from node.storage.journal import reads
from node.storage.journal.codec import to_text
from node.storage.journal.deferred import Deferred, Notes
from node.storage.journal.errors import NO_MEMORY
from node.storage.journal.feed import JournalFeed
from node.storage.journal.group_commit import LINGER_S, WAITING_MAX, GroupCommit
from node.storage.journal.integrity.checker import SqliteIntegrity
from node.storage.journal.integrity.path_guard import PathGuard
from node.storage.journal.integrity.wal_guard import WalGuard
from node.storage.journal.levels import BASE_FORMAT, SqliteLevels
from node.storage.journal.read_pool import ReadPool, held_reader
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME, schema_of
from node.storage.journal.startup import last_run
from node.storage.journal.startup.clean_shutdown import seal
from node.storage.journal.startup.file_check import abandon, after_close
from node.storage.journal.startup.members import check_members
from node.storage.journal.startup.recovery import check_access, open_checked
from node.storage.journal.startup.scope import Scope, mark_suspect, scope_of_start
from node.storage.journal.tables import departures, skipped, timelines, unrestored
from node.storage.journal.tables.dated import dated
from node.storage.journal.tables.epochs import SqliteEpochs, rewrite_unchanged
from node.storage.journal.tables.followed import SqliteFollowed
from node.storage.journal.tables.named_files import count_removals
from node.storage.journal.tables.received_list import ReceivedList
from node.storage.journal.tables.rows import RegisterRow
from node.storage.journal.tables.stored_list import StoredList, Totals, write_totals
from node.storage.journal.tables.timelines import Timelines
from node.storage.journal.tables.tree import SqliteTree
from node.storage.journal.tables.unrestored import Unrestored
from node.storage.journal.writes import (
    ACCEPTED_MAX,
    OpWrite,
    Remembered,
    keep_notes,
    set_aside,
    trim_transactions,
)
from node.storage.lock import DataDirectoryLock

TRANSACTIONS_MAX = 100_000

DAMAGES_MAX = 1000
"""The maximum number of damaged rows to remember.
After repairing them, the scrub finds any further damage."""

_UNWATCHED = nullcontext()


class SqliteJournal:
    """Implements ``ports.Journal`` on SQLite.
    Call ``open`` and ``close`` once per process and data directory."""

    def __init__(
        self,
        data_dir: Path,
        identity: JournalOwner,
        connection: sqlite3.Connection,
        lock: DataDirectoryLock,
        *,
        scope: Scope,
        waiting_max: int,
        linger_s: float,
        transactions_max: int,
    ) -> None:
        self._identity = identity
        self._lock = lock
        self._scope = scope
        left = Unrestored(
            unrestored.count(connection), lambda *query: self._list.read(*query), self.fail
        )
        self.epochs = SqliteEpochs(identity.journal, connection, left)
        self.levels = SqliteLevels(connection)
        self.files_removed = count_removals(connection)
        is_rejoining = self.epochs.member_record.state is MemberState.REJOINING
        self.feed = JournalFeed(
            Timelines() if is_rejoining else timelines.load(connection),
            reads.sequence(connection),
            self._feed_page,
            self._flush_commits,
        )
        self._new_timeline: Timelines | None = None
        """The timeline that the current transaction has begun. Writer thread only."""
        self._transactions_max = transactions_max
        # This counts the records since the last trim. It starts high to force an early trim.
        self._kept = transactions_max
        self._grown = False
        """Whether the current transaction may have extended the history. Writer thread only."""
        self._closed = False
        self._damages: dict[tuple[RepoId | None, DamagedPart, int], JournalDamaged] = {}
        self._deferred = Deferred(waiting_max)
        self._accepted: Remembered = FIFOCache(ACCEPTED_MAX)  # used by the writer thread only
        self._queued: WeakValueDictionary[RepoId, asyncio.Future[Any]] = WeakValueDictionary()
        """The most recent deferred commit of each repository."""

        self._file = data_dir / FOLDER_NAME / FILE_NAME
        self.path_guard = PathGuard(data_dir, self._file)
        self._wal_guard = WalGuard(self._file, connection)
        self._reads = ReadPool(self._file)
        self._list = StoredList(held_reader(self._file), self._damaged)
        self._writer = GroupCommit(
            connection,
            self._deferred,
            keep=self._keep,
            committed=self._committed,
            closing=self._wal_guard.mark_closed,
            moved=self._moved,
            copy_back=self._wal_guard.copy_back,
            waiting_max=waiting_max,
            linger_s=linger_s,
        )
        self.levels.begin(self._writer.submit)
        self.epochs.begin(
            self._writer.submit,
            self._writer.submit_unhurried,
            self._submit_renumbering,
            self._query_history,
            self._list.dropping,
        )

        self.integrity = SqliteIntegrity(
            self._file,
            self._writer.submit,
            self._submit_renumbering,
            self._writer.alone,
            self._wal_guard.erase,
            self._damaged,
            scope=scope,
        )
        self.followed = SqliteFollowed(self._writer.submit_unhurried, self._query)
        self.tree = SqliteTree(self._writer.submit, self._writer.submit_unhurried, self._query)

    @classmethod
    def open(
        cls,
        data_dir: Path,
        *,
        node: NodeId,
        cluster: str,
        members: VoterSet | None = None,
        lost: str = "",
        waiting_max: int = WAITING_MAX,
        linger_s: float = LINGER_S,
        transactions_max: int = TRANSACTIONS_MAX,
    ) -> SqliteJournal:
        """Locks the data directory, and checks, converts or creates the journal. Blocking: call it
        in a thread. Pass a reason in ``lost`` if a write by this process is known to be missing.
        The node must then rejoin, whatever the files contain.

        Raises:
            DataDirectoryInUse: another process uses it.
            JournalRefused: it belongs to another node or cluster, or has an unknown format. A
                damaged journal is moved aside instead, and the node has to rejoin
                (``recovery.py``).
            MembersChanged: the voters of its repositories differ from ``members``.
            StorageError: the disk or SQLite cannot be used.
        """
        file = data_dir / FOLDER_NAME / FILE_NAME
        check_access(data_dir)
        lock = DataDirectoryLock.acquire(data_dir)
        try:
            scope = Scope.WHOLE if lost else scope_of_start(file)
            connection, identity = open_checked(data_dir, node, cluster, lost, scope)
            try:
                if members is not None:
                    check_members(connection, members)
                convert(connection, schema_of(BASE_FORMAT))
                journal = cls(
                    data_dir,
                    identity,
                    connection,
                    lock,
                    scope=scope,
                    waiting_max=waiting_max,
                    linger_s=linger_s,
                    transactions_max=transactions_max,
                )
                last_run.note_opened(file)
                return journal
            except StorageError, MemoryError:
                abandon(connection, file)
                raise
            except (OSError, sqlite3.Error) as error:
                abandon(connection, file)
                raise StorageError(
                    f"the journal disappeared while it was being opened: {error}"
                ) from error
        except MemoryError as error:
            lock.release()
            raise OutOfResources(NO_MEMORY) from error
        except BaseException:
            lock.release()
            raise

    @property
    def identity(self) -> JournalOwner:
        if self._identity.incarnation != self.epochs.epoch.incarnation:
            self._identity = replace(self._identity, incarnation=self.epochs.epoch.incarnation)
        return self._identity

    @property
    def sequence(self) -> int:
        return self.feed.head.sequence

    @property
    def commits(self) -> int:
        """Transactions written since the journal was opened.
        Each cost one fsync, not counting checkpoints."""
        return self._writer.commits

    @property
    def sync_seconds(self) -> Histogram:
        """A histogram of the time that transactions took to become durable."""
        return self._writer.sync_seconds

    @property
    def write_delay_s(self) -> float:
        return self._writer.write_delay_s

    async def measure_write_delay(self) -> None:
        if self._writer.busy_s:
            await self._writer.submit(lambda db: None)
        else:
            await self._writer.submit(rewrite_unchanged)

    @property
    def failed(self) -> str:
        return self._writer.failure or ""

    def fail(self, reason: str) -> None:
        self._writer.fail(reason)

    @property
    def gone(self) -> str:
        return self._writer.gone

    async def check_gone(self) -> None:
        if self._is_suspect:
            await asyncio.to_thread(mark_suspect, self._file)
            if self.failed and not self.gone and self._scope is not Scope.WHOLE:
                # The node reopens the journal, which runs the check that its start has skipped.
                self._writer.lose(f"{self._file} has damaged pages")
        if self._writer.has_queued and not self.failed:
            # The next transaction checks the files, and hurrying it would cost a sync.
            return
        with suppress(StorageError):  # the writer records the failure
            # The writer checks the files after every transaction, even an empty one.
            await self._writer.submit(lambda db: None)
            return
        reason = await asyncio.to_thread(self.path_guard.moved)
        if reason and not self._closed:
            self._writer.lose(reason)

    @property
    def _is_suspect(self) -> bool:
        """Whether this process has met damaged pages, and no check has since passed the file."""
        return self._writer.met_damage or bool(self.integrity.verdict)

    @property
    def lost(self) -> str:
        """The reason why the journal's files may lack a write by this process, or "" if there is
        none. A closed journal cannot check its files, so it counts as lost if they were ever
        missing."""
        if self._closed:
            return self.gone
        if self.gone and self.integrity.verdict:
            # The failed journal could not record that the damage calls for a rejoin.
            return self.gone
        return self._moved()

    def _moved(self) -> str:
        return self.path_guard.moved() or self._wal_guard.overwritten()

    def write(
        self,
        op: Op,
        *,
        at_ms: int,
        certificate: Certificate | None = None,
        packs: Sequence[InlinePack] = (),
        later: bool = False,
    ) -> asyncio.Future[tuple[WriteVerdict, AcceptorRecord]]:
        request = OpWrite(op, at_ms, certificate, tuple(packs))
        received = ReceivedList.of(op) if type(op) is SnapshotOp else None

        def work(db: sqlite3.Connection) -> tuple[WriteVerdict, AcceptorRecord]:
            self._grown = self._grown or isinstance(op, CommitOp | SnapshotOp)
            is_access = op.repository == ACCESS_REPOSITORY.key
            watched = self._list.writing(db, op) if is_access else _UNWATCHED
            try:
                with watched:
                    answer = request.perform(db, self._accepted)
            except JournalDamaged as error:
                self._damaged(error)
                raise
            if answer[0] is WriteVerdict.DONE:
                self.epochs.count(db)
                if received is not None:
                    write_totals(db, received.totals)
            return answer

        try:
            written = self._writer.submit(work, request.size_bytes, later=later)
        except StorageError as error:
            written = asyncio.Future()
            written.set_exception(error)
        if later:
            self._queued[op.repository] = written
        if received is not None:
            written.add_done_callback(partial(self._list_stored, received))
        return written

    async def receive_list(self) -> ReceivedList:
        return await asyncio.to_thread(ReceivedList, self._file.parent)

    def _list_stored(
        self, received: ReceivedList, written: asyncio.Future[tuple[WriteVerdict, AcceptorRecord]]
    ) -> None:
        """Runs before the replica is told that the snapshot was written.
        So the rows still match the snapshot's list."""
        if written.cancelled() or written.exception():
            return
        verdict, _ = written.result()
        if verdict is WriteVerdict.DONE:
            received.stored_as = self._list.now

    async def depart(self, repository: RepoId, moved: Moved) -> bool:
        def work(db: sqlite3.Connection) -> bool:
            self._grown = True
            self.epochs.count(db)
            self._list.dropping(db, repository)
            return departures.depart(db, repository, moved)

        await self.flush()  # a pending note must not mark a later copy of the repository as synced
        with self._noticed():
            return await self._writer.submit(work)

    async def set_aside(self, repository: RepoId, aside: SetAside) -> None:
        with self._noticed():
            await self._writer.submit(lambda db: set_aside(db, repository, aside))

    async def add_certificate(self, certificate: Certificate) -> None:
        to_text(certificate)
        self._deferred.note_certificate(certificate)
        self._writer.check_open()

    async def mark_synced(self, repository: RepoId, version: int) -> None:
        self._deferred.note_synced(repository, version)
        self._writer.check_open()

    def keep_transaction(self, record: TransactionRecord) -> None:
        to_text(record)
        self._deferred.note_transaction(record)
        self._writer.check_open()

    async def flush(self) -> None:
        """Returns once all earlier notes are durable."""
        await self._writer.submit(lambda db: None)

    async def load(self, repository: RepoId, members: VoterSet) -> Loaded:
        if self._waits(repository):
            # Without a flush, the replica would miss its queued commit and never apply it (J3).
            await self.flush()

        # Read the queued synced version before the query. In the reverse order, a concurrent flush
        # could hide it.
        noted = self._deferred.synced(repository)
        if repository == ACCESS_REPOSITORY.key:
            loaded = await self._load_access(members)
        else:
            loaded = await self._query(lambda db: reads.load(db, repository, members))
        noted = min(noted, loaded.register.position.version)
        return replace(loaded, synced=max(loaded.synced, noted))

    async def _load_access(self, members: VoterSet) -> Loaded:
        """Loads ``gitquorum/access``, and leaves the tags of names and rights on disk (N7)."""
        moment = self._list.now
        computed = list[Totals]()

        def refs(db: sqlite3.Connection, row: RegisterRow) -> RefTable:
            return self._list.refs(db, row, moment, computed.append)

        def load(db: sqlite3.Connection) -> Loaded:
            loaded = reads.load(db, ACCESS_REPOSITORY.key, members, refs)
            if loaded.register.position.version:
                return loaded
            blank = replace(loaded.register, refs=self._list.no_refs(db, moment))
            return replace(loaded, register=blank)

        loaded = await self._query(load)
        if computed:
            # If this fails or the totals are outdated, the next load recomputes them.
            with suppress(StorageError):
                await self._writer.submit(lambda db: write_totals(db, computed[0]))
        return loaded

    async def unsynced(self) -> Sequence[tuple[RepoId, int]]:
        return await self._query_history(reads.unsynced)

    async def in_doubt(self) -> Sequence[RepoId]:
        return await self._query_history(reads.in_doubt)

    async def history(self, repository: RepoId, since: int, limit: int) -> tuple[HistoryEntry, ...]:
        return await self._query_history(
            lambda db: reads.history(db, repository, since, limit), repository
        )

    async def dated(self, repository: RepoId, after: str, before: str) -> DatedPage:
        return await self._query_history(
            lambda db: dated(db, after, before, repository), repository
        )

    async def skipped(self, repository: RepoId) -> range:
        return await self._query(lambda db: skipped.skipped(db, repository))

    async def with_skipped(self, after: str, limit: int) -> Sequence[RepoId]:
        return await self._query(lambda db: skipped.with_skipped(db, after, limit))

    async def fill_history(self, repository: RepoId, entries: Sequence[HistoryEntry]) -> None:
        with self._noticed():
            await self._writer.submit(lambda db: skipped.fill(db, repository, entries))

    async def find(
        self, txn: TxnId, *, retries: bool = False
    ) -> tuple[RepoId, HistoryEntry] | None:
        return await self._query_history(lambda db: reads.find(db, txn, retries=retries))

    async def find_key(self, repository: RepoId, key: str) -> HistoryEntry | None:
        return await self._query_history(lambda db: reads.find_key(db, repository, key), repository)

    async def search_key(self, repository: RepoId, key: str, *, flush: bool) -> KeySearch:
        def question(db: sqlite3.Connection) -> KeySearch:
            return reads.search_key(db, repository, key)

        if flush:
            return await self._query_history(question, repository)
        return await self._query(question)

    async def repositories(self, after: str, limit: int) -> Sequence[Register]:
        return await self._query_history(lambda db: reads.repositories(db, after, limit))

    async def sizes(self, repositories: Sequence[RepoId]) -> Mapping[RepoId, int]:
        return await self._query_history(
            lambda db: {each: reads.size_bytes(db, each) for each in repositories}
        )

    async def latest(self, before: int | None, limit: int) -> Sequence[Changed]:
        return await self._query_history(lambda db: reads.latest(db, before, limit))

    async def latest_among(self, repositories: Sequence[RepoId]) -> Sequence[Changed]:
        return await self._query_history(lambda db: reads.latest_among(db, repositories))

    async def locks(self, query: LockQuery) -> Sequence[tuple[RepoId, Lock]]:
        return await self._query_history(lambda db: reads.held_locks(db, query))

    async def with_open_pulls(self, limit: int) -> Sequence[UnverifiedRow]:
        return await self._query_history(lambda db: reads.with_open_pulls(db, limit))

    async def with_pulls(self, limit: int) -> Sequence[UnverifiedRow]:
        return await self._query_history(lambda db: reads.with_pulls(db, limit))

    async def with_intents(self, limit: int) -> Sequence[UnverifiedRow]:
        return await self._query_history(lambda db: reads.with_intents(db, limit))

    async def incomplete(self, after: str, limit: int) -> Sequence[RepoId]:
        return await self._query_history(lambda db: reads.incomplete(db, after, limit))

    async def held_among(self, repositories: Sequence[RepoId]) -> Sequence[UnverifiedRow]:
        return await self._query_history(lambda db: reads.held_among(db, repositories))

    async def recent(self, limit: int) -> Sequence[Committed]:
        return await self._query_history(lambda db: reads.recent(db, limit))

    async def changed(
        self, since: int, limit: int, *, flush: bool = True
    ) -> tuple[int, Sequence[UnverifiedRow]]:
        query = self._query_history if flush else self._query
        return await query(lambda db: reads.changed(db, since, limit))

    async def _feed_page(self, since: int, limit: int) -> tuple[int, int, Sequence[UnverifiedRow]]:
        return await self._query(lambda db: (reads.sequence(db), *reads.changed(db, since, limit)))

    async def held(self, after: str, limit: int) -> Sequence[UnverifiedRow]:
        return await self._query_history(lambda db: reads.held(db, after, limit))

    async def without_history(self, repositories: Sequence[RepoId]) -> Sequence[RepoId]:
        return await self._query_history(lambda db: reads.without_history(db, repositories))

    async def inline_pack(self, pack: PackRef) -> InlinePack | None:
        return await self._query(lambda db: reads.inline_pack(db, pack.sha256))

    async def packs_in_use(self) -> set[str]:
        return await self._query(reads.packs_in_use)

    async def transaction(self, txn: TxnId) -> TransactionRecord | None:
        queued = self._deferred.transaction(txn)
        return queued or await self._query(lambda db: reads.transaction(db, txn))

    @property
    def damages(self) -> Sequence[JournalDamaged]:
        return tuple(self._damages.values())

    def repaired(self, damage: JournalDamaged) -> None:
        self._damages.pop((damage.repository, damage.part, damage.version), None)

    async def close(self) -> None:
        """Writes the notes, stops the threads and releases the data directory. Idempotent."""
        await asyncio.to_thread(self._close)

    def _close(self) -> None:
        if self._closed:
            return
        self._closed = True
        last_run.note_closed(self._file)
        self.integrity.close()
        self._writer.write_last()
        if self._is_suspect:
            mark_suspect(self._file)
        if self.failed:
            # Close a reader last. A writer that closes last checkpoints and deletes the file at the
            # log's path. That file may be another journal's log. Even this journal's own log must
            # stay, because the stamp is still set.
            self._writer.close()
            self._reads.close()
            self._list.close()
        else:
            self._list.close()
            self._reads.close()
            self._writer.close()
            after_close(self._file)
            damaged = self._damages or self.integrity.verdict
            if not (damaged or self.epochs.member_record.state is MemberState.REJOINING):
                seal(self._file)
        self._lock.release()

    def _keep(self, db: sqlite3.Connection, notes: Notes) -> None:
        for damage in keep_notes(db, notes):
            self._damaged(damage)
        self._kept += len(notes.transactions)
        # Counting all records takes half a millisecond.
        if self._kept > self._transactions_max // 100:
            trim_transactions(db, self._transactions_max)
            self._kept = 0

    async def _query_history[T](
        self, question: Callable[[sqlite3.Connection], T], repository: RepoId | None = None
    ) -> T:
        """Waits for queued commits to finish, then runs the query (J3).
        With ``repository``, only its commits matter."""
        await self._flush_commits(repository)
        return await self._query(question)

    async def _flush_commits(self, repository: RepoId | None = None) -> None:
        if self._waits(repository):
            with suppress(StorageError):
                await self.flush()

    def _waits(self, repository: RepoId | None) -> bool:
        commits = self._queued.values() if repository is None else (self._queued.get(repository),)
        return any(commit is not None and not commit.done() for commit in commits)

    async def _query[T](self, question: Callable[[sqlite3.Connection], T]) -> T:
        with self._noticed():
            return await self._reads.run(question)

    @contextmanager
    def _noticed(self) -> Iterator[None]:
        """Remembers damage, and passes the exception on to the caller."""
        try:
            yield
        except JournalDamaged as error:
            self._damaged(error)
            raise

    def _damaged(self, error: JournalDamaged) -> None:
        """Remembers damage for the scrub, which logs and repairs it."""
        if error.part is DamagedPart.DATABASE:
            self.integrity.verdict = error.detail
        if len(self._damages) < DAMAGES_MAX:
            self._damages[error.repository, error.part, error.version] = error

    def _committed(self, db: sqlite3.Connection) -> None:
        self._list.committed()
        self.epochs.committed(db)
        if self._grown or self._new_timeline:
            self.feed.advance(reads.sequence(db), self._new_timeline)
            self._grown = False
            self._new_timeline = None

    def _submit_renumbering[T](self, work: Callable[[sqlite3.Connection], T]) -> asyncio.Future[T]:
        """Submits a write that may drop or renumber rows, and so resets the feed's readers."""

        def renumber(db: sqlite3.Connection) -> T:
            value = work(db)
            self._new_timeline = Timelines()
            timelines.store(db, self._new_timeline)
            return value

        return self._writer.submit(renumber)

    def __repr__(self) -> str:
        return f"<SqliteJournal {self.identity.node} sequence {self.sequence} {self._writer!r}>"
