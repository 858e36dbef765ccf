"""Stores each webhook's delivery progress for each repository in ``data_dir/.hooks.sqlite``.

The file is never synced, so it does not slow down the journal. A damaged file is removed, and a damaged row is ignored, because
a cursor that is too high would suppress events. The other nodes also store the cursors.
"""

import asyncio
import sqlite3
import zlib
from collections.abc import Callable, Collection, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import TypeVar

from node.ports.errors import StorageError
from node.protocol.messages import HookCursor

FILE = ".hooks.sqlite"

_TABLE = "CREATE TABLE IF NOT EXISTS marks (hook, repository, taken, seen, sum, PRIMARY KEY (hook, repository)) WITHOUT ROWID"
_NO_DAMAGE = ("SQLITE_FULL", "SQLITE_BUSY", "SQLITE_CANTOPEN", "SQLITE_READONLY", "SQLITE_IOERR")

_T = TypeVar("_T")


class SqliteCursors:
    """Implements ``ports.CursorFile``. The file is open only during a call, and is created by the first call."""

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / FILE

    async def load(self, hooks: Collection[str]) -> Sequence[HookCursor]:
        def read(db: sqlite3.Connection) -> list[HookCursor]:
            db.execute(f"DELETE FROM marks WHERE hook NOT IN ({', '.join('?' * len(hooks))})", tuple(hooks))
            return [HookCursor(*row[:4]) for row in db.execute("SELECT * FROM marks") if _summed(*row[:4]) == row]

        return await asyncio.to_thread(self._with, read)

    async def save(self, cursors: Sequence[HookCursor]) -> None:
        rows = (_summed(cursor.hook, cursor.repository, cursor.taken, cursor.seen) for cursor in cursors)
        await asyncio.to_thread(
            self._with, lambda db: db.executemany("REPLACE INTO marks VALUES (?, ?, ?, ?, ?)", rows).close()
        )

    def _with(self, work: Callable[[sqlite3.Connection], _T]) -> _T:
        try:
            with closing(sqlite3.connect(self._path)) as db, db:
                db.execute("PRAGMA synchronous = OFF")
                db.execute(_TABLE)
                return work(db)
        except (sqlite3.Error, UnicodeError) as error:
            if not getattr(error, "sqlite_errorname", "").startswith(_NO_DAMAGE):
                with suppress(OSError):  # if this fails, the next call reports the error
                    self._path.unlink()
            raise StorageError(f"{self._path}: {error}") from error


def _summed(*row: object) -> tuple[object, ...]:
    return *row, zlib.crc32(repr(row).encode())
