"""Stores the day on which this node last accepted each token and key, in
``data_dir/.last-use.sqlite``."""

import sqlite3
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from node.common.ports.errors import StorageError
from node.common.ports.uses import Coverage
from node.storage.side_database import SideDatabase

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
