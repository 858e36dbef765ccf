"""Recovers automatically from an untrustworthy journal at startup. The files are preserved, and the
node rejoins (R4).

- If the file is not a journal, is incomplete or could not be rebuilt, it is moved to
  ``.journal/damaged-…``. The node then fills a new journal from its peers.
- If acceptor records are damaged, they are dropped with their related rows. The remaining rows are
  not trusted either.
- If this process knows that a write was lost, the files stay as they are.

In all three cases the node is durably marked as rejoining, and answers nothing until it has
relearned everything from a majority. A journal of another node, cluster or format is refused rather
than treated as damaged. A journal is also refused if a missing feature, a missing permission or a
lack of memory prevents reading it.

The process may be killed between creating the new journal and marking it as rejoining. So every
start sets the mark if the journal is new but the data directory was used before. Otherwise such
nodes could found a new, empty cluster.
"""

import errno
import os
import sqlite3
import time
from pathlib import Path

import structlog

from node.common.ports.errors import (
    DamagedPart,
    JournalDamaged,
    StorageError,
    UnsupportedEnvironment,
)
from node.common.ports.journal import JournalOwner
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.recovery.epochs import MemberState
from node.protocol.recovery.incarnations import FIRST
from node.storage.errors import permission_denied
from node.storage.journal.errors import DAMAGE, primary_code, storage_error
from node.storage.journal.schema import (
    FILE_NAME,
    FOLDER_NAME,
    check_sqlite,
    open_database,
    sync_directory,
)
from node.storage.journal.startup.file_check import CLOSED, abandon, repositories_in, stamp_of
from node.storage.journal.startup.file_check import check as check_files
from node.storage.journal.startup.scope import Scope
from node.storage.journal.tables import epochs
from node.storage.journal.tables.rows import DATA_TABLES, INDEX_TABLES, read_record_row
from node.storage.lock import LOCK_NAME, why_unusable

_FILES = (FILE_NAME, f"{FILE_NAME}-wal", f"{FILE_NAME}-shm")

log = structlog.get_logger()


def open_checked(
    data_dir: Path, node: NodeId, cluster: str, lost: str, scope: Scope
) -> tuple[sqlite3.Connection, JournalOwner]:
    """Like ``open_database``, but recovers from damage.
    If writes are known to be missing, ``lost`` gives the reason."""
    connection, identity = _open_checked(data_dir, node, cluster, scope)
    try:
        reason = lost or _earlier_use(connection, data_dir)
        if reason:
            lose(connection, reason)
    except sqlite3.Error as error:
        abandon(connection, data_dir / FOLDER_NAME / FILE_NAME)
        raise storage_error(error) from error

    kept = moved_aside(data_dir / FOLDER_NAME) if identity.incarnation == FIRST else None
    if kept:
        log.warning(
            "earlier journal found",
            kept=str(kept[0]),
            advice="gitquorum doctor tells whether it can be put back",
        )
    return connection, identity


def check_access(data_dir: Path) -> None:
    """Raises ``UnsupportedEnvironment`` or ``PermissionDenied`` if the environment prevents access
    to the journal's files."""
    check_sqlite()
    folder = data_dir / FOLDER_NAME
    for path in (data_dir, data_dir / LOCK_NAME, folder, *(folder / name for name in _FILES)):
        needed = os.R_OK | os.W_OK | (os.X_OK if os.path.isdir(path) else 0)
        if os.path.exists(path) and not os.access(path, needed):
            if os.statvfs(path).f_flag & os.ST_RDONLY:
                if path == data_dir:
                    raise UnsupportedEnvironment(why_unusable(data_dir, errno.EROFS))
                raise UnsupportedEnvironment(f"{path} is on a read-only file system")
            raise permission_denied(path, data_dir)


def moved_aside(folder: Path) -> list[Path]:
    """Returns the folders of the journals that were moved aside, oldest first."""
    return sorted(folder.glob("damaged-*"))


def _earlier_use(db: sqlite3.Connection, data_dir: Path) -> str:
    """Detects a new journal in a used data directory. Such a node must not found a cluster.
    Returns the evidence, or ""."""
    if epochs.read_member_record(db).state is not MemberState.NEW:
        return ""
    if db.execute("SELECT 1 FROM registers").fetchone():
        return ""

    kept = moved_aside(data_dir / FOLDER_NAME)
    if kept:
        reason = (
            f"its journal was moved to {FOLDER_NAME}/{kept[0].name} (gitquorum doctor tells "
            "whether it can be put back)"
        )
    elif repositories := repositories_in(data_dir):
        reason = f"{FILE_NAME} is new, but there are repositories ({', '.join(repositories)} …)"
    else:
        return ""
    log.error(
        "journal lost", reason=reason, kept=str(kept[0]) if kept else "nothing was left of it"
    )
    return reason


def _open_checked(
    data_dir: Path, node: NodeId, cluster: str, scope: Scope
) -> tuple[sqlite3.Connection, JournalOwner]:
    try:
        check_header(data_dir / FOLDER_NAME / FILE_NAME)
        check_files(data_dir, data_dir / FOLDER_NAME / FILE_NAME)
        connection, identity = open_database(data_dir, node, cluster, scope)
        if epochs.is_torn(connection):
            reason = epochs.read_member_record(connection).reason
            abandon(connection, data_dir / FOLDER_NAME / FILE_NAME)
            raise JournalDamaged(None, DamagedPart.DATABASE, reason)
    except JournalDamaged as error:
        aside = _move_aside(data_dir / FOLDER_NAME)
        log.error("journal lost", reason=str(error), kept=aside)
        connection, identity = open_database(data_dir, node, cluster)
        lose(connection, str(error))
        return connection, identity

    try:
        damaged = damaged_records(connection) if scope.checks_first else None
        if damaged:
            log.error("acceptor record lost", found=damaged)
            lose(connection, f"acceptor records are corrupt: {', '.join(damaged[:3])}")
    except sqlite3.Error as error:
        abandon(connection, data_dir / FOLDER_NAME / FILE_NAME)
        if primary_code(error) not in DAMAGE:
            raise StorageError(f"journal: {error}") from error
        aside = _move_aside(data_dir / FOLDER_NAME)
        log.error("journal lost", reason=str(error), kept=aside)
        connection, identity = open_database(data_dir, node, cluster)
        lose(connection, f"the journal was damaged: {error}")
    return connection, identity


def damaged_records(db: sqlite3.Connection) -> list[str]:
    """Returns the keys of the damaged acceptor records. A returned key may itself be corrupt."""
    found = []
    for (repository,) in db.execute("SELECT repository FROM registers").fetchall():
        try:
            read_record_row(db, RepoId(repository))
        except JournalDamaged:
            found.append(repository)
    return found


def lose(db: sqlite3.Connection, reason: str) -> None:
    """Atomically marks the node as rejoining, and drops unreadable rows and unknown keys."""
    db.execute("BEGIN IMMEDIATE")
    try:
        epochs.mark_lost(db, reason, time.time_ns() // 1_000_000)
        drop_damaged(db)
        db.execute("COMMIT")
    except BaseException:
        db.execute("ROLLBACK")
        raise


def drop_damaged(db: sqlite3.Connection) -> None:
    """Drops damaged rows.
    Allowed only while the node is marked as rejoining, so that it relearns them from a majority."""
    for repository in damaged_records(db):
        db.execute("DELETE FROM registers WHERE repository = ?", (repository,))
    for table in (*DATA_TABLES, *INDEX_TABLES):
        db.execute(
            f"DELETE FROM {table} WHERE repository NOT IN (SELECT repository FROM registers)"
        )


def check_header(path: Path) -> None:
    """Checks the header. SQLite mistakes some header damage for an unsupported format, and then
    refuses to read or write.

    Raises:
        JournalDamaged: it is not the kind of database that this program creates.
    """
    try:
        with path.open("rb") as file:
            header = file.read(100)
    except OSError:
        return  # opening the file reports the error
    if not header:
        return

    has_magic = header[:16] == b"SQLite format 3\x00"
    has_known_format = header[18:24] in (b"\x01\x01\x00\x40\x20\x20", b"\x02\x02\x00\x40\x20\x20")
    has_known_encoding = header[56:60] in (b"\0\0\0\0", b"\0\0\0\1")
    if len(header) < 100 or not (has_magic and has_known_format and has_known_encoding):
        raise JournalDamaged(None, DamagedPart.DATABASE, "its header is corrupt")


def _move_aside(folder: Path) -> str:
    """Returns the folder to which the files were moved."""
    timestamp = time.strftime("%Y%m%d-%H%M%S", time.gmtime())
    aside = folder / f"damaged-{timestamp}-{time.time_ns() % 1_000_000:06}"
    try:
        left = [folder / name for name in _FILES if (folder / name).exists()]
        if not left:
            return "nothing was left of it"
        if left[0].name != FILE_NAME:
            aside = _interrupted_move(folder) or aside
        aside.mkdir(exist_ok=True)
        sync_directory(folder)
        for path in left:
            path.rename(aside / path.name)
        sync_directory(aside)
        sync_directory(folder)
    except OSError as error:
        raise StorageError(
            f"the damaged journal cannot be moved aside: {error.strerror}"
        ) from error
    return str(aside)


def _interrupted_move(folder: Path) -> Path | None:
    """Finds the target folder of an interrupted move.
    It contains a database whose log has yet to be moved there."""
    for aside in moved_aside(folder)[-1:]:
        if stamp_of(aside / FILE_NAME) != CLOSED and not (aside / f"{FILE_NAME}-wal").exists():
            return aside
    return None
