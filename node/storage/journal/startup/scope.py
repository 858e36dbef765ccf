"""Decides how much of the journal's file a start checks.

    after a clean stop                       nothing (``clean_shutdown.py``)
    after a kill, if the file is large       nothing, but the scrub checks the live data at once
    after any other crash                    the live data, on which the node's votes depend
    if the closed file was changed, or       the whole file
    the last process saw damaged pages

A kill tears no page, because the kernel keeps what was written (``last_run.py``). The file is then
as sound as after a clean stop, so the node does not wait for a check that grows with its data.

No vote depends on old history, so after a crash it is left to the scrub. A process that meets a
damaged page leaves an empty file beside the journal. Without that mark, every start would overlook
the page, and the next write to it would fail the journal again.
"""

import os
from contextlib import suppress
from enum import Enum
from pathlib import Path

from node.storage.journal.startup import file_check, last_run
from node.storage.journal.startup.clean_shutdown import is_sealed

SUSPECT_NAME = "suspect"
SMALL_BYTES_MAX = 16 * 1024**2
"""The check of a file up to this size delays a start by a fraction of a second."""


class Scope(Enum):
    """The part of the file that a start checks."""

    NOTHING = "nothing"
    LATER = "later"
    LIVE = "live"
    WHOLE = "whole"

    @property
    def checks_first(self) -> bool:
        """Whether anything is checked before the node serves."""
        return self in (Scope.LIVE, Scope.WHOLE)


def scope_of_start(database: Path) -> Scope:
    """Call it before SQLite opens the file."""
    if os.path.lexists(database.with_name(SUSPECT_NAME)):
        return Scope.WHOLE
    if is_sealed(database):
        return Scope.NOTHING
    with suppress(OSError):  # opening the file reports the error
        if file_check.stamp_of(database) != file_check.CLOSED:
            is_large = database.stat().st_size > SMALL_BYTES_MAX
            return Scope.LATER if is_large and last_run.was_only_killed(database) else Scope.LIVE
    return Scope.WHOLE


def mark_suspect(database: Path) -> None:
    """The mark is not synced. If it is lost, the next process meets the damage and marks again."""
    with suppress(OSError):
        database.with_name(SUSPECT_NAME).touch()


def clear_suspect(database: Path) -> None:
    with suppress(OSError):
        database.with_name(SUSPECT_NAME).unlink()
