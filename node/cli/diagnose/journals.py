"""Reads a node's journal, in place or from a copy. The node can keep running, and its files are not
modified."""

import shutil
import sqlite3
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, redirect_stdout
from functools import partial
from io import StringIO
from pathlib import Path
from typing import Concatenate

from node.migrations.first_journal import OLD_FORMAT, stored_format
from node.storage.journal import inspection
from node.storage.journal.schema import FILE_NAME, FOLDER_NAME, connect_reader, open_database
from node.storage.journal.startup import file_check

_IN_USE = -1
READS_MAX = 20
PAUSE_S = 0.05
COPIES_MAX = 5
LOG_HEADER_BYTES = 32
"""The WAL header changes whenever SQLite restarts the WAL
(https://www.sqlite.org/fileformat2.html#walformat)."""


class JournalReader:
    """Runs queries on a journal in place, even if its node starts or stops in between."""

    def __init__(self, database: Path) -> None:
        self._database = database
        self._db: sqlite3.Connection | None = None
        self._opened_as = (0, 0)

    @property
    def in_use(self) -> bool:
        """Whether the node is running, or has crashed."""
        return Path(f"{self._database}-wal").exists()

    def read[**P, T](
        self,
        query: Callable[Concatenate[sqlite3.Connection, P], T],
        *args: P.args,
        **kwargs: P.kwargs,
    ) -> T:
        """Runs the query in one transaction, and repeats it if the node interferes.
        A query must be short, because the node cannot restart its WAL meanwhile."""
        failure: Exception = OSError("the node's journal changes too often to be read")
        for _ in range(READS_MAX):
            try:
                with self._connection() as db:
                    db.execute("BEGIN")
                    result = query(db, *args, **kwargs)
                if self._state() == self._opened_as:
                    return result
            except sqlite3.Error as error:
                failure = error
            self.close()
            time.sleep(PAUSE_S)
        raise failure

    def close(self) -> None:
        if self._db:
            self._db.close()
        self._db = None

    def _connection(self) -> sqlite3.Connection:
        """An ordinary reader would create a WAL beside the journal of a stopped node. That journal
        is therefore read without locks, and ``read`` checks that it has not changed."""
        if self._db is None:
            self._opened_as = self._state()
            option = "readonly_shm" if self._opened_as[1] == _IN_USE else "immutable"
            uri = f"{self._database.absolute().as_uri()}?mode=ro&{option}=1"
            self._db = sqlite3.connect(uri, uri=True, isolation_level=None)
            self._db.text_factory = partial(str, encoding="utf-8", errors="replace")
        return self._db

    def _state(self) -> tuple[int, int]:
        status = self._database.stat()
        return status.st_ino, _IN_USE if self.in_use else status.st_ctime_ns


@contextmanager
def reading(data: Path) -> Iterator[JournalReader]:
    """Yields a reader. It works on a copy only if SQLite would have to write: to migrate the
    journal, or to create a missing index of the WAL. Raises the same errors as ``copied``."""
    database = data / FOLDER_NAME / FILE_NAME
    file_check.check(data, database)
    lacks_index = Path(f"{database}-wal").exists() and not Path(f"{database}-shm").exists()
    with ExitStack() as stack:
        if lacks_index or stored_format(database) == OLD_FORMAT:
            db = stack.enter_context(copied(data))
            (copy,) = db.execute("SELECT file FROM pragma_database_list").fetchone()
            database = Path(copy)
        yield stack.enter_context(closing(JournalReader(database)))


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
