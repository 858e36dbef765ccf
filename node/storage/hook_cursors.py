"""Stores each webhook's delivery progress for each repository in ``data_dir/.hooks.sqlite``.

The file is never synced, so it does not slow down the journal. A damaged file is removed, and a
damaged row is ignored, because a cursor that is too high would suppress events. The other nodes
also store the cursors.
"""

import sqlite3
import zlib
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from typing import Any, Self

from msgspec import json

from node.common.ports.hooks import CursorKey
from node.common.ports.journal import FeedCursor, Journal
from node.protocol.messages import HookCursor, MirrorProgress
from node.protocol.model.ids import RepoId
from node.protocol.unset import UNSET
from node.storage.side_database import SideDatabase

FILE = ".hooks.sqlite"

_TABLES = (
    (
        "CREATE TABLE IF NOT EXISTS marks (hook, repository, taken, seen, sum, PRIMARY KEY (hook, "
        "repository)) WITHOUT ROWID"
    ),
    (
        "CREATE TABLE IF NOT EXISTS progress (hook, repository, taken, progress, sum, PRIMARY KEY "
        "(hook, repository)) WITHOUT ROWID"
    ),
    "CREATE TABLE IF NOT EXISTS checkpoint (timeline, horizon, sequence, sum)",
)


class SqliteCursors:
    """Implements ``ports.CursorFile``.
    The file is open only during a call, and is created by the first call."""

    def __init__(self, data_dir: Path) -> None:
        self._database = SideDatabase(data_dir / FILE, "PRAGMA synchronous = OFF", *_TABLES)

    @classmethod
    def beside(cls, data_dir: Path, journal: Journal) -> Self:
        """Removes the cursors that have outlasted their journal. If the cluster continues from
        older data, they name versions that it uses again."""
        if not journal.sequence:
            (data_dir / FILE).unlink(missing_ok=True)
        return cls(data_dir)

    async def read(self, keys: Collection[CursorKey]) -> Sequence[HookCursor]:
        def rows(db: sqlite3.Connection) -> Iterable[Any]:
            return (
                row
                for key in keys
                for row in db.execute("SELECT * FROM marks WHERE hook = ? AND repository = ?", key)
            )

        return await self._database.run(lambda db: [_cursor(db, *row) for row in _intact(rows(db))])

    async def save(self, cursors: Sequence[HookCursor]) -> None:
        rows = (
            _summed(cursor.hook, cursor.repository, cursor.taken, cursor.seen) for cursor in cursors
        )
        keys = ((cursor.hook, cursor.repository) for cursor in cursors)
        reports = (
            _summed(cursor.hook, cursor.repository, cursor.taken, json.encode(cursor.progress))
            for cursor in cursors
            if cursor.progress
        )

        def write(db: sqlite3.Connection) -> None:
            db.executemany("REPLACE INTO marks VALUES (?, ?, ?, ?, ?)", rows)
            db.executemany("DELETE FROM progress WHERE hook = ? AND repository = ?", keys)
            db.executemany("REPLACE INTO progress VALUES (?, ?, ?, ?, ?)", reports)

        await self._database.run(write)

    async def hooks(self, after: str, limit: int) -> Sequence[str]:
        query = (
            "SELECT DISTINCT hook FROM marks WHERE hook > ? AND typeof(hook) = 'text' "
            "ORDER BY hook LIMIT ?"
        )
        return await self._database.run(
            lambda db: [hook for (hook,) in db.execute(query, (after, limit))]
        )

    async def remove(self, hooks: Collection[str]) -> None:
        def delete(db: sqlite3.Connection) -> None:
            db.executemany("DELETE FROM marks WHERE hook = ?", zip(hooks, strict=True))
            db.executemany("DELETE FROM progress WHERE hook = ?", zip(hooks, strict=True))

        await self._database.run(delete)

    async def checkpoint(self) -> FeedCursor | None:
        rows = await self._database.run(lambda db: _intact(db.execute("SELECT * FROM checkpoint")))
        return FeedCursor(*rows[0]) if rows else None

    async def save_checkpoint(self, checkpoint: FeedCursor) -> None:
        def write(db: sqlite3.Connection) -> None:
            db.execute("DELETE FROM checkpoint")
            db.execute("INSERT INTO checkpoint VALUES (?, ?, ?, ?)", _summed(*checkpoint))

        await self._database.run(write)


def _cursor(
    db: sqlite3.Connection, hook: str, repository: RepoId, taken: int, seen: int
) -> HookCursor:
    """A file of an earlier release may hold outdated progress, so ``taken`` must match."""
    query = "SELECT * FROM progress WHERE hook = ? AND repository = ? AND taken = ?"
    rows = _intact(db.execute(query, (hook, repository, taken)))
    progress = json.decode(rows[0][-1], type=MirrorProgress) if rows else UNSET
    return HookCursor(hook, repository, taken, seen, progress)


def _summed(*row: object) -> tuple[object, ...]:
    return *row, zlib.crc32(repr(row).encode())


def _intact(rows: Iterable[Any]) -> list[Any]:
    """Returns the rows whose checksum is right, without that checksum."""
    return [row[:-1] for row in rows if _summed(*row[:-1]) == row]
