"""Translates SQLite's errors, and classifies them as caused by the disk, fatal for the journal, or
retryable.

Reference: https://www.sqlite.org/rescode.html. Callers never see SQLite's exceptions. The messages
are for the operator.
"""

import re
import sqlite3

from node.common.ports.errors import (
    DamagedPart,
    DiskFull,
    JournalDamaged,
    OutOfResources,
    StorageError,
)

DAMAGE = frozenset({sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB})
FATAL = DAMAGE | {
    sqlite3.SQLITE_IOERR,
    sqlite3.SQLITE_READONLY,
    sqlite3.SQLITE_CANTOPEN,
    sqlite3.SQLITE_NOMEM,
}
"""After these errors, the page cache may differ from the disk, because fsync reports a lost write
only once."""

NO_TEXT = "its schema is not valid text"
"""The reason reported for a corrupt schema.
SQLite's own message quotes the corrupt bytes, so Python cannot decode it."""

VERDICT_CHARS_MAX = 200

NO_MEMORY = "there is not enough memory to read the journal"
_NO_MEMORY = re.compile(
    rf"out of memory|error code[= ]({sqlite3.SQLITE_NOMEM}|{sqlite3.SQLITE_IOERR_NOMEM})\b"
)


def check_pages(db: sqlite3.Connection, pragma: str, table: str = "") -> str:
    """Runs ``quick_check`` or ``integrity_check`` on the whole file, or on one table and its
    indexes. Returns the first problem found, or an empty string.

    Raises:
        OutOfResources: SQLite could not allocate a page. SQLite itself reports this as if it were
            damage.
    """
    # SQLite takes either the name of a table or a limit on the number of problems.
    argument = f"'{table}'" if table else "1"
    verdict: str = db.execute(f"PRAGMA {pragma}({argument})").fetchone()[0]
    if _NO_MEMORY.search(verdict):
        raise OutOfResources(NO_MEMORY)
    return "" if verdict == "ok" else verdict[:VERDICT_CHARS_MAX]


def primary_code(error: sqlite3.Error) -> int:
    """Returns SQLite's primary (non-extended) result code, or 0 for errors that Python's module
    raised itself."""
    return int(getattr(error, "sqlite_errorcode", 0) or 0) & 0xFF


def is_fatal(error: sqlite3.Error) -> bool:
    return primary_code(error) in FATAL and not is_full(error)


def is_full(error: sqlite3.Error) -> bool:
    """Whether the WAL or its index ran out of space.
    SQLite reports a full index as an I/O error, but loses no data."""
    extended = int(getattr(error, "sqlite_errorcode", 0) or 0)
    return primary_code(error) == sqlite3.SQLITE_FULL or extended == sqlite3.SQLITE_IOERR_SHMSIZE


def is_systemic(error: sqlite3.Error) -> bool:
    """Whether the error affects the whole transaction, not only the statement that raised it."""
    return (
        is_fatal(error)
        or is_full(error)
        or primary_code(error) in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED)
    )


def storage_error(error: sqlite3.Error) -> StorageError:
    """Converts a SQLite error into the exception that callers see."""
    code = primary_code(error)
    if is_full(error):
        return DiskFull(
            "disk full: the journal could not be written; free some space and try again"
        )
    if code in DAMAGE:
        return JournalDamaged(None, DamagedPart.DATABASE, str(error))
    if code in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED):
        return StorageError(
            "the journal is held by another program (an open sqlite3 shell?); a retry is safe"
        )
    return StorageError(f"journal: {error}")
