"""Anti-entropy (R3): two nodes compare all their stored data. Idle repositories add nothing to the
cost.

The node keeps a hash tree over all positions (``protocol.hash_tree``) in its journal, and updates
it in batches. Each heartbeat carries the latest root, without waiting for an update. If the roots
are equal, the comparison is done. Otherwise the node requests only the differing subtrees, at most
once per ``anti_entropy_interval_s`` from each peer. If the cluster has a list of nodes, there is
one tree for each peer, which covers the repositories that both nodes vote on.

If the peer's committed version is higher, the node catches up. A different digest is never treated
as newer: if one version has two digests, each node queries all voters. A node that disagrees with a
majority is divergent: it raises an alarm, is set aside and rejoins. The other nodes only raise an
alarm. ``lag_detector.py`` finds recent changes faster, while this module finds the differences that
no message reported.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Mapping, Sequence
from contextlib import suppress

import structlog

from node.cluster.membership.membership import Membership
from node.cluster.replica.catch_up import digest_at
from node.cluster.replica.host import ReplicaHost
from node.cluster.replica.parts import ClusterView, Environment
from node.cluster.replica.replicas import Replicas
from node.common.ports.errors import NodeError, StorageError
from node.common.ports.journal import Journal
from node.common.tasks import Tasks
from node.protocol.consensus.set_aside import Cause
from node.protocol.messages import Pong, Query, TreeHashes, TreePage
from node.protocol.model.ids import NodeId, Position
from node.protocol.reads.barrier import moved
from node.protocol.recovery.hash_tree import PREFIXES_MAX, Difference

REFRESH_S = 10.0
"""The pause between routine updates of the tree.
A comparison updates it first, so an old root costs only a query."""
REFRESH_PAGE = 128
"""The number of repositories per journal transaction.
A push may have to wait for one such transaction."""
QUERY_TIMEOUT_S = 5.0
QUESTIONS_MAX = 1000
"""The maximum number of queries per comparison.
The next comparison finds the remaining differences."""

NOTHING_SHARED = "0:"
"""The root hash sent for an empty tree.
The empty string is reserved for a tree that is not ready."""


log = structlog.get_logger()


class AntiEntropy:
    """Maintains this node's hash tree, and compares it with the tree of each peer."""

    def __init__(
        self,
        env: Environment,
        journal: Journal,
        cluster: ClusterView,
        replicas: Replicas,
        membership: Membership,
        tasks: Tasks,
    ) -> None:
        self._me = env.config.me
        self._journal = journal
        self._peers = cluster.peers
        self._clock = env.clock
        self._interval_s = env.config.anti_entropy_interval_s
        self._replicas = replicas
        self._membership = membership
        self._tasks = tasks
        self._nodes = cluster.nodes
        self._roots: Mapping[str, str] = {}
        self._root_of = (0, 0)
        """The journal's incarnation and sequence number when the root hash was computed."""
        self._refresh_at = float("-inf")
        self._refreshing = asyncio.Lock()
        self._compared_at: dict[NodeId, float] = {}
        self._comparing: set[NodeId] = set()
        self.questions = 0
        """The number of queries sent to peers since startup.
        Root hashes arrive in heartbeats, so they need no query."""

    def root(self, peer: str = "") -> str:
        """Returns the latest hash of all committed positions, without waiting.
        The string is empty until the tree is ready for a comparison."""
        if self._root_of != self._journal_at and self._clock.now() >= self._refresh_at:
            self._refresh_at = float("inf")
            self._tasks.spawn(self._refresh_behind())
        is_outdated = self._root_of[0] != self._journal.identity.incarnation
        if is_outdated or not self._replicas.are_comparable:
            return ""
        if self._journal.tree.per_peer:
            return self._roots.get(peer) or NOTHING_SHARED
        return self._roots[""]

    def _tree_of(self, peer: str) -> str:
        return peer if self._journal.tree.per_peer else ""

    async def page(self, prefixes: Sequence[str], peer: str = "") -> TreePage:
        """Answers a peer's query for subtrees. Raises ``StorageError``."""
        await self.refresh()
        subtrees = self._journal.tree.subtrees(prefixes, self._tree_of(peer))
        return TreePage(tuple(await self._query_tree(subtrees)))

    def on_pong(self, peer: NodeId, pong: Pong) -> None:
        """Handles a heartbeat reply.
        Starts a comparison if the last one has ended, and began long enough ago."""
        if not pong.root or not self._replicas.are_comparable:
            return
        now = self._clock.now()
        compared_at = self._compared_at.setdefault(peer, now)
        if now - compared_at >= self._interval_s and peer not in self._comparing:
            self._compared_at[peer] = now
            self._comparing.add(peer)
            comparison = self._tasks.spawn(self._compare(peer, pong.root))
            comparison.add_done_callback(lambda _: self._comparing.discard(peer))

    @property
    def _journal_at(self) -> tuple[int, int]:
        return self._journal.identity.incarnation, self._journal.sequence

    async def _refresh_behind(self) -> None:
        try:
            await self.refresh()
        except NodeError as error:
            log.debug("the hash tree is updated later", error=str(error))
        finally:
            self._refresh_at = self._clock.now() + min(REFRESH_S, self._interval_s)

    async def refresh(self) -> None:
        """Updates the tree with the changes since the last refresh."""
        tree = self._journal.tree
        async with self._refreshing:
            if tree.per_peer != self._nodes.from_list:
                tree.per_peer = self._nodes.from_list
                self._root_of = (0, 0)
            at = self._journal_at
            if at != self._root_of:
                root = await tree.grow(REFRESH_PAGE)
                while root is None:
                    self._replicas.check()
                    root = await tree.grow(REFRESH_PAGE)
                self._roots = await tree.roots() if tree.per_peer else {"": root}
                self._root_of = at

    async def _query_tree[T](self, question: Awaitable[T]) -> T:
        """Awaits a query on the tree.
        After a failed query the tree may be damaged, so the next refresh rebuilds it."""
        try:
            return await question
        except StorageError:
            self._root_of = (0, 0)
            raise

    async def _compare(self, peer: NodeId, root: str) -> None:
        try:
            await self.refresh()
            if self.root(peer) == root:
                return
            found = await self._differences(peer)
        except NodeError as error:
            log.debug("compared again later", peer=peer, error=str(error))
            return
        for difference in found:
            with suppress(NodeError):
                await self._settle(peer, difference)

    async def _differences(self, peer: NodeId) -> list[Difference]:
        found: list[Difference] = []
        frontier = [""]
        for _ in range(QUESTIONS_MAX):
            if not frontier:
                break
            prefixes = tuple(frontier[:PREFIXES_MAX])
            frontier = frontier[PREFIXES_MAX:]
            self.questions += 1
            page = await self._peers.request(peer, TreeHashes(prefixes), timeout_s=QUERY_TIMEOUT_S)
            comparison = self._journal.tree.compare(page.subtrees, self._tree_of(peer))
            for deeper, certain in await self._query_tree(comparison):
                frontier += deeper
                found += certain
        return found

    async def _settle(self, peer: NodeId, difference: Difference) -> None:
        mine = difference.mine
        theirs = difference.theirs
        if theirs is None and self._nodes.from_list:  # this node may have missed a handover
            status = await self._peers.request(
                peer, Query(difference.repository), timeout_s=QUERY_TIMEOUT_S
            )
            replica = await self._replicas.get(difference.repository)
            later = moved(replica.voters, status)
            if later:
                replica.follow(later)
        if theirs is None or (mine is not None and mine.version > theirs.version):
            return  # the peer detects the difference in its own comparison

        replica = await self._replicas.get(difference.repository)
        damaged = replica.aside and replica.aside.cause is Cause.DAMAGED
        if mine is None or theirs.version > mine.version:
            replica.catch_up(theirs.version, (peer,), theirs)
        elif replica.register.position == mine and not damaged:
            await self._judge(replica, peer, mine, theirs)

    async def _judge(
        self, replica: ReplicaHost, peer: NodeId, mine: Position, theirs: Position
    ) -> None:
        """Handles conflicting digests for one version.
        This node is divergent if a majority agrees on another digest."""
        held: Counter[str] = Counter({mine.digest: 1})
        voters = replica.register.voters
        for node in voters.nodes:
            if node == self._me:
                continue
            digest = await digest_at(self._peers, node, replica.repository, mine.version)
            if digest:
                held[digest] += 1
        if held[theirs.digest] == 0:
            return  # no voter confirms the digest that the peer reported earlier
        others = {digest: count for digest, count in held.items() if digest != mine.digest}
        against = max(others.values(), default=0)
        reason = f"divergent: version {mine.version} is {mine} here and {theirs} on {peer}"
        if against >= voters.majority:
            replica.alarm(
                f"{reason}; {against} of {len(voters.nodes)} voters say so", set_aside=True
            )
            self._membership.lose(reason)
        else:
            replica.alarm(reason, set_aside=False)
