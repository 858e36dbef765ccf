"""Tells from a node's journal whether its cluster can be upgraded one node at a time."""

import sqlite3

from node.access.records import ACCESS_REPOSITORY
from node.catalog.repositories import COMPLETE_TAG
from node.protocol.levels import LOWEST
from node.storage.journal.levels import BASE_FORMAT, format_of


def obstacle(db: sqlite3.Connection) -> str:
    """Returns why the cluster has to be converted instead, or an empty string."""
    number = format_of(db)
    if number < BASE_FORMAT:
        return f"its cluster is below level {LOWEST}"
    has_lists = db.execute(
        "SELECT 1 FROM refs WHERE repository = ? AND name = ?",
        (ACCESS_REPOSITORY.key, COMPLETE_TAG),
    ).fetchone()
    if number == BASE_FORMAT and not has_lists:
        return "its cluster has no list of repositories, unless this node is behind"
    return ""
