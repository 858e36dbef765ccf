"""Opens the SQLite files that a node keeps outside its journal."""

import asyncio
import sqlite3
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path

from node.common.ports.errors import StorageError

_NO_DAMAGE = ("SQLITE_FULL", "SQLITE_BUSY", "SQLITE_CANTOPEN", "SQLITE_READONLY", "SQLITE_IOERR")


class SideDatabase:
    """A small SQLite file whose loss is harmless. A damaged file is removed, and the next call
    starts anew.

    The file is open only during a call, and is created by the first call. Every call first executes
    ``setup``.
    """

    def __init__(self, path: Path, *setup: str) -> None:
        self.path = path
        self._setup = setup

    async def run[T](self, work: Callable[[sqlite3.Connection], T]) -> T:
        """Runs ``work`` in a thread, as one transaction. Raises ``StorageError``."""
        return await asyncio.to_thread(self._run, work)

    def _run[T](self, work: Callable[[sqlite3.Connection], T]) -> T:
        try:
            with closing(sqlite3.connect(self.path)) as db, db:
                for statement in self._setup:
                    db.execute(statement)
                return work(db)
        except (sqlite3.Error, UnicodeError) as error:
            if not getattr(error, "sqlite_errorname", "").startswith(_NO_DAMAGE):
                with suppress(OSError):  # if this fails, the next call reports the error
                    self.path.unlink()
            raise StorageError(f"{self.path}: {error}") from error
