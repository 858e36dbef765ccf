"""Stores each webhook's delivery progress for each repository in ``data_dir/.hooks.sqlite``.

The file is never synced, so it does not slow down the journal. A damaged file is removed, and a damaged row is ignored, because
a cursor that is too high would suppress events. The other nodes also store the cursors.
"""

import sqlite3
import zlib
from collections.abc import Collection, Sequence
from pathlib import Path

from node.protocol.messages import HookCursor
from node.storage.side_database import SideDatabase

FILE = ".hooks.sqlite"

_TABLE = "CREATE TABLE IF NOT EXISTS marks (hook, repository, taken, seen, sum, PRIMARY KEY (hook, repository)) WITHOUT ROWID"


class SqliteCursors:
    """Implements ``ports.CursorFile``."""

    def __init__(self, data_dir: Path) -> None:
        self._database = SideDatabase(data_dir / FILE, "PRAGMA synchronous = OFF", _TABLE)

    async def load(self, hooks: Collection[str]) -> Sequence[HookCursor]:
        def read(db: sqlite3.Connection) -> list[HookCursor]:
            db.execute(f"DELETE FROM marks WHERE hook NOT IN ({', '.join('?' * len(hooks))})", tuple(hooks))
            return [HookCursor(*row[:4]) for row in db.execute("SELECT * FROM marks") if _summed(*row[:4]) == row]

        return await self._database.run(read)

    async def save(self, cursors: Sequence[HookCursor]) -> None:
        rows = (_summed(cursor.hook, cursor.repository, cursor.taken, cursor.seen) for cursor in cursors)
        await self._database.run(lambda db: db.executemany("REPLACE INTO marks VALUES (?, ?, ?, ?, ?)", rows).close())


def _summed(*row: object) -> tuple[object, ...]:
    return *row, zlib.crc32(repr(row).encode())
