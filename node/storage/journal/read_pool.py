"""Runs the queries of ``reads.py`` in reader threads, each query in its own transaction."""

import asyncio
import sqlite3
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from queue import SimpleQueue

from node.common.ports.errors import (
    DiskRefused,
    StorageError,
)
from node.storage.journal.errors import storage_error
from node.storage.journal.schema import connect_reader

READERS = 2
READS_MAX = 10_000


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
            return await loop.run_in_executor(self._threads, self._query, question)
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
