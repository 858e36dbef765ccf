"""Checks that all of the journal's files exist and belong together. SQLite does not check this. It
accepts an empty file, or a file without its log, as a complete database. It deletes a log that lies
beside an empty file, and applies a log to any file.

While a node runs, its latest acknowledged writes are in ``journal.sqlite-wal`` only. So a stamp in
the database's header (``user_version``, https://www.sqlite.org/fileformat2.html, offset 60) marks
the file as in use and as needing its log. A clean stop checkpoints the log and clears the stamp.

The log contains only the changes since the last checkpoint. If it were paired with an older
database, data would be missing, and neither SQLite nor the other nodes would notice, because the
write count is in the log. So the database gets a new stamp at each checkpoint, and the log records
the stamp that it is based on (``application_id``):

    in the log                    in the database file
    based on 17, stamp 17         17
    based on 17, stamp 18         17, or 18 if the log was checkpointed and nothing was written
                                  since

An empty or missing database counts as new only if the data directory has no repositories, since the
journal is always created first. Otherwise the journal was lost, which ``recovery.py`` handles (R4).

All checks run before SQLite opens the file, because closing another descriptor for it later would
drop SQLite's locks.
"""

import contextlib
import secrets
import sqlite3
from pathlib import Path

from node.common.ports.errors import DamagedPart, JournalDamaged
from node.storage.files import fsync
from node.storage.journal.errors import is_full

HEADER_BYTES = 100
CLOSED = 0
LOG_BYTES_KEPT = 64 * 1024**2
"""The log file is truncated to this size when the log restarts.
Some space is kept, as overwriting is faster than appending."""


def check(data_dir: Path, database: Path) -> None:
    """Checks that the journal's files are present, without changing anything.

    Raises:
        JournalDamaged: a part of the journal is missing.
        OSError: the files cannot be read.
    """
    log = database.with_name(f"{database.name}-wal")
    header = _header(database)
    if not header:
        what = "is missing" if header is None else "is empty"
        if log.exists() and log.stat().st_size > 0:
            raise _damaged(f"{database.name} {what}, but its write-ahead log exists")
        repositories = repositories_in(data_dir)
        if repositories:
            raise _damaged(
                f"{database.name} {what}, but there are repositories ({', '.join(repositories)} …)"
            )
    elif stamp_in(header) != CLOSED and not log.exists():
        raise _damaged(f"{log.name} is missing; it contained the latest acknowledged writes")


def stamp_of(database: Path) -> int:
    """Returns the stamp in the database file itself, ignoring its log. Raises ``OSError``."""
    return stamp_in(_header(database) or b"")


def stamp_in(header: bytes) -> int:
    return int.from_bytes(header[60:64], signed=True)


def size_in(header: bytes) -> int:
    """The size of the whole file in bytes."""
    page = int.from_bytes(header[16:18])
    return int.from_bytes(header[28:32]) * (65536 if page == 1 else page)


def stamps(connection: sqlite3.Connection) -> tuple[int, int]:
    """Returns the two database stamps that are compatible with this log."""
    ((over,), (stamp,)) = (
        connection.execute(f"PRAGMA {name}").fetchone()
        for name in ("application_id", "user_version")
    )
    return over, stamp


def check_pair(connection: sqlite3.Connection, stamp: int) -> None:
    """Checks that the log belongs to the database file. ``stamp`` was read from the file before
    SQLite opened it.

    Raises:
        JournalDamaged: the log was written for a different version of the database file.
    """
    if stamp not in stamps(connection):
        raise _damaged(
            "the database and its log do not belong together: one of the two files is an older copy"
        )


def mark_in_use(connection: sqlite3.Connection, over: int) -> None:
    """Marks the database as in use. Checkpoints a log left by a crash, if there is space.
    The log must already be durable."""
    renew_stamp(connection, over)
    try:
        copy_back(connection, erase=True)
    except sqlite3.Error as error:
        if over == CLOSED or not is_full(error):
            raise


def renew_stamp(connection: sqlite3.Connection, over: int) -> None:
    """Replaces the old stamp with a random one, so that older copies of the file differ.
    Call it before each ``copy_back``."""
    _stamp(connection, over, secrets.randbelow(2**31 - 1) + 1)


def copy_back(connection: sqlite3.Connection, *, erase: bool = False) -> None:
    """Checkpoints the log, and writes the database's stamp into the next log. If another connection
    is reading the log, the log stays valid and keeps growing. With ``erase``, the old log is
    truncated rather than overwritten."""
    busy, pages, copied = connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchone()
    if busy or pages != copied:
        return
    _, stamp = stamps(connection)
    connection.execute(f"PRAGMA journal_size_limit = {0 if erase else LOG_BYTES_KEPT}")
    try:
        _stamp(connection, stamp, stamp)
    except sqlite3.Error as error:
        # On a full disk, the new log gets no stamp; ``wal_guard.py`` tries again later.
        if not is_full(error):
            raise
    finally:
        connection.execute(f"PRAGMA journal_size_limit = {LOG_BYTES_KEPT}")


def mark_closed(connection: sqlite3.Connection, over: int) -> None:
    """Clears the stamp.
    Call it before closing the last connection, which checkpoints the log and removes it."""
    _stamp(connection, over, CLOSED)


def _stamp(connection: sqlite3.Connection, over: int, stamp: int) -> None:
    connection.execute("BEGIN IMMEDIATE")
    try:
        connection.execute(f"PRAGMA application_id = {over}")
        connection.execute(f"PRAGMA user_version = {stamp}")
        connection.execute("COMMIT")
    except sqlite3.Error:
        if connection.in_transaction:
            connection.execute("ROLLBACK")
        raise


def abandon(connection: sqlite3.Connection, database: Path) -> None:
    """Closes the connection after a startup error. The database may already be stamped as needing
    its log.

    SQLite removes the log when the last connection closes, and a full disk may have no room for a
    new log. The next start would then conclude that the log was lost. So a read-only connection,
    which removes nothing, closes last.
    """
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError, sqlite3.Error, UnicodeError, MemoryError):
            if Path(f"{database}-wal").stat().st_size or stamp_of(database) != CLOSED:
                reader = sqlite3.connect(f"{database.absolute().as_uri()}?mode=ro", uri=True)
                stack.callback(reader.close)
                reader.execute("PRAGMA user_version")
        connection.close()
    after_close(database)


def after_close(database: Path) -> None:
    """Creates an empty log if the database is still stamped as in use, which a disk failure can
    cause. Otherwise the next start would treat the journal as damaged. No data was lost, because
    SQLite removes its log only after a checkpoint and fsync."""
    log = database.with_name(f"{database.name}-wal")
    with contextlib.suppress(OSError):
        if stamp_of(database) != CLOSED and not log.exists():
            log.touch(mode=0o644)
            fsync(log.parent)


def _header(database: Path) -> bytes | None:
    try:
        with database.open("rb") as file:
            return file.read(HEADER_BYTES)
    except FileNotFoundError:
        return None


def repositories_in(data_dir: Path) -> list[str]:
    """Lists up to three repositories found on disk.
    Repositories that a recovery moved to ``.rescued`` count too."""
    found = [*sorted(data_dir.glob("[!.]*/*.git")), *sorted(data_dir.glob(".rescued/*.git-*"))]
    return [f"{path.parent.name}/{path.stem}" for path in found if path.is_dir()][:3]


def _damaged(reason: str) -> JournalDamaged:
    return JournalDamaged(None, DamagedPart.DATABASE, reason)
