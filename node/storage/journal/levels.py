"""Defines the journal format of each cluster level. Implements ``ports.LevelStore`` on SQLite.

Every journal is created in the base format, which the previous release can open. Preparing a node
for a level applies the steps of that level and writes the new format number, in one transaction.
The previous release refuses that number. ``node/migrations`` converts the earlier formats.

To add a table or an index, append a step (U3); never edit a step. A step may be added to a level
that is not released yet. Journals that are already prepared for that level apply the step when they
are opened.
"""

import sqlite3
from typing import Any, NamedTuple

from node.common.ports.errors import DamagedPart, JournalDamaged
from node.common.ports.journal import LevelState
from node.protocol.levels import HIGHEST, LOWEST, Levels, Recorded
from node.storage.journal.tables.epochs import Submit
from node.storage.journal.tables.rows import row_sum


class FormatChange(NamedTuple):
    """The changes from the previous format to this format."""

    level: int
    statements: tuple[str, ...] = ()


IS_INCOMPLETE_REF = """(
    name > 'refs/gitquorum/incomplete/' AND name < 'refs/gitquorum/incomplete0'
    OR name > 'refs/notes/gitquorum/incomplete/' AND name < 'refs/notes/gitquorum/incomplete0'
)"""
"""Matches ``INCOMPLETE_PREFIXES``. SQLite stores this text, so it must not change. It uses the
index ``refs_of_incomplete`` only for a query with this very condition."""

BASE_FORMAT = 21
FORMATS = {
    BASE_FORMAT: FormatChange(LOWEST),
    22: FormatChange(10),
    23: FormatChange(
        10, (f"CREATE INDEX refs_of_incomplete ON refs (repository) WHERE {IS_INCOMPLETE_REF}",)
    ),
}


class SqliteLevels(LevelState):
    """Implements ``ports.LevelStore``."""

    def __init__(self, db: sqlite3.Connection) -> None:
        prepared = FORMATS[format_of(db)].level
        if format_of(db) < _last_format(prepared):
            db.execute("BEGIN IMMEDIATE")
            _prepare(db, prepared)
            db.execute("COMMIT")
        active = active_level(db)
        super().__init__(Levels(HIGHEST, prepared, active, active).restarted())
        self.recorded = _recorded(db)

    def begin(self, submit: Submit) -> None:
        """Routes all later writes through the journal's writer thread."""
        self._submit = submit

    async def raise_to(self, levels: Levels) -> None:
        is_higher = levels.prepared > self.current.prepared or levels.active > self.current.active
        if is_higher or self.recorded is not Recorded.LEVEL:
            await self._submit(lambda db: write_levels(db, levels))
        self.recorded = Recorded.LEVEL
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


def write_levels(db: sqlite3.Connection, levels: Levels) -> None:
    """Must run in a transaction."""
    _prepare(db, levels.prepared)
    store_level(db, max(levels.active, active_level(db)))


def store_level(db: sqlite3.Connection, active: int) -> None:
    db.execute("INSERT OR REPLACE INTO level VALUES (1, ?, ?)", (active, row_sum("level", active)))


def _prepare(db: sqlite3.Connection, level: int) -> None:
    old = format_of(db)
    new = max(old, _last_format(level))
    apply_steps(db, old, new)
    set_format(db, new)


def set_format(db: sqlite3.Connection, number: int) -> None:
    """Raises ``JournalDamaged``, because a new checksum would hide the damage."""
    _, *owner = read_identity(db)
    db.execute(
        "UPDATE identity SET schema = ?, sum = ?", (number, row_sum("identity", number, *owner))
    )


def read_identity(db: sqlite3.Connection) -> tuple[Any, ...]:
    """Returns the format, node, cluster, journal and incarnation. Raises ``JournalDamaged``."""
    *row, checksum = db.execute(
        "SELECT schema, node, cluster, journal, incarnation, sum FROM identity"
    ).fetchone()
    if checksum != row_sum("identity", *row):
        raise JournalDamaged(
            None, DamagedPart.DATABASE, "the node identity does not match its checksum"
        )
    return tuple(row)


def active_level(db: sqlite3.Connection) -> int:
    """Reads the active level. If its row is missing, damaged or below the lowest level, returns the
    lowest level. The node then learns the level from its peers."""
    return max(stored_level(db) or LOWEST, LOWEST)


def stored_level(db: sqlite3.Connection) -> int | None:
    """Returns ``None`` if the row is missing or damaged."""
    active, checksum = db.execute("SELECT active, sum FROM level").fetchone() or (LOWEST, None)
    return int(active) if checksum == row_sum("level", active) else None


def _recorded(db: sqlite3.Connection) -> Recorded:
    stored = stored_level(db)
    if stored is None:
        return Recorded.NOTHING
    return Recorded.CONVERSION if stored < LOWEST else Recorded.LEVEL
