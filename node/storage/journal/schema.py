"""Creates and opens the journal's file, and checks its tables, its owner and its integrity.

``DATA_DIR/.journal/journal.sqlite``: WAL, ``synchronous=FULL``, so a commit is one append to the
log and one fsync. SQLite syncs the folder when it creates the log, but not when it creates the
database; this module does that. The ``sqlite3`` shell can read the file: columns are plain text,
structured values are JSON.

References: https://www.sqlite.org/wal.html, https://www.sqlite.org/pragma.html#pragma_synchronous
"""

import os
import sqlite3
from contextlib import closing
from functools import cache, partial
from pathlib import Path
from uuid import uuid4

from node.common.ports.errors import (
    DamagedPart,
    JournalDamaged,
    JournalRefused,
    StorageError,
    UnsupportedEnvironment,
)
from node.common.ports.journal import JournalOwner
from node.migrations.first_journal import NEW_FORMAT, Schema, migrate
from node.migrations.journal_formats import OLD_FORMATS, old_schema
from node.protocol.model.ids import NodeId
from node.storage.files import fsync
from node.storage.journal.errors import DAMAGE, NO_MEMORY, check_pages, primary_code, storage_error
from node.storage.journal.integrity.live_pages import check_live_pages
from node.storage.journal.levels import BASE_FORMAT, FORMATS, apply_steps, format_of, read_identity
from node.storage.journal.startup import file_check
from node.storage.journal.startup.scope import Scope
from node.storage.journal.tables import epochs
from node.storage.journal.tables.rows import row_sum

FOLDER_NAME = ".journal"
FILE_NAME = "journal.sqlite"
BUSY_TIMEOUT_S = 5.0
SQLITE_MIN = (3, 37)
"""The first version with STRICT tables."""

IS_OPEN_PULLS_REF = (
    "name > 'refs/home/metadata/pulls/open/' AND name < 'refs/home/metadata/pulls/open0'"
)
"""SQLite uses the index ``refs_of_open_pulls`` only for a query with this very condition."""

TABLES = f"""
CREATE TABLE identity (
    one INTEGER PRIMARY KEY CHECK (one = 1),
    schema INTEGER NOT NULL, node TEXT NOT NULL, cluster TEXT NOT NULL, journal TEXT NOT NULL, incarnation INTEGER NOT NULL,
    sum INTEGER NOT NULL
) STRICT;

-- every sum is a checksum of its row, see rows.py
-- one row per repository: the acceptor record's small columns, and the register's value without its refs and packs
CREATE TABLE registers (
    repository TEXT PRIMARY KEY,
    promised_round INTEGER NOT NULL DEFAULT 0, promised_node TEXT NOT NULL DEFAULT '',
    promised_attempt INTEGER NOT NULL DEFAULT 0,
    version INTEGER NOT NULL DEFAULT 0, digest TEXT NOT NULL,
    in_doubt INTEGER NOT NULL DEFAULT 0,   -- an accepted change stands on (version, digest)
    accepted_sum INTEGER NOT NULL,         -- of the row in accepted; 0: there is none. The acceptor record ends here
    sequence INTEGER NOT NULL DEFAULT 0,   -- of its latest history row
    present INTEGER NOT NULL DEFAULT 0, name TEXT NOT NULL DEFAULT '', head TEXT NOT NULL DEFAULT '',
    voters TEXT, floor INTEGER NOT NULL DEFAULT 0, marked INTEGER NOT NULL DEFAULT 0,
    refs_sum INTEGER NOT NULL,             -- of all its refs, by XOR
    packs_sum INTEGER NOT NULL,            -- likewise
    files_sum INTEGER NOT NULL, locks_sum INTEGER NOT NULL, dropped INTEGER NOT NULL,
    skipped_start INTEGER NOT NULL, skipped_stop INTEGER NOT NULL,  -- versions that history may lack, see skipped.py
    synced INTEGER NOT NULL DEFAULT 0,
    aside TEXT NOT NULL DEFAULT '', aside_detail TEXT NOT NULL DEFAULT '',  -- why it is set aside: Cause, and words
    sum INTEGER NOT NULL, value_sum INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
CREATE INDEX registers_by_sequence ON registers (sequence);
CREATE INDEX registers_in_doubt ON registers (repository) WHERE in_doubt = 1;
CREATE INDEX registers_skipped ON registers (repository) WHERE skipped_stop > 0;
CREATE INDEX registers_unsynced ON registers (repository) WHERE version > synced;
CREATE INDEX registers_marked ON registers (sequence) WHERE marked > 0;
CREATE INDEX registers_aside ON registers (aside) WHERE aside != '';

-- apart from registers, so that a mark on a repository does not rewrite the thousands of ref updates of a first push
CREATE TABLE accepted (repository TEXT PRIMARY KEY, accepted TEXT NOT NULL, sum INTEGER NOT NULL) STRICT;

CREATE TABLE refs (
    repository TEXT NOT NULL, name TEXT NOT NULL, oid TEXT NOT NULL, peeled TEXT, sum INTEGER NOT NULL,
    PRIMARY KEY (repository, name)
) STRICT, WITHOUT ROWID;

-- K1; version is that of the last change that brought the pack
CREATE TABLE packs (
    repository TEXT NOT NULL, name TEXT NOT NULL, sha256 TEXT NOT NULL, size_bytes INTEGER NOT NULL,
    index_sha256 TEXT NOT NULL, index_size_bytes INTEGER NOT NULL, version INTEGER NOT NULL, sum INTEGER NOT NULL,
    PRIMARY KEY (repository, name)
) STRICT, WITHOUT ROWID;

-- L3: large files, by their SHA-256; upload is empty unless the file is in the bucket
CREATE TABLE files (
    repository TEXT NOT NULL, name TEXT NOT NULL, size_bytes INTEGER NOT NULL, upload TEXT NOT NULL, version INTEGER NOT NULL,
    sum INTEGER NOT NULL, PRIMARY KEY (repository, name)
) STRICT, WITHOUT ROWID;
CREATE INDEX files_by_name ON files (name);
CREATE TABLE locks (
    repository TEXT NOT NULL, name TEXT NOT NULL, id TEXT NOT NULL, holder TEXT NOT NULL, at_ms INTEGER NOT NULL,
    sum INTEGER NOT NULL, PRIMARY KEY (repository, name)
) STRICT, WITHOUT ROWID;

CREATE TABLE history (
    sequence INTEGER PRIMARY KEY,          -- grows; old rows move to history_blocks
    repository TEXT NOT NULL, version INTEGER NOT NULL, digest TEXT NOT NULL,
    change TEXT NOT NULL, certificate TEXT, committed_at_ms INTEGER NOT NULL,
    sum INTEGER NOT NULL, certificate_sum INTEGER NOT NULL,
    UNIQUE (repository, version)
) STRICT;
-- K7: old rows of history, see blocks.py
CREATE TABLE history_blocks (
    repository TEXT NOT NULL, first_version INTEGER NOT NULL, last_version INTEGER NOT NULL, sum INTEGER NOT NULL,
    packed BLOB NOT NULL, UNIQUE (repository, last_version)
) STRICT;
CREATE TABLE history_txns (txn TEXT PRIMARY KEY, repository TEXT NOT NULL, version INTEGER NOT NULL) STRICT, WITHOUT ROWID;
CREATE TABLE history_keys (
    repository TEXT NOT NULL, key TEXT NOT NULL, version INTEGER NOT NULL, PRIMARY KEY (repository, key)
) STRICT, WITHOUT ROWID;

CREATE TABLE inline_packs (
    sha256 TEXT PRIMARY KEY, pack BLOB NOT NULL, pack_index BLOB NOT NULL, sum INTEGER NOT NULL
) STRICT;
-- who names a pack: an accepted or a committed change, which leads to a version that is not yet synced
CREATE TABLE pack_uses (
    sha256 TEXT NOT NULL, repository TEXT NOT NULL, role TEXT NOT NULL CHECK (role IN ('accepted', 'committed')),
    version INTEGER NOT NULL, sum INTEGER NOT NULL, PRIMARY KEY (sha256, repository, role, version)
) STRICT, WITHOUT ROWID;
CREATE INDEX pack_uses_by_repository ON pack_uses (repository, role, version);

CREATE TABLE transactions (
    txn TEXT PRIMARY KEY, settled INTEGER NOT NULL, submitted_at_ms INTEGER NOT NULL, record TEXT NOT NULL,
    sum INTEGER NOT NULL
) STRICT;
CREATE INDEX transactions_by_age ON transactions (settled DESC, submitted_at_ms);

-- what can be made again: how far each peer's journal was read, and the hash tree with the sequence that it has reached
CREATE TABLE followed (
    node TEXT PRIMARY KEY, journal TEXT NOT NULL, incarnation INTEGER NOT NULL, sequence INTEGER NOT NULL, sum INTEGER NOT NULL
) STRICT, WITHOUT ROWID;
CREATE TABLE tree (
    one INTEGER PRIMARY KEY, incarnation INTEGER NOT NULL, sequence INTEGER NOT NULL, sum INTEGER NOT NULL
) STRICT;
CREATE TABLE tree_sums (prefix TEXT PRIMARY KEY, leaves INTEGER NOT NULL, total BLOB NOT NULL) STRICT, WITHOUT ROWID;
CREATE TABLE tree_leaves (
    path TEXT NOT NULL, repository TEXT NOT NULL, version INTEGER NOT NULL, digest TEXT NOT NULL, PRIMARY KEY (path, repository)
) STRICT, WITHOUT ROWID;

CREATE TABLE level (one INTEGER PRIMARY KEY CHECK (one = 1), active INTEGER NOT NULL, sum INTEGER NOT NULL) STRICT;
CREATE TABLE unrestored (repository TEXT PRIMARY KEY, sum INTEGER NOT NULL) STRICT, WITHOUT ROWID;
CREATE TABLE list_totals (one INTEGER PRIMARY KEY CHECK (one = 1), count INTEGER NOT NULL, checksum INTEGER NOT NULL, total TEXT NOT NULL, sum INTEGER NOT NULL) STRICT;
CREATE INDEX refs_of_open_pulls ON refs (repository) WHERE {IS_OPEN_PULLS_REF};
"""  # noqa: E501  (SQLite stores this text, so it must not change)


def open_database(
    data_dir: Path, node: NodeId, cluster: str, scope: Scope = Scope.WHOLE
) -> tuple[sqlite3.Connection, JournalOwner]:
    """Checks the journal, or creates it if it is missing, and returns the writer's connection. The
    caller must hold the data directory's lock. ``scope`` says which pages are checked.

    Raises:
        JournalRefused: the journal belongs to another node or cluster, has an unknown format, or is
            damaged.
        StorageError: the journal cannot be opened or created (``DiskRefused``: the disk is full).
    """
    folder = data_dir / FOLDER_NAME
    try:
        folder.mkdir(mode=0o700, exist_ok=True)
        # After a kill during a checkpoint, the stamp may not be on disk yet.
        fsync(folder / FILE_NAME)
        stamp = file_check.stamp_of(folder / FILE_NAME)
        connection = connect(folder / FILE_NAME)
    except OSError as error:
        raise StorageError(f"{folder} cannot be created: {error.strerror}") from error
    except sqlite3.Error as error:
        raise storage_error(error) from error
    except UnicodeDecodeError as error:
        raise _no_text() from error
    try:
        migrate(connection, folder / FILE_NAME, stamp, (node, cluster), schema_of(NEW_FORMAT))
        file_check.check_pair(connection, stamp)
        identity = _open(connection, node, cluster, scope)
        epochs.count_start(connection)
        for directory in (folder, data_dir, data_dir.parent):
            sync_directory(directory)
        file_check.mark_in_use(connection, stamp)
    except sqlite3.Error as error:
        file_check.abandon(connection, folder / FILE_NAME)
        if primary_code(error) in DAMAGE:
            raise JournalDamaged(
                None, DamagedPart.DATABASE, f"{folder / FILE_NAME}: {error}"
            ) from error
        raise storage_error(error) from error
    except OSError as error:
        file_check.abandon(connection, folder / FILE_NAME)
        raise StorageError(f"cannot fsync {folder}: {error.strerror}") from error
    except UnicodeDecodeError as error:
        file_check.abandon(connection, folder / FILE_NAME)
        raise _no_text() from error
    except StorageError, MemoryError:
        file_check.abandon(connection, folder / FILE_NAME)
        raise
    return connection, identity


def check_sqlite() -> None:
    """Raises ``UnsupportedEnvironment`` if this SQLite build is unsuitable and might report an
    intact journal as malformed."""
    found = sqlite3.sqlite_version
    if sqlite3.sqlite_version_info < SQLITE_MIN:
        raise UnsupportedEnvironment(
            f"a node needs SQLite {SQLITE_MIN[0]}.{SQLITE_MIN[1]} or newer, but Python uses {found}"
        )
    if not sqlite3.threadsafety:
        raise UnsupportedEnvironment(
            f"a node needs thread support, but SQLite {found} was built without it"
        )
    try:
        with closing(sqlite3.connect(":memory:")) as connection:
            connection.executescript(TABLES)
    except sqlite3.Error as error:
        raise UnsupportedEnvironment(
            f"SQLite {found} cannot create the journal's tables: {error}"
        ) from error
    except MemoryError as error:
        raise UnsupportedEnvironment(NO_MEMORY) from error


def _no_text() -> JournalDamaged:
    """Returns the error for a corrupt schema.
    SQLite's own message quotes the corrupt bytes, so Python cannot decode it."""
    return JournalDamaged(None, DamagedPart.DATABASE, "its tables do not match the expected schema")


_text = partial(str, encoding="utf-8", errors="surrogateescape")
"""Decodes text even if a flipped bit has made it invalid UTF-8, so that the row's checksum can
locate the damage."""


def connect(path: Path) -> sqlite3.Connection:
    """Opens the connection for the writer thread, which begins and ends transactions explicitly."""
    connection = sqlite3.connect(
        path, timeout=BUSY_TIMEOUT_S, isolation_level=None, check_same_thread=False
    )
    connection.text_factory = _text
    try:
        connection.execute("PRAGMA synchronous = FULL")
        connection.execute("PRAGMA wal_autocheckpoint = 0")  # see wal_guard.py
        connection.execute(f"PRAGMA journal_size_limit = {file_check.LOG_BYTES_KEPT}")
        # Deleted packs may contain objects that must be erased (K3).
        connection.execute("PRAGMA secure_delete = ON")
    except BaseException:
        # Close it now: the file may be moved aside and replaced.
        file_check.abandon(connection, path)
        raise
    return connection


def connect_reader(path: Path) -> sqlite3.Connection:
    """Opens a read-only connection for one thread. It sees only complete transactions."""
    uri = f"{path.absolute().as_uri()}?mode=ro"
    connection = sqlite3.connect(
        uri, uri=True, timeout=BUSY_TIMEOUT_S, isolation_level=None, check_same_thread=False
    )
    connection.text_factory = _text
    return connection


def sync_directory(path: Path) -> None:
    """Makes the names in a directory durable."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def _open(connection: sqlite3.Connection, node: NodeId, cluster: str, scope: Scope) -> JournalOwner:
    (mode,) = connection.execute("PRAGMA journal_mode = WAL").fetchone()
    tables = {
        name
        for (name,) in connection.execute("SELECT name FROM sqlite_schema WHERE type = 'table'")
    }
    if mode != "wal":
        raise JournalRefused(
            "the journal's file system does not support write-ahead logging "
            f"(journal mode {mode!r})"
        )
    damage = _damaged_pages(connection, scope) if scope.checks_first else ""
    if damage:
        raise JournalDamaged(None, DamagedPart.DATABASE, damage)

    if not tables:
        _create(connection, node, cluster)
    elif "identity" not in tables:
        raise JournalRefused("this file is not a gitquorum journal")
    identity = _identity(connection, node, cluster)
    if not has_its_tables(connection):
        raise JournalDamaged(
            None, DamagedPart.DATABASE, "its tables do not match the expected schema"
        )
    return identity


def _damaged_pages(connection: sqlite3.Connection, scope: Scope) -> str:
    if scope is Scope.LIVE and has_known_tables(connection):
        return check_live_pages(connection, "quick_check")
    return check_pages(connection, "quick_check")


def has_known_tables(connection: sqlite3.Connection) -> bool:
    """Whether the tables are those of any format. Only then can queries rely on their names."""
    found = _schema(connection)
    return any(found == schema_of(number) for number in reversed(_known_formats()))


def _known_formats() -> list[int]:
    return [*OLD_FORMATS, *FORMATS]


def has_its_tables(connection: sqlite3.Connection) -> bool:
    return _schema(connection) == schema_of(format_of(connection))


def _schema(connection: sqlite3.Connection) -> list[tuple[object, ...]]:
    return connection.execute(
        "SELECT type, name, tbl_name, sql FROM sqlite_schema ORDER BY type, name"
    ).fetchall()


@cache
def schema_of(number: int) -> Schema:
    """Returns the expected schema for this format.
    The check matters because one corrupt letter could rename a column."""
    if number in OLD_FORMATS:
        return old_schema(number, schema_of(BASE_FORMAT))
    with closing(sqlite3.connect(":memory:", isolation_level=None)) as connection:
        _make_tables(connection)
        apply_steps(connection, BASE_FORMAT, number)
        return _schema(connection)


def _make_tables(connection: sqlite3.Connection) -> None:
    for statement in TABLES.split(";\n"):
        connection.execute(statement)
    epochs.create(connection)


def _create(connection: sqlite3.Connection, node: NodeId, cluster: str) -> None:
    """Creates the tables atomically.
    A crash leaves an empty file, and the next start tries again."""
    connection.execute("BEGIN IMMEDIATE")
    _make_tables(connection)
    row = (BASE_FORMAT, str(node), cluster, str(uuid4()), 1)
    connection.execute(
        "INSERT INTO identity VALUES (1, ?, ?, ?, ?, ?, ?)", (*row, row_sum("identity", *row))
    )
    connection.execute("COMMIT")


def _identity(connection: sqlite3.Connection, node: NodeId, cluster: str) -> JournalOwner:
    (schema,) = connection.execute("SELECT schema FROM identity").fetchone() or (None,)
    if schema not in _known_formats() and not _flipped(connection):
        raise JournalRefused(
            f"the journal has format {schema}, "
            f"but this program supports only up to {max(FORMATS)}; start a matching version"
        )
    _, owner, home, journal, incarnation = read_identity(connection)
    if owner != node:
        raise JournalRefused(
            f"the journal belongs to {owner}, not to {node}; check node_id and data_dir"
        )
    if home != cluster:
        raise JournalRefused(
            f"the journal belongs to cluster {home!r}, not to {cluster!r}; "
            "check cluster and data_dir"
        )
    return JournalOwner(node, cluster, journal, incarnation)


def _flipped(connection: sqlite3.Connection) -> bool:
    """Whether an unexpected format number was caused by damage, rather than written by another
    program."""
    try:
        *row, kept_sum = connection.execute(
            "SELECT schema, node, cluster, journal, incarnation, sum FROM identity"
        ).fetchone()
    except sqlite3.Error, TypeError:
        return False  # the file has a format without these columns
    return any(row_sum("identity", number, *row[1:]) == kept_sum for number in _known_formats())
