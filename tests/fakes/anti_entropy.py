"""``ports.Followed`` and ``ports.Tree`` of the journal in memory. Both outlive their node."""

from collections.abc import Sequence

from node.ports.anti_entropy import Bookmark
from node.ports.journal import Journal
from node.protocol.hash_tree import Difference, HashTree, Subtree
from node.protocol.ids import NodeId
from node.protocol.messages import Summary


class MemoryFollowed:
    """See ``ports.Followed``."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self.bookmarks: dict[NodeId, Bookmark] = {}

    async def bookmark(self, peer: NodeId) -> Bookmark:
        return self.bookmarks.get(peer, Bookmark())

    async def keep(self, peer: NodeId, bookmark: Bookmark) -> None:
        await self._journal.flush()
        self.bookmarks[peer] = bookmark

    async def lacking(self, summaries: Sequence[Summary]) -> Sequence[Summary]:
        pairs = [(each, await self._journal.integrity.committed(each.repository)) for each in summaries]
        return [each for each, own in pairs if own.version <= each.position.version and own != each.position]


class MemoryTree:
    """See ``ports.Tree``."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._tree, self._incarnation, self._sequence = HashTree(), 0, 0

    async def grow(self, limit: int) -> str | None:
        if (incarnation := self._journal.identity.incarnation) != self._incarnation:
            self._tree, self._incarnation, self._sequence = HashTree(), incarnation, 0
        self._sequence, page = await self._journal.summaries(self._sequence, limit)
        for summary in page:
            self._tree.put(summary.repository, summary.position)
        return self._tree.hash() if len(page) < limit else None

    async def subtrees(self, prefixes: Sequence[str]) -> Sequence[Subtree]:
        return [self._tree.subtree(prefix) for prefix in prefixes]

    async def compare(self, theirs: Sequence[Subtree]) -> Sequence[tuple[list[str], list[Difference]]]:
        return [self._tree.compare(subtree) for subtree in theirs]
