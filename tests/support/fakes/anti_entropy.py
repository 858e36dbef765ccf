"""Implements ``ports.Followed`` and ``ports.Tree`` for the in-memory journal.
The stored data survives a node restart."""

from collections import defaultdict
from collections.abc import Mapping, Sequence

from node.common.ports.anti_entropy import Bookmark, Checksum
from node.common.ports.journal import Journal
from node.protocol.messages import Summary
from node.protocol.model.ids import ORIGIN, NodeId
from node.protocol.recovery.hash_tree import Difference, HashTree, Subtree
from node.storage.journal.tables.tree import leaves


class MemoryFollowed:
    """Implements ``ports.Followed``: keeps a bookmark for each peer."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self.bookmarks: dict[NodeId, Bookmark] = {}

    async def bookmark(self, peer: NodeId) -> Bookmark:
        return self.bookmarks.get(peer, Bookmark())

    async def keep(self, peer: NodeId, bookmark: Bookmark) -> None:
        await self._journal.flush()
        self.bookmarks[peer] = bookmark

    async def lacking(self, summaries: Sequence[Summary]) -> Sequence[Summary]:
        pairs = [
            (each, await self._journal.integrity.committed(each.repository)) for each in summaries
        ]
        return [
            each
            for each, own in pairs
            if own.version <= each.position.version and own != each.position
        ]


class MemoryTree:
    """Implements ``ports.Tree``: keeps hash trees of the repositories' positions."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._trees = defaultdict[str, HashTree](HashTree)
        self._layout = (0, False)
        self._sequence = 0
        self.per_peer = False

    async def roots(self) -> Mapping[str, str]:
        return {peer: tree.hash() for peer, tree in self._trees.items() if peer}

    async def grow(self, limit: int) -> str | None:
        identity = self._journal.identity
        if (layout := (identity.incarnation, self.per_peer)) != self._layout:
            self._trees = defaultdict(HashTree)
            self._layout = layout
            self._sequence = 0
        self._sequence, page = await self._journal.changed(self._sequence, limit)
        for held in page:
            found = leaves(held, identity.node, self._trees, per_peer=self.per_peer)
            for peer, position in found.items():
                self._trees[peer].put(held.repository, position)
        return self._trees[""].hash() if len(page) < limit else None

    async def checksum(self, sequence: int, limit: int) -> Checksum | None:
        _, newer = await self._journal.changed(self._sequence, limit)
        _, later = await self._journal.changed(sequence, limit)
        is_current = self._layout == (self._journal.identity.incarnation, self.per_peer)
        if not is_current or limit in (len(newer), len(later)):
            return None
        replaced = {row.repository: row.position for row in newer}
        replaced |= {row.repository: ORIGIN for row in later}
        return Checksum(self._trees[""].checksum(replaced), [row.repository for row in later])

    async def subtrees(self, prefixes: Sequence[str], peer: str = "") -> Sequence[Subtree]:
        return [self._trees[peer].subtree(prefix) for prefix in prefixes]

    async def compare(
        self, theirs: Sequence[Subtree], peer: str = ""
    ) -> Sequence[tuple[list[str], list[Difference]]]:
        return [self._trees[peer].compare(subtree) for subtree in theirs]
