"""Stores a register's value in columns of ``registers``, and in the tables ``refs``, ``packs``,
``files`` and ``locks``.

Writes touch only the rows that change. They return the register's row with its new sums, and the
caller stores it.
"""

import sqlite3
from collections.abc import Iterable, Iterator
from typing import Any

from node.common.ports.errors import DamagedPart, JournalDamaged
from node.protocol.model.change import ADMINISTRATIVE, LFS, Change, ChangeKind, PackRef
from node.protocol.model.ids import ORIGIN, Digest, RepoId
from node.protocol.model.lfs import NO_FILES, NO_LOCKS, FileTable, LargeFile, ListedFile, Lock
from node.protocol.model.refs import Ref, RefTable
from node.protocol.model.register import DEFAULT_HEAD, ListedPack, Register
from node.protocol.model.table import Table
from node.storage.journal.codec import VoterExtras, read_extras, read_voters, voters_to_text
from node.storage.journal.tables.rows import RegisterRow, row_sum

Columns = tuple[Any, ...]
"""The columns of a row that lie between the name column and the checksum column."""


class _Rows:
    """Reads and writes one table.
    A repository's checksum is the XOR of the checksums of its rows."""

    def __init__(self, table: str, columns: str) -> None:
        self._table = table
        self._all = f"SELECT name, {columns}, sum FROM {table} WHERE repository = ?"
        self._sum = f"SELECT sum FROM {table} WHERE repository = ? AND name = ?"
        self._drop = f"DELETE FROM {table} WHERE repository = ? AND name = ?"
        self._drop_all = f"DELETE FROM {table} WHERE repository = ?"
        placeholders = ", ".join("?" for _ in columns.split())
        self._store = f"INSERT OR REPLACE INTO {table} VALUES (?, ?, {placeholders}, ?)"

    def read(self, db: sqlite3.Connection, repository: str, wanted_sum: int) -> dict[Any, Columns]:
        """Raises ``JournalDamaged`` if a row is damaged or missing."""
        return dict(self.each(db, repository, wanted_sum))

    def each(
        self, db: sqlite3.Connection, repository: str, wanted_sum: int
    ) -> Iterator[tuple[Any, Columns]]:
        """Like ``read``, but yields one row at a time, and reports damage only at the end."""
        total = 0
        for row in db.execute(self._all, (repository,)):
            total ^= row_sum(self._table, repository, *row[:-1])
            yield row[0], row[1:-1]
        if total != wanted_sum:
            raise JournalDamaged(
                RepoId(repository), DamagedPart.REFS, f"the table of {self._table} is corrupt"
            )

    def change(
        self,
        db: sqlite3.Connection,
        repository: str,
        total: int,
        changes: Iterable[tuple[Any, Columns | None]],
    ) -> int:
        """Writes the rows, and deletes each row whose value is ``None``.
        Returns the new value of the checksum ``total``."""
        # If there are no rows yet, skip the lookups, which cost as much as the writes.
        had_rows = bool(total)
        for name, columns in changes:
            if had_rows:
                known = db.execute(self._sum, (repository, name)).fetchone()
                if known:
                    total ^= known[0]
            if columns is None:
                db.execute(self._drop, (repository, name))
            else:
                own = row_sum(self._table, repository, name, *columns)
                db.execute(self._store, (repository, name, *columns, own))
                total ^= own
        return total

    def replace(
        self, db: sqlite3.Connection, repository: str, rows: Iterable[tuple[Any, Columns]]
    ) -> int:
        """Replaces all of the repository's rows without reading the old ones.
        Returns the new checksum."""
        db.execute(self._drop_all, (repository,))
        return self.change(db, repository, 0, rows)


_REFS = _Rows("refs", "oid, peeled")
_PACKS = _Rows("packs", "sha256, size_bytes, index_sha256, index_size_bytes, version")
_FILES = _Rows("files", "size_bytes, upload, version")
_LOCKS = _Rows("locks", "id, holder, at_ms")


def read_refs(db: sqlite3.Connection, row: RegisterRow) -> RefTable:
    """Raises ``JournalDamaged``."""
    rows = _REFS.read(db, row.repository, row.refs_sum)
    return RefTable({name: Ref(*columns) for name, columns in rows.items()})


def check_refs(db: sqlite3.Connection, row: RegisterRow) -> None:
    """Raises ``JournalDamaged`` as ``read_refs`` does, but keeps no ref in memory."""
    for _ in _REFS.each(db, row.repository, row.refs_sum):
        pass


def read_packs(db: sqlite3.Connection, row: RegisterRow) -> Table[str, ListedPack]:
    """Raises ``JournalDamaged``."""
    rows = _PACKS.read(db, row.repository, row.packs_sum)
    packs = {
        name: ListedPack(PackRef(name, *columns), version)
        for name, (*columns, version) in rows.items()
    }
    return Table(packs)


def read_files(db: sqlite3.Connection, row: RegisterRow) -> FileTable:
    """Raises ``JournalDamaged``."""
    rows = _FILES.read(db, row.repository, row.files_sum)
    files = {
        name: ListedFile(LargeFile(name, size, upload), version)
        for name, (size, upload, version) in rows.items()
    }
    return FileTable(files) if files else NO_FILES


def read_locks(db: sqlite3.Connection, row: RegisterRow) -> Table[str, Lock]:
    """Raises ``JournalDamaged``."""
    rows = _LOCKS.read(db, row.repository, row.locks_sum)
    if not rows:
        return NO_LOCKS
    return Table({path: Lock(number, path, *rest) for path, (number, *rest) in rows.items()})


def unsynced_uses(
    db: sqlite3.Connection, repository: RepoId, synced: int
) -> list[tuple[Digest, int]]:
    """Returns (sha256, version) for the packs that were added after version ``synced``, without
    verifying them."""
    return db.execute(
        "SELECT sha256, version FROM packs WHERE repository = ? AND version > ?",
        (repository, synced),
    ).fetchall()


def store_change(
    db: sqlite3.Connection, row: RegisterRow, change: Change, sequence: int
) -> RegisterRow:
    """Applies ``change`` to the rows, as ``Register.applied`` does in memory.
    ``row`` must already have the new position."""
    repository = row.repository
    if change.kind in (ChangeKind.CREATE, ChangeKind.DELETE):
        for table in (_REFS, _PACKS, _FILES, _LOCKS):
            table.replace(db, repository, ())
        row = row._replace(
            sequence=sequence, refs_sum=0, packs_sum=0, files_sum=0, locks_sum=0, dropped=0
        )
        if change.voters is None:
            return row._replace(present=0, floor=row.version, marked=0)
        created = change.requests[0].head or DEFAULT_HEAD
        return row._replace(
            present=1, name=change.name, head=created, voters=_voters_after(row, change)
        )
    if change.kind in ADMINISTRATIVE:  # a handover may happen before the repository is created
        return row._replace(
            sequence=sequence, head=row.head or DEFAULT_HEAD, voters=_voters_after(row, change)
        )
    if change.kind is ChangeKind.MARK:
        return row._replace(sequence=sequence, marked=row.version)
    if change.kind in LFS:
        return _store_lfs(db, row._replace(sequence=sequence), change)

    if change.chosen_format and not read_extras(row.voters).chosen_format:
        row = row._replace(voters=_voters_after(row, change))
    head = row.head
    refs: dict[str, Columns | None] = {}
    packs: dict[str, Columns | None] = {}
    for request in change.requests:
        head = request.head or head
        for update in request.updates:
            refs[update.ref] = None if update.deletes else (update.new, update.peeled)
        for name in request.replaces:
            packs[name] = None
        for pack in request.packs:
            packs[pack.name] = _columns(pack, row.version)

    refs_sum = _REFS.change(db, repository, row.refs_sum, refs.items())
    packs_sum = _PACKS.change(db, repository, row.packs_sum, packs.items())
    return row._replace(sequence=sequence, head=head, refs_sum=refs_sum, packs_sum=packs_sum)


def _voters_after(row: RegisterRow, change: Change) -> str:
    request, *_ = change.requests
    before = row.voters or ""
    voters = request.handover.new if request.handover else change.voters or read_voters(before)
    extras = read_extras(before)
    kept_format = None if change.kind is ChangeKind.CREATE else extras.chosen_format
    labeled = request.label.version if request.label else extras.labeled
    chosen_format = kept_format or change.chosen_format
    return voters_to_text(voters, VoterExtras(labeled, chosen_format=chosen_format))


def _store_lfs(db: sqlite3.Connection, row: RegisterRow, change: Change) -> RegisterRow:
    for update in (request.lfs for request in change.requests if request.lfs):
        files = {
            name: _file_columns(new) if new else None
            for name, new in update.files_after(row.version).items()
        }
        locks = {
            path: _lock_columns(new) if new else None for path, new in update.locks_after().items()
        }
        row = row._replace(
            files_sum=_FILES.change(db, row.repository, row.files_sum, files.items()),
            locks_sum=_LOCKS.change(db, row.repository, row.locks_sum, locks.items()),
            dropped=row.version if update.drops else row.dropped,
        )
    return row


def store_value(db: sqlite3.Connection, row: RegisterRow, value: Register) -> RegisterRow:
    """Stores the whole value, replacing any existing rows."""
    created = value.position != ORIGIN
    voters = None
    if created:
        extras = VoterExtras(value.labeled, chosen_format=value.chosen_format)
        voters = voters_to_text(value.voters, extras)

    refs = ((name, (ref.oid, ref.peeled)) for name, ref in value.refs.items())
    refs_sum = _REFS.replace(db, row.repository, refs)
    packs = ((name, _columns(each.pack, each.version)) for name, each in value.packs.items())
    packs_sum = _PACKS.replace(db, row.repository, packs)
    files = ((name, _file_columns(each)) for name, each in value.files.items())
    files_sum = _FILES.replace(db, row.repository, files)
    locks = ((path, _lock_columns(lock)) for path, lock in value.locks.items())
    locks_sum = _LOCKS.replace(db, row.repository, locks)

    return row._replace(
        present=int(value.exists),
        name=value.name,
        head=value.head if created else "",
        voters=voters,
        floor=value.deleted_at_version,
        marked=value.marked,
        refs_sum=refs_sum,
        packs_sum=packs_sum,
        files_sum=files_sum,
        locks_sum=locks_sum,
        dropped=value.dropped,
    )


def _columns(pack: PackRef, version: int) -> Columns:
    return pack.sha256, pack.size_bytes, pack.index_sha256, pack.index_size_bytes, version


def _file_columns(listed: ListedFile) -> Columns:
    return listed.file.size_bytes, listed.file.upload, listed.version


def _lock_columns(lock: Lock) -> Columns:
    return lock.id, lock.holder, lock.at_ms
