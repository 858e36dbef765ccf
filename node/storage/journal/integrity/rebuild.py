"""Rewrites the journal's file while the node runs, if SQLite's pages are still damaged after REINDEX.

VACUUM copies what SQLite can read of each table into a new file, then over the old one, in one transaction of the log: a reader
keeps its snapshot, and a crash leaves the old file or the new one. VACUUM copies rows as they are: rows in a wrong order stay
in it, and a wrong index stays wrong. Of 120 flipped bits that REINDEX had not repaired it repaired half. Rows of an unreadable
page are missing afterwards. So it runs only while the node is marked as rejoining (R4), and the result is checked.

A file that cannot be repaired is marked as such before the attempt, because the next start may not detect the damage. The next
start moves such a file aside (``recovery.py``), like a file that is not a database.
"""

import sqlite3
from contextlib import closing
from pathlib import Path

from node.ports.errors import DamagedPart, JournalDamaged
from node.storage.journal.integrity import repair
from node.storage.journal.integrity.verify import verify_database
from node.storage.journal.schema import connect_reader, has_its_tables
from node.storage.journal.startup.recovery import drop_damaged
from node.storage.journal.tables import epochs


def rebuild(db: sqlite3.Connection, path: Path) -> None:
    """Rewrites the file. Slow; runs alone in the writer thread, outside any transaction.

    Raises:
        JournalDamaged: the file is still damaged.
        sqlite3.Error: the file could not be written.
    """
    db.execute("BEGIN IMMEDIATE")
    epochs.mark_torn(db)
    db.execute("COMMIT")
    db.execute("VACUUM")
    db.execute("BEGIN IMMEDIATE")
    drop_damaged(db)
    repair.reindex(db)
    db.execute("COMMIT")
    db.execute("PRAGMA wal_checkpoint(PASSIVE)")  # over the damaged pages; later if a reader prevents it now
    if wrong := "" if has_its_tables(db) else "its tables do not match the expected schema":
        raise JournalDamaged(None, DamagedPart.DATABASE, wrong)
    with closing(connect_reader(path)) as anew:
        if wrong := verify_database(anew, 0.0):
            raise JournalDamaged(None, DamagedPart.DATABASE, wrong)
    db.execute("BEGIN IMMEDIATE")
    epochs.mark_intact(db)
    db.execute("COMMIT")
