"""Stores a snapshot's list of repositories in a temporary file while the snapshot is received and
verified (K9, N7).

The file is unlinked at once, so a crash frees its space. The snapshot's register reads from the
file until its next change, and then switches to the journal's rows. The file is closed when no
register uses it any more.
"""

import asyncio
import os
import sqlite3
import weakref
from collections.abc import Mapping, Sequence
from pathlib import Path
from tempfile import mkstemp

from node.common.ports.errors import ListUnreadable
from node.protocol.consensus.acceptor import Op, SnapshotOp
from node.protocol.model.ids import Oid, RefName
from node.protocol.model.names import check_stored_ref
from node.protocol.model.refs import Ref, RefTable
from node.records.access.records import ACCESS_REPOSITORY
from node.storage.journal.tables.rows import row_sum
from node.storage.journal.tables.stored_list import Moment, StoredList, Totals
from node.storage.journal.tables.stored_refs import StoredRefs

_TABLE = """
    PRAGMA journal_mode = OFF;
    PRAGMA synchronous = OFF;
    CREATE TABLE refs (repository TEXT, name TEXT, oid TEXT, peeled TEXT, sum INTEGER, PRIMARY KEY (repository, name))
    WITHOUT ROWID;"""  # noqa: E501  (SQLite stores this text)


class ReceivedList(Moment):
    """Implements ``ports.IncomingList``."""

    def __init__(self, folder: Path) -> None:
        """Blocking. Raises ``ListUnreadable``."""
        try:
            descriptor, path = mkstemp(prefix=".received-list-", dir=folder)
            try:
                os.close(descriptor)
                self._db = sqlite3.connect(path, check_same_thread=False)
                self._db.executescript(_TABLE)
            finally:
                os.unlink(path)
        except (OSError, sqlite3.Error) as error:
            raise _not_kept(error) from error
        super().__init__(StoredList(self._db, lambda _: None))
        weakref.finalize(self, self._list.close).atexit = False
        self.totals = Totals()
        self.stored_as: Moment | None = None
        """After the list is stored in the journal, this is the ``Moment`` that contains the same
        rows."""

    @staticmethod
    def of(op: Op) -> ReceivedList | None:
        """Returns the operation's list of repositories, if that list is in a temporary file."""
        refs = op.register.refs if isinstance(op, SnapshotOp) else None
        return (
            refs.rows
            if isinstance(refs, StoredRefs) and isinstance(refs.rows, ReceivedList)
            else None
        )

    async def add(self, tags: Sequence[tuple[RefName, Oid, Oid | None]]) -> None:
        await asyncio.to_thread(self._add, tags)

    def with_rest(self, resident: Mapping[RefName, Ref]) -> RefTable:
        return StoredRefs(RefTable(resident), self, {}, self.totals.rows, self.totals.total)

    @property
    def newest(self) -> Moment:
        return self if self.stored_as is None else self.stored_as.newest

    def changed_since(self) -> set[RefName]:
        return set() if self.stored_as is None else self.stored_as.changed_since()

    def _add(self, tags: Sequence[tuple[RefName, Oid, Oid | None]]) -> None:
        rows = [
            (
                check_stored_ref(name),
                oid,
                peeled,
                row_sum("refs", ACCESS_REPOSITORY.key, name, oid, peeled),
            )
            for name, oid, peeled in tags
        ]
        try:
            with self._db:
                self._db.executemany(
                    "INSERT INTO refs VALUES (?, ?, ?, ?, ?)",
                    ((ACCESS_REPOSITORY.key, *row) for row in rows),
                )
        except sqlite3.IntegrityError as error:
            raise ValueError("a tag occurs twice in the list of repositories") from error
        except sqlite3.Error as error:
            raise _not_kept(error) from error
        self.totals = self.totals.counting(rows)


def _not_kept(error: Exception) -> ListUnreadable:
    return ListUnreadable(f"a peer's copy cannot be written to a temporary file: {error}")
