"""Stores the hash tree in three tables, so that it needs no memory and is not rebuilt at startup.

The tree is updated shortly after the journal, in separate transactions, so a push never writes to
it. Its rows need no checksums, because the tree is itself a checksum. Damage makes two nodes' trees
differ. The peer then descends to the damaged subtree. That subtree's sum does not match the sums of
its children, and the mismatch triggers a rebuild of the tree.

The trees of peers share these tables. Their keys begin with ``~PEER/``, which sorts after all other
keys.
"""

import sqlite3
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager

from node.common.ports.anti_entropy import Checksum
from node.common.ports.errors import StorageError
from node.common.ports.journal import UnverifiedRow
from node.protocol.model.ids import ORIGIN, Digest, NodeId, Position, RepoId
from node.protocol.recovery.hash_tree import Difference, HashTree, Subtree, Sum
from node.storage.journal import reads
from node.storage.journal.tables.epochs import Run, Submit
from node.storage.journal.tables.rows import row_sum

_LAYOUTS = {False: "tree", True: "trees and tree"}
"""They are part of a checksum, so a release with another layout rebuilds the tables."""


class SqliteTree:
    """Implements ``ports.Tree``."""

    def __init__(self, submit: Submit, submit_unhurried: Submit, run: Run) -> None:
        self._submit = submit
        self._submit_unhurried = submit_unhurried
        self._run = run
        self._damaged = self._behind = self.per_peer = False

    async def roots(self) -> Mapping[str, str]:
        return await self._run(
            lambda db: {peer: HashTree(cells=_Cells(db, peer)).hash() for peer in _peers(db)}
        )

    async def grow(self, limit: int) -> str | None:
        """A routine update shares the sync of another write. Further pages do not wait for one."""
        anew = self._damaged
        submit = self._submit if self._behind else self._submit_unhurried
        with self._damage_noticed():
            root = await submit(lambda db: _grow(db, limit, anew=anew, per_peer=self.per_peer))
        self._behind = root is None
        if anew:
            self._damaged = False
        return root

    async def checksum(self, sequence: int, limit: int) -> Checksum | None:
        if self._damaged:
            return None
        with self._damage_noticed():
            return await self._run(
                lambda db: _checksum(db, sequence, limit, per_peer=self.per_peer)
            )

    async def subtrees(self, prefixes: Sequence[str], peer: str = "") -> Sequence[Subtree]:
        with self._damage_noticed():
            return await self._run(
                lambda db: [HashTree(cells=_Cells(db, peer)).subtree(each) for each in prefixes]
            )

    async def compare(
        self, theirs: Sequence[Subtree], peer: str = ""
    ) -> Sequence[tuple[list[str], list[Difference]]]:
        with self._damage_noticed():
            return await self._run(
                lambda db: [HashTree(cells=_Cells(db, peer)).compare(each) for each in theirs]
            )

    @contextmanager
    def _damage_noticed(self) -> Iterator[None]:
        try:
            yield
        except ValueError as error:
            self._damaged = True
            raise StorageError("the hash tree is damaged, and will be rebuilt") from error


def _grow(db: sqlite3.Connection, limit: int, *, anew: bool, per_peer: bool) -> str | None:
    me, incarnation = db.execute("SELECT node, incarnation FROM identity").fetchone()
    grown = _grown_until(db, per_peer=per_peer)
    anew = anew or grown is None
    if anew:
        for table in ("tree", "tree_sums", "tree_leaves"):
            db.execute(f"DELETE FROM {table}")
    reached, page = reads.changed(db, 0 if anew else grown or 0, limit)
    trees = {peer: _Cells(db, peer) for peer in _peers(db)}
    for held in page:
        for peer, position in leaves(held, me, trees, per_peer=per_peer).items():
            HashTree(cells=trees.setdefault(peer, _Cells(db, peer))).put(held.repository, position)
    for cells in trees.values():
        cells.write_sums()
    if page:
        db.execute(
            "REPLACE INTO tree VALUES (1, ?, ?, ?)",
            (incarnation, reached, row_sum(_LAYOUTS[per_peer], incarnation, reached)),
        )
    return HashTree(cells=_Cells(db, "")).hash() if len(page) < limit else None


def _grown_until(db: sqlite3.Connection, *, per_peer: bool) -> int | None:
    """Returns the sequence number that the tree has reached, or ``None`` if it is unusable."""
    (current,) = db.execute("SELECT incarnation FROM identity").fetchone()
    row = db.execute("SELECT incarnation, sequence, sum FROM tree").fetchone()
    incarnation, sequence, kept_sum = row or (0, 0, 0)
    is_sound = row_sum(_LAYOUTS[per_peer], incarnation, sequence) == kept_sum
    return int(sequence) if is_sound and incarnation == current else None


def _checksum(
    db: sqlite3.Connection, sequence: int, limit: int, *, per_peer: bool
) -> Checksum | None:
    grown = _grown_until(db, per_peer=per_peer)
    if grown is None:
        return None if reads.sequence(db) else Checksum(0, ())
    _, newer = reads.changed(db, grown, limit)
    _, later = reads.changed(db, sequence, limit)
    if limit in (len(newer), len(later)):
        return None
    replaced = {row.repository: row.position for row in newer}
    replaced |= {row.repository: ORIGIN for row in later}
    total = HashTree(cells=_Cells(db, "")).checksum(replaced)
    return Checksum(total, [row.repository for row in later])


def leaves(
    held: UnverifiedRow, me: NodeId, peers: Iterable[str], *, per_peer: bool
) -> dict[str, Position | None]:
    """Returns the repository's leaf in the tree of all copies, and in each peer's tree.
    ``None`` means that the leaf must be removed after a handover."""
    own: dict[str, Position | None] = {"": held.position if held.position.version else None}
    if held.voters is None or not per_peer:
        return own
    shared = held.voters.others(me) if me in held.voters.nodes else ()
    return {
        **dict.fromkeys(peers if held.voters.number else ()),
        **dict.fromkeys(shared, held.position),
        **own,
    }


def _peers(db: sqlite3.Connection) -> Iterator[str]:
    after = "~"
    while row := db.execute(
        "SELECT prefix FROM tree_sums WHERE prefix > ? ORDER BY prefix LIMIT 1", (after,)
    ).fetchone():
        peer = row[0][1:].partition("/")[0]
        following = f"~{peer}/~"
        if following <= after or not peer.isascii():
            raise ValueError("a key in the hash tree is damaged")
        yield peer
        after = following


class _Cells:
    """Implements ``hash_tree.Cells`` in one transaction.
    Sums are written last, because many leaves share each ancestor."""

    def __init__(self, db: sqlite3.Connection, peer: str) -> None:
        self._scope = peer and f"~{peer}/"
        self._db = db
        self._sums: dict[str, Sum] = {}

    def sum(self, prefix: str) -> Sum:
        if prefix in self._sums:
            return self._sums[prefix]
        row = self._db.execute(
            "SELECT leaves, CAST(total AS BLOB) FROM tree_sums WHERE prefix = ?",
            (self._scope + prefix,),
        ).fetchone()
        return Sum(row[0], int.from_bytes(row[1])) if row else Sum()

    def set_sum(self, prefix: str, value: Sum) -> None:
        self._sums[prefix] = value

    def write_sums(self) -> None:
        rows = [
            (self._scope + prefix, count, total.to_bytes(32))
            for prefix, (count, total) in self._sums.items()
        ]
        self._db.executemany("REPLACE INTO tree_sums VALUES (?, ?, ?)", rows)

    def below(self, prefix: str) -> Mapping[RepoId, Position]:
        rows = self._db.execute(_BELOW, (self._scope + prefix, f"{self._scope}{prefix}g"))
        return {
            RepoId(repository): Position(version, Digest(digest))
            for repository, version, digest in rows
        }

    def set_leaf(self, path: str, repository: RepoId, position: Position | None) -> None:
        key = self._scope + path, repository
        if position is None:
            self._db.execute("DELETE FROM tree_leaves WHERE path = ? AND repository = ?", key)
        else:
            self._db.execute(
                "REPLACE INTO tree_leaves VALUES (?, ?, ?, ?)",
                (*key, position.version, position.digest),
            )


_BELOW = "SELECT repository, version, digest FROM tree_leaves WHERE path >= ? AND path < ?"
