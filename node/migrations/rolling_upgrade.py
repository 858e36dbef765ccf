"""Tells from a node's journal whether its cluster can be upgraded one node at a time."""

import sqlite3

from node.protocol.levels import LOWEST, UNKNOWN
from node.storage.journal.levels import BASE_FORMAT, format_of, stored_level


def obstacle(db: sqlite3.Connection) -> str:
    """Returns why the cluster has to be converted instead, or an empty string."""
    if format_of(db) < BASE_FORMAT:
        return f"its cluster is below level {LOWEST}"
    if stored_level(db) in range(UNKNOWN + 1, LOWEST):
        return f"its cluster has not finished moving to level {LOWEST}"
    return ""
