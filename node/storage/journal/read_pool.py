"""Runs the queries of ``reads.py`` in reader threads, each query in its own transaction.

Waking a thread costs more than most queries. So a thread answers all queries that are waiting, and
their callers are woken together.
"""

import asyncio
import sqlite3
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from queue import SimpleQueue
from typing import Any

from node.common.ports.errors import (
    DiskRefused,
    StorageError,
)
from node.storage.journal.errors import storage_error
from node.storage.journal.schema import connect_reader

READERS = 2
READS_MAX = 10_000
GATHER_S = 0.01
"""How long an answer may wait for those of later queries."""


class ReadPool:
    """Reader threads with a bounded queue.
    Each opens its connection at the start, because the file may be replaced later."""

    def __init__(self, path: Path, *, reads_max: int = READS_MAX) -> None:
        """Raises ``sqlite3.Error``."""
        self._reads_max = reads_max
        self._reads = 0
        self._connections: SimpleQueue[sqlite3.Connection] = SimpleQueue()
        for _ in range(READERS):
            self._connections.put(held_reader(path))
        self._threads = ThreadPoolExecutor(READERS, thread_name_prefix="journal-reader")
        self._closed = False
        self._queue: _Queue | None = None

    async def run[T](self, question: Callable[[sqlite3.Connection], T]) -> T:
        """Raises ``StorageError``, or ``DiskRefused`` if too many reads are queued."""
        if self._closed:
            raise StorageError("the journal is closed")
        if self._reads >= self._reads_max:
            raise DiskRefused(
                f"journal overloaded: {self._reads_max} reads are queued; try again later"
            )
        self._reads += 1
        try:
            loop = asyncio.get_running_loop()
            if self._queue is None or self._queue.loop is not loop:
                self._queue = _Queue(loop, self._threads)
            answer: T = await self._queue.add(partial(self._query, question))
            return answer
        finally:
            self._reads -= 1

    def close(self) -> None:
        """Waits for the threads and closes the connections. Idempotent."""
        self._closed = True
        self._threads.shutdown(wait=True)
        while not self._connections.empty():
            self._connections.get().close()

    def _query[T](self, question: Callable[[sqlite3.Connection], T]) -> T:
        connection = self._connections.get()  # there is one connection per thread
        try:
            connection.execute("BEGIN")
            try:
                return question(connection)
            finally:
                connection.execute("ROLLBACK")
        except sqlite3.Error as error:
            raise storage_error(error) from error
        finally:
            self._connections.put(connection)


class _Queue:
    """The waiting queries of one event loop. Only ``_answer_all`` runs in the threads."""

    def __init__(self, loop: asyncio.AbstractEventLoop, threads: ThreadPoolExecutor) -> None:
        self.loop = loop
        self._threads = threads
        self._waiting = deque[tuple[Callable[[], Any], asyncio.Future[Any]]]()
        self._answered = deque[tuple[asyncio.Future[Any], Any, Exception | None]]()
        self._working = 0
        self._is_delivery_due = False

    def add(self, query: Callable[[], Any]) -> asyncio.Future[Any]:
        answer = self.loop.create_future()
        self._waiting.append((query, answer))
        self.loop.call_soon(self._start_if_needed)
        return answer

    def _start_if_needed(self) -> None:
        if self._waiting and self._working < READERS:
            self._start()

    def _start(self) -> None:
        try:
            job = self.loop.run_in_executor(self._threads, self._answer_all)
        except RuntimeError as error:  # the pool has been shut down, or cannot start a thread
            refusal = StorageError(f"the journal cannot be read: {error}")
            while self._waiting and not self._working:
                _, answer = self._waiting.popleft()
                self._answered.append((answer, None, refusal))
            self._deliver()
        else:
            self._working += 1
            job.add_done_callback(self._ended)

    def _ended(self, _: asyncio.Future[None]) -> None:
        self._working -= 1
        self._deliver()
        self._start_if_needed()

    def _answer_all(self) -> None:
        while True:
            try:
                query, answer = self._waiting.popleft()
            except IndexError:
                return
            # Earlier answers must not wait long for this query, which may be slow.
            if self._answered and not self._is_delivery_due:
                self._is_delivery_due = True
                self.loop.call_soon_threadsafe(self.loop.call_later, GATHER_S, self._deliver)
            if not answer.cancelled():
                try:
                    self._answered.append((answer, query(), None))
                except Exception as error:
                    self._answered.append((answer, None, error))

    def _deliver(self) -> None:
        self._is_delivery_due = False
        while self._answered:
            answer, value, error = self._answered.popleft()
            if answer.cancelled():
                continue
            if error is None:
                answer.set_result(value)
            else:
                answer.set_exception(error)


def held_reader(path: Path) -> sqlite3.Connection:
    """Connects and runs one read, so that the connection acquires its file lock.
    It keeps the lock until it is closed."""
    connection = connect_reader(path)
    try:
        connection.execute("SELECT 1 FROM identity").fetchone()
    except BaseException:
        connection.close()
        raise
    return connection
