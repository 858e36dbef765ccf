"""Defines the journal formats after the base format, and their cluster levels. Implements
``ports.LevelStore`` on SQLite.

Every journal is created in the base format, which programs of level 1 can open. Preparing a node
for a level applies the steps of that level and writes the new format number, in one transaction.
Older programs refuse that number.

To add a table or an index, append a step (U3); never edit a step. A step may be added to a level
that is not released yet. Journals that are already prepared for that level apply the step when they
are opened.
"""

import sqlite3
from typing import NamedTuple

from node.ports.errors import DamagedPart, JournalDamaged
from node.ports.journal import LevelState
from node.protocol.levels import HIGHEST, LOWEST, Levels
from node.storage.journal.tables.epochs import Submit
from node.storage.journal.tables.rows import row_sum


class FormatChange(NamedTuple):
    """The changes from the previous format to this format."""

    level: int
    statements: tuple[str, ...] = ()


IS_OPEN_PULLS_REF = (
    "name > 'refs/home/metadata/pulls/open/' AND name < 'refs/home/metadata/pulls/open0'"
)
"""Part of format 20. SQLite uses that format's index only for a query with the same condition."""

FORMATS = {
    10: FormatChange(LOWEST),
    11: FormatChange(
        2,
        (
            (
                "CREATE TABLE level (one INTEGER PRIMARY KEY CHECK (one = 1), "
                "active INTEGER NOT NULL, sum INTEGER NOT NULL) STRICT"
            ),
        ),
    ),
    12: FormatChange(
        2,
        (
            (
                "CREATE TABLE unrestored (repository TEXT PRIMARY KEY, "
                "sum INTEGER NOT NULL) STRICT, WITHOUT ROWID"
            ),
        ),
    ),
    13: FormatChange(3),
    14: FormatChange(
        3,
        (
            (
                "CREATE TABLE list_totals (one INTEGER PRIMARY KEY CHECK (one = 1), count INTEGER "
                "NOT NULL, checksum INTEGER NOT NULL, total TEXT NOT NULL, "
                "sum INTEGER NOT NULL) STRICT"
            ),
        ),
    ),
    15: FormatChange(4),
    16: FormatChange(5),
    17: FormatChange(6),
    18: FormatChange(7),
    19: FormatChange(8),
    20: FormatChange(
        8, (f"CREATE INDEX refs_of_open_pulls ON refs (repository) WHERE {IS_OPEN_PULLS_REF}",)
    ),
    21: FormatChange(9),
}


class SqliteLevels(LevelState):
    """Implements ``ports.LevelStore``."""

    def __init__(self, db: sqlite3.Connection) -> None:
        prepared = FORMATS[format_of(db)].level
        if format_of(db) < _last_format(prepared):
            db.execute("BEGIN IMMEDIATE")
            _prepare(db, prepared)
            db.execute("COMMIT")
        active = active_level(db) if prepared > LOWEST else LOWEST
        super().__init__(Levels(HIGHEST, prepared, active, active).restarted())

    def begin(self, submit: Submit) -> None:
        """Routes all later writes through the journal's writer thread."""
        self._submit = submit

    async def raise_to(self, levels: Levels) -> None:
        if levels.prepared > self.current.prepared or levels.active > self.current.active:
            await self._submit(lambda db: _write(db, levels))
        self.current = self.current.merged(levels)


def format_of(db: sqlite3.Connection) -> int:
    """Returns the journal's format number, or 0 if its identity row is missing."""
    (number,) = db.execute("SELECT schema FROM identity").fetchone() or (0,)
    return int(number)


def apply_steps(db: sqlite3.Connection, after: int, up_to: int) -> None:
    """Upgrades the tables from one format to a later one."""
    for number, step in FORMATS.items():
        if after < number <= up_to:
            for statement in step.statements:
                db.execute(statement)


def _last_format(level: int) -> int:
    return max(number for number, step in FORMATS.items() if step.level <= level)


def _write(db: sqlite3.Connection, levels: Levels) -> None:
    _prepare(db, levels.prepared)
    active = max(levels.active, active_level(db))
    db.execute("INSERT OR REPLACE INTO level VALUES (1, ?, ?)", (active, row_sum("level", active)))


def _prepare(db: sqlite3.Connection, level: int) -> None:
    old, *owner, checksum = db.execute(
        "SELECT schema, node, cluster, journal, incarnation, sum FROM identity"
    ).fetchone()
    if checksum != row_sum("identity", old, *owner):
        raise JournalDamaged(
            None, DamagedPart.DATABASE, "the node identity does not match its checksum"
        )
    new = _last_format(level)
    if new > old:
        apply_steps(db, old, new)
        db.execute(
            "UPDATE identity SET schema = ?, sum = ?", (new, row_sum("identity", new, *owner))
        )


def active_level(db: sqlite3.Connection) -> int:
    """Reads the active level.
    If its row is damaged, returns the lowest level; the node then relearns the level from peers."""
    active, checksum = db.execute("SELECT active, sum FROM level").fetchone() or (LOWEST, None)
    return int(active) if checksum == row_sum("level", active) else LOWEST
