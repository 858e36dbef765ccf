"""The layout of the index.

Each distinct blob is stored once. Its text is cut into *parts* of whole lines, which are compressed
separately, and FTS5 lists the parts that have each trigram. The parts of a blob have consecutive
numbers, of which the first is the blob's. Small parts keep a large file from being a candidate for
every word, and make a false candidate cheap to rule out.

Nothing here is needed to serve a repository, so a damaged index is deleted, never repaired.
"""

import sqlite3
from compression import zstd
from enum import IntEnum
from pathlib import Path

FOLDER = ".search"
FILE = "index.sqlite"
FORMAT = 5
"""An index of any other format is built again. That includes a change of ``searchable``."""
PART_BYTES = 16 * 1024
PARTS_MAX = 64
BUSY_S = 2.0

_DAMAGE = ("SQLITE_CORRUPT", "SQLITE_NOTADB", "SQLITE_CONSTRAINT")


class Kind(IntEnum):
    UNREAD = 0
    TEXT = 1
    BINARY = 2
    TOO_LARGE = 3
    LFS_POINTER = 4


SCHEMA = f"""
CREATE TABLE state (
    identity TEXT, timeline TEXT, horizon INT, sequence INT, has_remains INT, is_compacting INT,
    updates INT
);
CREATE TABLE repository (
    id INTEGER PRIMARY KEY, key TEXT UNIQUE, family TEXT, version INT, voters TEXT, tip TEXT,
    is_complete INT, binary INT DEFAULT 0, too_large INT DEFAULT 0, lfs INT DEFAULT 0
);
CREATE INDEX repository_by_family ON repository (family, key);
CREATE TABLE folder (repository INT, path BLOB, tree BLOB, PRIMARY KEY (repository, path));
CREATE TABLE file (
    repository INT, path BLOB, blob INT, PRIMARY KEY (repository, path)
) WITHOUT ROWID;
CREATE INDEX file_by_blob ON file (blob);
CREATE TABLE blob (id INTEGER PRIMARY KEY, oid BLOB UNIQUE, size INT, kind INT);
CREATE TABLE skipped (
    repository INT, path BLOB, kind INT, PRIMARY KEY (repository, path)
) WITHOUT ROWID;
CREATE TABLE text (part INTEGER PRIMARY KEY, data BLOB);
CREATE VIRTUAL TABLE part USING fts5 (
    text, content='', detail=none, columnsize=0, tokenize='trigram case_sensitive 1'
);
PRAGMA user_version = {FORMAT};
"""


class Damaged(Exception):
    """The index must be built again."""


def connect(path: Path, mode: str = "rw") -> sqlite3.Connection:
    uri = f"{path.absolute().as_uri()}?mode={mode}"
    return sqlite3.connect(uri, timeout=BUSY_S, autocommit=True, uri=True)


def is_damage(error: Exception) -> bool:
    """Neither a full disk nor a query that SQLite refuses is damage. An error without a code is
    about undecodable text."""
    if isinstance(error, sqlite3.Error):
        return getattr(error, "sqlite_errorname", "SQLITE_CORRUPT").startswith(_DAMAGE)
    return isinstance(error, Damaged | zstd.ZstdError)


def stored_parts(db: sqlite3.Connection, first: int, count: int) -> list[bytes]:
    """Returns the text of consecutive parts. A blob that is not searched has none."""
    select = "SELECT data FROM text WHERE part >= ? AND part < ? ORDER BY part"
    return [zstd.decompress(data) for (data,) in db.execute(select, (first, first + count))]


def part_count(size: int) -> int:
    return min(max(1, -(-size // PART_BYTES)), PARTS_MAX)


def parts_of(text: bytes, size: int) -> list[bytes]:
    """Cuts the text of a blob of ``size`` bytes into at most ``part_count`` parts.
    An empty text has one part."""
    length = len(text) // part_count(size) + 1
    parts = []
    start = 0
    while start < len(text):
        end = text.find(b"\n", start + length) + 1 or len(text)
        parts.append(text[start:end])
        start = end
    return parts or [b""]


def folded(text: str) -> str:
    """Makes all characters equal that RE2 treats as equal when it ignores case. Each character is
    folded by itself, so a substring stays a substring. SQLite would stop reading at a NUL."""
    return text.casefold().replace("\0", "\n")
