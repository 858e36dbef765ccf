"""Tells a backup which repositories may have changed, from the feeds of all nodes.

A majority of a repository's voters has accepted each acknowledged change. On each of them, the
change is either in doubt or committed, and a commit is in the feed. So the nodes that answer name
every such change, unless the others could form a majority.

The last page of a feed comes with a checksum of all the node's copies, from the hash tree of
anti-entropy. The reader compares it with what the feed has told it since the beginning.
"""

from node.cluster.peers.fan_out import ask_each, covers_every_repository, possible_voters
from node.cluster.repair.anti_entropy import AntiEntropy
from node.cluster.replica.parts import ClusterView, Storage
from node.common.ports.anti_entropy import Checksum
from node.common.ports.errors import NotAMember, ReadUnavailable
from node.common.ports.journal import FeedCursor
from node.protocol.model.ids import NodeId
from node.protocol.queries import FeedQuery, FeedReport
from node.protocol.recovery.hash_tree import fingerprint
from node.service.repositories.snapshot_reports import FeedPages, FeedsWanted

PAGE = 1000
TIMEOUT_S = 20.0


class NodeFeeds:
    """The caller checks rights."""

    def __init__(self, storage: Storage, cluster: ClusterView, anti_entropy: AntiEntropy) -> None:
        self._storage = storage
        self._cluster = cluster
        self._anti_entropy = anti_entropy

    async def pages(self, wanted: FeedsWanted) -> FeedPages:
        """Returns the next page of each node's feed. Raises ``ReadUnavailable``."""
        cluster = self._cluster
        peers = cluster.peers
        me = cluster.nodes.me
        await cluster.catalog.refresh()
        cluster.catalog.require_complete()

        async def ask(node: NodeId) -> FeedReport:
            query = FeedQuery(*wanted.cursors.get(node, FeedCursor()))
            if node == me:
                return await self.report(query)
            async with peers.while_alive(node, 2.0, TIMEOUT_S):
                return await peers.request(node, query, timeout_s=TIMEOUT_S)

        members = (me, *sorted(peers.others))
        asked = [node for node in members if node not in wanted.ended]
        skipped = peers.silent | wanted.failed
        replies = await ask_each(asked, ask, skipped=skipped, limit_s=TIMEOUT_S)
        missing = await possible_voters(peers, cluster.catalog, replies.missing)
        near = (
            node
            for node in members
            if node not in replies.missing and cluster.nodes.region_of(node) == cluster.nodes.region
        )
        is_whole = covers_every_repository(peers, missing)
        return FeedPages(replies.by_node, members, tuple(near), is_whole)

    async def report(self, query: FeedQuery) -> FeedReport:
        """Returns a page of this node's feed. Raises ``NodeError``."""
        journal = self._storage.journal
        self._check_complete()
        # A doubt that ends between these two reads is in the feed.
        in_doubt = await journal.in_doubt()
        cursor = FeedCursor(query.timeline, query.horizon, query.sequence)
        page = await journal.feed.read(cursor, PAGE)
        checksum = await self._checksum(page.cursor.sequence) if page.is_last else None
        self._check_complete()
        if journal.feed.head.timeline != page.cursor.timeline:
            raise ReadUnavailable("this node's journal has been repaired meanwhile; try again")
        return FeedReport(
            cursor=(page.cursor.timeline, page.cursor.horizon, page.cursor.sequence),
            is_reset=page.is_reset,
            copies=tuple(
                (row.repository, fingerprint(row.repository, row.position)) for row in page.rows
            ),
            in_doubt=tuple(in_doubt) if checksum else (),
            checksum=checksum.total if checksum else None,
            later=tuple(checksum.later) if checksum else (),
        )

    def _check_complete(self) -> None:
        fence = self._storage.fence
        fence.check()
        if fence.restoring:
            raise NotAMember("this node has not restored all its repositories yet")

    async def _checksum(self, sequence: int) -> Checksum | None:
        tree = self._storage.journal.tree
        found = await tree.checksum(sequence, PAGE)
        if found is None:
            await self._anti_entropy.refresh()
            found = await tree.checksum(sequence, PAGE)
        return found
