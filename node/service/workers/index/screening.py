"""Tells a search in one revision which files it need not read.

Most files of any revision are also on the default branch. What the index knows about a blob stays
true however old the index is, and without an index the search merely takes longer.
"""

import sqlite3
from contextlib import closing
from pathlib import Path

from node.common.search.query import Query
from node.service.workers.index.candidates import CandidateBlobs
from node.service.workers.index.database import FILE, FOLDER, FORMAT, Kind, connect
from node.service.workers.jobs import IndexPlace

FILES_MAX = 200_000

_TEXTS = f"""
    SELECT id, oid FROM file JOIN blob ON id = blob
    WHERE repository = (SELECT id FROM repository WHERE key = ?)
    AND path >= ? AND path < ? AND kind = {Kind.TEXT} LIMIT {FILES_MAX}"""


def ruled_out(place: IndexPlace, query: Query, folder: str) -> set[str]:
    """Returns the IDs of text files in the folder that cannot match. It uses only this
    repository's files, so that a search's duration does not tell what another one has."""
    prefix = f"{folder}/".encode(errors="surrogateescape") if folder else b""
    try:
        with closing(connect(Path(place.data_dir, FOLDER, FILE))) as db:
            db.execute("BEGIN")
            if db.execute("PRAGMA user_version").fetchone() != (FORMAT,):
                return set()
            candidates = CandidateBlobs(db, query).few
            if candidates is None:
                return set()
            rows = db.execute(_TEXTS, (place.repository, prefix, prefix + b"\xff"))
            return {oid.hex() for number, oid in rows if number not in candidates}
    except sqlite3.Error:
        return set()
