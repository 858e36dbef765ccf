"""Finds the large files that the journal references in any repository.
The node removes all unreferenced files."""

import sqlite3
from collections import Counter

from node.common.ports.errors import DamagedPart, JournalDamaged
from node.common.ports.integrity import NamedFiles
from node.protocol.model.lfs import LargeFile
from node.storage.journal.codec import read_accepted
from node.storage.journal.tables.rows import row_sum


def prefixes(db: sqlite3.Connection) -> set[str]:
    return {prefix for (prefix,) in db.execute("SELECT DISTINCT substr(name, 1, 2) FROM files")}


def count_removals(db: sqlite3.Connection) -> Counter[str]:
    """Implements ``Journal.files_removed``.
    It uses SQL triggers, so every deleted or replaced row is counted."""
    removed = Counter[str]()
    db.create_function("file_removed", 1, lambda prefix: removed.update([prefix]))
    count = "SELECT file_removed(substr({}.name, 1, 2))"
    replaced = "FROM files WHERE repository = new.repository AND name = new.name"
    db.execute(
        f"CREATE TEMP TRIGGER file_deleted AFTER DELETE ON main.files BEGIN {count.format('old')}; "
        "END"
    )
    db.execute(
        "CREATE TEMP TRIGGER file_replaced BEFORE INSERT ON main.files BEGIN "
        f"{count.format('new')} {replaced}; END"
    )
    return removed


def named(db: sqlite3.Connection, prefix: str) -> NamedFiles:
    """Reads the committed and the accepted files in one snapshot, so that a concurrent commit
    cannot hide a file."""
    listed = set()
    for *row, kept_sum in db.execute(
        "SELECT * FROM files WHERE name >= ? AND name < ?", (prefix, f"{prefix}g")
    ):
        if row_sum("files", *row) != kept_sum:
            raise JournalDamaged(row[0], DamagedPart.REFS, "the table of files is corrupt")
        listed.add(LargeFile(*row[1:4]))
    changes = (read_accepted(text).change for (text,) in db.execute(_UPLOADS_IN_DOUBT))
    requests = (request for change in changes if change for request in change.requests)
    accepted = {
        file
        for each in requests
        if each.lfs
        for file in each.lfs.adds
        if file.sha256.startswith(prefix)
    }
    return NamedFiles(listed, accepted)


_UPLOADS_IN_DOUBT = """
    SELECT accepted FROM registers CROSS JOIN accepted USING (repository)
    WHERE in_doubt = 1 AND instr(accepted, '"adds"')"""
