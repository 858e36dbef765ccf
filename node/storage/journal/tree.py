"""``ports.Tree`` on SQLite: the hash tree lies in three tables, so it takes no memory and a start need not build it.

It follows the journal by its sequence, a moment later and in transactions of its own: no push writes it. Its rows have no
checksums, because the tree is one. Damage makes two nodes differ, the peer asks its way to the place, and there the parts do
not add up. Then the tree is made again.
"""

import sqlite3
from collections.abc import Mapping, Sequence

from node.ports.errors import StorageError
from node.protocol.hash_tree import Difference, HashTree, Subtree, Sum
from node.protocol.ids import Digest, Position, RepoId
from node.storage.journal import reads
from node.storage.journal.epochs import Run, Submit
from node.storage.journal.rows import row_sum


class SqliteTree:
    """See ``ports.Tree``."""

    def __init__(self, submit: Submit, run: Run) -> None:
        self._submit = submit
        self._run = run
        self._damaged = False

    async def grow(self, limit: int) -> str | None:
        anew = self._damaged
        try:
            root: str | None = await self._submit(lambda db: _grow(db, limit, anew=anew))
        except ValueError as error:
            raise self._damage() from error
        if anew:
            self._damaged = False
        return root

    async def subtrees(self, prefixes: Sequence[str]) -> Sequence[Subtree]:
        try:
            found: list[Subtree] = await self._run(lambda db: [HashTree(cells=_Cells(db)).subtree(each) for each in prefixes])
        except ValueError as error:
            raise self._damage() from error
        return found

    async def compare(self, theirs: Sequence[Subtree]) -> Sequence[tuple[list[str], list[Difference]]]:
        try:
            return list(await self._run(lambda db: [HashTree(cells=_Cells(db)).compare(each) for each in theirs]))
        except ValueError as error:
            raise self._damage() from error

    def _damage(self) -> StorageError:
        self._damaged = True
        return StorageError("the hash tree is damaged, and is made again")


def _grow(db: sqlite3.Connection, limit: int, *, anew: bool) -> str | None:
    (incarnation,) = db.execute("SELECT incarnation FROM identity").fetchone()
    *kept, kept_sum = db.execute("SELECT incarnation, sequence, sum FROM tree").fetchone() or (0, 0, 0)
    anew = anew or kept[0] != incarnation or row_sum("tree", *kept) != kept_sum
    if anew:
        for table in ("tree", "tree_sums", "tree_leaves"):
            db.execute(f"DELETE FROM {table}")
    reached, page = reads.summaries(db, 0 if anew else kept[1], limit)
    cells = _Cells(db)
    tree = HashTree(cells=cells)
    for summary in page:
        tree.put(summary.repository, summary.position)
    if page:
        cells.write_sums()
        db.execute("REPLACE INTO tree VALUES (1, ?, ?, ?)", (incarnation, reached, row_sum("tree", incarnation, reached)))
    return tree.hash() if len(page) < limit else None


class _Cells:
    """``hash_tree.Cells`` within one transaction. The leaves of a page share their upper sums, so those are written last."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self._db = db
        self._sums: dict[str, Sum] = {}

    def sum(self, prefix: str) -> Sum:
        if prefix in self._sums:
            return self._sums[prefix]
        row = self._db.execute("SELECT leaves, CAST(total AS BLOB) FROM tree_sums WHERE prefix = ?", (prefix,)).fetchone()
        return Sum(row[0], int.from_bytes(row[1])) if row else Sum()

    def set_sum(self, prefix: str, value: Sum) -> None:
        self._sums[prefix] = value

    def write_sums(self) -> None:
        rows = [(prefix, leaves, total.to_bytes(32)) for prefix, (leaves, total) in self._sums.items()]
        self._db.executemany("REPLACE INTO tree_sums VALUES (?, ?, ?)", rows)

    def below(self, prefix: str) -> Mapping[RepoId, Position]:
        rows = self._db.execute(_BELOW, (prefix, f"{prefix}g"))
        return {RepoId(repository): Position(version, Digest(digest)) for repository, version, digest in rows}

    def set_leaf(self, path: str, repository: RepoId, position: Position) -> None:
        self._db.execute("REPLACE INTO tree_leaves VALUES (?, ?, ?, ?)", (path, repository, position.version, position.digest))


_BELOW = "SELECT repository, version, digest FROM tree_leaves WHERE path >= ? AND path < ?"
