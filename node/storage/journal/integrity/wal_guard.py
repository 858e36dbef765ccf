"""Detects that another program has overwritten the journal's open files. Also checkpoints the log
into the database.

SQLite would not notice the overwrite. It would keep using its caches, and the files would be
unreadable after a restart. So this module checks two things after each transaction. It reads
through SQLite's own descriptors, because opening new descriptors could fail, and closing them would
drop SQLite's locks.

    the log         the last frame of the previous transaction, found through SQLite's index. A
                    frame's checksum covers all earlier frames, so an older, emptied or truncated
                    log cannot contain that frame
    the database    its stamp (``file_check.py``) and its size. An older copy has a different stamp

Modification times would be weaker evidence: a copy may preserve them, and two writes within one
clock tick get the same time.

SQLite would checkpoint during a commit, regardless of the files' content. Instead, the writer
checkpoints between transactions, after checking both files, and gives the database a new stamp each
time.

References: https://www.sqlite.org/walformat.html, https://www.sqlite.org/fileformat2.html#walformat
"""

import os
import sqlite3
import struct
from pathlib import Path
from typing import NamedTuple

from node.common.ports.errors import StorageError
from node.storage.journal.errors import is_full
from node.storage.journal.integrity.path_guard import identity, open_files
from node.storage.journal.startup import file_check

CHECKPOINT_PAGES = 4000
"""The log is checkpointed after 16 MiB. With SQLite's default of 1,000 pages, more pushes would
wait for the extra fsyncs."""
BUSY_FACTOR = 4
"""While votes are being written, the checkpoint waits for a pause, until the log is this many times
as long."""
RETRY_PAGES = 1000
"""If a reader has blocked a checkpoint, the checkpoint is retried after this many more pages."""

_INDEX = struct.Struct("=14xHI4xII8s")
"""The fields of the WAL index header: page size, frame count, checksum of the last frame, and
salt."""
_LOG_HEADER_BYTES = 32
_FRAME_HEADER_BYTES = 24
_ERASED_BYTES_MAX = _LOG_HEADER_BYTES + _FRAME_HEADER_BYTES + 4096
"""The size of a log that holds only the stamp."""


class End(NamedTuple):
    """The end of the log, with the salt and checksum of its last frame.
    The salt changes whenever the log restarts."""

    frames: int
    at: int
    salt: bytes
    checksum: bytes


class WalGuard:
    """Guards the journal's files while the connection is open.
    Use it only in the writer thread, or after that thread exits."""

    def __init__(self, database: Path, connection: sqlite3.Connection) -> None:
        """Raises ``OSError`` if the files at these paths were replaced after SQLite opened them."""
        self._paths = (str(database), f"{database}-wal", f"{database}-shm")
        ours = open_files()
        try:
            self._database, self._log, self._index = (ours[identity(path)] for path in self._paths)
        except KeyError:
            raise FileNotFoundError(f"{database} was replaced while it was being opened") from None
        self._remember(connection)

    def _remember(self, connection: sqlite3.Connection) -> None:
        self._stamps = file_check.stamps(connection)
        self._stamp = file_check.stamp_in(os.pread(self._database, file_check.HEADER_BYTES, 0))
        self._size = os.fstat(self._database).st_size
        self._end = self._read_end()
        self._salt = self._end.salt
        self._due = max(CHECKPOINT_PAGES, self._end.frames + RETRY_PAGES)

    def overwritten(self) -> str:
        """Returns an error message if the files were overwritten or are unreadable, otherwise "".
        Such damage is permanent."""
        try:
            if not self._is_database_intact():
                return f"{self._paths[0]} was overwritten while this node was running"
            return (
                ""
                if self._is_log_intact()
                else f"{self._paths[1]} was overwritten while this node was running"
            )
        except OSError as error:
            return f"{self._paths[0]} cannot be read any more: {error.strerror}"

    def _is_database_intact(self) -> bool:
        """Checks the file's stamp and size.
        A partly checkpointed VACUUM can leave the file larger than its header says."""
        header = os.pread(self._database, file_check.HEADER_BYTES, 0)
        size = os.fstat(self._database).st_size
        stamp = file_check.stamp_in(header)
        if (
            len(header) < file_check.HEADER_BYTES
            or stamp not in self._stamps
            or size < min(self._size, file_check.size_in(header))
        ):
            return False
        self._stamp = stamp
        self._size = size
        return True

    def _is_log_intact(self) -> bool:
        before = self._end
        now = self._read_end()
        if not self._has(before if before.salt == now.salt else now):
            return False
        self._end = now
        return True

    def _has(self, end: End) -> bool:
        return not end.frames or os.pread(self._log, 16, end.at + 8) == end.salt + end.checksum

    def _read_end(self) -> End:
        page, frames, *checksum, salt = _INDEX.unpack(os.pread(self._index, _INDEX.size, 0))
        at = _LOG_HEADER_BYTES + (frames - 1) * (page + _FRAME_HEADER_BYTES)
        return End(frames, at, salt, struct.pack(">II", *checksum))

    def copy_back(self, connection: sqlite3.Connection, idle: bool) -> None:
        """Called after each transaction. Checkpoints if the log has grown by thousands of pages.
        Also checkpoints if another connection has restarted the log with ``PRAGMA wal_checkpoint``,
        because the database then needs a new stamp.

        Raises:
            StorageError: another program has overwritten the files. They are left as they are.
        """
        due = self._due if idle else max(self._due, BUSY_FACTOR * CHECKPOINT_PAGES)
        if self._end.frames >= due or self._end.salt != self._salt:
            self._copy_back(connection, erase=False)

    def erase(self, connection: sqlite3.Connection) -> bool:
        """Checkpoints and truncates the log, so that neither file contains a deleted row (K3).
        Returns false if a reader or a full disk prevented that. Raises the same errors as
        ``copy_back``."""
        salt = self._read_end().salt
        try:
            self._copy_back(connection, erase=True)
        except sqlite3.Error as error:
            if not is_full(error):
                raise
            return False
        return self._end.salt != salt and os.fstat(self._log).st_size <= _ERASED_BYTES_MAX

    def _copy_back(self, connection: sqlite3.Connection, *, erase: bool) -> None:
        # Schedule a retry in case of failure.
        self._due = self._end.frames + RETRY_PAGES
        self._salt = self._end.salt
        file_check.renew_stamp(connection, self._stamp)
        self._stamps = file_check.stamps(connection)
        reason = self.overwritten()
        if reason:
            raise StorageError(reason)
        file_check.copy_back(connection, erase=erase)
        self._remember(connection)

    def mark_closed(self, connection: sqlite3.Connection) -> None:
        file_check.mark_closed(connection, self._stamp)
