"""Detects whether the journal's file is unchanged since a clean stop. Only then may a start skip
every check (``scope.py``).

A clean stop rounds the file's mtime to a whole second, as is done for packs
(``git/stat_cache.py``). Any later write, by the next start or by another program, sets an mtime
with nanoseconds. So a file that was copied, edited or left by a crash is checked. Bit rot below the
file system is not detected, nor is a copy that preserves times. For those cases, rows have
checksums, which each read and the scrub verify.
"""

import os
from contextlib import suppress
from pathlib import Path

from node.storage.journal.startup import file_check

_SECOND_NS = 10**9


def seal(database: Path) -> None:
    """Marks the file as cleanly closed. Call it after closing all connections.
    Without the mark, startup runs a full check."""
    with suppress(OSError):
        at_ns = database.stat().st_mtime_ns // _SECOND_NS * _SECOND_NS
        os.utime(database, ns=(at_ns, at_ns))


def is_sealed(database: Path) -> bool:
    """Returns whether the file is unchanged since ``seal``.
    Call it before SQLite opens the file."""
    try:
        stamp = file_check.stamp_of(database)
        at_ns = database.stat().st_mtime_ns
    except OSError:
        return False
    return (
        stamp == file_check.CLOSED
        and at_ns % _SECOND_NS == 0
        and not os.path.lexists(f"{database}-wal")
    )
