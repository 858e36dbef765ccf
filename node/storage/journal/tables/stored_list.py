"""Keeps the tags of names and rights in the journal, instead of loading them with the other refs of
``gitquorum/access`` (N7).

These tags, here called the list, are rows of ``refs``. This module adds two things, so that
``StoredRefs`` can read them:

- The rows change, but a register's value must not. So before the writer overwrites a row, it saves
  the old content in the current ``Moment``. A reader fetches the row, then replaces it with any old
  content saved in the reader's moment or a later one. A moment refers only to later moments, so it
  is freed with the last value that needs it.
- A register's digest covers all refs (K6), and loading must not read them all. So the table
  ``list_totals`` holds the totals of the list's rows, and is updated in the same transaction as
  they are. Totals that do not add up to the register's checksum are computed again from the rows.

Lookups run on the event loop, through a connection of their own. A lookup reads one path of a
B-tree, takes about ten microseconds, and never waits for the writer, because the journal has a
write-ahead log.
"""

import sqlite3
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from threading import Lock
from typing import Any, NamedTuple

from node.common.ports.errors import DamagedPart, JournalDamaged, ListUnreadable
from node.protocol.consensus.acceptor import CommitOp, Op, SnapshotOp
from node.protocol.model.change import ChangeKind
from node.protocol.model.ids import Oid, RefName, RepoId
from node.protocol.model.refs import EMPTY, Ref, RefTable
from node.protocol.model.table import MODULUS, entry_hash
from node.records.access.records import ACCESS_REPOSITORY
from node.records.catalog.repositories import ON_DISK_AFTER, ON_DISK_BEFORE, stays_on_disk
from node.storage.journal.errors import storage_error
from node.storage.journal.tables.rows import RegisterRow, row_sum
from node.storage.journal.tables.stored_refs import StoredRefs

Row = tuple[RefName, Oid, Oid | None, int]
"""A row of ``refs``: the name, the object ID, the peeled object ID and the checksum."""

PAGE = 1000
LOOKUPS_MAX = 512
"""A moment remembers this many lookups, and then forgets them all. A write looks up each of its
tags several times."""

_OUTSIDE = ("<=", ON_DISK_AFTER), (">=", ON_DISK_BEFORE)
_ROWS = "SELECT name, oid, peeled, sum FROM refs WHERE repository = ? AND name"
_NEIGHBOURS = " UNION ALL ".join(
    (
        "SELECT * FROM (SELECT name, oid, peeled, "
        f"sum FROM refs WHERE repository = ?1 AND name {side} LIMIT 1)"
    )
    for side in (">= ?2 ORDER BY name", "< ?2 ORDER BY name DESC")
)
"""Selects the row of a name, or else the next one, and the row before it."""


class Totals(NamedTuple):
    """The row count of the repository list, the XOR of the rows' checksums, and the rows'
    contribution to ``Table.sum``."""

    rows: int = 0
    checksum: int = 0
    total: int = 0

    def counting(self, rows: Iterable[Row], sign: int = 1) -> Totals:
        """Returns the totals with ``rows`` added, or removed if ``sign`` is -1. Raises
        ``JournalDamaged``."""
        count, checksum, total = self
        for row in rows:
            count = count + sign
            checksum = checksum ^ row[3]
            total = total + sign * entry_hash(row[0], _verified(row))
        return Totals(count, checksum, total % MODULUS)


class Moment:
    """A thread-safe view of the repository list's rows between two transactions.
    Implements ``stored_refs.Rows``."""

    __slots__ = ("_gap", "_list", "_lookups", "later", "overwritten")

    def __init__(self, stored_list: StoredList) -> None:
        self._list = stored_list
        self._gap = "", ""
        """Two names between which the last failed lookup found no row. A row that was added or
        removed there since this moment is in ``overwritten``. The tags of a new part share one gap,
        so checking thousands of them takes a few queries."""
        self._lookups: dict[RefName, Ref | None] = {}
        self.overwritten: dict[RefName, Row | None] = {}
        """The old content of the rows changed by the next transaction.
        ``None`` means that the row did not exist."""
        self.later: Moment | None = None

    @property
    def newest(self) -> Moment:
        return self._list.now

    def get(self, name: RefName) -> Ref | None:
        lookups = self._lookups
        if name not in lookups:
            if len(lookups) >= LOOKUPS_MAX:
                lookups = self._lookups = {}
            lookups[name] = self._read(name)
        return lookups[name]

    def _read(self, name: RefName) -> Ref | None:
        near = [] if self._in_gap(name, name) else self._list.query(_NEIGHBOURS, name)
        for moment in self._onward():
            if name in moment.overwritten:
                row = moment.overwritten[name]
                return row and self._list.verified(row)
        for row in near:
            if row[0] == name:
                return self._list.verified(row)
        self._note_gap(name, near)
        return None

    def _note_gap(self, absent: RefName, neighbours: list[Row]) -> None:
        """A corrupt name may have misled the search. If so, that name is in a neighbouring row."""
        for neighbour in neighbours:
            self._list.verified(neighbour)
        names = [each[0] for each in neighbours]
        if names:
            below = (each for each in names if each < absent)
            above = (each for each in names if each > absent)
            self._gap = next(below, ""), next(above, ON_DISK_BEFORE)

    def forget_lookups(self) -> None:
        self._gap = "", ""
        self._lookups = {}

    def _in_gap(self, first: str, last: str) -> bool:
        below, above = self._gap
        return below < first and last < above

    def page(self, folder: str, after: str) -> tuple[dict[RefName, Ref], str | None]:
        end = f"{folder[:-1]}0"  # the upper bound: "0" follows "/" in ASCII
        statement = f"{_ROWS} > ? AND name < ? ORDER BY name LIMIT ?"
        fetched = [] if self._in_gap(after, end) else self._list.query(statement, after, end, PAGE)
        last = fetched[-1][0] if len(fetched) == PAGE else None
        rows: dict[RefName, Row | None] = {row[0]: row for row in fetched}
        for moment in reversed(list(self._onward())):
            saved = moment.overwritten.copy()
            rows |= {
                name: row
                for name, row in saved.items()
                if after < name <= (last or end) and name != end
            }
        return {name: self._list.verified(row) for name, row in rows.items() if row}, last

    def changed_since(self) -> set[RefName]:
        return {name for moment in self._onward() for name in moment.overwritten.copy()}

    def _onward(self) -> Iterator[Moment]:
        moment: Moment | None = self
        while moment is not None:
            yield moment
            moment = moment.later


class StoredList:
    """The repository list's rows in one journal.
    Owns the ``reader`` connection, and reports damaged rows to ``on_damage``."""

    def __init__(
        self, reader: sqlite3.Connection, on_damage: Callable[[JournalDamaged], None]
    ) -> None:
        self.now = Moment(self)
        self._on_damage = on_damage
        self._lock = Lock()
        self._reader = reader

    def close(self) -> None:
        with self._lock:
            self._reader.close()

    # ------------------------------------------------------------ lookups

    def read(self, statement: str, *parameters: object) -> list[Any]:
        """Runs a short query on any table of the journal. Raises ``sqlite3.Error``."""
        with self._lock:
            return self._reader.execute(statement, parameters).fetchall()

    def query(self, statement: str, *parameters: object) -> list[Row]:
        """Raises ``ListUnreadable``."""
        try:
            return self.read(statement, ACCESS_REPOSITORY.key, *parameters)
        except UnicodeEncodeError:
            return []  # no stored ref has such a name
        except sqlite3.Error as error:
            # Report every error as damage: only a repair returns the replica to service.
            problem = storage_error(error)
            self._on_damage(
                problem if isinstance(problem, JournalDamaged) else _damage(str(problem))
            )
            raise ListUnreadable(str(problem)) from error

    def verified(self, row: Row) -> Ref:
        """Raises ``ListUnreadable``."""
        try:
            return _verified(row)
        except JournalDamaged as error:
            self._on_damage(error)
            raise ListUnreadable(str(error)) from error

    # ------------------------------------------------------------ loading

    def refs(
        self,
        db: sqlite3.Connection,
        row: RegisterRow,
        moment: Moment,
        computed: Callable[[Totals], None],
    ) -> StoredRefs:
        """Loads all refs except the repository list. ``moment`` must not be newer than the snapshot
        of ``db``. Recomputed totals are passed to ``computed``. Raises ``JournalDamaged``."""
        moment.forget_lookups()  # a repair restores rows without starting a new moment
        below, above = (
            db.execute(f"{_ROWS} {side} ?", (ACCESS_REPOSITORY.key, name)).fetchall()
            for side, name in _OUTSIDE
        )
        wanted = row.refs_sum
        for each in (*below, *above):
            wanted ^= each[3]
        totals = _read_totals(db)
        if totals is None or totals.checksum != wanted:
            totals = Totals().counting(_all(db))
            if totals.checksum != wanted:
                raise _damage()
            computed(totals)

        newer = {}
        for name in moment.changed_since():
            found = _one(db, name)
            newer[name] = _verified(found) if found else None
        resident = RefTable({each[0]: _verified(each) for each in (*below, *above)})
        return StoredRefs(resident, moment, newer, totals.rows, totals.total)

    def no_refs(self, db: sqlite3.Connection, moment: Moment) -> StoredRefs:
        """Returns the empty table of a node that has no copy yet. The tables that follow from it
        leave their tags on disk. ``moment`` is as for ``refs``."""
        leftovers = moment.changed_since().union(row[0] for row in _all(db))
        return StoredRefs(EMPTY, moment, dict.fromkeys(leftovers), 0, 0)

    # ------------------------------------------------------------ in the writer thread

    @contextmanager
    def writing(self, db: sqlite3.Connection, op: Op) -> Iterator[None]:
        """Wraps a write to ``gitquorum/access``.
        Saves any rows that may be overwritten, and updates the totals afterwards."""
        if not isinstance(op, CommitOp | SnapshotOp):
            yield
        elif isinstance(op, SnapshotOp):
            if _may_be_read(db):  # this spares a new node from saving all rows
                self._save_differences(db, op.register.refs)
            yield  # the stored totals are now outdated, so the next load recomputes them
        elif op.change.kind in (ChangeKind.CREATE, ChangeKind.DELETE):
            self.dropping(db, op.repository)
            yield
            write_totals(db, Totals())
        else:
            updates = (update for request in op.change.requests for update in request.updates)
            before = {
                update.ref: _one(db, update.ref) for update in updates if stays_on_disk(update.ref)
            }
            self._save(before.items())
            yield
            _update_totals(db, before.values(), [_one(db, name) for name in before])

    def dropping(self, db: sqlite3.Connection, repository: RepoId) -> None:
        """Copies the list's rows into memory before they are deleted, because older registers may
        still read them."""
        if repository == ACCESS_REPOSITORY.key:
            self._save((row[0], row) for row in _all(db))

    def committed(self) -> None:
        """Called after a transaction becomes durable.
        Starts a new ``Moment`` if the list may have changed."""
        if self.now.overwritten:
            self.now.later = later = Moment(self)
            self.now = later

    def _save_differences(self, db: sqlite3.Connection, refs: RefTable) -> None:
        self._save((row[0], row) for row in _all(db) if refs.get(row[0]) != Ref(row[1], row[2]))
        self._save((name, None) for name in refs if stays_on_disk(name) and _one(db, name) is None)

    def _save(self, rows: Iterable[tuple[RefName, Row | None]]) -> None:
        """Saves each row's old content only once.
        So a retried transaction cannot replace the saved, durable content."""
        for name, row in rows:
            self.now.overwritten.setdefault(name, row)


def write_totals(db: sqlite3.Connection, totals: Totals) -> None:
    columns = totals.rows, totals.checksum, f"{totals.total:x}"
    db.execute(
        "INSERT OR REPLACE INTO list_totals VALUES (1, ?, ?, ?, ?)",
        (*columns, row_sum("list_totals", *columns)),
    )


def distrust_totals(db: sqlite3.Connection) -> None:
    """Forces the next load to recompute the totals.
    It keeps the totals row, which ``_may_be_read`` looks for."""
    db.execute("UPDATE list_totals SET sum = 0")


def _update_totals(
    db: sqlite3.Connection, before: Collection[Row | None], after: Collection[Row | None]
) -> None:
    if not before:
        return
    totals = _read_totals(db)
    if not totals:
        return
    try:
        totals = totals.counting(filter(None, before), -1)
        totals = totals.counting(filter(None, after))
        write_totals(db, totals)
    except JournalDamaged:
        distrust_totals(db)


def _read_totals(db: sqlite3.Connection) -> Totals | None:
    row = db.execute("SELECT count, checksum, total, sum FROM list_totals").fetchone()
    return (
        Totals(row[0], row[1], int(row[2], 16))
        if row and row_sum("list_totals", *row[:3]) == row[3]
        else None
    )


def _may_be_read(db: sqlite3.Connection) -> bool:
    """Whether a ``StoredRefs`` may depend on the rows.
    A creation or a load stores the totals, even if there are no rows yet."""
    return bool(db.execute("SELECT 1 FROM list_totals").fetchone() or _count(db))


def _count(db: sqlite3.Connection) -> int:
    return int(
        db.execute(
            "SELECT COUNT(*) FROM refs WHERE repository = ?", (ACCESS_REPOSITORY.key,)
        ).fetchone()[0]
    )


def _one(db: sqlite3.Connection, name: str) -> Row | None:
    row: Row | None = db.execute(f"{_ROWS} = ?", (ACCESS_REPOSITORY.key, name)).fetchone()
    return row


def _all(db: sqlite3.Connection) -> Iterator[Row]:
    return db.execute(
        f"{_ROWS} > ? AND name < ?", (ACCESS_REPOSITORY.key, ON_DISK_AFTER, ON_DISK_BEFORE)
    )


def _verified(row: Row) -> Ref:
    if row_sum("refs", ACCESS_REPOSITORY.key, *row[:3]) != row[3]:
        raise _damage()
    return Ref(row[1], row[2])


def _damage(detail: str = "the table of refs is corrupt") -> JournalDamaged:
    return JournalDamaged(ACCESS_REPOSITORY.key, DamagedPart.REFS, detail)
