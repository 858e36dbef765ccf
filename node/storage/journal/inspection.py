"""Queries for the commands that examine a node's journal. Most do not verify row checksums."""

import sqlite3
from collections.abc import MutableMapping
from contextlib import closing
from typing import NamedTuple

from node.protocol.model.ids import NodeId, Oid, RefName, RepoId
from node.protocol.model.quorum import VoterSet
from node.protocol.model.refs import Ref, RefTable
from node.protocol.model.table import MODULUS, entry_hash
from node.protocol.recovery.epochs import MemberState
from node.protocol.recovery.incarnations import FIRST
from node.storage.journal import reads
from node.storage.journal.tables import unrestored, versions

PAGE = 256
PAGE_BYTES = 1024**2


class ChangeRow(NamedTuple):
    """A change and its certificate, as they are stored."""

    sequence: int
    repository: str
    version: int
    change: str
    certificate: str | None


def node_and_cluster(db: sqlite3.Connection) -> tuple[NodeId, str]:
    node, cluster = db.execute("SELECT node, cluster FROM identity").fetchone()
    return NodeId(node), cluster


def has_rejoined(db: sqlite3.Connection) -> bool:
    return bool(db.execute("SELECT 1 FROM identity WHERE incarnation > ?", (FIRST,)).fetchone())


def is_restoring(db: sqlite3.Connection) -> bool:
    """Whether the node has yet to get repositories back after a rejoin (R4)."""
    (state,) = db.execute("SELECT state FROM life").fetchone()
    return state == MemberState.REJOINING.value or unrestored.count(db) > 0


def count_repositories(db: sqlite3.Connection) -> int:
    return int(db.execute("SELECT count(*) FROM registers WHERE present").fetchone()[0])


def has_history(db: sqlite3.Connection, repository: str) -> bool:
    query = "SELECT 1 FROM registers WHERE repository = ? AND version > 0"
    return bool(db.execute(query, (repository,)).fetchone())


def newest_versions(db: sqlite3.Connection, after: str) -> list[tuple[str, int]]:
    """Returns the next repositories that have a register or history, each with its version."""
    page: list[tuple[str, int]] = []
    while len(page) < PAGE:
        (following,) = db.execute(_NEXT, {"after": after}).fetchone()
        if following is None:
            break
        page.append((following, newest_version(db, following)))
        after = following
    return page


def newest_version(db: sqlite3.Connection, repository: str) -> int:
    (newest,) = db.execute(_NEWEST, {"repository": repository}).fetchone()
    return min(max(newest or 0, 0), versions.HIGHEST)


def changes(db: sqlite3.Connection, repository: str, span: range) -> list[ChangeRow]:
    """Returns the first page of those changes of these versions that exist."""
    page = []
    size_bytes = 0
    with closing(versions.rows(db, repository, span.start - 1, span.stop - 1)) as rows:
        for row in rows:
            page.append(
                ChangeRow(row.sequence, repository, row.version, row.change, row.certificate)
            )
            size_bytes += row.text_bytes
            if len(page) == PAGE or size_bytes > PAGE_BYTES:
                break
    return page


def present_refs(
    db: sqlite3.Connection,
    repository: RepoId,
    members: VoterSet,
    oids: MutableMapping[RefName, Oid],
) -> tuple[int, str]:
    """Fills ``oids`` with the repository's refs, and returns its version and the digest of its
    value (K6). Raises ``JournalDamaged``."""
    oids.clear()
    summed = RefTable()  # the digest needs only the sum, and the refs may not fit into memory
    query = "SELECT name, oid, peeled FROM refs WHERE repository = ?"
    for name, oid, peeled in db.execute(query, (repository,)):
        oids[name] = oid
        summed.sum = (summed.sum + entry_hash(name, Ref(oid, peeled))) % MODULUS
    register = reads.load(db, repository, members, lambda *_: summed).register
    return register.position.version, register.value


_NEXT = """
    SELECT MIN(repository) FROM (
        SELECT MIN(repository) AS repository FROM registers WHERE repository > :after
        UNION ALL SELECT MIN(repository) FROM history WHERE repository > :after
        UNION ALL SELECT MIN(repository) FROM history_blocks WHERE repository > :after)"""
_NEWEST = """
    SELECT MAX(version) FROM (
        SELECT version FROM registers WHERE repository = :repository
        UNION ALL SELECT MAX(version) FROM history WHERE repository = :repository
        UNION ALL SELECT MAX(last_version) FROM history_blocks WHERE repository = :repository)"""
