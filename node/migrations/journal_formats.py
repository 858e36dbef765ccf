"""Converts a journal of formats 10 to 20 (levels 1 to 8) when the node opens it.

These formats lack at most some of the current tables. The conversion adds them and raises the
format in one transaction, so a crash or a full disk leaves the journal as it was.

The journal then records that its level is unknown. The node sends envelopes of the lowest level,
which its unconverted peers refuse, so it never votes with them. ``protocol/levels.py`` decides
which level it takes (U6).
"""

import sqlite3

import structlog

from node.common.ports.errors import StorageError
from node.migrations.first_journal import Schema
from node.protocol.levels import UNKNOWN
from node.storage.journal.levels import BASE_FORMAT, format_of, set_format, store_level

OLD_FORMATS = range(10, BASE_FORMAT)
_ADDED_IN = {"level": 11, "unrestored": 12, "list_totals": 14, "refs_of_open_pulls": 20}
"""The format that has added each table or index."""

log = structlog.get_logger()


def old_schema(number: int, base: Schema) -> Schema:
    """Returns the schema of an old format, given that of the base format."""
    return [row for row in base if _ADDED_IN.get(str(row[1]), 0) <= number]


def convert(db: sqlite3.Connection, base: Schema) -> None:
    """Does nothing unless the journal has an old format. Raises ``StorageError``."""
    old = format_of(db)
    if old not in OLD_FORMATS:
        return
    try:
        db.execute("BEGIN IMMEDIATE")
        with db:
            for _, name, _, statement in base:
                if _ADDED_IN.get(str(name), 0) > old:
                    db.execute(str(statement))
            set_format(db, BASE_FORMAT)
            store_level(db, UNKNOWN)
    except sqlite3.Error as error:
        raise StorageError(
            f"the journal was not converted: {error}. Nothing was changed, and the next start "
            "tries again"
        ) from error
    log.info("journal converted", levels=f"format {old} to format {BASE_FORMAT}")
