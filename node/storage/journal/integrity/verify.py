"""The scrub's checks of the journal. They cover all rows of one repository, or the file as a whole.

Each query uses a new connection (``uncached_reads.py``). Rows are compared with their checksums,
then with each other. History must be one chain of digests that ends at the acceptor record's
position. Its transactions must be indexed by their ids, and the packs that are still needed must be
listed. ``repair.py`` repairs the damage that is found here.
"""

import math
import sqlite3
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress

from node.common.ports.errors import DamagedPart, JournalDamaged, JournalRefused
from node.protocol.consensus.set_aside import Cause
from node.protocol.model.change import Change
from node.protocol.model.ids import ORIGIN, Digest, Position, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.register import Register
from node.storage.journal import reads
from node.storage.journal.codec import read_accepted, read_certificate, read_change, read_voters
from node.storage.journal.errors import DAMAGE, NO_TEXT, check_pages, primary_code, storage_error
from node.storage.journal.integrity.live_pages import HISTORY_PREFIX, check_live_pages
from node.storage.journal.schema import has_known_tables
from node.storage.journal.tables import versions
from node.storage.journal.tables.rows import (
    AMONG,
    DATA_TABLES,
    HistoryRow,
    RegisterRow,
    among,
    certificate_sum,
    pack_sum,
    read_record_row,
    use_sum,
)
from node.storage.journal.tables.values import (
    check_refs,
    read_files,
    read_locks,
    read_packs,
    unsynced_uses,
)

HISTORY_STEP = 200
"""The number of versions per query, so that no snapshot is kept open for long.
A repository's history is *old*, except for this many of its newest versions."""

PROGRESS_OPS = 20_000
"""The number of SQLite VM instructions between pauses while the whole file is checked."""

SMALL_ROWS_MAX = 256
SMALL_BYTES_MAX = 256 * 1024
"""A *small* repository has no old history, and at most this many refs, locks and bytes of packs."""

_ROWS_OF = "WHERE repository = registers.repository"
_SMALL = f"""
    SELECT repository FROM registers WHERE repository {AMONG} AND version <= {HISTORY_STEP}
    AND NOT EXISTS (SELECT 1 FROM files {_ROWS_OF})
    AND NOT EXISTS (SELECT 1 FROM refs {_ROWS_OF} LIMIT 1 OFFSET {SMALL_ROWS_MAX})
    AND NOT EXISTS (SELECT 1 FROM locks {_ROWS_OF} LIMIT 1 OFFSET {SMALL_ROWS_MAX})
    AND (SELECT total(size_bytes + index_size_bytes) FROM packs {_ROWS_OF}) <= {SMALL_BYTES_MAX}"""

Part = DamagedPart


def keys(db: sqlite3.Connection, after: str, limit: int) -> list[RepoId]:
    """Lists all known repositories, even if they are deleted or have only a stored promise."""
    rows = db.execute(
        "SELECT repository FROM registers WHERE repository > ? ORDER BY repository LIMIT ?",
        (after, limit),
    )
    return [RepoId(repository) for (repository,) in rows]


def marked(db: sqlite3.Connection, limit: int) -> list[RepoId]:
    rows = db.execute(
        "SELECT repository FROM registers WHERE marked > 0 ORDER BY sequence DESC LIMIT ?", (limit,)
    )
    return [RepoId(repository) for (repository,) in rows]


def aside(db: sqlite3.Connection, cause: Cause | None) -> list[RepoId]:
    causes = [each.name for each in Cause if cause in (None, each)]
    placeholders = ", ".join("?" * len(causes))
    rows = db.execute(
        f"SELECT repository FROM registers WHERE aside != '' AND aside IN ({placeholders}) "
        "ORDER BY +repository",
        causes,
    )
    return [RepoId(repository) for (repository,) in rows]


def committed(db: sqlite3.Connection, repository: RepoId) -> Position:
    found, _ = read_record_row(db, repository)
    return Position(found[0].version, Digest(found[0].digest)) if found else ORIGIN


def verify(
    db: sqlite3.Connection, repository: RepoId, since: int
) -> tuple[list[JournalDamaged], int | None]:
    """Checks one page. The first page has ``since=0``.
    Returns the damage and the next ``since`` (``None`` at the end)."""
    try:
        found, accepted = read_record_row(db, repository)
    except JournalDamaged as error:
        return [error], None
    if found is None:
        return [], None
    row, value_sum = found
    damages = list(_history(db, row, value_sum, since))
    if since == 0:
        damages += _state(db, row, value_sum, accepted)
    reached = since + HISTORY_STEP
    return damages, reached if reached < row.version else None


def verify_live(db: sqlite3.Connection, repository: RepoId) -> list[JournalDamaged]:
    """Checks all of a repository's rows except its old history."""
    try:
        found, accepted = read_record_row(db, repository)
    except JournalDamaged as error:
        return [error]
    if found is None:
        return []
    row, value_sum = found
    since = max(row.version - HISTORY_STEP, 0)
    return [*_history(db, row, value_sum, since), *_state(db, row, value_sum, accepted)]


def intact_among(
    db: sqlite3.Connection, repositories: Sequence[RepoId], members: VoterSet
) -> list[tuple[Register, int]]:
    """Implements ``JournalIntegrity.intact_among``."""
    intact = []
    for (repository,) in db.execute(_SMALL, among(repositories)).fetchall():
        with suppress(JournalDamaged, JournalRefused):
            if not verify_live(db, repository):
                loaded = reads.load(db, repository, members)
                if not loaded.aside:
                    intact.append((loaded.register, loaded.synced))
    return intact


def folder_names(db: sqlite3.Connection, repositories: Sequence[RepoId]) -> set[str]:
    query = f"SELECT name FROM registers WHERE repository {AMONG} AND present = 1"
    return {name for (name,) in db.execute(query, among(repositories))}


def verify_old(db: sqlite3.Connection, repository: RepoId, since: int) -> list[JournalDamaged]:
    """Checks one page of history. Raises ``JournalDamaged`` for a damaged acceptor record."""
    found, _ = read_record_row(db, repository)
    return list(_history(db, *found, since)) if found else []


def old_history(db: sqlite3.Connection) -> dict[RepoId, int]:
    rows = db.execute(
        "SELECT repository, version FROM registers WHERE version > ? ORDER BY repository",
        (HISTORY_STEP,),
    )
    return {RepoId(repository): version - HISTORY_STEP for repository, version in rows}


def verify_database(
    db: sqlite3.Connection, rest_s: float, whole_bytes_max: float = math.inf
) -> str:
    """Runs SQLite's integrity check, with pauses. Returns the first problem, or an empty string.
    In a file above ``whole_bytes_max``, it checks only the live data. Blocking and slow."""

    def rest() -> int:
        time.sleep(rest_s)
        return 0

    try:
        db.set_progress_handler(rest, PROGRESS_OPS)
        if _size_bytes(db) > whole_bytes_max and has_known_tables(db):
            live = [table for table in DATA_TABLES if not table.startswith(HISTORY_PREFIX)]
            return check_live_pages(db, "integrity_check") or _unknown_key(db, live)
        return check_pages(db, "integrity_check") or _unknown_key(db, DATA_TABLES)
    except sqlite3.Error as error:
        if primary_code(error) in DAMAGE:
            return str(error)
        raise storage_error(error) from error
    except UnicodeDecodeError:
        return NO_TEXT


def _size_bytes(db: sqlite3.Connection) -> int:
    (pages,) = db.execute("PRAGMA page_count").fetchone()
    (page_bytes,) = db.execute("PRAGMA page_size").fetchone()
    return int(pages * page_bytes)


def _unknown_key(db: sqlite3.Connection, tables: Sequence[str]) -> str:
    """Reports a row whose repository key is unknown.
    Such a key is corrupt, so the row is missing from its real repository."""
    for table in tables:
        query = (
            f"SELECT repository FROM {table} WHERE repository NOT IN (SELECT repository FROM "
            "registers) LIMIT 1"
        )
        row = db.execute(query).fetchone()
        if row is not None:
            return f"a row of {table} belongs to {row[0]!r}, which is unknown"
    return ""


def _state(
    db: sqlite3.Connection, row: RegisterRow, value_sum: int, accepted: str | None
) -> Iterator[JournalDamaged]:
    yield from _value(db, row, value_sum)
    change = read_accepted(accepted).change if accepted is not None else None
    yield from _packs(db, row, change)


def _value(db: sqlite3.Connection, row: RegisterRow, value_sum: int) -> Iterator[JournalDamaged]:
    repository = RepoId(row.repository)
    if row.value_sum != value_sum:
        yield JournalDamaged(repository, Part.VALUE, "the register's value is corrupt")
        return
    if row.version == 0:
        return
    try:
        read_voters(row.voters or "")
        check_refs(db, row)
        read_packs(db, row)
        read_files(db, row)
        read_locks(db, row)
    except JournalDamaged as error:
        yield error
    except JournalRefused:
        yield JournalDamaged(repository, Part.VALUE, "the voters cannot be read")


def _history(
    db: sqlite3.Connection, register: RegisterRow, value_sum: int, since: int
) -> Iterator[JournalDamaged]:
    """Checks one page of history: verifies the checksums, the order of the changes, and each
    change's digest."""
    repository = RepoId(register.repository)
    skipped = register.skipped if register.value_sum == value_sum else range(0)
    last = min(since + HISTORY_STEP, register.version)
    before: Digest | None = ORIGIN.digest if since == 0 else None
    rows = {row.version: row for row in versions.rows(db, repository, since, last)}
    for version in range(since + 1, last + 1):
        row = rows.get(version)
        if row is None and version in skipped:
            before = None
            continue
        change = None if row is None else _change(row)
        if (
            row is None
            or change is None
            or (before is not None and change.base != Position(version - 1, before))
        ):
            detail = (
                "a committed change is missing" if row is None else "a committed change is corrupt"
            )
            yield JournalDamaged(repository, Part.HISTORY, detail, version)
            before = None
            continue
        before = change.position.digest
        if version == register.version and before != register.digest:
            yield JournalDamaged(
                repository,
                Part.HISTORY,
                "history does not end at the acceptor record's position",
                version,
            )
        if not _is_certificate_intact(row):
            yield JournalDamaged(repository, Part.CERTIFICATE, "a certificate is corrupt", version)
        if not _is_found(db, repository, change):
            yield JournalDamaged(
                repository, Part.INDEX, "a transaction is absent from the index", version
            )


def _change(row: HistoryRow) -> Change | None:
    try:
        row.check_change()
        change = read_change(row.change)
    except JournalDamaged, JournalRefused:
        return None
    return (
        change
        if (change.repository, change.position)
        == (row.repository, Position(row.version, Digest(row.digest)))
        else None
    )


def _is_certificate_intact(row: HistoryRow) -> bool:
    if certificate_sum(row.repository, row.version, row.certificate) != row.certificate_sum:
        return False
    try:
        return row.certificate is None or read_certificate(row.certificate) is not None
    except JournalRefused:
        return False


def _is_found(db: sqlite3.Connection, repository: RepoId, change: Change) -> bool:
    here = (repository, change.position.version)
    for request in change.requests:
        if (
            db.execute(
                "SELECT repository, version FROM history_txns WHERE txn = ?", (request.txn,)
            ).fetchone()
            != here
        ):
            return False
        if request.key is not None:
            row = db.execute(
                "SELECT version FROM history_keys WHERE repository = ? AND key = ?",
                (repository, request.key),
            ).fetchone()
            if row is None:
                return False
    return True


def _packs(
    db: sqlite3.Connection, row: RegisterRow, accepted: Change | None
) -> Iterator[JournalDamaged]:
    """Checks the packs stored in the journal, and the index that records which versions need
    them."""
    repository = RepoId(row.repository)
    accepted = accepted if accepted and accepted.base.version >= row.synced else None
    wanted = (
        {(pack.sha256, "accepted", accepted.base.version + 1) for pack in accepted.packs}
        if accepted
        else set()
    )
    uses = db.execute(
        "SELECT sha256, repository, role, version, sum FROM pack_uses WHERE repository = ?",
        (repository,),
    )
    held = set()
    for *use, kept_sum in uses.fetchall():
        if use_sum(*use) != kept_sum:
            yield JournalDamaged(repository, Part.INDEX, "the index of packs in use is corrupt")
            return
        held.add((use[0], use[2], use[3]))
    wanted |= {
        (sha256, "committed", version)
        for sha256, version in unsynced_uses(db, repository, row.synced)
    }
    if not wanted <= held:
        yield JournalDamaged(
            repository, Part.INDEX, "a needed pack is absent from the index of packs in use"
        )
        return
    for sha256 in sorted({sha256 for sha256, _, _ in held}):
        kept = db.execute(
            "SELECT sha256, pack, pack_index, sum FROM inline_packs WHERE sha256 = ?", (sha256,)
        ).fetchone()
        if kept is not None and pack_sum(*kept[:3]) != kept[3]:
            yield JournalDamaged(repository, Part.PACK, f"small pack {sha256} is corrupt")
