"""Stores the index of names and rights in ``data_dir/.list``. Implements ``ports/list_index.py`` on
SQLite.

The file is derived from the journal and the packs, so it may be deleted at any time, and a save is
not synced. The write-ahead log keeps the file consistent after a power cut. Each build gets a new
file name, because requests may still read the old file. A file that has no stored position was left
by an interrupted build.

Several tags may share a blob, so each blob has a reference count, and is deleted with its last tag.
A damaged count can delete a blob too early. The next lookup notices that, and causes a new build.
"""

import asyncio
import sqlite3
import zlib
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from secrets import token_hex
from threading import Lock

from node.common.ports.errors import ListUnreadable
from node.protocol.model.ids import Digest, Oid, Position
from node.records.catalog.index import Changes
from node.storage.journal.errors import is_full, primary_code

FOLDER = ".list"
FORMAT = 5
"""Increase this whenever the tables or the terms (``catalog/index.py``, ``access/terms.py``)
change. A file in another format is rebuilt."""
OPEN_MAX = 2
"""Two index files stay open: the current file and the previous file."""
CHECK_PAGE = 10_000

_TABLES = f"""
    PRAGMA auto_vacuum = FULL;
    PRAGMA journal_mode = WAL;
    PRAGMA user_version = {FORMAT};
    CREATE TABLE terms (term TEXT PRIMARY KEY) STRICT, WITHOUT ROWID;
    CREATE TABLE blobs (
        oid TEXT PRIMARY KEY, tags INTEGER NOT NULL, content BLOB NOT NULL, sum INTEGER NOT NULL
    ) STRICT, WITHOUT ROWID;
    CREATE TABLE state (version INTEGER, digest TEXT, terms_sum INTEGER NOT NULL) STRICT;
    INSERT INTO state VALUES (NULL, NULL, 0);"""
_PUT_BLOB = """
    INSERT INTO blobs VALUES (?, ?, ?, ?) ON CONFLICT (oid) DO UPDATE
    SET tags = tags + excluded.tags, content = excluded.content, sum = excluded.sum"""
_NO_DAMAGE = (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED, sqlite3.SQLITE_NOMEM)
_VARIABLES_MAX = 500


class SqliteIndexFolder:
    """Implements ``ports.IndexFolder``. The folder is created when the first file is written."""

    def __init__(self, data_dir: Path) -> None:
        self._folder = data_dir / FOLDER
        self._open: list[SqliteIndexFile] = []
        self._lock = Lock()

    async def open(self) -> SqliteIndexFile | None:
        return await asyncio.to_thread(self._find)

    async def create(self) -> SqliteIndexFile:
        return await asyncio.to_thread(self._create)

    async def close(self) -> None:
        if self._open:
            await asyncio.to_thread(self._close)

    def _find(self) -> SqliteIndexFile | None:
        with self._lock, suppress(OSError, ListUnreadable):  # the caller builds a new file
            for path in self._folder.glob("*.sqlite"):
                file = SqliteIndexFile(path)
                if file.position is not None:
                    self._open.append(file)
                    return file
                file.close()
        return None

    def _create(self) -> SqliteIndexFile:
        with self._lock:
            complete = [file for file in self._open if file.position is not None][1 - OPEN_MAX :]
            for file in self._open:
                if file not in complete:
                    file.close()
            self._open = complete
            try:
                self._folder.mkdir(mode=0o700, exist_ok=True)
                for path in self._folder.iterdir():
                    path.unlink()
            except OSError as error:
                raise ListUnreadable(
                    f"{self._folder} cannot be emptied: {error.strerror}"
                ) from error
            self._open.append(SqliteIndexFile(self._folder / f"{token_hex(8)}.sqlite", new=True))
            return self._open[-1]

    def _close(self) -> None:
        with self._lock:
            while self._open:
                self._open.pop().close()


class SqliteIndexFile:
    """Implements ``ports.IndexFile``.
    Lookups have a connection of their own, so they never wait for a save."""

    def __init__(self, path: Path, *, new: bool = False) -> None:
        """Blocking. Raises ``ListUnreadable``."""
        self.position: Position | None = None
        self.damaged = False
        self._path = path
        self._closed = False
        self._reading = Lock()
        self._writing = Lock()
        self._connections: list[sqlite3.Connection] = []
        try:
            with self._translated():
                self._writer = self._connect()
                self._reader = self._connect()
                self._writer.execute("PRAGMA synchronous = NORMAL")
                if new:
                    self._writer.executescript(_TABLES)
                if self._reader.execute("PRAGMA user_version").fetchone() == (FORMAT,):
                    version, digest = self._reader.execute(
                        "SELECT version, digest FROM state"
                    ).fetchone() or (0, "")
                    self.position = Position(version, Digest(digest)) if digest else None
        except ListUnreadable:
            self.close()
            raise

    def terms(self, after: str, before: str, limit: int) -> list[str]:
        # A client's text may be invalid.
        bounds = [bound.encode(errors="replace").decode() for bound in (after, before)]
        with self._reading, self._translated():
            rows = self._reader.execute(
                "SELECT term FROM terms WHERE term > ? AND term < ? ORDER BY 1 LIMIT ?",
                (*bounds, limit),
            )
            return [term for (term,) in rows.fetchall()]

    def blob(self, oid: Oid) -> bytes | None:
        with self._reading, self._translated():
            content, kept_sum = self._reader.execute(
                "SELECT content, sum FROM blobs WHERE oid = ?", (oid,)
            ).fetchone() or (
                0,
                0,
            )
        return (
            content if isinstance(content, bytes) and kept_sum == _blob_sum(oid, content) else None
        )

    async def save(
        self,
        changes: Changes,
        blobs: Mapping[Oid, bytes],
        references: Mapping[Oid, int],
        position: Position | None,
    ) -> None:
        await asyncio.to_thread(self._save, changes, blobs, references, position)

    async def check(self) -> None:
        await asyncio.to_thread(self._check)

    def close(self) -> None:
        """Blocking."""
        self._closed = True
        with self._writing, self._reading:
            for connection in self._connections:
                connection.close()

    def _connect(self) -> sqlite3.Connection:
        self._connections.append(
            sqlite3.connect(self._path, isolation_level=None, check_same_thread=False)
        )
        return self._connections[-1]

    def _save(
        self,
        changes: Changes,
        blobs: Mapping[Oid, bytes],
        references: Mapping[Oid, int],
        position: Position | None,
    ) -> None:
        """Writes many rows per statement, because after each statement this thread must compete for
        the GIL again."""
        db = self._writer
        terms = sorted(changes)
        difference = 0
        with self._writing, self._translated(), db:
            db.execute("BEGIN IMMEDIATE")
            for first in range(0, len(terms), _VARIABLES_MAX):
                part = terms[first : first + _VARIABLES_MAX]
                known = {
                    term
                    for (term,) in db.execute(
                        f"SELECT term FROM terms WHERE term IN ({_placeholders(part, '?')})", part
                    )
                }
                added = [term for term in part if changes[term] and term not in known]
                if added:
                    db.execute(f"INSERT INTO terms VALUES {_placeholders(added, '(?)')}", added)
                removed = [term for term in known if not changes[term]]
                if removed:
                    db.execute(
                        f"DELETE FROM terms WHERE term IN ({_placeholders(removed, '?')})", removed
                    )
                difference += _terms_sum(added) - _terms_sum(removed)
            _save_blobs(db, blobs, references)
            state = (position.version, position.digest) if position else (None, None)
            db.execute(
                "UPDATE state SET version = ?, digest = ?, terms_sum = terms_sum + ?",
                (*state, difference),
            )
        self.position = position

    def _check(self) -> None:
        with (
            self._translated(),
            closing(sqlite3.connect(f"{self._path.absolute().as_uri()}?mode=ro", uri=True)) as db,
        ):
            db.execute("BEGIN")
            (total,) = db.execute("SELECT coalesce(max(terms_sum), -1) FROM state").fetchone()
            after = ""
            page = (
                "SELECT group_concat(term, char(10)), "
                "max(term) FROM (SELECT term FROM terms WHERE term > ? ORDER BY 1 LIMIT ?)"
            )
            while not self._closed:
                terms, last_term = db.execute(page, (after, CHECK_PAGE)).fetchone()
                if not terms:
                    break
                total -= _terms_sum(terms.split("\n"))
                after = last_term
        if total and not self._closed:
            self.damaged = True
            raise ListUnreadable(f"{self._path} does not match its checksum")

    @contextmanager
    def _translated(self) -> Iterator[None]:
        try:
            yield
        except (sqlite3.Error, UnicodeError) as error:
            passing = isinstance(error, sqlite3.Error) and (
                is_full(error) or primary_code(error) in _NO_DAMAGE
            )
            self.damaged |= not passing
            raise ListUnreadable(f"{self._path}: {error}") from error


def _save_blobs(
    db: sqlite3.Connection, blobs: Mapping[Oid, bytes], references: Mapping[Oid, int]
) -> None:
    rows = (
        (oid, references[oid], content, _blob_sum(oid, content)) for oid, content in blobs.items()
    )
    db.executemany(_PUT_BLOB, rows)
    others = ((added, oid) for oid, added in references.items() if oid not in blobs)
    db.executemany("UPDATE blobs SET tags = tags + ? WHERE oid = ?", others)
    released = ((oid,) for oid, added in references.items() if added <= 0)
    db.executemany("DELETE FROM blobs WHERE oid = ? AND tags <= 0", released)


def _placeholders(values: list[str], placeholder: str) -> str:
    return ", ".join([placeholder] * len(values))


def _terms_sum(terms: list[str]) -> int:
    return sum(map(zlib.crc32, map(str.encode, terms)))


def _blob_sum(oid: Oid, content: bytes) -> int:
    return zlib.crc32(oid.encode() + content)
