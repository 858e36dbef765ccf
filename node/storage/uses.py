"""Stores the day on which this node last accepted each token and key, in
``data_dir/.last-use.sqlite``."""

import asyncio
import sqlite3
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path

from node.common.ports.errors import StorageError
from node.common.ports.uses import Coverage

FILE = ".last-use.sqlite"

_TABLES = (
    (
        "CREATE TABLE IF NOT EXISTS uses (credential TEXT PRIMARY KEY, "
        "day INTEGER NOT NULL) WITHOUT ROWID"
    ),
    (
        "CREATE TABLE IF NOT EXISTS coverage (one INTEGER PRIMARY KEY, complete_after INTEGER, "
        "boot INTEGER, cluster_state TEXT)"
    ),
)

_NO_DAMAGE = ("SQLITE_FULL", "SQLITE_BUSY", "SQLITE_CANTOPEN", "SQLITE_READONLY", "SQLITE_IOERR")


class SqliteUses:
    """Implements ``ports.UseFile``. The file is created by the first ``save``."""

    def __init__(self, data_dir: Path) -> None:
        self._database = SideDatabase(data_dir / FILE, *_TABLES)
        self._existed = False

    async def days(self, credentials: Sequence[str]) -> dict[str, int]:
        query = (
            "SELECT * FROM uses WHERE typeof(day) = 'integer' AND credential IN "
            f"({', '.join('?' * len(credentials))})"
        )
        return await self._if_present(lambda db: dict(db.execute(query, tuple(credentials))), {})

    async def save(self, days: Mapping[str, int], coverage: Coverage | None = None) -> None:
        def write(db: sqlite3.Connection) -> None:
            db.executemany("REPLACE INTO uses VALUES (?, ?)", days.items())
            if coverage:
                db.execute("REPLACE INTO coverage VALUES (1, ?, ?, ?)", coverage)

        self._present()
        await self._database.run(write)
        self._existed = True

    async def coverage(self) -> Coverage | None:
        query = (
            "SELECT complete_after, boot, "
            "cluster_state FROM coverage WHERE typeof(complete_after) = 'integer'"
        )
        return await self._if_present(
            lambda db: next((Coverage(*row) for row in db.execute(query).fetchall()), None), None
        )

    async def unused(self, before: int, after: str, limit: int) -> list[str]:
        query = (
            "SELECT credential FROM uses WHERE day < ? AND credential > ? ORDER BY "
            "credential LIMIT ?"
        )
        return await self._if_present(
            lambda db: [row[0] for row in db.execute(query, (before, after, limit))], []
        )

    async def forget(self, credentials: Sequence[str]) -> None:
        rows = [(each,) for each in credentials]
        await self._if_present(
            lambda db: db.executemany("DELETE FROM uses WHERE credential = ?", rows).close(), None
        )

    async def _if_present[T](self, work: Callable[[sqlite3.Connection], T], otherwise: T) -> T:
        return await self._database.run(work) if self._present() else otherwise

    def _present(self) -> bool:
        """Whether the file exists.
        If it has vanished, this raises once, so that the caller learns of the loss."""
        try:
            existed = self._existed
            self._existed = self._database.path.exists()
        except OSError as error:
            raise StorageError(f"{self._database.path}: {error}") from error
        if existed and not self._existed:
            raise StorageError(f"{self._database.path} has vanished")
        return self._existed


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
