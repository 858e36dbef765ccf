"""Reads a node's journal from a copy, so that the node can keep running and its files are not
modified."""

import shutil
import sqlite3
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager, redirect_stdout
from io import StringIO
from pathlib import Path

from node.storage.journal import inspection
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME, connect_reader, open_database
from node.storage.journal.startup import file_check
from node.storage.journal.startup.migration import OLD_FORMAT, stored_format

COPIES_MAX = 5
LOG_HEADER_BYTES = 32
"""The WAL header changes whenever SQLite restarts the WAL
(https://www.sqlite.org/fileformat2.html#walformat)."""


@contextmanager
def copied(data: Path, kept_in: Path | None = None) -> Iterator[sqlite3.Connection]:
    """Yields a connection to a temporary copy, which needs as much space in the temporary folder as
    the journal itself. ``kept_in`` is the folder of a journal that was moved aside.

    Raises:
        OSError, StorageError, sqlite3.Error: the journal is missing, incomplete or damaged.
    """
    database = (kept_in or data / FOLDER_NAME) / FILE_NAME
    file_check.check(data, database)
    with tempfile.TemporaryDirectory(prefix="gitquorum-journal-") as folder:
        copy = Path(folder, FOLDER_NAME, FILE_NAME)
        copy.parent.mkdir()
        _copy(database, copy.parent)
        if stored_format(copy) == OLD_FORMAT:
            _migrate(copy)
        with closing(connect_reader(copy)) as db:
            yield db


def _migrate(copy: Path) -> None:
    """Migrates the journal copy to the current format.
    A node that has not started since an upgrade still has old tables."""
    with closing(connect_reader(copy)) as db:
        node, cluster = inspection.node_and_cluster(db)
    with redirect_stdout(StringIO()):  # keep the migration's log line out of the command's output
        open_database(copy.parents[1], node, cluster)[0].close()


def _copy(database: Path, folder: Path) -> None:
    """Copies the database and then its WAL. The node may be running. If SQLite restarts the WAL
    during the copy, some writes may be missing from the copied files, so both files are copied
    again."""
    log = database.with_name(f"{database.name}-wal")
    for _ in range(COPIES_MAX):
        before = _log_header(log)
        shutil.copy2(database, folder)
        if log.exists():
            shutil.copy2(log, folder)
        if _log_header(folder / log.name) == before:
            return
        (folder / log.name).unlink(missing_ok=True)
    raise OSError("the node's journal changes too often to be copied")


def _log_header(log: Path) -> bytes:
    try:
        with log.open("rb") as file:
            return file.read(LOG_HEADER_BYTES)
    except FileNotFoundError:
        return b""
