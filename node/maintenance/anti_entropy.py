"""Anti-entropy (R3): two nodes compare everything they store, at a cost that does not grow with idle repositories.

The node keeps a tree of hashes over all positions (``protocol.hash_tree``) in its journal, and updates it once a second. Each
heartbeat carries the last root, and waits for none. If the roots are equal, the comparison is done. If they differ, the node
asks for the differing subtrees only, at most once per ``anti_entropy_interval_s`` and peer.

If the peer's committed version is higher, the node catches up. "Different" is never "newer": if two digests exist at one
version, each node asks all voters. A node that has a majority against it is divergent: it raises an alarm, is set aside and
rejoins. The others raise an alarm. ``lag_detector.py`` finds recent changes faster; this module finds what no message reported.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Sequence
from contextlib import suppress
from typing import TypeVar

import structlog

from node.common.tasks import Tasks
from node.membership.membership import Membership
from node.ports.errors import NodeError, StorageError, TransportError
from node.protocol.hash_tree import PREFIXES_MAX, Difference
from node.protocol.ids import NodeId, Position, RepoId
from node.protocol.messages import History, Pong, Query, TreeHashes, TreePage
from node.protocol.set_aside import Cause
from node.replica.context import Context
from node.replica.host import ReplicaHost
from node.replica.registry import Registry

REFRESH_S = 1.0
REFRESH_PAGE = 128
"""Repositories in one transaction of the journal; a push may have to wait for it."""
ASK_TIMEOUT_S = 5.0
QUESTIONS_MAX = 1000
"""Per comparison; the next comparison finds the rest."""

T = TypeVar("T")

log = structlog.get_logger()


class AntiEntropy:
    """One node's tree, and its comparisons with each peer."""

    def __init__(self, context: Context, registry: Registry, membership: Membership, tasks: Tasks) -> None:
        self._me = context.config.me
        self._journal = context.journal
        self._peers = context.peers
        self._clock = context.clock
        self._interval_s = context.config.anti_entropy_interval_s
        self._registry = registry
        self._membership = membership
        self._tasks = tasks
        self._root = ""
        self._root_of = (0, 0)
        """The journal's incarnation and sequence that the root stands for."""
        self._refresh_at = float("-inf")
        self._refreshing = asyncio.Lock()
        self._compared_at: dict[NodeId, float] = {}
        self.questions = 0
        """Questions to peers since the start. Roots are not counted: they travel in heartbeats."""

    def root(self) -> str:
        """The hash of everything that was committed on this node a moment ago, at once. Empty until the tree is ready."""
        if self._root_of != self._journal_at and self._clock.now() >= self._refresh_at:
            self._refresh_at = float("inf")
            self._tasks.spawn(self._refresh_behind())
        return self._root if self._root_of[0] == self._journal.identity.incarnation else ""

    async def page(self, prefixes: Sequence[str]) -> TreePage:
        """The answer to a peer's question. Raises ``StorageError``."""
        await self._refresh()
        return TreePage(tuple(await self._asked(self._journal.tree.subtrees(prefixes))))

    def on_pong(self, peer: NodeId, pong: Pong) -> None:
        """Handles an answered heartbeat: compares if the roots differ and the last comparison is long enough ago."""
        if not pong.root or not self._registry.open:
            return
        now = self._clock.now()
        if now - self._compared_at.setdefault(peer, now) >= self._interval_s:
            self._compared_at[peer] = now
            self._tasks.spawn(self._compare(peer, pong.root))

    @property
    def _journal_at(self) -> tuple[int, int]:
        return self._journal.identity.incarnation, self._journal.sequence

    async def _refresh_behind(self) -> None:
        try:
            await self._refresh()
        except NodeError as error:
            log.debug("the hash tree is updated later", error=str(error))
        finally:
            self._refresh_at = self._clock.now() + REFRESH_S

    async def _refresh(self) -> str:
        """Adds what has changed since the last refresh. Returns the root."""
        async with self._refreshing:
            if (at := self._journal_at) != self._root_of:
                while (root := await self._journal.tree.grow(REFRESH_PAGE)) is None:
                    self._registry.check()
                self._root, self._root_of = root, at
            return self._root

    async def _asked(self, question: Awaitable[T]) -> T:
        """A tree that cannot answer may be damaged. The next refresh makes it again then."""
        try:
            return await question
        except StorageError:
            self._root_of = (0, 0)
            raise

    async def _compare(self, peer: NodeId, root: str) -> None:
        try:
            if await self._refresh() == root:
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
            prefixes, frontier = tuple(frontier[:PREFIXES_MAX]), frontier[PREFIXES_MAX:]
            self.questions += 1
            page = await self._peers.ask(peer, TreeHashes(prefixes), timeout_s=ASK_TIMEOUT_S)
            for deeper, certain in await self._asked(self._journal.tree.compare(page.subtrees)):
                frontier += deeper
                found += certain
        return found

    async def _settle(self, peer: NodeId, difference: Difference) -> None:
        mine, theirs = difference.mine, difference.theirs
        if theirs is None or (mine is not None and mine.version > theirs.version):
            return  # the peer finds out by its own comparison
        replica = await self._registry.get(difference.repository)
        if mine is None or theirs.version > mine.version:
            replica.catch_up(theirs.version, (peer,), theirs)
        elif replica.register.position == mine and not (replica.aside and replica.aside.cause is Cause.DAMAGED):
            await self._judge(replica, peer, mine, theirs)

    async def _judge(self, replica: ReplicaHost, peer: NodeId, mine: Position, theirs: Position) -> None:
        """Two digests at one version: the node that has the majority against it is divergent."""
        held: Counter[str] = Counter({mine.digest: 1})
        voters = replica.register.voters
        for node in voters.nodes:
            if node != self._me and (digest := await self._digest_at(node, replica.repository, mine.version)):
                held[digest] += 1
        if held[theirs.digest] == 0:
            return  # the two answers were from different moments
        others = {digest: count for digest, count in held.items() if digest != mine.digest}
        against = max(others.values(), default=0)
        reason = f"divergent: version {mine.version} is {mine} here and {theirs} on {peer}"
        if against >= voters.majority:
            replica.alarm(f"{reason}; {against} of {len(voters.nodes)} voters say so", set_aside=True)
            self._membership.lose(reason)
        else:
            replica.alarm(reason, set_aside=False)

    async def _digest_at(self, node: NodeId, repository: RepoId, version: int) -> str:
        """The digest of that version on that node; empty if the node does not answer."""
        with suppress(TransportError):
            status = await self._peers.ask(node, Query(repository), timeout_s=ASK_TIMEOUT_S)
            if not status.set_aside:
                if status.committed.version == version:
                    return status.committed.digest
                page = await self._peers.ask(node, History(repository, version - 1, 1), timeout_s=ASK_TIMEOUT_S)
                if page.entries:
                    return page.entries[0].change.position.digest
        return ""
