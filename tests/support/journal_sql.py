"""Runs SQL directly on a journal's database."""

import sqlite3
from contextlib import closing


def sql(folder, statement):
    with closing(sqlite3.connect(folder / ".journal/journal.sqlite", isolation_level=None)) as db:
        return db.execute(statement).fetchall()
