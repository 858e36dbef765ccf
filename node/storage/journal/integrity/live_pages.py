"""Checks the pages of the live data, at a cost that does not depend on the length of history.

SQLite checks one table at a time here, so it cannot notice a page that has two owners or none.
Only a check of the whole file does.

Reference: https://www.sqlite.org/pragma.html#pragma_integrity_check
"""

import sqlite3

from node.storage.journal.errors import check_pages
from node.storage.journal.tables.departures import SEQUENCE

HISTORY_PREFIX = "history"
"""Begins the name of every table that grows with history."""


def check_live_pages(db: sqlite3.Connection, pragma: str) -> str:
    """Like ``check_pages``, but of history it reads only each repository's newest change.
    Damage there raises ``sqlite3.Error``."""
    found = db.execute("SELECT name FROM sqlite_schema WHERE type = 'table'")
    live = [name for (name,) in found if not name.startswith(HISTORY_PREFIX)]
    # The check of sqlite_schema includes the list of free pages.
    for table in ("sqlite_schema", *live):
        problem = check_pages(db, pragma, table)
        if problem:
            return problem
    db.execute(_NEWEST).fetchall()
    return ""


_NEWEST = f"""
    SELECT {SEQUENCE}, MAX(h.certificate_sum)
    FROM registers AS r CROSS JOIN history AS h USING (repository, version)"""
"""To reach the last column of a row, SQLite reads all of the row's pages."""
