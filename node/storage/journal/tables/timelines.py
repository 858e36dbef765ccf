"""Records which of the feed's cursors this journal can continue.

A sequence number alone proves nothing, because a journal that was restored from an old disk uses
its numbers again. So every start begins a *timeline* with a random ID, and records the number at
which it has found the previous one. A restored journal lacks the later timelines, and ends the
last one early. A write that drops or renumbers rows discards all timelines.

The record is a row of ``followed``, under a key that no peer can have, so it needs no new format.
Release 0.10.0 does not maintain it. It therefore counts only if the previous start has written it.
"""

import secrets
import sqlite3
from dataclasses import dataclass, field
from typing import Self

import msgspec

from node.storage.journal.tables.departures import SEQUENCE
from node.storage.journal.tables.rows import row_sum

ENDED_MAX = 100
"""A cursor survives this many starts."""
_KEY = "~feed"


@dataclass(frozen=True, slots=True)
class Timelines:
    """The default is a new timeline, which continues no cursor."""

    current: str = field(default_factory=lambda: secrets.token_hex(8))
    ended: dict[str, int] = field(default_factory=dict)
    """The last sequence number of each earlier timeline, oldest first."""

    def restarted(self, sequence: int) -> Self:
        ended = [*self.ended.items(), (self.current, sequence)]
        return type(self)(ended=dict(ended[-ENDED_MAX:]))


def begin_next(db: sqlite3.Connection) -> None:
    """Call it in the transaction that has counted a start."""
    (sequence,) = db.execute(f"SELECT {SEQUENCE}").fetchone()
    store(db, _load(db, _boot(db) - 1).restarted(sequence))


def load(db: sqlite3.Connection) -> Timelines:
    return _load(db, _boot(db))


def store(db: sqlite3.Connection, timelines: Timelines) -> None:
    row = (_KEY, msgspec.json.encode(timelines).decode(), _boot(db), 0)
    db.execute("REPLACE INTO followed VALUES (?, ?, ?, ?, ?)", (*row, row_sum("followed", *row)))


def _load(db: sqlite3.Connection, boot: int) -> Timelines:
    """Returns a new timeline if the row is missing, is damaged, or belongs to another start."""
    query = "SELECT journal, sum FROM followed WHERE node = ?"
    text, kept_sum = db.execute(query, (_KEY,)).fetchone() or ("", None)
    if kept_sum != row_sum("followed", _KEY, text, boot, 0):
        return Timelines()
    return msgspec.json.decode(text, type=Timelines)


def _boot(db: sqlite3.Connection) -> int:
    (boot,) = db.execute("SELECT boot FROM life").fetchone()
    return int(boot)
