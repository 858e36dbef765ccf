"""Stores how far this node has read each peer's journal, in one row per peer."""

import sqlite3
from collections.abc import Sequence

from node.common.ports.anti_entropy import Bookmark
from node.protocol.messages import Summary
from node.protocol.model.ids import NodeId
from node.storage.journal.tables.epochs import Run, Submit
from node.storage.journal.tables.rows import row_sum


class SqliteFollowed:
    """Implements ``ports.Followed``."""

    def __init__(self, submit: Submit, run: Run) -> None:
        self._submit = submit
        self._run = run

    async def bookmark(self, peer: NodeId) -> Bookmark:
        found = await self._run(lambda db: db.execute(_READ, (peer,)).fetchone())
        return (
            Bookmark(*found[:3])
            if found and row_sum("followed", peer, *found[:3]) == found[3]
            else Bookmark()
        )

    async def keep(self, peer: NodeId, bookmark: Bookmark) -> None:
        row = (str(peer), *bookmark)
        await self._submit(lambda db: db.execute(_KEEP, (*row, row_sum("followed", *row))).rowcount)

    async def lacking(self, summaries: Sequence[Summary]) -> Sequence[Summary]:
        return await self._run(lambda db: _lacking(db, summaries))


def _lacking(db: sqlite3.Connection, summaries: Sequence[Summary]) -> list[Summary]:
    """Skips checksum verification.
    The scrub finds damaged rows, and ``anti_entropy.py`` finds any changes that they hid."""
    query = (
        "SELECT repository, version, digest FROM registers WHERE repository IN "
        f"({', '.join('?' * len(summaries))})"
    )
    own = {
        key: (version, digest)
        for key, version, digest in db.execute(query, [each.repository for each in summaries])
    }

    def has(summary: Summary) -> bool:
        here = own.get(summary.repository)
        there = summary.position
        return here is not None and (
            here[0] > there.version or here == (there.version, there.digest)
        )

    return [summary for summary in summaries if not has(summary)]


_READ = "SELECT journal, incarnation, sequence, sum FROM followed WHERE node = ?"
_KEEP = "INSERT OR REPLACE INTO followed VALUES (?, ?, ?, ?, ?)"
