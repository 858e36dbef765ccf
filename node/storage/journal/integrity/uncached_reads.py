"""Runs queries on new connections, because the cached pages of other connections may hide damage on
the disk.

Cancelling a task does not stop its thread, so ``close`` interrupts every query and waits for it.
Otherwise a full check would delay shutdown, and its connection would outlive the writer's
connection. SQLite would then keep the log, and the next start would run a full check
(``clean_shutdown.py``).
"""

import asyncio
import sqlite3
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from node.common.ports.errors import DamagedPart, JournalDamaged, StorageError
from node.storage.journal.errors import NO_TEXT, storage_error
from node.storage.journal.schema import connect_reader

INTERRUPT_S = 0.01
"""The interval between interrupts.
They are repeated because an interrupt between two statements has no effect."""


class FreshReads:
    """Runs each query in a new thread, on a new connection."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._open: set[sqlite3.Connection] = set()
        self._changed = threading.Condition()
        self._closed = False

    async def query[T](self, question: Callable[[sqlite3.Connection], T]) -> T:
        """Raises ``JournalDamaged`` if SQLite finds damaged pages, and ``StorageError`` for other
        failures."""
        return await asyncio.to_thread(self._query, question)

    def close(self) -> None:
        """Interrupts all queries and waits for them. Idempotent."""
        with self._changed:
            self._closed = True
            while self._open:
                for db in self._open:
                    db.interrupt()
                self._changed.wait(INTERRUPT_S)

    def _query[T](self, question: Callable[[sqlite3.Connection], T]) -> T:
        try:
            with self._connected() as db:
                db.execute("BEGIN")
                return question(db)
        except sqlite3.Error as error:
            raise storage_error(error) from error
        except UnicodeDecodeError as error:
            raise JournalDamaged(None, DamagedPart.DATABASE, NO_TEXT) from error

    @contextmanager
    def _connected(self) -> Iterator[sqlite3.Connection]:
        with self._changed:
            self._check_open()
            db = connect_reader(self._path)
            self._open.add(db)
        try:
            yield db
        finally:
            with self._changed:
                self._open.remove(db)
                db.close()
                self._changed.notify_all()
                self._check_open()  # the result of an interrupted query is unreliable

    def _check_open(self) -> None:
        if self._closed:
            raise StorageError("the journal is closed")
