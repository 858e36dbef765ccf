"""Converts a journal of formats 10 to 19 (releases before 0.9.0) when the node opens it.

These formats only lack some of the current tables. The conversion adds them and records the level
in one transaction, so a crash or a full disk leaves the journal as it was.

A member goes straight to the highest level. Earlier releases refuse its envelopes from then on, so
it never votes with them, and never raises their level (U6). A node that is new or rejoining knows
nothing about its cluster, and takes the level of its peers instead. So does an old copy of a disk
(``old_disks.py``).
"""

import sqlite3

import structlog

from node.migrations.first_journal import Schema
from node.ports.errors import StorageError
from node.protocol.levels import INITIAL, Levels
from node.protocol.recovery.epochs import MemberState
from node.storage.journal.levels import BASE_FORMAT, format_of, set_format, write_levels
from node.storage.journal.tables.epochs import read_member_record

OLD_FORMATS = range(10, BASE_FORMAT)
_ADDED_IN = {"level": 11, "unrestored": 12, "list_totals": 14, "refs_of_open_pulls": 20}
"""The format that has added each table or index."""

log = structlog.get_logger()


def old_schema(number: int, base: Schema) -> Schema:
    """Returns the schema of an old format, given that of the base format."""
    return [row for row in base if _ADDED_IN.get(str(row[1]), 0) <= number]


def convert(db: sqlite3.Connection, base: Schema, member_levels: Levels) -> None:
    """Does nothing unless the journal has an old format. Raises ``StorageError``."""
    old = format_of(db)
    if old not in OLD_FORMATS:
        return
    is_member = read_member_record(db).state is MemberState.MEMBER
    levels = member_levels if is_member else INITIAL
    try:
        db.execute("BEGIN IMMEDIATE")
        with db:
            for _, name, _, statement in base:
                if _ADDED_IN.get(str(name), 0) > old:
                    db.execute(str(statement))
            set_format(db, BASE_FORMAT)
            write_levels(db, levels)
    except sqlite3.Error as error:
        raise StorageError(
            f"the journal was not converted: {error}. Nothing was changed, and the next start "
            "tries again"
        ) from error
    log.info("journal converted", levels=f"format {old} to level {levels.active}")
