"""If a journal cannot be marked as closed, its write-ahead log is kept.
Otherwise the next start would report damage."""

import errno
import sqlite3
from pathlib import Path
from unittest.mock import Mock

import pytest

from node.protocol.levels import FINAL
from node.storage.journal.journal import SqliteJournal
from node.storage.journal.startup import file_check


@pytest.mark.parametrize("fails", ["while running", "while closing"])
async def test_the_journal_stays_intact_if_no_new_file_can_be_created(tmp_path, monkeypatch, fails):
    journal = SqliteJournal.open(tmp_path, node="node-1", cluster="test")
    await journal.levels.raise_to(FINAL)
    with monkeypatch.context() as patch:
        patch.setattr(
            Path, "touch", Mock(side_effect=OSError(errno.ENOSPC, "No space left on device"))
        )
        if fails == "while running":
            journal.fail("an fsync failed")
        else:
            patch.setattr(
                file_check,
                "mark_closed",
                Mock(side_effect=sqlite3.OperationalError("database or disk is full")),
            )
        await journal.close()
    assert journal.failed
    reopened = SqliteJournal.open(tmp_path, node="node-1", cluster="test")
    await reopened.close()
    assert reopened.identity == journal.identity
    assert reopened.levels.current == FINAL
