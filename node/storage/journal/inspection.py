"""Queries for the commands that examine a copy of a journal. They do not verify row checksums."""

import sqlite3
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from node.protocol.model.ids import NodeId
from node.protocol.recovery.incarnations import FIRST
from node.storage.journal.tables.versions import all_packed


class ChangeRow(NamedTuple):
    """A change and its certificate, as they are stored."""

    repository: str
    version: int
    change: str
    certificate: str | None


def node_and_cluster(db: sqlite3.Connection) -> tuple[NodeId, str]:
    node, cluster = db.execute("SELECT node, cluster FROM identity").fetchone()
    return NodeId(node), cluster


def has_rejoined(db: sqlite3.Connection) -> bool:
    return bool(db.execute("SELECT 1 FROM identity WHERE incarnation > ?", (FIRST,)).fetchone())


def count_repositories(db: sqlite3.Connection) -> int:
    return int(db.execute("SELECT count(*) FROM registers WHERE present").fetchone()[0])


def has_history(db: sqlite3.Connection, repository: str) -> bool:
    query = "SELECT 1 FROM registers WHERE repository = ? AND version > 0"
    return bool(db.execute(query, (repository,)).fetchone())


def all_changes(db: sqlite3.Connection) -> Iterator[ChangeRow]:
    """Yields the changes in order of arrival, except that a change always follows its base."""
    _unpack(db)
    return _rows(db, db.execute(_ORDER))


def changes_of(db: sqlite3.Connection, repository: str) -> Iterator[ChangeRow]:
    """Yields one repository's changes in version order."""
    _unpack(db)
    return _rows(db, db.execute(_VERSIONS, (repository,)))


def change_at(db: sqlite3.Connection, repository: str, version: int) -> ChangeRow | None:
    _unpack(db)
    return next(_rows(db, [(repository, version)]), None)


def gaps(db: sqlite3.Connection) -> Iterator[tuple[str, int, int]]:
    """Yields each repository that lacks changes, its version, and how many changes it has."""
    _unpack(db)
    return db.execute(_GAPS)


def _rows(db: sqlite3.Connection, places: Iterable[tuple[str, int]]) -> Iterator[ChangeRow]:
    for repository, version in places:
        for change, certificate in db.execute(_ONE, (repository, version)):
            yield ChangeRow(repository, version, change, certificate)


def _unpack(db: sqlite3.Connection) -> None:
    """Creates the ``changes`` view over plain and compressed history (K7) if needed.
    SQLite backs it with a temporary file."""
    if db.execute("SELECT 1 FROM sqlite_temp_schema WHERE name = 'changes'").fetchone():
        return
    db.execute("BEGIN")
    db.execute(f"CREATE TEMP TABLE unpacked ({_COLUMNS})")
    rows = (
        (row.sequence, row.repository, row.version, row.change, row.certificate)
        for row in all_packed(db)
    )
    db.executemany("INSERT INTO unpacked VALUES (?, ?, ?, ?, ?)", rows)
    db.execute("CREATE INDEX temp.unpacked_by_version ON unpacked (repository, version, sequence)")
    db.execute(
        f"CREATE TEMP VIEW changes AS SELECT {_COLUMNS} FROM history UNION ALL SELECT "
        f"{_COLUMNS} FROM unpacked"
    )
    db.execute("COMMIT")


_COLUMNS = "sequence, repository, version, change, certificate"
_ORDER = """
    SELECT repository, version FROM changes GROUP BY repository, version
    ORDER BY MAX(MAX(sequence)) OVER (PARTITION BY repository ORDER BY version),
        repository, version"""
"""Sorting by sequence alone would not do: a change that was downloaded late can have a lower
sequence than its base."""
_VERSIONS = "SELECT DISTINCT repository, version FROM changes WHERE repository = ? ORDER BY version"
_ONE = "SELECT change, certificate FROM changes WHERE repository = ? AND version = ?"
_GAPS = """
    SELECT repository, MAX(newest) AS latest, SUM(there) AS found FROM (
        SELECT repository, MAX(version) AS newest, COUNT(DISTINCT version) AS there
        FROM changes GROUP BY repository
        UNION ALL SELECT repository, version, 0 FROM registers
    ) GROUP BY repository HAVING found < latest ORDER BY repository"""
