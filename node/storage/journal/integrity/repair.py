"""Writes repaired rows, rebuilt from history or from a peer's verified data. It never writes an
acceptor record.

Each function runs inside the writer's transaction. None of them decides what may be trusted.
Callers pass changes whose digests lead to the position in the (intact) acceptor record,
certificates with verified signatures, and packs with verified checksums. A row whose acceptor
record is damaged is not repaired, because the node has lost its promises and must rejoin (R4).
"""

import sqlite3
from collections.abc import Iterator
from contextlib import suppress

from node.common.ports.errors import DamagedPart, JournalDamaged
from node.protocol.consensus.set_aside import Cause, SetAside, harder
from node.protocol.messages import HistoryEntry, InlinePack
from node.protocol.model.change import Change, PackRef
from node.protocol.model.ids import RepoId
from node.protocol.model.register import Register
from node.records.access.records import ACCESS_REPOSITORY
from node.storage.journal.codec import read_accepted, read_change, to_text
from node.storage.journal.tables import versions
from node.storage.journal.tables.departures import SEQUENCE
from node.storage.journal.tables.rows import (
    DATA_TABLES,
    RegisterRow,
    certificate_sum,
    history_sum,
    pack_sum,
    read_record_row,
    read_row,
    use_sum,
    write_row,
)
from node.storage.journal.tables.stored_list import distrust_totals
from node.storage.journal.tables.values import read_packs, store_value, unsynced_uses

REPAIRED = SetAside(Cause.DAMAGED, "the journal was repaired, the repository is looked at")


def reindex(db: sqlite3.Connection) -> None:
    """Rebuilds the indexes from their tables, which repairs any damage that is confined to the
    indexes."""
    drop_obsolete(db)
    db.execute("REINDEX")


def clear_set_aside(
    db: sqlite3.Connection, repository: RepoId, aside: SetAside | None
) -> SetAside | None:
    """Returns the repaired replica to service, unless it has since been set aside for a different
    reason."""
    row, _ = read_row(db, repository)
    if row is None or row.set_aside != aside:
        return row.set_aside if row else None
    if aside:
        write_row(db, row.with_aside(None))
    return None


def repair_history(db: sqlite3.Connection, entry: HistoryEntry) -> None:
    """Stores the committed change at its version, and its certificate if there is one."""
    change = entry.change
    position = entry.change.position
    text = to_text(change)
    proof = to_text(entry.certificate) if entry.certificate else None
    values = (
        position.digest,
        text,
        entry.committed_at_ms,
        history_sum(
            change.repository, position.version, position.digest, text, entry.committed_at_ms
        ),
        proof,
        certificate_sum(change.repository, position.version, proof),
    )
    versions.thaw(db, change.repository, position.version)
    is_old = db.execute(_IS_OLD, (change.repository, position.version)).fetchone()
    (sequence,) = db.execute(
        _REPAIR_HISTORY,
        (
            versions.old_sequence(db) if is_old else None,
            change.repository,
            position.version,
            *values,
        ),
    ).fetchone()
    if not is_old:
        _renumber(db, change.repository, sequence)
    # A row with a corrupt version number could block a future change that gets the same number.
    db.execute(_DROP_BEYOND, (change.repository, change.repository))


def _renumber(db: sqlite3.Connection, repository: RepoId, sequence: int) -> None:
    """A missing newest change comes back under a new number. Its old one may be in use again, and
    a page of the feed could end between two repositories with the same number."""
    with suppress(JournalDamaged):  # ``repair_value`` then sets the number
        row, _ = read_row(db, repository)
        if row is not None:
            write_row(db, row._replace(sequence=sequence))


def repair_value(db: sqlite3.Connection, value: Register) -> bool:
    """Stores a value that was rebuilt from history. Returns false if the repository has changed in
    the meantime. If the register's row was damaged, its synced version is reset to 0."""
    repository = value.repository
    found, _ = read_record_row(db, repository)
    if found is None or (found[0].version, found[0].digest) != (
        value.position.version,
        value.position.digest,
    ):
        return False
    kept, kept_sum = found
    whole = kept.value_sum == kept_sum
    (sequence,) = db.execute(
        "SELECT COALESCE(MAX(sequence), 0) FROM history WHERE repository = ?", (repository,)
    ).fetchone()
    synced = kept.synced if whole else 0
    row = kept._replace(sequence=sequence, synced=synced).with_skipped(range(0))
    repaired = store_value(db, row, value)
    if repository == ACCESS_REPOSITORY.key:
        distrust_totals(db)
    if not whole:
        repaired = repaired.with_aside(harder(_believed(kept), REPAIRED))
    write_row(db, repaired)
    return True


def _believed(row: RegisterRow) -> SetAside | None:
    """Reads the set-aside reason from a damaged row.
    An unreadable cause becomes ``HISTORY``, so the replica stays aside."""
    if row.aside == "":
        return None
    detail = (
        row.aside_detail.encode("utf-8", "backslashreplace").decode()
        if isinstance(row.aside_detail, str)
        else ""
    )
    return SetAside(Cause.__members__.get(row.aside, Cause.HISTORY), detail)


def repair_index(db: sqlite3.Connection, repository: RepoId) -> None:
    """Rebuilds the transaction index and the ``pack_uses`` table. The sources are history, value
    and acceptor record.

    Raises:
        JournalDamaged: history has to be repaired first.
    """
    found, accepted = read_record_row(db, repository)
    if found is None:
        return
    row, value_sum = found
    synced = row.synced if row.value_sum == value_sum else 0
    db.execute("DELETE FROM history_txns WHERE repository = ?", (repository,))
    db.execute("DELETE FROM history_keys WHERE repository = ?", (repository,))
    db.execute("DELETE FROM pack_uses WHERE repository = ?", (repository,))
    uses = {
        (sha256, repository, "committed", version)
        for sha256, version in unsynced_uses(db, repository, synced)
    }
    for change in _all_history(db, row):
        version = change.base.version + 1
        for request in change.requests:
            db.execute(
                "INSERT OR REPLACE INTO history_txns VALUES (?, ?, ?)",
                (request.txn, repository, version),
            )
            if request.key is not None:
                db.execute(
                    "INSERT OR IGNORE INTO history_keys VALUES (?, ?, ?)",
                    (repository, request.key, version),
                )
    doubtful = read_accepted(accepted).change if accepted is not None else None
    if doubtful is not None and doubtful.base.version >= synced:
        uses |= {
            (pack.sha256, repository, "accepted", doubtful.base.version + 1)
            for pack in doubtful.packs
        }
    db.executemany(
        "INSERT OR REPLACE INTO pack_uses VALUES (?, ?, ?, ?, ?)",
        [(*use, use_sum(*use)) for use in uses],
    )


def _all_history(db: sqlite3.Connection, row: RegisterRow) -> Iterator[Change]:
    found = 0
    for kept in versions.rows(db, row.repository, 0, row.version):
        kept.check_change()
        found += kept.version not in row.skipped
        yield read_change(kept.change)
    if found < row.version - len(row.skipped):
        raise JournalDamaged(
            RepoId(row.repository), DamagedPart.HISTORY, "a committed change is missing"
        )


def waited_for(db: sqlite3.Connection, repository: RepoId) -> list[PackRef]:
    """Returns the packs that the journal still needs: packs of the accepted change and of unsynced
    committed changes."""
    row, accepted = read_row(db, repository)
    if row is None:
        return []
    change = read_accepted(accepted).change if accepted is not None else None
    unsynced = (each.pack for each in read_packs(db, row).values() if each.version > row.synced)
    return [*(change.packs if change else ()), *unsynced]


def repair_pack(db: sqlite3.Connection, pack: InlinePack) -> None:
    row = (pack.sha256, pack.pack, pack.index)
    db.execute("INSERT OR REPLACE INTO inline_packs VALUES (?, ?, ?, ?)", (*row, pack_sum(*row)))


def drop_pack(db: sqlite3.Connection, sha256: str) -> None:
    """Drops a damaged pack from the journal.
    If the repository lacks the pack, it is downloaded later, like a large pack."""
    db.execute("DELETE FROM inline_packs WHERE sha256 = ?", (sha256,))


def drop_obsolete(db: sqlite3.Connection) -> None:
    """Drops rows whose repository key is unknown.
    Repairing the repository that they came from recreates them."""
    for table in DATA_TABLES:
        db.execute(
            f"DELETE FROM {table} WHERE repository NOT IN (SELECT repository FROM registers)"
        )


_REPAIR_HISTORY = f"""
    INSERT INTO history (sequence, repository, version, digest, change, committed_at_ms, sum,
        certificate, certificate_sum)
    VALUES (COALESCE(?, {SEQUENCE} + 1), ?, ?, ?, ?, ?, ?, ?, ?)
    ON CONFLICT (repository, version) DO UPDATE SET
    digest = excluded.digest, change = excluded.change,
    committed_at_ms = excluded.committed_at_ms, sum = excluded.sum,
    certificate = excluded.certificate, certificate_sum = excluded.certificate_sum
    RETURNING sequence"""
_DROP_BEYOND = """
    DELETE FROM history
    WHERE repository = ? AND version > (SELECT version FROM registers WHERE repository = ?)"""
_IS_OLD = "SELECT 1 FROM registers WHERE repository = ? AND version > ?"
