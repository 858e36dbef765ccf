"""Remembers the size of each repository of a large owner, so that a count of its usage costs as
much as has changed since the last one.

Every change of a size is in the feeds of the repository's voters. So is every rename, transfer and
deletion, through its label (N5). A voter that lags may report an old size, but its own feed then
names the repository again. That voter may fail first, so all repositories are counted again when a
node stops answering.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field

from node.cluster.peers.fan_out import ask_each, covers_every_repository, possible_voters
from node.cluster.replica.parts import ClusterView
from node.common.ports.journal import Feed, FeedCursor
from node.protocol.model.ids import NodeId, RepoId
from node.protocol.queries import FeedQuery

TIMEOUT_S = 2.0
PAGE = 1000

Cursors = dict[NodeId, FeedCursor]


@dataclass(slots=True)
class OwnerUsage:
    """The sizes include all changes before the cursors."""

    names: Sequence[str]
    """The owner's present name and its former ones."""
    cursors: Cursors
    sizes: dict[RepoId, int]
    total_bytes: int
    updating: asyncio.Lock = field(default_factory=asyncio.Lock)

    def update(self, changed: set[RepoId], sizes: dict[RepoId, int]) -> None:
        """The changed repositories that ``sizes`` lacks are not the owner's."""
        self.total_bytes -= sum(self.sizes.pop(repository, 0) for repository in changed)
        self.total_bytes += sum(sizes.values())
        self.sizes |= sizes


@dataclass(frozen=True, slots=True)
class _Page:
    cursor: FeedCursor
    is_reset: bool
    repositories: list[RepoId]


class ClusterFeed:
    """Reads the feeds of all nodes that answer."""

    def __init__(self, feed: Feed, cluster: ClusterView) -> None:
        self._feed = feed
        self._peers = cluster.peers
        self._catalog = cluster.catalog
        self._me = cluster.nodes.me

    async def heads(self) -> Cursors:
        pages = await self._pages(dict.fromkeys(self._nodes, FeedCursor()))
        return {
            node: page.cursor._replace(sequence=page.cursor.horizon) for node, page in pages.items()
        }

    async def changed(self, since: Cursors, count_max: int) -> tuple[set[RepoId], Cursors] | None:
        """Returns the repositories that have changed, and the cursors after them. Returns ``None``
        if there are more than ``count_max``, or if the feeds cannot tell."""
        changed = set[RepoId]()
        reached = dict(since)
        due = {node: since.get(node, FeedCursor()) for node in self._nodes}
        missing = set[NodeId]()
        while due:
            pages = await self._pages(due)
            missing |= due.keys() - pages.keys()
            for node, page in pages.items():
                changed.update(page.repositories)
                reached[node] = page.cursor
                if page.is_reset or node not in since or len(changed) > count_max:
                    return None
            due = {
                node: page.cursor
                for node, page in pages.items()
                if page.cursor.sequence < page.cursor.horizon
            }
        voters = await possible_voters(self._peers, self._catalog, missing)
        if not voters.isdisjoint(since):
            return None
        is_complete = not voters or covers_every_repository(self._peers, voters)
        return (changed, reached) if is_complete else None

    @property
    def _nodes(self) -> list[NodeId]:
        return [self._me, *self._peers.others]

    async def _pages(self, cursors: Cursors) -> dict[NodeId, _Page]:
        async def ask(node: NodeId) -> _Page:
            if node == self._me:
                page = await self._feed.read(cursors[node], PAGE)
                return _Page(page.cursor, page.is_reset, [row.repository for row in page.rows])
            report = await self._peers.request(node, FeedQuery(*cursors[node]), timeout_s=TIMEOUT_S)
            changed = [repository for repository, _ in report.copies]
            return _Page(FeedCursor(*report.cursor), report.is_reset, changed)

        return dict((await ask_each(cursors, ask, skipped=self._peers.silent)).by_node)
