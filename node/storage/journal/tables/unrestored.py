"""The table of repositories not yet restored since this node rejoined (P6).

Initially the table has a row for every listed repository, so only the row count is kept in memory.
"""

import sqlite3
from collections.abc import Callable, Iterable, Iterator, Set
from typing import Any

from node.common.ports.errors import StorageError
from node.protocol.model.ids import RepoId
from node.storage.journal.tables.rows import AMONG, among, row_sum

DAMAGED = "its list of unrestored repositories is damaged"
PAGE = 1000

_ROWS = "SELECT repository, sum FROM unrestored WHERE repository"
_NEAREST = (
    f"SELECT * FROM ({_ROWS} >= ?1 ORDER BY 1 LIMIT 1) UNION ALL SELECT * FROM ({_ROWS} < ?1 ORDER "
    "BY 1 DESC LIMIT 1)"
)


class Unrestored(Set[RepoId]):
    """A live view of the table. ``read`` runs a short query on the event loop. If the table cannot
    be read, the view calls ``fail`` and counts every repository as unrestored. The next start then
    finds the damage, and the node rejoins."""

    def __init__(
        self, rows: int, read: Callable[..., list[Any]], fail: Callable[[str], None]
    ) -> None:
        self.rows = rows
        self._read = read
        self._fail = fail

    def __len__(self) -> int:
        return self.rows

    def __contains__(self, repository: object) -> bool:
        """Also verifies the two neighboring rows.
        If a damaged key has misled the search, that key is in one of these rows."""
        try:
            return bool(self.rows) and repository in self._verified(_NEAREST, repository)
        except StorageError:
            return True

    def __iter__(self) -> Iterator[RepoId]:
        after = ""
        while page := self.page(after, PAGE):
            yield from page
            after = page[-1]

    def page(self, after: str, limit: int) -> list[RepoId]:
        """Raises ``StorageError``."""
        return self._verified(f"{_ROWS} > ? ORDER BY 1 LIMIT ?", after, limit) if self.rows else []

    def _verified(self, statement: str, *parameters: object) -> list[RepoId]:
        try:
            rows = self._read(statement, *parameters)
            problem = DAMAGED if _any_damaged(rows) else ""
        except sqlite3.Error as error:
            problem = f"its list of unrestored repositories cannot be read: {error}"
        if problem:
            self._fail(problem)
            raise StorageError(problem)
        return [repository for repository, _ in rows]


def count(db: sqlite3.Connection) -> int:
    return int(db.execute("SELECT COUNT(*) FROM unrestored").fetchone()[0]) if _has_table(db) else 0


def is_damaged(db: sqlite3.Connection) -> bool:
    return _has_table(db) and _any_damaged(db.execute("SELECT repository, sum FROM unrestored"))


def replace(db: sqlite3.Connection, repositories: Iterable[RepoId]) -> int:
    """Returns the number of rows."""
    db.execute("DELETE FROM unrestored")
    return add(db, repositories)


def add(db: sqlite3.Connection, repositories: Iterable[RepoId]) -> int:
    """Returns the number of new rows."""
    rows = [(each, row_sum("unrestored", each)) for each in repositories]
    return (
        db.executemany("INSERT OR IGNORE INTO unrestored VALUES (?, ?)", rows).rowcount
        if rows
        else 0
    )


def remove(db: sqlite3.Connection, repositories: Iterable[RepoId]) -> int:
    """Returns the number of removed rows."""
    return db.execute(
        f"DELETE FROM unrestored WHERE repository {AMONG}", among(repositories)
    ).rowcount


def _any_damaged(rows: Iterable[tuple[RepoId, int]]) -> bool:
    return any(checksum != row_sum("unrestored", repository) for repository, checksum in rows)


def _has_table(db: sqlite3.Connection) -> bool:
    return (
        db.execute("SELECT 1 FROM sqlite_schema WHERE name = 'unrestored'").fetchone() is not None
    )
