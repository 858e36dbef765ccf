"""A mapping in a temporary file, for commands that need a value for each of a million repositories.

SQLite creates the file only when the mapping outgrows its cache, and unlinks the file at once, so a
crash frees its space.
"""

import sqlite3
import sys
import weakref
from collections.abc import ItemsView, Iterable, Iterator, MutableMapping
from contextlib import contextmanager
from typing import Any

import msgspec

from node.common.ports.errors import NodeError

PAGE = 1000

_TABLE = """
    PRAGMA journal_mode = OFF;
    PRAGMA cache_size = -512;
    CREATE TABLE map (key TEXT PRIMARY KEY, value BLOB) WITHOUT ROWID;
    BEGIN;"""
"""The SQL that sets up the table.
It limits the cache to 512 KiB, and opens a transaction that is never committed."""


class TemporaryFileFailed(NodeError):
    """Aborts the whole command.
    A ``CommandError`` would not do, as callers may blame it on one node or repository."""

    def __init__(self, error: Exception) -> None:
        super().__init__(
            f"a temporary file cannot be written: {error}; set TMPDIR to a folder with more room"
        )


@contextmanager
def temporary_writes() -> Iterator[None]:
    """Reports an ``OSError`` as a failure of the temporary folder, so that the error is not blamed
    on a backup's folder."""
    try:
        yield
    except OSError as error:
        raise TemporaryFileFailed(error) from error


class DiskMap[Key: str, Value](MutableMapping[Key, Value]):
    """Iterates in the order of the keys, a page at a time. Values are stored as copies, so assign a
    value again after changing it. Only one thread at a time may use the mapping. Methods raise
    ``TemporaryFileFailed``."""

    def __init__(self, kind: type[Value], items: Iterable[tuple[Key, Value]] = ()) -> None:
        self._decode = msgspec.json.Decoder(kind).decode
        self._db = sqlite3.connect("", isolation_level=None, check_same_thread=False)
        weakref.finalize(self, self._db.close)
        self._db.executescript(_TABLE)
        self._latest: tuple[str, list[Value]] | None = None
        """Caches the latest lookup and its result, because callers often look up the same
        repository several times in a row."""
        for key, value in items:
            self[key] = value

    def __getitem__(self, key: Key) -> Value:
        if self._latest is None or self._latest[0] != key:
            self._latest = (
                key,
                [
                    self._decode(value)
                    for (value,) in self._run("SELECT value FROM map WHERE key = ?", key)
                ],
            )
        if not self._latest[1]:
            raise KeyError(key)
        return self._latest[1][0]

    def __setitem__(self, key: Key, value: Value) -> None:
        self._latest = None
        self._run("INSERT OR REPLACE INTO map VALUES (?, ?)", key, msgspec.json.encode(value))

    def __delitem__(self, key: Key) -> None:
        if key not in self:
            raise KeyError(key)
        self._latest = None
        self._run("DELETE FROM map WHERE key = ?", key)

    def clear(self) -> None:
        self._latest = None
        self._run("DELETE FROM map")

    def __len__(self) -> int:
        """Counts the rows on every call, so avoid calling it in a loop."""
        return int(self._run("SELECT COUNT(*) FROM map")[0][0])

    def __iter__(self) -> Iterator[Key]:
        return (key for key, _ in self._rows())

    def items(self) -> ItemsView[Key, Value]:
        return _Items(self)

    def starting_with(self, prefix: str) -> list[Key]:
        """Returns the keys that have this prefix, in order, without reading the others."""
        rows = self._run(
            "SELECT key FROM map WHERE key >= ? AND key < ? ORDER BY key",
            prefix,
            prefix + chr(sys.maxunicode),
        )
        return [key for (key,) in rows]

    def _rows(self) -> Iterator[tuple[Key, bytes]]:
        page = self._run("SELECT key, value FROM map ORDER BY key LIMIT ?", PAGE)
        while page:
            yield from page
            page = self._run(
                "SELECT key, value FROM map WHERE key > ? ORDER BY key LIMIT ?", page[-1][0], PAGE
            )

    def _run(self, statement: str, *parameters: object) -> list[Any]:
        try:
            return self._db.execute(statement, parameters).fetchall()
        except sqlite3.Error as error:
            raise TemporaryFileFailed(error) from error


class _Items[Key: str, Value](ItemsView[Key, Value]):
    _mapping: DiskMap[Key, Value]

    def __iter__(self) -> Iterator[tuple[Key, Value]]:
        return ((key, self._mapping._decode(value)) for key, value in self._mapping._rows())


def disk_set[Key: str](keys: Iterable[Key] = ()) -> DiskMap[Key, bool]:
    """Returns a mapping that is used as a sorted set."""
    return DiskMap(bool, ((key, True) for key in keys))
