"""Rewrites the journal's file while the node runs, if SQLite's pages are still damaged after
REINDEX.

VACUUM copies the readable rows of each table to a new file, then copies that over the old file in
one WAL transaction. Readers keep their snapshots, and a crash leaves the old file or the new one.
VACUUM copies rows as they are, so misordered rows and wrong indexes remain. It repaired half of 120
flipped bits that REINDEX had not repaired. The rows of an unreadable page are lost. So VACUUM runs
only while the node is marked as rejoining (R4), and the result is checked.

The file is marked as damaged before the attempt, because the next start may not detect the damage.
If the repair fails, the next start moves the file aside (``recovery.py``), as it does with a file
that is not a database.
"""

import sqlite3
from contextlib import closing
from pathlib import Path

from node.common.ports.errors import DamagedPart, JournalDamaged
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
    # Overwrite the damaged pages; an active reader may postpone this.
    db.execute("PRAGMA wal_checkpoint(PASSIVE)")
    wrong = "" if has_its_tables(db) else "its tables do not match the expected schema"
    if wrong:
        raise JournalDamaged(None, DamagedPart.DATABASE, wrong)
    with closing(connect_reader(path)) as anew:
        wrong = verify_database(anew, 0.0)
        if wrong:
            raise JournalDamaged(None, DamagedPart.DATABASE, wrong)
    db.execute("BEGIN IMMEDIATE")
    epochs.mark_intact(db)
    db.execute("COMMIT")
