"""Decides how much of the journal's file a start checks.

    after a clean stop                       nothing (``clean_shutdown.py``)
    after a crash                            the live data, on which the node's votes depend
    if the closed file was changed, or       the whole file
    the last process saw damaged pages

No vote depends on old history, so after a crash it is left to the scrub. A process that meets a
damaged page leaves an empty file beside the journal. Without that mark, every start would overlook
the page, and the next write to it would fail the journal again.
"""

import os
from contextlib import suppress
from enum import Enum
from pathlib import Path

from node.storage.journal.startup import file_check
from node.storage.journal.startup.clean_shutdown import is_sealed

SUSPECT_NAME = "suspect"


class Scope(Enum):
    """The part of the file that a start checks."""

    NOTHING = "nothing"
    LIVE = "live"
    WHOLE = "whole"


def scope_of_start(database: Path) -> Scope:
    """Call it before SQLite opens the file."""
    if os.path.lexists(database.with_name(SUSPECT_NAME)):
        return Scope.WHOLE
    if is_sealed(database):
        return Scope.NOTHING
    with suppress(OSError):  # opening the file reports the error
        if file_check.stamp_of(database) != file_check.CLOSED:
            return Scope.LIVE
    return Scope.WHOLE


def mark_suspect(database: Path) -> None:
    """The mark is not synced. If it is lost, the next process meets the damage and marks again."""
    with suppress(OSError):
        database.with_name(SUSPECT_NAME).touch()


def clear_suspect(database: Path) -> None:
    with suppress(OSError):
        database.with_name(SUSPECT_NAME).unlink()
