"""The tombstone that stays in the journal after this node deletes its copy of a repository (P7).

One row stays in ``registers``, at version 0. It records a voter set that excludes this node, and a
position at which that set applied. The row promises that set's first ballot (P11). So the node
refuses the ballots of earlier voter sets, even if it copies the repository again. The row takes the
next sequence number, so the deleted history's numbers are never reused.
"""

import sqlite3

from node.protocol.messages import Moved
from node.protocol.model.ids import RepoId
from node.storage.journal.codec import (
    VoterExtras,
    read_change,
    read_extras,
    read_voters,
    voters_to_text,
)
from node.storage.journal.tables import versions
from node.storage.journal.tables.rows import DATA_TABLES, RegisterRow, read_row, write_row

SEQUENCE = """(
    SELECT COALESCE(
        (SELECT MAX(sequence) FROM registers WHERE sequence > newest AND version = 0), newest)
    FROM (SELECT MAX(COALESCE(MAX(sequence), 0), 0) AS newest FROM history))"""
"""The query for the highest sequence number of any change or departure."""

PARSED_MAX = 1000
"""Up to this many changes, transaction ids are always found by parsing the changes."""
SCANNED_PER_PARSED = 200
"""Parsing one change costs about as much as scanning this many rows of ``history_txns``."""


def depart(db: sqlite3.Connection, repository: RepoId, moved: Moved) -> bool:
    """Implements ``Journal.depart``."""
    row = read_row(db, repository)[0] or RegisterRow(repository)
    if row.voters and read_voters(row.voters).number > moved.voters.number:
        return False
    (sequence,) = db.execute(f"SELECT {SEQUENCE} + 1").fetchone()
    _drop_txns(db, row)
    for table in (*DATA_TABLES, "history_keys", "pack_uses"):
        db.execute(f"DELETE FROM {table} WHERE repository = ?", (repository,))
    db.execute("DELETE FROM inline_packs WHERE sha256 NOT IN (SELECT sha256 FROM pack_uses)")
    promised = max(
        (row.promised_round, row.promised_node, row.promised_attempt),
        (moved.voters.first_round, "", 0),
    )
    voters = voters_to_text(moved.voters, VoterExtras(departed_at=moved.committed))
    write_row(db, RegisterRow(repository, *promised, sequence=sequence, voters=voters))
    return True


def departure(row: RegisterRow) -> Moved | None:
    if row.version or not row.voters:
        return None
    departed_at = read_extras(row.voters).departed_at
    if departed_at is None:
        return None
    return Moved(departed_at, read_voters(row.voters))


def _is_scan_cheaper(db: sqlite3.Connection, row: RegisterRow) -> bool:
    """A scan reads the transactions of all repositories, and every vote waits for it."""
    if row.version <= PARSED_MAX:
        return False
    (changes,) = db.execute("SELECT total(version) FROM registers").fetchone()
    return bool(changes < row.version * SCANNED_PER_PARSED)


def _drop_txns(db: sqlite3.Connection, row: RegisterRow) -> None:
    if _is_scan_cheaper(db, row):
        db.execute("DELETE FROM history_txns WHERE repository = ?", (row.repository,))
        return
    for kept in versions.rows(db, row.repository, 0, row.version):
        kept.check_change()
        db.executemany(
            "DELETE FROM history_txns WHERE txn = ?",
            [(txn,) for txn in read_change(kept.change).txns],
        )
