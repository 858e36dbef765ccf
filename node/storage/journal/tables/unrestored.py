"""The table of repositories that this node has not restored since it rejoined (P6). Journals below level 2 do not have it."""

import sqlite3
from collections.abc import Iterable

from node.protocol.model.ids import RepoId
from node.storage.journal.tables.rows import row_sum


def read(db: sqlite3.Connection) -> set[RepoId]:
    return {repository for repository, _ in _rows(db)}


def is_damaged(db: sqlite3.Connection) -> bool:
    return any(checksum != row_sum("unrestored", repository) for repository, checksum in _rows(db))


def replace(db: sqlite3.Connection, repositories: Iterable[RepoId]) -> None:
    db.execute("DELETE FROM unrestored")
    db.executemany("INSERT INTO unrestored VALUES (?, ?)", ((each, row_sum("unrestored", each)) for each in repositories))


def remove(db: sqlite3.Connection, repository: RepoId) -> None:
    db.execute("DELETE FROM unrestored WHERE repository = ?", (repository,))


def _rows(db: sqlite3.Connection) -> list[tuple[RepoId, int]]:
    if db.execute("SELECT 1 FROM sqlite_schema WHERE name = 'unrestored'").fetchone() is None:
        return []
    return db.execute("SELECT repository, sum FROM unrestored").fetchall()
