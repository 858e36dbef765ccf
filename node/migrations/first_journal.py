"""Migrates a journal from format 4 (release c5eb477) to format 10, when the node opens it.

The journal is copied first, and then changed in one transaction. After a crash or on a full disk it
is still a complete journal of format 4, and the next start tries again.

Only the rows of ``registers`` differ between the formats. All other rows keep their bytes and their
checksums. A register gets a new checksum only if its old ones match and its history is intact. Any
other register keeps its old checksums, so the node finds it damaged and repairs it from its peers.
"""

import sqlite3
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path

import structlog

from node.common.ports.errors import DamagedPart, JournalDamaged, JournalRefused, StorageError
from node.protocol.model.ids import RepoId
from node.records.access.records import ACCESS_REPOSITORY
from node.storage.files import fsync
from node.storage.journal.codec import read_change
from node.storage.journal.errors import check_pages, is_full
from node.storage.journal.tables import versions
from node.storage.journal.tables.rows import RegisterRow, read_record_row, row_sum, write_row

OLD_FORMAT = 4
NEW_FORMAT = 10
OLD_SCHEMA_SUM = 2770846579119151411
"""The checksum of ``sqlite_schema`` in format 4."""
COPY_NAME = "format-4.sqlite"

ACCESS_REPOSITORY_EXISTS = (
    f"the repository {ACCESS_REPOSITORY} exists, and this release keeps access rights under that "
    "name. Nothing was migrated. Start all nodes with the old release, save the repository (git "
    f"clone --mirror URL/{ACCESS_REPOSITORY}.git), "
    f"delete it (gitquorum repo delete {ACCESS_REPOSITORY}), and upgrade again"
)


Schema = Sequence[tuple[object, ...]]
"""Rows of ``sqlite_schema``: type, name, table and statement."""

log = structlog.get_logger()


def stored_format(database: Path) -> int | None:
    """Returns the format as of the last checkpoint, or ``None`` if it cannot be read.
    Creates and locks no file."""
    uri = f"{database.absolute().as_uri()}?mode=ro&immutable=1"
    with (
        suppress(sqlite3.Error, UnicodeError, TypeError),
        closing(sqlite3.connect(uri, uri=True)) as db,
    ):
        return int(db.execute("SELECT schema FROM identity").fetchone()[0])
    return None


def migrate(
    db: sqlite3.Connection, database: Path, stamp: int, owner: tuple[str, str], schema: Schema
) -> None:
    """Does nothing unless the journal has format 4.

    ``stamp`` is the file's stamp (``file_check.py``). ``owner`` is the configured node and cluster.
    ``schema`` is the target.

    Raises:
        JournalRefused: the operator has to act first.
        JournalDamaged: the file as a whole is damaged.
        StorageError, sqlite3.Error: the disk is full or has failed.
    """
    identity = _old_identity(db)
    if identity is None:
        return
    if identity[:2] != owner:
        raise JournalRefused(
            f"the journal belongs to {identity[0]} of cluster {identity[1]!r}; check node_id, "
            "cluster and data_dir"
        )
    _check(db)
    copy = database.with_name(COPY_NAME)
    try:
        _copy(db, copy)
        db.execute("BEGIN IMMEDIATE")
        with db:
            damaged = _migrate_tables(db, schema)
            db.execute(
                "UPDATE identity SET schema = ?, sum = ?",
                (NEW_FORMAT, row_sum("identity", NEW_FORMAT, *identity)),
            )
            # Format 4 did not record the database's stamp in the log.
            db.execute(f"PRAGMA application_id = {stamp}")
    except (OSError, sqlite3.Error) as error:
        if isinstance(error, sqlite3.Error) and not is_full(error):
            raise
        needed_mib = 2 * database.stat().st_size // 1024**2 + 1
        raise StorageError(
            f"the journal was not migrated: {error}. Nothing is lost. The migration needs about "
            f"{needed_mib} MiB in {database.parent}, and runs again at the next start"
        ) from error
    log.info("journal migrated", kept=str(copy), found=damaged)


def _old_identity(db: sqlite3.Connection) -> tuple[object, ...] | None:
    """Returns node, cluster, journal and incarnation if the journal has format 4."""
    columns = [name for (name,) in db.execute("SELECT name FROM pragma_table_info('identity')")]
    row = db.execute("SELECT * FROM identity").fetchone() if columns[1:2] == ["schema"] else None
    if row is None:
        return None
    _, number, *identity, checksum = row
    says_old = number == OLD_FORMAT
    sums_as_old = row_sum("identity", OLD_FORMAT, *identity) == checksum
    if says_old != sums_as_old:
        raise JournalDamaged(
            None, DamagedPart.DATABASE, "the node identity does not match its checksum"
        )
    return tuple(identity) if says_old else None


def _check(db: sqlite3.Connection) -> None:
    verdict = check_pages(db, "quick_check")
    if verdict:
        raise JournalDamaged(None, DamagedPart.DATABASE, verdict)
    schema = db.execute("SELECT type, name, tbl_name, sql FROM sqlite_schema ORDER BY type, name")
    if row_sum("schema", *schema) != OLD_SCHEMA_SUM:
        raise JournalDamaged(None, DamagedPart.DATABASE, "its tables do not match format 4")
    if db.execute(
        "SELECT 1 FROM registers WHERE repository = ? AND (present OR in_doubt)",
        (ACCESS_REPOSITORY.key,),
    ).fetchone():
        raise JournalRefused(ACCESS_REPOSITORY_EXISTS)


def _copy(db: sqlite3.Connection, copy: Path) -> None:
    """Copies the journal.
    Replaces any copy from an earlier attempt, because the old release may have run since then."""
    partial = copy.with_suffix(".partial")
    for path in (copy, partial):
        path.unlink(missing_ok=True)
    try:
        with closing(sqlite3.connect(partial, isolation_level=None)) as target:
            target.execute("PRAGMA journal_mode = OFF")
            db.backup(target)
        with partial.open("r+b") as file:
            file.seek(60)  # user_version 0: the file is complete without a log
            file.write(bytes(4))
        fsync(partial)
        partial.rename(copy)
    finally:
        partial.unlink(missing_ok=True)
    fsync(copy.parent)


def _migrate_tables(db: sqlite3.Connection, schema: Schema) -> list[str]:
    """Migrates the tables, and returns the repositories that are damaged and still need repair."""
    # Tables before indexes.
    statements = {name: str(sql) for _, name, _, sql in reversed(schema) if sql}
    db.execute("CREATE TABLE old_registers AS SELECT * FROM registers")
    db.execute("DROP TABLE registers")
    # Only an SQL comment has changed in the ``history`` table. SQLite documents how to edit a table
    # without copying rows: https://www.sqlite.org/lang_altertable.html#otheralter
    db.execute("PRAGMA writable_schema = ON")
    db.execute("UPDATE sqlite_schema SET sql = ? WHERE name = 'history'", (statements["history"],))
    db.execute("PRAGMA writable_schema = OFF")
    existing = {name for (name,) in db.execute("SELECT name FROM sqlite_schema")}
    for name, statement in statements.items():
        if name not in existing:
            db.execute(statement)
    try:
        db.execute(_COPY_REGISTERS)
    except sqlite3.IntegrityError as error:
        raise JournalDamaged(None, DamagedPart.DATABASE, str(error)) from error
    damaged = [
        repository
        for repository, *value, checksum in db.execute(_OLD_VALUES)
        if row_sum("registers value", repository, *value) != checksum
        or not _migrate_register(db, repository)
    ]
    db.execute("DROP TABLE old_registers")
    return damaged


def _migrate_register(db: sqlite3.Connection, repository: RepoId) -> bool:
    """Records the register's packs, so that they are not deleted as obsolete (K4).
    Returns false for a damaged register."""
    try:
        found, _ = read_record_row(db, repository)
        assert found is not None
        row, _ = found
        packs = _packs(db, row)
    except JournalDamaged:
        return False
    total = 0
    for pack in packs:
        checksum = row_sum("packs", repository, *pack)
        db.execute(
            "INSERT INTO packs VALUES (?, ?, ?, ?, ?, ?, ?, ?)", (repository, *pack, checksum)
        )
        total ^= checksum
    write_row(db, row._replace(packs_sum=total))
    return True


def _packs(db: sqlite3.Connection, row: RegisterRow) -> list[tuple[object, ...]]:
    """Returns each pack used since the repository was last deleted, together with the last version
    that used the pack."""
    packs: dict[str, tuple[object, ...]] = {}
    count = 0
    with closing(versions.plain(db, row.repository, row.floor, row.version)) as history:
        for entry in history:
            entry.check_change()
            count += 1
            for pack in read_change(entry.change).packs:
                packs[pack.name] = (
                    pack.sha256,
                    pack.size_bytes,
                    pack.index_sha256,
                    pack.index_size_bytes,
                    entry.version,
                )
    if count != row.version - row.floor:
        raise JournalDamaged(
            RepoId(row.repository), DamagedPart.HISTORY, "a committed change is missing"
        )
    return [(name, *columns) for name, columns in packs.items()]


_OLD_VALUES = """
    SELECT repository, sequence, present, name, head, voters, floor, refs_sum,
        applied, synced, stopped, value_sum
    FROM old_registers"""
_UNCHANGED = """
    repository, promised_round, promised_node, promised_attempt,
    version, digest, in_doubt, accepted_sum,
    sequence, present, name, head, voters, floor, refs_sum, synced, sum, value_sum"""
_COPY_REGISTERS = f"""
    INSERT INTO registers (
        {_UNCHANGED}, packs_sum, files_sum, locks_sum, dropped,
        skipped_start, skipped_stop, aside, aside_detail)
    SELECT {_UNCHANGED}, 0, 0, 0, 0, 0, 0,
        CASE WHEN stopped = '' THEN ''
            WHEN stopped GLOB 'damaged: *' THEN 'DAMAGED'
            WHEN stopped GLOB 'internal error*' THEN 'INTERNAL_ERROR'
            ELSE 'HISTORY' END,
        CASE WHEN stopped GLOB 'damaged: *' OR stopped GLOB 'internal error: *'
            THEN substr(stopped, instr(stopped, ':') + 2)
            ELSE stopped END
    FROM old_registers"""
