"""Group commit: one thread writes, and all writes that are queued at the same time share one
transaction and one fsync.

This module handles connections, savepoints and failures. It treats a write as an opaque function of
the connection. New writes accumulate while a transaction is being synced. So the more writers there
are, the fewer fsyncs each of them costs.

    one write fails              all are rerun, each in a savepoint; the failed write raises, and
                                 the others succeed
    the disk is full             the transaction is rolled back, and its callers get
                                 ``DiskRefused``; later writes are attempted
    an I/O error or damage       callers get ``StorageError``: their writes *may or may not* be on
                                 the disk. Every later write is refused, since fsync reports a lost
                                 write only once and then marks the page clean (Rebello et al., "Can
                                 Applications Recover from fsync Failures?", USENIX ATC 2020)
    the files are gone           treated as an I/O error even if the commit succeeded, as the data
                                 is lost (``path_guard.py``, ``wal_guard.py``)

Every call into SQLite releases the interpreter lock, and a busy event loop may keep it for a whole
switch interval. So a write has few statements (no savepoints unless one fails), and the process
that opens a journal should set a short interval (``sys.setswitchinterval(0.0001)``). With Python's
default of 5 ms and an event loop that never slept, one push took 41 s.

``alone`` is for statements that SQLite runs only outside of transactions (VACUUM). Such a job runs
after all earlier writes and before all later ones. It is interrupted if it takes too long or the
node stops, and does not begin while the node is stopping. Any error in the job blocks all further
writes, as an I/O error does.

A write submitted with ``later`` does not wake the thread (J1). It joins the next transaction, in
queue order. If the disk is full, the write stays first in the queue, so nothing is written before
it (J2).

A cancelled caller stops waiting, but its write is still performed. Callers are woken once per
transaction, by one ``call_soon_threadsafe``, not once per write.
"""

import asyncio
import sqlite3
import time
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from queue import Empty, SimpleQueue
from threading import Lock, Thread
from typing import Any

from node.common.counts import Histogram
from node.common.ports.errors import DiskRefused, JournalDamaged, StorageError
from node.storage.journal.deferred import Deferred, Notes
from node.storage.journal.errors import is_fatal, is_systemic, storage_error

type Work[T] = Callable[[sqlite3.Connection], T]

WAITING_MAX = 10_000
WAITING_BYTES_MAX = 256 * 1024**2
LINGER_S = 1.5
"""How long a low-priority write (a note, a commit or bookkeeping) waits to join a transaction
before it gets its own."""
LINGER_SYNCS = 10
"""On a slow disk, it waits as long as this many syncs, so a vote seldom waits for its sync."""
LINGER_S_MAX = 3.0
"""The limit on that longer wait."""
RETRY_S = 1.0
"""After a failed transaction, low-priority writes wait at least this long."""
ALONE_S_MAX = 900.0
PROGRESS_OPS = 20_000
"""An ``alone`` job checks whether it should stop after this many SQLite VM instructions."""
NEWEST_WEIGHT = 0.5
"""The weight of the newest sync in the smoothed sync time."""


@dataclass(slots=True)
class _Write:
    work: Work[Any]
    size_bytes: int
    future: asyncio.Future[Any]
    alone: bool
    later: bool
    urgent: bool = True
    is_taken: bool = False


Result = tuple[_Write, Any, Exception | None]


class GroupCommit:
    """The writer thread and its queue. ``close`` ends both."""

    commits: int
    """The number of transactions that wrote something.
    Each cost one fsync, not counting checkpoints."""

    def __init__(
        self,
        connection: sqlite3.Connection,
        deferred: Deferred,
        keep: Callable[[sqlite3.Connection, Notes], None],
        committed: Callable[[sqlite3.Connection], None],
        closing: Callable[[sqlite3.Connection], None],
        moved: Callable[[], str],
        copy_back: Callable[[sqlite3.Connection, bool], None],
        *,
        waiting_max: int = WAITING_MAX,
        linger_s: float = LINGER_S,
    ) -> None:
        """``keep`` writes the queued notes inside a transaction. ``committed`` runs in the writer
        thread once a transaction is durable, and may still make it fail. ``closing`` does a final
        write, unless the journal has failed. ``moved`` returns a reason if written data was lost,
        otherwise "". ``copy_back`` runs after the callers are notified, and is told whether the
        journal is idle."""
        self.commits = 0
        self.sync_seconds = Histogram()
        self._smoothed_sync_s = 0.0
        self._busy_since: float | None = None
        self.failure: str | None = None
        self.gone = ""
        self.met_damage = False
        """Whether the failure was caused by a damaged file."""

        self._connection = connection
        self._deferred = deferred
        self._keep = keep
        self._committed = committed
        self._closing_write = closing
        self._moved = moved
        self._copy_back = copy_back
        self._waiting_max = waiting_max
        self._waiting_bytes_max = WAITING_BYTES_MAX
        self._linger_s = linger_s
        self._patience_s = linger_s

        self._lock = Lock()
        self._wake: SimpleQueue[None] = SimpleQueue()
        """Holds one item while ``_due`` is true."""
        self._due = False
        self._writes: deque[_Write] = deque()
        self._waiting_bytes = 0
        self._closing = False
        self._closed = False
        self._thread = Thread(target=self._serve, name="journal-writer", daemon=True)
        self._thread.start()

    @property
    def busy_s(self) -> float:
        """The age of the running transaction, including its checkpoint.
        It is 0 while the thread is idle."""
        since = self._busy_since
        return 0.0 if since is None else time.monotonic() - since

    @property
    def has_queued(self) -> bool:
        return bool(self._writes)

    @property
    def write_delay_s(self) -> float:
        """The greater of the smoothed sync time and the age of the running transaction."""
        return max(self._smoothed_sync_s, self.busy_s)

    def submit[T](
        self, work: Work[T], size_bytes: int = 0, *, later: bool = False
    ) -> asyncio.Future[T]:
        """Queues a write. The future completes when the write is durable or fails. ``later`` writes
        bypass the queue limit.

        Raises:
            DiskRefused: the queue is full, or the journal has failed before; nothing was written.
        """
        if later:
            size_bytes = 0
        write = _Write(
            work, size_bytes, asyncio.Future(), alone=False, later=later, urgent=not later
        )
        return self._queue(write)

    def submit_unhurried[T](self, work: Work[T]) -> asyncio.Future[T]:
        """Like ``submit``, but for bookkeeping that can wait to share the sync of another write."""
        write = _Write(work, 0, asyncio.Future(), alone=False, later=False, urgent=False)
        return self._queue(write)

    def alone[T](self, work: Work[T]) -> asyncio.Future[T]:
        """Like ``submit``, but ``work`` runs outside any transaction and may begin its own.
        Errors are fatal to the journal."""
        return self._queue(_Write(work, 0, asyncio.Future(), alone=True, later=False))

    def _queue(self, write: _Write) -> asyncio.Future[Any]:
        with self._lock:
            self.check_open()
            if not write.later:
                too_many = len(self._writes) >= self._waiting_max
                too_large = self._waiting_bytes + write.size_bytes > self._waiting_bytes_max
                if too_many or too_large:
                    most = f"at most {self._waiting_max}, with {self._waiting_bytes_max} bytes"
                    raise DiskRefused(
                        f"journal overloaded: too many writes are queued ({most}); try again later"
                    )
                self._waiting_bytes += write.size_bytes
            self._writes.append(write)
        if write.urgent:
            # Otherwise the first write of an iteration would get a transaction of its own.
            write.future.get_loop().call_soon(self._hurry_if_queued, write)
        return write.future

    def _hurry_if_queued(self, write: _Write) -> None:
        with self._lock:
            if not write.is_taken:
                self._hurry()

    def _hurry(self) -> None:
        """Wakes the writer thread. The caller holds the lock."""
        if not self._due:
            self._due = True
            self._wake.put(None)

    def fail(self, reason: str) -> None:
        """Refuses all further writes, including those that are already queued."""
        if not self.failure:
            self.failure = f"no more writes are accepted until the node is restarted: {reason}"

    def lose(self, reason: str) -> None:
        """Like ``fail``, but for permanent loss: the written data can never be read again."""
        self.gone = self.failure = reason

    def finish(self) -> None:
        """Flushes the queue, ends the thread, and checks the files a last time.
        Blocking and idempotent."""
        with self._lock:
            self._closing = True
            self._hurry()
        self._thread.join()
        if self.gone or self._closed:
            return
        reason = self._moved()
        if reason:
            self.lose(reason)

    def write_last(self) -> None:
        """Calls ``finish``, then runs the ``closing`` callback.
        Afterwards, the ``failure`` attribute no longer changes."""
        self.finish()
        try:
            if not self.failure and not self._closed:
                self._closing_write(self._connection)
        except sqlite3.Error as error:
            self.failure = f"the journal could not be closed cleanly: {error}"
        finally:
            self._closed = True

    def close(self) -> None:
        """Calls ``write_last``, then closes the connection."""
        try:
            self.write_last()
        finally:
            self._connection.close()

    def check_open(self) -> None:
        """Raises ``StorageError`` if the journal no longer accepts writes."""
        if self.failure:
            raise DiskRefused(self.failure)
        if self._closing:
            raise StorageError("the journal is closed")

    def _serve(self) -> None:
        while not self._closing or self._writes:
            writes = self._gather()
            self._busy_since = time.monotonic()
            self._transaction(writes)
            self._busy_since = None
        self._transaction(self._gather())

    def _gather(self) -> Sequence[_Write]:
        """Waits until a write is due or the timeout expires.
        Returns the next queued writes, or a single ``alone`` job."""
        while True:
            try:
                self._wake.get(block=not self._closing, timeout=self._patience_s)
                woken = True
            except Empty:
                woken = False
            if woken or self._writes or self._closing or self._deferred:
                break
        slow_disk_s = min(LINGER_SYNCS * self._smoothed_sync_s, LINGER_S_MAX)
        self._patience_s = max(self._linger_s, slow_disk_s)

        writes: list[_Write] = []
        with self._lock:
            if woken:
                self._due = False
            while self._writes:
                if writes and (writes[-1].alone or self._writes[0].alone):
                    break
                write = self._writes.popleft()
                write.is_taken = True
                writes.append(write)
                self._waiting_bytes -= write.size_bytes
            if self._writes:
                self._hurry()
        return writes

    def _transaction(self, writes: Sequence[_Write]) -> None:
        """Commits the writes in one transaction, skipping any write that fails.
        Exceptions are passed to the callers."""
        if self.failure:
            problem = DiskRefused(self.failure)
            self._notify([(write, None, problem) for write in writes])
            return
        if writes and writes[0].alone:
            self._alone(writes[0])
            return

        notes = self._deferred.drain()
        if not writes and not notes:
            return
        try:
            results = self._write(writes, notes)
        except sqlite3.Error as error:
            self._fail(writes, storage_error(error), fatal=is_fatal(error))
        except Exception as error:
            self._fail(writes, _problem(error), fatal=True)
        else:
            self._deferred.written()
            self._notify(results)
            busy = self._due or any(write.urgent for write in writes)
            self._tidy(idle=not busy)

    def _alone(self, write: _Write) -> None:
        # Do not start: the job would durably record its start, and then be interrupted at once.
        if self._closing:
            self._notify([(write, None, StorageError("the journal is closed"))])
            return
        connection = self._connection
        end_at = time.monotonic() + ALONE_S_MAX
        connection.set_progress_handler(
            lambda: self._closing or time.monotonic() > end_at, PROGRESS_OPS
        )
        try:
            try:
                value = write.work(connection)
                self._check_files()
            finally:
                connection.set_progress_handler(None, 0)
        except sqlite3.Error as error:
            self._fail((write,), storage_error(error), fatal=True)
        except Exception as error:
            self._fail((write,), _problem(error), fatal=True)
        else:
            self._notify([(write, value, None)])
            self._tidy(idle=True)

    def _tidy(self, *, idle: bool) -> None:
        """Checkpoints the log if needed.
        The writes are already durable, so on a full disk the log simply keeps growing."""
        try:
            self._copy_back(self._connection, idle)
        except sqlite3.Error as error:
            self._fail((), storage_error(error), fatal=is_fatal(error))
        except Exception as error:
            self._fail((), _problem(error), fatal=True)

    def _write(self, writes: Sequence[_Write], notes: Notes) -> list[Result]:
        """Runs the writes without savepoints.
        If a write fails, which is rare, reruns each write in its own savepoint."""
        connection = self._connection
        changes = connection.total_changes
        connection.execute("BEGIN IMMEDIATE")
        try:
            results: list[Result] = [(write, write.work(connection), None) for write in writes]
        except Exception as error:
            if isinstance(error, sqlite3.Error) and self._ends_transaction(error):
                raise
            connection.execute("ROLLBACK")
            changes = connection.total_changes
            connection.execute("BEGIN IMMEDIATE")
            results = [self._perform(write) for write in writes]
        if notes:
            self._keep(connection, notes)

        began_at = time.monotonic()
        connection.execute("COMMIT")
        synced_s = time.monotonic() - began_at
        self._check_files()
        if connection.total_changes != changes:
            self.commits += 1
            self.sync_seconds.add(synced_s)
            self._smoothed_sync_s += NEWEST_WEIGHT * (synced_s - self._smoothed_sync_s)
            self._committed(connection)
        return results

    def _ends_transaction(self, error: sqlite3.Error) -> bool:
        return is_systemic(error) or not self._connection.in_transaction

    def _check_files(self) -> None:
        """Raises ``StorageError`` if the transaction's file will never be read again."""
        reason = self._moved()
        if reason:
            self.lose(reason)
            raise StorageError(reason)

    def _perform(self, write: _Write) -> Result:
        connection = self._connection
        connection.execute("SAVEPOINT one")
        try:
            value = write.work(connection)
        except sqlite3.Error as error:
            if self._ends_transaction(error):
                raise
            return self._undo(write, storage_error(error))
        except Exception as error:
            return self._undo(write, error)
        connection.execute("RELEASE one")
        return write, value, None

    def _undo(self, write: _Write, error: Exception) -> Result:
        self._connection.execute("ROLLBACK TO one")
        self._connection.execute("RELEASE one")
        return write, None, error

    def _fail(self, writes: Sequence[_Write], problem: StorageError, *, fatal: bool) -> None:
        if fatal:
            # An unmounted disk can cause any error.
            reason = self.gone or self._moved()
            if reason:
                self.lose(reason)
            else:
                self.met_damage = isinstance(problem, JournalDamaged)
                self.failure = (
                    "the journal has failed and accepts no more writes "
                    f"until the node is restarted: {problem}"
                )

        try:
            if self._connection.in_transaction:
                self._connection.execute("ROLLBACK")
        except sqlite3.Error as error:
            self.failure = self.failure or f"the journal could not roll back: {error}"
        self._deferred.put_back()
        self._patience_s = max(self._linger_s, RETRY_S)
        if not (self.failure or self._closing):
            writes = self._put_back(writes)
        self._notify([(write, None, problem) for write in writes])

    def _put_back(self, failed: Sequence[_Write]) -> Sequence[_Write]:
        """Moves the failed ``later`` writes to the front of the queue (J2). Returns the jobs that
        must fail: the other failed writes and, if any write is requeued, the ``alone`` jobs that
        were next in the queue."""
        staying = [write for write in failed if write.later]
        refused = [write for write in failed if not write.later]
        with self._lock:
            while staying and self._writes and self._writes[0].alone:
                refused.append(self._writes.popleft())
            self._writes.extendleft(reversed(staying))
        return refused

    def _notify(self, results: Sequence[Result]) -> None:
        """Wakes the callers, with one call into each event loop. A node has only one loop."""
        by_loop: dict[asyncio.AbstractEventLoop, list[Result]] = {}
        for result in results:
            write, _, _ = result
            by_loop.setdefault(write.future.get_loop(), []).append(result)
        for loop, told in by_loop.items():
            try:
                loop.call_soon_threadsafe(_deliver, told)
            except RuntimeError:
                if not loop.is_closed():  # a closed event loop has no callers to notify
                    raise

    def __repr__(self) -> str:
        if self.failure:
            state = "failed"
        elif self._closing:
            state = "closed"
        else:
            state = "open"
        return f"<GroupCommit {state} {len(self._writes)} waiting, {self.commits} commits>"


def _problem(error: Exception) -> StorageError:
    return error if isinstance(error, StorageError) else StorageError(f"journal: {error!r}")


def _deliver(results: Sequence[Result]) -> None:
    for write, value, error in results:
        if write.future.done():
            continue  # the caller was cancelled, but the write was still performed
        if error is not None:
            write.future.set_exception(error)
        else:
            write.future.set_result(value)
